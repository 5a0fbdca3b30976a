//! The admin server's interface to the node: its status, its cores and the meta state.

use std::cell::Ref;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::config::SofaFormat;
use rollcall_base::data::history::HistoryStore;
use rollcall_base::http::reply::ApiError;
use rollcall_base::process::release::Release;
use rollcall_cluster::link::Roles;
use rollcall_cluster::pressure::NodePressure;
use rollcall_cluster::slots::{NodeState, Slot, SlotRow, SlotTable};
use rollcall_core::query::{AdminCommand, CoreCounts, Query, QueryResult};
use rollcall_core::session::introduction::SharedClusterId;
use rollcall_core::worker::client_move::ClientMove;
use rollcall_io::encryption::Keyring;
use rollcall_io::links::LinkEndpoint;
use rollcall_io::tls::TlsClientFiles;
use rollcall_meta_core::cluster::NodeRecord as Listed;
use rollcall_meta_core::consensus::NotCommitted;
use rollcall_meta_core::membership::{AbsentNode, Shortfall, UnhealthyNode};
use rollcall_meta_core::state::OversizedSetting;
use rollcall_meta_core::{AppliedCommand, MetaCommand, MetaRefusal, MetaState};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::{CoreId, DataInfoId, Name, NodeId};
use rollcall_protocol::support::listing_memory::ListingMemory;
use rollcall_raft::raft::{LatencyTotals, RaftStatus, RecoveryPoint};

use super::late_peers::LatePeers;
use super::peer_query::{AdminPeerQuery, PeerError, ServiceScope};

/// A boxed future. It borrows nothing, so a response can be produced while it is being sent.
pub type Pending<T> = Pin<Box<dyn Future<Output = T>>>;

/// The node as the admin server sees it. Used only on the control executor.
pub trait AdminNode: 'static {
    /// The node's current status. Cheap to call.
    fn facts(&self) -> NodeFacts;

    /// The services to which this view of the node is limited. Queries to cores and peers obey it by
    /// themselves; code that reads services from [`Self::meta`] or from files must apply it.
    fn scope(&self) -> Option<&Arc<ServiceScope>> {
        None
    }

    /// The node behind a limited view, for work that has its own permission check.
    fn unscoped(&self) -> Option<&Rc<dyn AdminNode>> {
        None
    }

    /// All addresses of the network interface that has `ip`.
    fn interface_addresses(&self, ip: IpAddr) -> Vec<IpAddr>;

    /// The Unix time in milliseconds.
    fn wall_ms(&self) -> u64;

    /// The monotonic clock.
    fn monotonic(&self) -> Instant;

    /// Yields to other tasks, including those with pending I/O events. Called between the chunks of
    /// a long response: a fast reader never blocks the producer, which would otherwise occupy the
    /// executor until the end.
    fn yield_now(&self) -> Pending<()>;

    /// Takes the permit to hold a large response in memory. Returns `None` while another response
    /// has it.
    fn large_response_permit(&self) -> Option<LargeResponsePermit>;

    /// The meta state that this node has applied. Must not be held across an `await`.
    fn meta(&self) -> Ref<'_, MetaState>;

    /// Queries one core in `0..facts().cores`. Fails after a timeout if the core does not respond.
    fn query_core(&self, core: CoreId, query: Query) -> Pending<Result<QueryResult, QueryError>>;

    /// Runs a command on all cores of this node, and returns the number of affected connections.
    fn execute(&self, command: AdminCommand) -> Pending<Result<u64, QueryError>>;

    /// Makes some clients reconnect to another node, spread over a few seconds.
    fn move_clients(&self, departure: ClientMove);

    /// The cluster's state, or `None` on a standalone node.
    fn cluster(&self) -> Option<ClusterFacts>;

    /// A service's slot and its row in the slot table.
    fn slot_of(&self, data_info_id: &DataInfoId) -> Option<(Slot, SlotRow)>;

    /// The slot table, or `None` on a standalone node.
    fn slot_table(&self) -> Option<SlotTable> {
        None
    }

    /// The counts of a cluster node, or `None` if it does not respond in time.
    fn counts_of(&self, node: NodeId) -> Pending<Option<CoreCounts>>;

    /// Sends a query at once, and returns the encoded response. Handlers use `peers::ask`.
    fn query_peer(
        &self,
        node: NodeId,
        query: AdminPeerQuery,
    ) -> Pending<Result<Vec<u8>, PeerError>>;

    /// The peers that have recently left a read waiting.
    fn late_peers(&self) -> &LatePeers;

    /// Drains a cluster node, or lets it hold slots again.
    fn set_state(&self, node: NodeId, state: NodeState) -> Pending<Result<(), ProposalError>>;

    /// Starts or stops the meta role on a cluster node. The error is the reason for the operator.
    fn change_meta(&self, node: NodeId, runs_meta: bool) -> Pending<Result<(), Message>>;

    /// Restarts the cluster from this node's state after a majority of meta nodes was permanently
    /// lost.
    fn recover(&self) -> Pending<Result<RecoveryPoint, Message>>;

    /// Counts a change that exceeded a limit and was not proposed.
    fn on_setting_refused(&self) {}

    /// Commits a command durably and applies it. On success, `meta` and every core of this node
    /// reflect it.
    fn propose(&self, command: MetaCommand) -> Pending<Result<ProposalOutcome, ProposalError>>;
}

