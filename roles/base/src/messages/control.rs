//! The client requests that a core cannot serve alone, and passes to the control executor.

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_cluster::history::HistoryFilter;
use rollcall_core::access::{Caller, Guard};
use rollcall_core::config_store::{ConfigOutcome, ListenSelection, ListenStatus};
use rollcall_core::persistent::PersistentUpdate;
use rollcall_core::persistent::probes::ClusterPorts;
use rollcall_core::query::names::{ByName, NameChanges, NameFollow};
use rollcall_core::session::SoughtList;
use rollcall_meta_core::auth::Rights;
use rollcall_meta_core::config_store::{
    ConfigCommand, ConfigEntry, ConfigKey, ConfigVersion, KeptAttributes, VersionPage, VersionQuery,
};
use rollcall_meta_core::overrides::{EffectiveInstance, OverrideChange};
use rollcall_protocol::dns::{NameMatch, NameSearch};
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::{DataInfoId, Name, NodeId};
use rollcall_protocol::refusal::Refusal;
use rollcall_protocol::support::transfer_memory::TransferReservation;

use super::catalog::{CatalogBody, CatalogRequest, ToolError};
use crate::admin_api::import_report::ImportAction;

/// Ties a request to the type of its response.
pub trait ControlQuery {
    /// What the control executor returns.
    type Response;

    /// The form in which the request passes between executors.
    fn into_request(self) -> ControlRequest;

    /// Returns `None` for the response to another kind of request.
    fn decode(response: ControlResponse) -> Option<Self::Response>;
}

/// Builds the response to one kind of request, so that a handler cannot return another type.
pub type Responder<T> = fn(T) -> ControlResponse;

