//! The messages between the executors of one process.

pub mod catalog;

use std::net::SocketAddr;

use bytes::Bytes;
use rollcall_core::gateway::config_store::ConfigOutcome;
use rollcall_core::gateway::probes::ClusterPorts;
use rollcall_core::gateway::stored::StoredChange;
use rollcall_core::gateway::{Caller, Grant, Refusal};
use rollcall_core::history::HistoryFilter;
use rollcall_core::meta::config_store::{
    ConfigCommand, ConfigVersion, KeptAttributes, VersionPage, VersionQuery,
};
use rollcall_core::meta::overrides::{EffectiveInstance, OverrideChange};
use rollcall_core::model::names::{CoreId, DataInfoId, NodeId};
use rollcall_core::protocol::dns::{NameMatch, NameSearch};
use rollcall_core::protocol::instance_text::InstanceAddress;
use rollcall_core::protocol::nacos::InstanceFilter;
use rollcall_core::query::QueryResult;
use rollcall_core::support::transfer_memory::TransferReservation;
use rollcall_core::worker::{CoreReport, SiblingMessage};

// The old paths of these types.
#[doc(hidden)]
pub use rollcall_core::worker::{ClusterTopology, Ticket, ToCore};

/// A message between two executors.
#[derive(Debug)]
pub enum MeshMessage {
    /// Between data cores: a message from one worker machine to another.
    Sibling(SiblingMessage),
    /// Between data cores: a poll of a Nacos client with UDP pushes, or its response.
    Poll(Box<PollMessage>),
    /// From the control executor to a data core.
    ToCore(ToCore),
    /// From the control executor: the response to the core's request with this number; `None` if it failed.
    Response(u32, Option<ControlResponse>),
    /// From a data core to the control executor.
    ToControl(ToControl),
}

/// A Nacos HTTP client's request for a list.
#[derive(Debug)]
pub struct NacosPoll {
    /// The permission to read the service.
    pub grant: Grant,
    /// Where changes are pushed. The port is 0 if the client wants none.
    pub udp_address: SocketAddr,
    /// The address of this node that the client connected to.
    pub local: SocketAddr,
    /// Selects the instances of the list.
    pub filter: InstanceFilter,
}

/// Takes a poll to the core that pushes to its client, and the list back.
#[derive(Debug)]
pub enum PollMessage {
    /// A poll on its way to the core that answers it.
    Request {
        /// The core on which the client waits.
        from: CoreId,
        /// What the client asks for.
        poll: NacosPoll,
        /// Identifies the waiting task on its core.
        ticket: usize,
    },
    /// The result on its way back.
    Response {
        /// The encoded list, or why it is refused.
        list: Result<Bytes, Refusal>,
        /// Identifies the waiting task on its core.
        ticket: usize,
    },
}

/// A client request that a core cannot serve alone.
#[derive(Debug)]
pub enum ControlRequest {
    /// List at least this many names of the services in this service's group, across the cluster.
    Services(DataInfoId, usize),
    /// Answer a Nacos tool or Prometheus.
    Catalog(Box<catalog::CatalogRequest>),
    /// Resolve DNS names to services, across the cluster.
    Resolve(Vec<NameSearch>),
    /// Change a persistent instance or the settings of a service.
    Store(Box<StoreRequest>),
    /// Change a configuration entry for a caller that may write it.
    Config(Box<ClientConfigWrite>),
    /// List the versions of a configuration entry.
    ConfigVersions(Box<VersionQuery>),
    /// Read the version with this id.
    ConfigVersion(u64),
    /// Find the ports of all nodes.
    ClusterPorts,
    /// Report which nodes can serve clients.
    Readiness,
    /// Pass a Raft barrier.
    CatchUp,
    /// Change the override of an instance.
    Override(Box<OverrideRequest>),
    /// List the instances of a service, or those at one address, with their overrides applied.
    Instances(DataInfoId, Option<InstanceAddress>),
    /// Search the history of one service.
    History(Box<HistoryFilter>),
}

/// The response to the [`ControlRequest`] variant of the same name.
#[derive(Debug)]
pub enum ControlResponse {
    /// The first names, and the number of all.
    Services(GroupNames),
    /// The JSON of the answer, or why there is none.
    Catalog(Result<catalog::CatalogBody, catalog::ToolError>),
    /// One result for each name in the request.
    Resolve(Vec<NameMatch>),
    /// Whether the change was committed, or why not.
    Store(Result<(), Refusal>),
    /// Whether the entry was written, or why not.
    Config(Result<ConfigOutcome, Refusal>),
    /// One page of versions.
    ConfigVersions(Result<VersionPage, Refusal>),
    /// The version, unless it has expired.
    ConfigVersion(Result<Option<Box<ConfigVersion>>, Refusal>),
    /// The ports, as far as they are known.
    ClusterPorts(ClusterPorts),
    /// The readiness of this node and its peers.
    Readiness(NodeReadiness),
    /// The core has been sent every setting that was acknowledged before the request.
    CaughtUp,
    /// Whether the override is as requested, or why not.
    Override(Result<(), Refusal>),
    /// The instances, including the disabled ones.
    Instances(Result<Vec<EffectiveInstance>, Refusal>),
    /// The JSON of the entries, or why there is none.
    History(Result<String, String>),
}

/// A change of configuration entries that the guard has allowed.
#[derive(Debug)]
pub struct ClientConfigWrite {
    /// The client that requests the change.
    pub caller: Caller,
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
pub struct StoreRequest {
    /// The client that requests the change.
    pub caller: Caller,
    /// Whether the caller is on this node's host.
    pub is_local: bool,
    /// The change to apply.
    pub change: StoredChange,
}

/// A change of an override by a caller that is an operator, or may publish the service.
#[derive(Debug)]
pub struct OverrideRequest {
    /// The client that requests the change.
    pub caller: Caller,
    /// The service of the instance.
    pub service: DataInfoId,
    /// The address of the instance.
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

/// A message from a data core to the control executor.
#[derive(Debug)]
pub enum ToControl {
    /// The answer to an admin query.
    QueryResponse(Ticket, QueryResult),
    /// A report of the worker machine.
    Report(CoreReport),
    /// Why the core is degraded; `None` if it is healthy.
    Health(CoreId, Option<String>),
    /// A request on behalf of a client, with the number that identifies its response.
    Request(CoreId, u32, ControlRequest),
    /// Record in a key that provisional logins belong to it.
    LinkLogin(Box<LoginLink>),
}

/// The finding that the password of provisional logins is a secret of a key.
#[derive(Debug)]
pub struct LoginLink {
    /// The key's name.
    pub name: String,
    /// The time of that secret.
    pub born_ms: u64,
    /// The id of the password.
    pub password_id: u64,
}
