//! A history entry as queries return it, and the filter that selects entries.

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::Cause;
use crate::limits;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::nacos::instance::InstanceText;

/// What happened to an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Change {
    /// It left the list.
    Removed,
    /// It joined the list.
    Added,
    /// Its value changed.
    Updated,
    /// It is marked as unhealthy.
    Unhealthy,
    /// It is healthy again.
    Healthy,
    /// It is disabled, by its client or by an override.
    Offline,
    /// An override enabled it.
    Online,
    /// An override changed its weight or metadata.
    Overridden,
    /// Its override ended.
    Lifted,
}

impl Change {
    /// The name in the API, the console and the log.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Removed => "removed",
            Self::Added => "added",
            Self::Updated => "updated",
            Self::Unhealthy => "unhealthy",
            Self::Healthy => "healthy",
            Self::Offline => "offline",
            Self::Online => "online",
            Self::Overridden => "overridden",
            Self::Lifted => "lifted",
        }
    }
}

/// One change of one instance. Files and peers hold it as JSON, so field names must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEntry {
    /// The time in Unix milliseconds.
    pub at_ms: u64,
    pub service: DataInfoId,
    /// The published address, or the start of a value that has none. For a failover, its data center.
    pub address: String,
    /// The client's application; empty if it named none.
    pub app: String,
    /// The client's connection, if the instance has one.
    pub client: Option<SocketAddr>,
    /// The node that served the client or took the command. A restored publisher has none.
    pub node: Option<NodeId>,
    /// The name of that node, once it is looked up.
    pub node_name: Option<String>,
    /// The first version of the list with this change, if it is known.
    pub version: Option<i64>,
    /// What happened.
    pub change: Change,
    /// Why it happened.
    pub cause: Cause,
    /// Who gave the command.
    pub by: Option<String>,
    /// The command or the override.
    pub detail: Option<String>,
    /// Whether a replica recorded it.
    pub is_copy: bool,
}

/// A command that can remove publishers. Their entries are attributed to it by time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorCommand {
    /// The cause of the removals that it explains.
    pub cause: Cause,
    /// When the command arrived, in Unix milliseconds.
    pub started_ms: u64,
    /// When it was answered.
    pub finished_ms: u64,
    /// Who gave it.
    pub by: String,
    /// Its HTTP path.
    pub path: String,
}

/// What the control executor records. Every data node gets a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Note {
    /// A change of an override, or the start or end of a failover.
    Override(Box<HistoryEntry>),
    Command(OperatorCommand),
}

/// Selects entries. All fields that are set must match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryFilter {
    /// The name of the service.
    pub service: Option<String>,
    /// Whether `service` is any part of a name, in any case.
    pub is_service_part: bool,
    pub group: Option<String>,
    pub instance_id: Option<String>,
    /// The published address or the client's.
    pub address: Option<AddressFilter>,
    /// The application.
    pub app: Option<String>,
    /// The earliest time in Unix milliseconds.
    pub since_ms: u64,
    /// The latest time.
    pub until_ms: Option<u64>,
    /// The number of rows to return.
    pub limit: usize,
}

impl HistoryFilter {
    /// Selects exactly this service.
    #[must_use]
    pub fn with_service(self, service: &DataInfoId) -> Self {
        Self {
            service: Some(service.data_id().to_owned()),
            is_service_part: false,
            instance_id: Some(service.instance_id().to_owned()),
            group: Some(service.group().to_owned()),
            ..self
        }
    }

    /// The service, with the default for a part that is not set.
    pub fn service_id(&self) -> Option<DataInfoId> {
        let [instance_id, group] =
            [&self.instance_id, &self.group].map(|it| it.as_deref().unwrap_or_default());
        Some(DataInfoId::new(
            self.service.as_ref().filter(|_| !self.is_service_part)?,
            instance_id,
            group,
        ))
    }

    /// The service, if the filter sets all its parts.
    pub fn exact_service(&self) -> Option<DataInfoId> {
        self.service_id().filter(|_| self.group.is_some() && self.instance_id.is_some())
    }

