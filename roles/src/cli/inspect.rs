//! `rollcall show`, `clients` and `who`: prints registrations and connections as tables.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::Deserialize;

use crate::cli::admin_commands::escaped;
use crate::cli::args::ServiceName;
use crate::cli::instance::ParsedInstance;
use crate::cli::output::Output;
use crate::cli::status::StatusError;
use crate::cli::table::table;
use crate::runtime::admin_client::AdminClient;

/// Registrations by kind.
#[derive(Deserialize)]
#[serde(from = "BTreeMap<ListKey, Vec<ParsedRegistration>>")]
struct RegistrationLists {
    publishers: Vec<ParsedRegistration>,
    subscribers: Vec<ParsedRegistration>,
    watchers: Vec<ParsedRegistration>,
}

/// The only keys of a digest. A node omits empty lists, so it is the keys that distinguish a digest from any other JSON object.
#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "UPPERCASE")]
enum ListKey {
    Pub,
    Sub,
    Wat,
}

impl From<BTreeMap<ListKey, Vec<ParsedRegistration>>> for RegistrationLists {
    fn from(mut lists: BTreeMap<ListKey, Vec<ParsedRegistration>>) -> Self {
        let mut take = |kind| lists.remove(&kind).unwrap_or_default();
        Self {
            publishers: take(ListKey::Pub),
            subscribers: take(ListKey::Sub),
            watchers: take(ListKey::Wat),
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ParsedRegistration {
    data_id: String,
    group: String,
    cell: Option<String>,
    app_name: Option<String>,
    source_address: SourceAddress,
    #[serde(default)]
    data_list: Vec<PublishedString>,
    #[serde(default)]
    scope: Option<String>,
    /// The instances that are disabled, unhealthy or overridden.
    #[serde(default)]
    instances: Vec<ParsedInstance>,
}

impl ParsedRegistration {
    /// How its instances differ from ordinary ones; empty if they do not.
    fn state(&self) -> String {
        let states = self.instances.iter().map(|it| {
            let marks = [(!it.enabled, "offline"), (!it.healthy, "unhealthy")];
            let marks = marks
                .into_iter()
                .filter_map(|(applies, mark)| applies.then_some(mark));
            let marks = marks.collect::<Vec<_>>().join(",");
            let state = or(&marks, "overridden");
            match self.data_list.len() {
                1 => state.to_owned(),
                _ => format!("{}={state}", it.address),
            }
        });
        states.collect::<Vec<_>>().join(" ")
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SourceAddress {
    /// The format of SOFARegistry 6.x has only the other two fields.
    address_string: Option<String>,
    ip_address: Option<IpAddr>,
    #[serde(default)]
    port: u16,
}

impl SourceAddress {
    fn text(&self) -> String {
        let joined = self
            .ip_address
            .map(|ip| SocketAddr::new(ip, self.port).to_string());
        self.address_string.clone().or(joined).unwrap_or_default()
    }
}

#[derive(Deserialize)]
struct PublishedString {
    object: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ParsedConnection {
    address: String,
    protocol: String,
    client_version: Option<String>,
    app_name: Option<String>,
    publishers: u64,
    subscribers: u64,
    watchers: u64,
}

impl RegistrationLists {
    /// A table whose first column is `first`. It has a state column only if an instance needs one.
    fn table(&self, first_title: &str, first: impl Fn(&ParsedRegistration) -> String) -> Output {
        let publishers = self.publishers.iter().map(|it| ("publisher", it));
        let subscribers = self.subscribers.iter().map(|it| ("subscriber", it));
        let watchers = self.watchers.iter().map(|it| ("watcher", it));
        let all = publishers.chain(subscribers).chain(watchers);
        let rows = all.map(|(kind, it)| {
            let published = it.data_list.iter().map(|text| text.object.as_str());
            let data = match &it.scope {
                Some(scope) => format!("scope {scope}"),
                None => published.collect::<Vec<_>>().join(" "),
            };
            let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
            [
                first(it),
                kind.to_owned(),
                data,
                or_dash(&it.app_name),
                or_dash(&it.cell),
                it.state(),
            ]
        });
        let has_states = self.publishers.iter().any(|it| !it.instances.is_empty());
        let state_title = if has_states { "STATE" } else { "" };
        table(
            [first_title, "TYPE", "DATA", "APP", "ZONE", state_title],
            rows,
        )
    }
}

impl AdminClient {
    /// A table of a service's publishers and subscribers on all nodes.
    pub fn show(&self, service: &ServiceName) -> Result<Output, StatusError> {
        let id = format!(
            "{}#@#{}#@#{}",
            service.service,
            or(&service.instance_id, "DEFAULT_INSTANCE_ID"),
            or(&service.group, "DEFAULT_GROUP")
        );
        let path = format!("/digest/all/data/query?dataInfoId={}", escaped(&id));
        let lists: RegistrationLists = self.request_json("GET", &path, "")?;
        Ok(lists.table("CLIENT", |it| it.source_address.text()))
    }

    /// A table of this node's clients.
    pub fn clients(&self) -> Result<Output, StatusError> {
        let clients: Vec<ParsedConnection> =
            self.request_json("GET", "/connections/details", "")?;
        let rows = clients.iter().map(|it| {
            let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
            let [publishers, subscribers, watchers] =
                [it.publishers, it.subscribers, it.watchers].map(|count| count.to_string());
            let version = or_dash(&it.client_version);
            let (address, protocol) = (it.address.clone(), it.protocol.clone());
            [
                address,
                or_dash(&it.app_name),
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
        Ok(table(head, rows))
    }

    /// Tables of what this node's clients at an address, with or without a port, publish and
    /// subscribe to.
    pub fn who(&self, address: &str) -> Result<Output, StatusError> {
        let all: Vec<String> = self.request_json("GET", "/connections/query", "")?;
        let is_match = |client: &String| {
            client == address
                || client
                    .rsplit_once(':')
                    .is_some_and(|(host, _)| host == address)
        };
        let matching: Vec<_> = all.into_iter().filter(is_match).collect();
        if matching.is_empty() {
            let why =
                format!("no client at {address} is connected to this node; see `rollcall clients`");
            return Err(StatusError::Refused(why));
        }
        let mut text = Output::default();
        for client in matching {
            let body = serde_json::json!([client]).to_string();
            let lists: RegistrationLists =
                self.request_json("POST", "/digest/all/connect/query", &body)?;
            let table = lists.table("SERVICE", |it| format!("{} ({})", it.data_id, it.group));
            text = text.then(Output::line(client)).then(table);
        }
        Ok(text)
    }
}

fn or<'a>(text: &'a str, fallback: &'a str) -> &'a str {
    match text {
        "" => fallback,
        _ => text,
    }
}
