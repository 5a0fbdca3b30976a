//! The inputs and outputs of the membership machine.

use std::sync::Arc;
use std::time::Duration;

use super::failover_room::ClientMemory;
use super::health::Problem;
use super::report::{HealthReport, HealthSummary};
use super::rounds::RoundRequest;
use crate::MetaCommand;
use crate::cluster::{ClusterCommand, ClusterParameters, ClusterRefusal, NodeRecord};
use crate::config_store::ConfigVersion;
use crate::consensus::{ConsensusEvent, LogIndex, ProposalId};
use rollcall_cluster::link::PeerSilence;
use rollcall_cluster::load::LoadSigns;
use rollcall_cluster::slots::{OwnerReport, SlotTable, StoredAmount};
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::{CoreId, NodeId};

/// A source of consensus events. Both deliver the same log, so a node may follow both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// This node's own Raft member.
    Raft,
    /// Another meta node, polled over a link.
    Links,
}

/// An input of the membership machine.
#[derive(Clone, Debug)]
pub enum Event {
    /// An event of the replicated log.
    Consensus(Source, ConsensusEvent),
    /// An operator started or stopped the meta role on this node.
    MetaRole(bool),
    /// A node renewed its lease.
    LeaseRenewed { node: NodeId, incarnation: u64 },
    /// A node sent its health report.
    Report(NodeId, HealthReport),
    /// A leader sent the health of the cluster.
    Summary(NodeId, HealthSummary),
    /// A node sent its part of the next round.
    RoundRequest(NodeId, RoundRequest),
    /// A link to a node came up.
    PeerLinked(NodeId),
    /// All nodes to which the control executor has a link. It may be repeated.
    ControlLinks(Vec<NodeId>),
    /// A node's process has exited: its kernel has closed its connections, and its port refuses new ones.
    PeerExited {
        node: NodeId,
        /// The incarnation that was listed when the links closed.
        incarnation: u64,
    },
    /// The result of [`Action::ProbePorts`].
    PortProbed {
        node: NodeId,
        /// Whether its ports refuse connections, or a firewall does.
        is_closed: bool,
    },
    /// The reply to [`Action::ProbeCore`].
    CoreProbed {
        core: CoreId,
        /// Its data links that are up.
        links: Vec<PeerSilence>,
    },
    /// How much a core stored when it was probed.
    CoreStores(CoreId, StoredAmount),
    /// The memory figures of a core that was probed.
    CoreMemory {
        core: CoreId,
        /// The budget that it shares with the other cores.
        clients: ClientMemory,
        /// What the publishers in its slots will need when they return from a lost session node.
        returning_bytes: u64,
    },
    /// The signs of overload that a core, or the control executor, has had since its last sample.
    CoreLoad(LoadSigns),
    /// A slot owner on this node made progress.
    Owner(OwnerReport),
    /// The state of the rest of the process. It may be repeated.
    Status(LocalStatus),
    /// An orderly stop begins: the node hands over its slots, and stays a member.
    Stop,
    /// The node leaves for good.
    Leave,
}

/// What the machine needs to know about the rest of the process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalStatus {
    /// Why the node is degraded although it serves, such as a full disk.
    pub warnings: Vec<Message>,
    /// Whether most of the configured meta nodes belong to a cluster with another id.
    pub has_foreign_meta_nodes: bool,
    /// The voters of the Raft group, on a meta node.
    pub voters: Vec<NodeId>,
}

/// An output of the membership machine. Actions that carry no state refer to the machine's current
/// state.
#[derive(Clone, Debug)]
pub enum Action {
    /// Propose a command, and deliver the result as a consensus event.
    Propose {
        /// Where to propose it.
        source: Source,
        /// The id for the result.
        proposal: ProposalId,
        command: ClusterCommand,
    },
    /// Start polling the meta nodes for the log after this index.
    StartFollowing(LogIndex),
    /// Stop polling them.
    StopFollowing,
    /// This command was applied. Other nodes may poll for it.
    Applied(LogIndex, ClusterCommand),
    /// The state was replaced by a snapshot of this index.
    Restored(LogIndex),
    /// Name this cluster and generation on peer links.
    SetCluster(ClusterParameters, u32),
    /// The cluster was recovered into this generation. Reset all links, which refuses the nodes of
    /// the earlier one.
    EnterGeneration(u32),
    /// Use this incarnation on peer links, because the previous one was declared dead.
    SetIncarnation(u64),
    /// Apply a command to the admin settings of the node and its cores.
    ApplySettings(MetaCommand),
    /// Save these versions with the next settings. A restart repeats those that are still in the log.
    RecordVersions(Vec<ConfigVersion>),
    /// Replace those settings with the cluster's.
    ReplaceSettings,
    /// Save a copy of the standalone admin settings, which the cluster's will replace.
    BackUpSettings,
    /// Install the current slot table on the cores, and link them to the listed nodes.
    InstallTable(Arc<SlotTable>),
    /// Give the sessions the last slot table from before the restart, and serve clients in degraded
    /// mode. The shards and the links wait for [`Action::InstallTable`].
    InstallSavedTable(Arc<SlotTable>),
    /// Renew this node's lease with the leader.
    RenewLease(NodeId),
    /// Send a health report to the leader.
    SendReport(NodeId, HealthReport),
    /// Send the health of the cluster to these nodes.
    SendSummary(Vec<NodeId>, HealthSummary),
    /// Send a part of the next round to the leader.
    SendRoundRequest(NodeId, RoundRequest),
    /// Ask a core for the state of its links, behind all earlier messages to it.
    ProbeCore(CoreId),
    /// Check whether a listed node's ports refuse connections.
    ProbePorts(NodeId),
    /// Serve the last known lists for the slots that need these nodes. An empty list ends that.
    SetUnreachable(Vec<NodeId>),
    /// Tell the cores whether the node is isolated while other session nodes may be up.
    SetCutOff(bool),
    /// Tell the cores whether other nodes may have newer settings.
    SetBehind(bool),
    /// Pass the signs of overload of all nodes to the cores, the links and Raft.
    SetLoad(LoadSigns),
    /// Keep this many bytes of the memory budget for the providers of lost session nodes.
    ReserveForReturning(u64),
    /// Ask all clients to move to other nodes.
    MoveClients(EvacuationRound),
    /// Log something for the operator.
    Log(Notice),
}

/// One request to all clients of a node to move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EvacuationRound {
    /// The time over which their connections are closed.
    pub window: Duration,
    /// How long new gRPC and Bolt connections are closed too, unless the node rejoins its cluster sooner.
    pub refusal: Duration,
}

/// Something that an operator should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A node joined the cluster.
    Joined(NodeRecord),
    /// A node left the cluster.
    Left(NodeRecord),
    /// This node has the cluster's state.
    InSync,
    /// The cluster refused this node, which keeps trying.
    Refused(ClusterRefusal),
    /// This node's standalone admin settings were imported into the cluster.
    Imported,
    /// This leader removes a node whose lease has expired.
    RemovingUnresponsive(NodeRecord),
    /// This leader removes a node whose data links do not work.
    RemovingUnreachable(NodeRecord),
    /// This node cannot serve.
    Unready(Problem),
    /// This node can serve again.
    Recovered,
    /// A cluster-wide setting differs on this node.
    SettingDiffers(String),
}