/// A command that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProposalOutcome {
    /// Its effect on the meta state.
    pub applied: AppliedCommand,
    /// The number of this node's connections that it affected.
    pub affected: u64,
}

/// The node's single permit to hold a large response in memory, so that concurrent requests do not
/// multiply the cost.
#[derive(Clone, Debug, Default)]
pub struct LargeResponsePermit(Rc<()>);

impl LargeResponsePermit {
    /// Takes the permit if it is free. Dropping the result releases it.
    pub fn take(&self) -> Option<Self> {
        (Rc::strong_count(&self.0) == 1).then(|| self.clone())
    }
}

/// The node's status, available without querying a core.
#[derive(Clone, Debug)]
pub struct NodeFacts {
    /// The number of data cores.
    pub cores: u16,
    /// The node's lifecycle phase.
    pub phase: NodePhase,
    pub roles: Roles,
    pub data_center: String,
    /// The id by which other data centers recognize this one.
    pub cluster_id: SharedClusterId,
    /// The node's zone (region), which is also the default zone for discovery.
    pub zone: String,
    /// The bound address of the Bolt listeners, with the actual port.
    pub bolt: SocketAddr,
    /// The bound address for Nacos clients, if the node serves them.
    pub nacos: Option<SocketAddr>,
    /// The address to give to clients instead, if one is configured.
    pub advertise: Option<AdvertisedBolt>,
    /// The configured Nacos HTTP port, unless it is off.
    pub nacos_port: Option<u16>,
    /// The process start time, in Unix milliseconds.
    pub started_ms: u64,
    /// The reasons why the node is degraded although it serves.
    pub degraded_reasons: Vec<Message>,
    /// Why the node cannot serve although it has started, with the remedy.
    pub unready_reason: Option<Message>,
    /// Whether the node is cut off from its cluster, and serves its last known lists.
    pub is_isolated: bool,
    /// Settings that are accepted but risky or deprecated. They do not affect health.
    pub warnings: Arc<[Message]>,
    /// The I/O runtime in use: `io_uring` or `epoll`.
    pub runtime: &'static str,
    /// The version and commit of this process.
    pub release: Release<'static>,
    /// The node's preference for new clients.
    pub preference: DiscoveryPreference,
    /// The other nodes of the cluster.
    pub peers: Vec<NodeEntry>,
    /// The state of the meta role, on a meta node of a cluster.
    pub raft: Option<RaftFacts>,
    /// The state shared by the node's peer links, in a cluster.
    pub cluster: Option<Arc<LinkEndpoint>>,
    /// The expiry of the TLS certificate in Unix milliseconds, if there is one.
    pub tls_expires_ms: Option<u64>,
    /// How many changes of the admin settings through this node have exceeded a limit.
    pub refused_settings: u64,
    /// The SOFARegistry version whose responses the node gives where the versions collide.
    pub sofa_format: SofaFormat,
    /// How the node verifies other data centers, if it has a certificate authority.
    pub trust: Option<Arc<TlsClientFiles>>,
    /// The keys of the data directory and of backups.
    pub keys: Arc<Keyring>,
    /// The config entries.
    pub configs: ConfigStoreFacts,
    /// The history of changes, unless it is off.
    pub history: Option<HistoryStore>,
    /// The memory for responses that list much of the registry.
    pub listings: Arc<ListingMemory>,
    /// What limits the node at present. It does not affect health.
    pub pressure: NodePressure,
}

