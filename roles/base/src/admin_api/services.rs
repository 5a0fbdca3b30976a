//! The services, registrations and clients of all nodes.

use rollcall_protocol::model::names::DataInfoId;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// `/api/services`.
#[derive(Serialize, Deserialize)]
pub struct ServiceList {
    pub services: Vec<ServiceEntry>,
    pub totals: ServiceTotals,
    /// The nodes whose services or subscribers may be missing.
    pub silent: Vec<String>,
}

/// A service in the response of `/api/services`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceEntry {
    pub service: String,
    /// The instance id, which is the service's namespace.
    pub instance_id: String,
    pub group: String,
    pub publishers: u64,
    pub subscribers: u64,
    /// A string, because some JSON parsers lose precision on 64-bit numbers.
    pub version: String,
    /// The data centers whose instances its consumers get.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_over_to: Vec<String>,
}

/// A service in the response of `/v1/catalog`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CatalogEntry {
    pub service: String,
    pub instance_id: String,
    pub group: String,
}

impl ServiceEntry {
    pub fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.service, &self.instance_id, &self.group)
    }
}

/// The sums over all matching services.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ServiceTotals {
    pub services: u64,
    pub publishers: u64,
    pub subscribers: u64,
}

/// The response of `/api/services/busiest`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct BusiestServices {
    /// The services, highest change rate first.
    pub services: Vec<BusyService>,
    /// The nodes that did not respond.
    pub silent: Vec<String>,
}

/// A service that changed recently.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BusyService {
    pub data_info_id: String,
    pub changes_per_second: f64,
    pub changed_ms_ago: u64,
    pub publishers: u64,
    pub subscribers: u64,
}

/// The response of `/api/registrations`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RegistrationList {
    pub registrations: Vec<Registration>,
    /// The nodes whose registrations may be missing.
    pub silent: Vec<String>,
}

/// A publisher, subscriber or watcher. It has no id, because an id is enough to cancel it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Registration {
    #[serde(rename = "type")]
    pub kind: RegistrationKind,
    pub service: String,
    /// The instance id, which is the service's namespace.
    pub instance_id: String,
    pub group: String,
    /// The address from which it was registered.
    pub client: String,
    /// The client's application, if known.
    pub app: Option<String>,
    /// The client's zone, if known.
    pub zone: Option<String>,
    /// The node that holds it for its client. A publisher in a grace period may have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The published strings.
    pub values: Vec<String>,
    /// The instances among them that are offline, unhealthy or overridden.
    pub instances: Vec<InstanceState>,
    /// The scope of a subscriber.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
}

impl Registration {
    pub fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.service, &self.instance_id, &self.group)
    }
}

/// What a client has registered as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RegistrationKind {
    /// Provides the service.
    Publisher,
    /// Receives the service's list.
    Subscriber,
    /// Receives a stored value.
    Watcher,
}

/// How an instance differs from an ordinary one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceState {
    pub address: String,
    /// False if the instance is disabled.
    pub enabled: bool,
    /// False if the instance is unhealthy.
    pub healthy: bool,
    pub overridden: bool,
}

/// `/api/clients`.
#[derive(Default, Serialize, Deserialize)]
pub struct ClientList {
    pub clients: Vec<ConnectedClient>,
    /// The nodes whose clients may be missing.
    pub silent: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub struct ConnectedClient {
    #[serde(flatten)]
    pub connection: ConnectionDetails,
    /// `None` on a standalone node.
    pub node: Option<String>,
}

/// An item of `/connections/details`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConnectionDetails {
    pub address: String,
    pub core: u16,
    pub protocol: String,
    pub client_version: Option<String>,
    pub app_name: Option<String>,
    pub access_keys: Vec<String>,
    /// All values are strings.
    pub labels: Map<String, Value>,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// In Unix milliseconds.
    pub opened_timestamp: u64,
    pub publishers: u64,
    pub subscribers: u64,
    pub watchers: u64,
}