    /// Whether the filter selects a service and an application, given as far as a record holds them.
    pub(super) fn selects_names(&self, service: [&[u8]; 3], app: &[u8]) -> bool {
        let mut wanted = [&self.service, &self.instance_id, &self.group];
        if let Some(part) =
            self.service.as_ref().filter(|it| self.is_service_part && !it.is_empty())
        {
            if !service[0].windows(part.len()).any(|it| it.eq_ignore_ascii_case(part.as_bytes())) {
                return false;
            }
            wanted[0] = &None;
        }
        let matches = |wanted: &Option<String>, name: &[u8], bytes_max| {
            let wanted = wanted.as_deref().map(str::as_bytes);
            wanted.is_none_or(|it| clip(it, bytes_max) == clip(name, bytes_max))
        };
        let mut parts = wanted.into_iter().zip(service);
        parts.all(|(wanted, name)| matches(wanted, name, limits::NAME_BYTES_MAX))
            && matches(&self.app, app, u8::MAX.into())
    }

    /// Whether the filter selects a service and an application.
    pub fn selects(&self, service: &DataInfoId, app: &str) -> bool {
        let parts = [service.data_id(), service.instance_id(), service.group()];
        self.selects_names(parts.map(str::as_bytes), app.as_bytes())
    }

    /// Whether the filter selects an instance or a client with one of these addresses.
    pub fn selects_address(&self, published: &str, client: Option<SocketAddr>) -> bool {
        self.address.as_ref().is_none_or(|wanted| {
            wanted.matches(published) || client.is_some_and(|it| wanted.matches_client(it))
        })
    }
}

pub(super) fn clip(bytes: &[u8], bytes_max: usize) -> &[u8] {
    &bytes[..bytes.len().min(bytes_max)]
}

/// A host, with or without a port, or a prefix of hosts that ends with a dot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressFilter {
    /// As entries spell it: an IPv6 address is in brackets.
    host: String,
    ip: Option<IpAddr>,
    port: Option<u16>,
}

impl AddressFilter {
    fn matches(&self, published: &str) -> bool {
        let rest = published.strip_prefix(&self.host);
        if self.is_prefix() {
            return rest.is_some();
        }
        let port = rest.and_then(|it| it.strip_prefix(':')?.parse().ok());
        port.is_some() && (self.port.is_none() || self.port == port)
    }

    /// False only if no spelling of the address in a published value matches. It allocates nothing.
    pub(super) fn may_match_value(&self, value: &str) -> bool {
        let has_host = |text: &str| {
            clip(text.as_bytes(), self.host.len()).eq_ignore_ascii_case(self.host.as_bytes())
        };
        has_host(value)
            || InstanceText::parse(value).is_some_and(|text| {
                if !text.host.contains(':') {
                    return has_host(text.host);
                }
                match text.host.parse::<IpAddr>().map(|it| it.to_canonical()) {
                    Ok(ip) => self.ip.map_or(ip.is_ipv4(), |wanted| wanted == ip),
                    Err(_) => true,
                }
            })
    }

    pub(super) fn matches_client(&self, client: SocketAddr) -> bool {
        let ip = client.ip().to_canonical();
        if self.is_prefix() {
            return ip.to_string().starts_with(&self.host);
        }
        self.ip == Some(ip) && self.port.is_none_or(|port| port == client.port())
    }

    fn is_prefix(&self) -> bool {
        self.port.is_none() && self.host.ends_with('.')
    }
}

impl FromStr for AddressFilter {
    type Err = Message;

    fn from_str(text: &str) -> Result<Self, Message> {
        let is_ip = text.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        let has_port = !is_ip && text.contains(':');
        let address =
            if has_port { InstanceAddress::of_text(text) } else { InstanceAddress::new(text, 0) };
        let address = address.ok_or(message!("expected_host", "expected HOST or HOST:PORT"))?;
        let host = address.host();
        Ok(Self {
            ip: host.parse().ok(),
            host: if host.contains(':') { format!("[{host}]") } else { host },
            port: has_port.then(|| address.port()),
        })
    }
}