/// The size of the configuration store, and the writes through this node by result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConfigStoreFacts {
    /// The number of entries.
    pub entries: usize,
    /// The number of drafts that wait for a review.
    pub waiting_drafts: usize,
    /// The size of the content of the entries, gray versions and drafts.
    pub bytes: usize,
    /// The memory that they take.
    pub memory_bytes: usize,
    /// The memory to which they may grow.
    pub memory_limit: usize,
    /// Writes that changed an entry.
    pub changed: u64,
    /// Writes that had nothing to change.
    pub unchanged: u64,
    /// Writes whose compare-and-set failed.
    pub conflicts: u64,
    /// Writes that were refused for another reason, such as a limit.
    pub refused: u64,
    /// Writes that are not known to be committed.
    pub failed: u64,
}

/// The configured address for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvertisedBolt {
    /// A host name or IP address.
    pub host: String,
    /// `None` means the actual Bolt port.
    pub port: Option<u16>,
}

/// The lifecycle phase of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodePhase {
    /// Some ports are not served yet.
    Starting,
    /// Serving clients.
    Serving,
    /// Moving its clients to other nodes and accepting no new ones.
    Draining,
}

/// Another node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEntry {
    pub roles: Roles,
    /// The host at which clients and peers reach the node.
    pub host: String,
    pub bolt_port: u16,
    pub zone: String,
    /// The number of client connections, if known.
    pub connections: Option<u64>,
    /// The node's preference for new clients.
    pub preference: DiscoveryPreference,
}

/// How discovery ranks a session node among those that serve the same clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiscoveryPreference {
    /// The node has fewer clients than the others, so new clients should prefer it.
    First,
    /// No preference.
    #[default]
    Normal,
    /// The node is about to leave, so it is offered only if there is no other.
    Last,
}

/// The Raft state of a meta node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftFacts {
    /// Whether this node is the leader.
    pub is_leader: bool,
    /// Whether there is a leader and this node can participate.
    pub is_ready: bool,
}

/// A cluster as one of its nodes sees it.
#[derive(Clone, Debug)]
pub struct ClusterFacts {
    pub name: String,
    /// The id assigned when the cluster was founded, which distinguishes clusters of the same name.
    pub id: Option<u64>,
    pub node: NodeId,
    /// Increases with each change of the membership or the slot table.
    pub epoch: u64,
    /// The number of recoveries from the loss of a meta majority.
    pub generation: u32,
    /// The index of the last committed log entry that this node received.
    pub log_index: u64,
    /// The Raft leader.
    pub leader: Option<NodeId>,
    /// Whether this node is a member and has the current operator settings.
    pub is_up_to_date: bool,
    /// All nodes.
    pub nodes: Vec<Listed>,
    /// A summary of the slot table. `None` until a data node has joined.
    pub slots: Option<SlotFacts>,
    /// The Raft state of this node, if it runs the meta role.
    pub health: Option<RaftStatus>,
    /// The time from proposing a command on this node until it is applied here.
    pub commits: LatencyTotals,
    /// How far this node's clock is from those of the others, or 0 within the tolerance.
    pub clock_skew_ms: u64,
    /// The loss of a session node for whose clients the others would lack memory.
    pub failover_shortfall: Option<Shortfall>,
    /// The nodes that the leader knows to be unready, degraded or down.
    pub unhealthy: Vec<UnhealthyNode>,
    /// The members that are not ready, including those that are only joining.
    pub unready: Vec<NodeId>,
    /// The members that are in an orderly stop.
    pub stopping: Vec<NodeId>,
    /// The former members that are expected back.
    pub absent: Vec<AbsentNode>,
    /// Whether all slots have been replicated and balanced at some time since this process joined.
    pub has_been_replicated: bool,
}

impl ClusterFacts {
    /// The warning that the loss of a session node would not fit. It is no fault, because all clients are served.
    pub fn failover_warning(&self) -> Option<Message> {
        let Shortfall { lost, missing_bytes } = self.failover_shortfall?;
        let node = label(self.nodes.iter().find(|it| it.id == lost)?);
        Some(message!(
            "no_room_for_failover",
            "no room for a failover: if node {node} fails, the other session nodes lack {size} KiB of memory for its clients, and providers leave their lists; add a session node, or raise [session] published_bytes_max",
            node,
            size = missing_bytes.div_ceil(1_024)
        ))
    }

    /// The name of a member, or of a former member that is expected back.
    pub fn name_of(&self, id: NodeId) -> Option<&Name> {
        let absent = self.absent.iter().map(|it| &it.node);
        let mut nodes = self.nodes.iter().chain(absent);
        nodes.find(|it| it.id == id).map(|it| &it.name)
    }
}