/// Declares requests as `Name(fields) -> Response;`.
macro_rules! control_queries {
    ($($(#[$doc:meta])+ $name:ident $(($($field:ident: $type:ty),+))? -> $response:ty;)+) => {
        /// Any [`ControlQuery`]: its fields, followed by its [`Responder`].
        #[derive(Debug)]
        pub enum ControlRequest {
            $($(#[$doc])+ $name($($($type,)+)? Responder<$response>),)+
        }

        /// The response to any [`ControlQuery`].
        #[derive(Debug)]
        pub enum ControlResponse {
            $($(#[$doc])+ $name($response),)+
        }

        $(
            $(#[$doc])+
            pub struct $name $(($(pub $type),+))?;

            impl ControlQuery for $name {
                type Response = $response;

                fn into_request(self) -> ControlRequest {
                    $(let Self($($field),+) = self;)?
                    ControlRequest::$name($($($field,)+)? ControlResponse::$name)
                }

                fn decode(response: ControlResponse) -> Option<$response> {
                    match response {
                        ControlResponse::$name(response) => Some(response),
                        _ => None,
                    }
                }
            }
        )+
    };
}

control_queries! {
    /// Lists at least this many names of the services in a service's group, across the cluster.
    ListServices(of: DataInfoId, needed: usize) -> GroupNames;
    /// Finds the services that have appeared or left, across the cluster.
    FollowNames(follow: NameFollow) -> NameChanges;
    /// Lists all services of an instance id that have publishers.
    ListNames(instance_id: Name) -> BTreeSet<ByName>;
    /// Answers a Nacos tool or Prometheus.
    AskCatalog(request: Box<CatalogRequest>) -> Result<CatalogBody, ToolError>;
    /// Resolves DNS names to services, with one result for each name.
    ResolveNames(names: Vec<NameSearch>) -> Vec<NameMatch>;
    /// Searches the cluster for the lists of services in other data centers.
    SeekRemoteLists(sought: Vec<(Name, DataInfoId)>) -> Vec<SoughtList>;
    /// Changes a persistent instance or the settings of a service.
    WritePersistent(request: Box<PersistentRequest>) -> Result<(), Refusal>;
    /// Changes a config entry.
    WriteConfig(write: Box<ClientConfigWrite>) -> Result<ConfigOutcome, Refusal>;
    /// Stores one batch of an import. An entry that exists gets the action `on_conflict`.
    ImportConfigs(client: Box<ConfigClient>, entries: Vec<Arc<ConfigEntry>>, on_conflict: ImportAction) -> ImportedBatch;
    /// Removes config entries.
    RemoveConfigs(client: Box<ConfigClient>, keys: Vec<ConfigKey>) -> Result<(), Refusal>;
    /// Lists the listens of a config entry or of an address, across the cluster.
    ListConfigListens(selection: Box<ListenSelection>) -> Result<Vec<ListenStatus>, Refusal>;
    /// Lists one page of the versions of a config entry.
    ListConfigVersions(query: Box<VersionQuery>) -> Result<VersionPage, Refusal>;
    /// Reads the version with this id, unless it has expired.
    ReadConfigVersion(id: u64) -> Result<Option<Box<ConfigVersion>>, Refusal>;
    /// Selects the config entries that the history shows to have never existed.
    FindNeverStored(keys: BTreeSet<ConfigKey>) -> Result<BTreeSet<ConfigKey>, Refusal>;
    /// Finds the ports of all nodes, as far as they are known.
    FindClusterPorts -> ClusterPorts;
    /// Reports which nodes can serve clients.
    CheckReadiness -> NodeReadiness;
    /// Passes a Raft barrier. The core receives all settings that were acknowledged before the
    /// request, and then the response.
    CatchUp -> ();
    /// Changes the override of an instance.
    ChangeOverride(request: Box<OverrideRequest>) -> Result<(), Refusal>;
    /// Lists the instances of a service, or those at one address, with their overrides applied.
    /// Disabled instances are included.
    ListInstances(of: DataInfoId, at: Option<InstanceAddress>)
        -> Result<Vec<EffectiveInstance>, Refusal>;
    /// Searches the history of one service, and returns the entries as JSON.
    SearchHistory(filter: Box<HistoryFilter>) -> Result<String, String>;
}

/// What an import has done with each entry, or how many it had stored before it was refused.
pub type ImportedBatch = Result<Vec<ImportAction>, (usize, Refusal)>;

/// A client, with the rights that it had when its request arrived.
#[derive(Clone, Debug)]
pub struct ConfigClient {
    pub caller: Caller,
    pub rights: Rights,
}

impl ConfigClient {
    pub fn new(guard: &Guard, caller: &Caller) -> Self {
        let rights = guard.config_rights(&guard.config_grant(caller)).to_shared();
        Self { caller: caller.clone(), rights }
    }
}

/// A client's change of one config entry.
#[derive(Debug)]
pub struct ClientConfigWrite {
    pub client: ConfigClient,
    /// The change.
    pub command: ConfigCommand,
    /// The attributes that the client has omitted.
    pub kept: KeptAttributes,
    /// Held until the write has ended, even if the client is gone.
    pub memory: TransferReservation,
}

/// The first services of a group.
#[derive(Debug)]
pub struct GroupNames {
    /// The number of all its services.
    pub count: usize,
    /// The sorted names, and whether each service has publishers or was only created.
    pub names: Vec<(String, bool)>,
}

/// A change of a stored value by a caller that is an operator, or may publish the service.
#[derive(Debug)]
pub struct PersistentRequest {
    /// The client that requests the change.
    pub caller: Caller,
    /// Whether the caller is on this node's host.
    pub is_local: bool,
    /// The change to apply.
    pub change: PersistentUpdate,
}

/// A change of an override by a caller that is an operator, or may publish the service.
#[derive(Debug)]
pub struct OverrideRequest {
    /// The client that requests the change.
    pub caller: Caller,
    /// The service of the instance.
    pub service: DataInfoId,
    pub address: InstanceAddress,
    /// The change to apply.
    pub change: OverrideChange,
}

/// Which nodes can serve clients, as far as this node knows.
#[derive(Debug)]
pub struct NodeReadiness {
    /// Why this node is not ready, if it is not.
    pub unready_reason: Option<String>,
    /// Whether this node serves in degraded mode.
    pub is_isolated: bool,
    /// The nodes that are known to be unready.
    pub unready_peers: Vec<NodeId>,
}
