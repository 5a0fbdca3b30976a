//! Reads the registrations of a service from SOFARegistry's digest route.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use rollcall_base::admin_api::services::{InstanceState, Registration, RegistrationKind};
use rollcall_base::admin_client::Error as StatusError;
use serde::Deserialize;

use crate::cli::client::CommandClient;

/// The only keys of a digest. A node omits empty lists, so it is the keys that distinguish a digest from any other JSON object.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "UPPERCASE")]
enum ListKey {
    Pub,
    Sub,
    Wat,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ParsedRegistration {
    data_id: String,
    #[serde(default)]
    instance_id: String,
    group: String,
    cell: Option<String>,
    app_name: Option<String>,
    source_address: SourceAddress,
    #[serde(default)]
    data_list: Vec<PublishedString>,
    #[serde(default)]
    scope: Option<String>,
    #[serde(default)]
    instances: Vec<InstanceState>,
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
    fn text(self) -> String {
        self.ip_address
            .map(|ip| SocketAddr::new(ip, self.port))
            .map(|it| it.to_string())
            .or(self.address_string)
            .unwrap_or_default()
    }
}

#[derive(Deserialize)]
struct PublishedString {
    object: String,
}

/// The publishers, subscribers and watchers in a digest, in that order.
pub(super) fn parse(client: &CommandClient, body: &str) -> Result<Vec<Registration>, StatusError> {
    let lists: BTreeMap<ListKey, Vec<ParsedRegistration>> = client.parse(body)?;
    let rows = lists.into_iter();
    let rows = rows.flat_map(|(key, rows)| rows.into_iter().map(move |row| convert(key, row)));
    Ok(rows.collect())
}

fn convert(key: ListKey, row: ParsedRegistration) -> Registration {
    Registration {
        kind: match key {
            ListKey::Pub => RegistrationKind::Publisher,
            ListKey::Sub => RegistrationKind::Subscriber,
            ListKey::Wat => RegistrationKind::Watcher,
        },
        service: row.data_id,
        instance_id: row.instance_id,
        group: row.group,
        client: row.source_address.text(),
        app: row.app_name,
        zone: row.cell,
        node: None,
        values: row.data_list.into_iter().map(|it| it.object).collect(),
        instances: row.instances,
        scope: row.scope,
    }
}