/// How messages refer to a node: `n3 (10.0.0.3:9610)`.
pub fn label(node: &Listed) -> String {
    format!("{} ({})", node.name, node.advertised.links)
}

/// A summary of the slot table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotFacts {
    /// The number of slots.
    pub count: usize,
    /// The target number of nodes per slot.
    pub replica_count: usize,
    /// The nodes that are being drained.
    pub leaving: Vec<NodeId>,
    /// The number of slots that are changing owner.
    pub moving: usize,
    /// The number of slots whose owner is still loading and does not push yet.
    pub incomplete: usize,
    /// The number of slots with a replica that is not in sync.
    pub out_of_sync: usize,
    /// The number of slots with fewer replicas than the nodes could provide.
    pub under_replicated: usize,
    /// The number of incomplete slots that are not in a routine handoff.
    pub unserved: usize,
    /// The number of copies of each slot while the cluster is healthy.
    pub expected_copies: usize,
    /// The number of slots with fewer.
    pub lacking_copies: usize,
    /// For each node, the number of slots it owns and the number it replicates.
    pub held: BTreeMap<NodeId, (usize, usize)>,
}

/// A query that could not be completed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_message())]
pub struct QueryError {
    /// The core that did not respond, if that is the cause.
    pub core: Option<CoreId>,
    /// The reason.
    pub why: Message,
}

impl ToMessage for QueryError {
    fn to_message(&self) -> Message {
        let why = &self.why;
        match self.core {
            Some(core) => message!(
                "core_unanswered",
                "core {core} did not respond: {why}",
                why,
                core = core.0
            ),
            None => message!("request_incomplete", "cannot complete the request: {why}", why),
        }
    }
}

/// Why a command is not confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_message())]
pub enum ProposalError {
    /// The meta state refused the command.
    Refused(MetaRefusal),
    /// The command was not proposed, because a part of it is too large.
    Oversized(OversizedSetting),
    /// The command could not be persisted, for the given reason, and was not applied.
    NotStored(Message),
    /// The command is not known to be committed.
    NotCommitted(NotCommitted),
    /// The command was not processed in time.
    NoResponse(QueryError),
    /// An edit of a config entry was applied, and has replaced an attribute that its author had not seen.
    ReplacedChange,
}

impl ToMessage for ProposalError {
    fn to_message(&self) -> Message {
        match self {
            Self::Refused(cause) => cause.to_message(),
            Self::Oversized(cause) => cause.to_message(),
            Self::NotStored(cause) => cause.to_message(),
            Self::NotCommitted(cause) => cause.to_message(),
            Self::NoResponse(cause) => cause.to_message(),
            Self::ReplacedChange => message!(
                "entry_attribute_replaced",
                "your edit is stored, but it has replaced an attribute that someone else changed at the same moment; the entry's history has their version"
            ),
        }
    }
}

impl ProposalError {
    /// Whether the command was refused because of a size or count limit.
    pub fn is_over_limit(&self) -> bool {
        matches!(
            self,
            Self::Oversized(_)
                | Self::Refused(
                    MetaRefusal::TooManyValues { .. }
                        | MetaRefusal::TooManyBytes { .. }
                        | MetaRefusal::TooManyAddresses { .. }
                        | MetaRefusal::Full(_)
                )
        )
    }
}

impl From<QueryError> for ApiError {
    fn from(error: QueryError) -> Self {
        Self::Unavailable { why: error.to_message() }
    }
}

/// Splits the result of a proposal: a refusal becomes a normal response, and any other failure an
/// error.
pub(super) fn split_refusal<T>(
    result: Result<T, ProposalError>,
) -> Result<Result<T, MetaRefusal>, ApiError> {
    match result {
        Ok(applied) => Ok(Ok(applied)),
        Err(ProposalError::Refused(refusal)) => Ok(Err(refusal)),
        Err(ProposalError::Oversized(why)) => Err(ApiError::Invalid { why: why.to_message() }),
        Err(ProposalError::NotStored(why)) => Err(ApiError::Unavailable { why }),
        Err(ProposalError::NotCommitted(why)) => {
            Err(ApiError::Unavailable { why: why.to_message() })
        }
        Err(error @ ProposalError::ReplacedChange) => {
            Err(ApiError::Conflict { why: error.to_message() })
        }
        Err(ProposalError::NoResponse(error)) => Err(error.into()),
    }
}
