//! `rollcall show`, `clients` and `who`: prints registrations and connections as tables.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde::Deserialize;

use crate::cli::admin_commands::escaped;
use crate::cli::args::ServiceName;
use crate::cli::status::StatusError;
use crate::cli::table::Table;
use crate::runtime::admin_client::{Door, printable};

/// Registrations by kind.
#[derive(Deserialize)]
#[serde(from = "BTreeMap<Kind, Vec<Registration>>")]
struct Registrations {
    publishers: Vec<Registration>,
    subscribers: Vec<Registration>,
    watchers: Vec<Registration>,
}

/// The only keys of a digest. A node omits empty lists, so it is the keys that distinguish a digest from any other JSON object.
#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "UPPERCASE")]
enum Kind {
    Pub,
    Sub,
    Wat,
}

impl From<BTreeMap<Kind, Vec<Registration>>> for Registrations {
    fn from(mut lists: BTreeMap<Kind, Vec<Registration>>) -> Self {
        let mut take = |kind| lists.remove(&kind).unwrap_or_default();
        Self {
            publishers: take(Kind::Pub),
            subscribers: take(Kind::Sub),
            watchers: take(Kind::Wat),
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registration {
    data_id: String,
    group: String,
    cell: Option<String>,
    app_name: Option<String>,
    source_address: Address,
    #[serde(default)]
    data_list: Vec<Published>,
    #[serde(default)]
    scope: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Address {
    address_string: String,
}

#[derive(Deserialize)]
struct Published {
    object: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Connection {
    address: String,
    protocol: String,
    client_version: Option<String>,
    app_name: Option<String>,
    publishers: u64,
    subscribers: u64,
    watchers: u64,
}

impl Registrations {
    fn rows<'a>(
        &'a self,
        first: impl Fn(&Registration) -> String + 'a,
    ) -> impl Iterator<Item = [String; 5]> + 'a {
        let publishers = self.publishers.iter().map(|it| ("publisher", it));
        let subscribers = self.subscribers.iter().map(|it| ("subscriber", it));
        let watchers = self.watchers.iter().map(|it| ("watcher", it));
        let all = publishers.chain(subscribers).chain(watchers);
        all.map(move |(does, it)| {
            let published = it.data_list.iter().map(|text| text.object.as_str());
            let said = match &it.scope {
                Some(scope) => format!("scope {scope}"),
                None => published.collect::<Vec<_>>().join(" "),
            };
            let known = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
            [
                first(it),
                does.to_owned(),
                said,
                known(&it.app_name),
                known(&it.cell),
            ]
        })
    }
}

impl Door {
    /// A table of a service's publishers and subscribers on all nodes.
    pub fn show(&self, service: &ServiceName) -> Result<String, StatusError> {
        let id = format!(
            "{}#@#{}#@#{}",
            service.service,
            or(&service.instance_id, "DEFAULT_INSTANCE_ID"),
            or(&service.group, "DEFAULT_GROUP")
        );
        let path = format!("/digest/all/data/query?dataInfoId={}", escaped(&id));
        let there: Registrations = self.told("GET", &path, "")?;
        let rows = there.rows(|it| it.source_address.address_string.clone());
        Ok(Table::new(["CLIENT", "TYPE", "DATA", "APP", "ZONE"], rows).to_string())
    }

    /// A table of this node's clients.
    pub fn clients(&self) -> Result<String, StatusError> {
        let clients: Vec<Connection> = self.told("GET", "/connections/details", "")?;
        let rows = clients.iter().map(|it| {
            let known = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
            let [publishers, subscribers, watchers] =
                [it.publishers, it.subscribers, it.watchers].map(|count| count.to_string());
            let version = known(&it.client_version);
            let (address, protocol) = (it.address.clone(), it.protocol.clone());
            [
                address,
                known(&it.app_name),
                protocol,
                version,
                publishers,
                subscribers,
                watchers,
            ]
        });
        let head = [
            "CLIENT",
            "APP",
            "PROTOCOL",
            "VERSION",
            "PUBLISHERS",
            "SUBSCRIBERS",
            "WATCHERS",
        ];
        Ok(Table::new(head, rows).to_string())
    }

    /// Tables of what this node's clients at an address, with or without a port, publish and
    /// subscribe to.
    pub fn who(&self, address: &str) -> Result<String, StatusError> {
        let all: Vec<String> = self.told("GET", "/connections/query", "")?;
        let is_meant = |client: &String| {
            client == address
                || client
                    .rsplit_once(':')
                    .is_some_and(|(host, _)| host == address)
        };
        let meant: Vec<_> = all.into_iter().filter(is_meant).collect();
        if meant.is_empty() {
            let why =
                format!("no client at {address} is connected to this node; see `rollcall clients`");
            return Err(StatusError::Refused(why));
        }
        let mut text = String::new();
        for client in meant {
            let asked = serde_json::json!([client]).to_string();
            let there: Registrations = self.told("POST", "/digest/all/connect/query", &asked)?;
            let rows = there.rows(|it| format!("{} ({})", it.data_id, it.group));
            let table = Table::new(["SERVICE", "TYPE", "DATA", "APP", "ZONE"], rows);
            let _ = write!(text, "{}\n{table}", printable(&client));
        }
        Ok(text)
    }
}

fn or<'a>(text: &'a str, usual: &'a str) -> &'a str {
    match text {
        "" => usual,
        _ => text,
    }
}
