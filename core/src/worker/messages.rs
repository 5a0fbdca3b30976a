//! The messages that a data core exchanges with the control executor, other cores and other nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::link::PeerSilence;
use rollcall_cluster::load::LoadSigns;
use rollcall_cluster::peer_message::PeerMessage;
use rollcall_cluster::slots::{OwnerReport, SlotTable, StoredAmount};
use rollcall_meta_core::config_store::{ConfigKey, ConfigStore};
use rollcall_meta_core::membership::{ClientMemory, EvacuationRound};
use rollcall_meta_core::overrides::Ending;
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::model::names::{CoreId, DataInfoId, Name, NodeCore, NodeId};
use rollcall_protocol::model::probe::ProbeResult;

use super::client_move::ClientMove;
use crate::persistent::Probe;
use crate::persistent::probes::ProbePolicy;
use crate::query::{AdminCommand, Query};
use crate::session::core_message::CoreMessage;

/// Matches a core's reply to the control executor's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// The slot table and the peers that a core exchanges slot messages with.
#[derive(Debug)]
pub struct ClusterTopology {
    pub table: Arc<SlotTable>,
    /// The table is from before the restart, and the node has not joined yet.
    pub is_saved: bool,
    /// The id, address and incarnation of each other node.
    pub peers: Vec<(NodeId, Box<str>, u64)>,
    /// The nodes that are in an orderly stop, which may include this one.
    pub stopping: Vec<NodeId>,
    /// This node's incarnation in the member list.
    pub incarnation: u64,
    /// The labels of all nodes, including this one.
    pub labels: NodeLabels,
    /// How long the publishers of a session node that is not listed any more stay.
    pub grace: Duration,
}

/// `name (address)` of each node, for log messages.
pub type NodeLabels = Arc<BTreeMap<NodeId, String>>;

/// A message from the control executor to a data core.
#[derive(Debug)]
pub enum ToCore {
    /// Answer an admin query.
    Query(Ticket, Query),
    /// Apply a command to the admin settings.
    Apply(Ticket, MetaCommand),
    /// Replace the admin settings.
    Replace(Box<MetaState>),
    /// Serve these config entries, after a write of these keys or of any.
    Configs(Ticket, Arc<ConfigStore>, Option<Arc<[ConfigKey]>>),
    /// Install a new slot table and peer list.
    Topology(Arc<ClusterTopology>),
    /// Execute a one-time admin command.
    Command(Ticket, AdminCommand),
    /// Stop accepting clients, and close all connections within this time.
    Drain(Duration),
    /// Move some clients to other nodes.
    MoveClients(ClientMove),
    /// Ask all clients to move, because the node cannot serve them.
    Evacuate(EvacuationRound),
    /// Serve in degraded mode whatever needs these nodes. An empty list ends that.
    Unreachable(Vec<NodeId>),
    /// Whether the node is isolated while other session nodes may be up.
    CutOff(bool),
    /// The milliseconds that the wall clock lacks to agree with the other nodes.
    ClockCorrection(i64),
    /// Whether other nodes may have newer settings.
    Behind(bool),
    /// The signs of overload of all nodes together.
    Load(LoadSigns),
    /// Keep this many bytes of the node's budget for the providers of lost session nodes.
    ReserveForReturning(u64),
    /// Reply with [`CoreReport::Probed`].
    Probe,
    /// Seal the journal and exit.
    Stop,
}

/// A message from a worker machine to the control executor.
#[derive(Debug)]
pub enum CoreReport {
    /// A command was executed. The number counts the affected connections, plus the affected
    /// publishers that await a reconnect.
    Done(Ticket, u64),
    /// The core makes progress. These are its data links that are up, and what it stores.
    Probed(CoreId, Vec<PeerSilence>, StoredAmount),
    /// A core of a cluster node has been probed: see [`rollcall_meta_core::membership::Event::CoreMemory`].
    Memory(CoreId, ClientMemory, u64),
    /// The signs of overload that a core has had since its last probe.
    Load(LoadSigns),
    /// A slot owner's progress report.
    Owner(OwnerReport),
    /// Remove an override that has ended.
    EndOverride(Box<Ending>),
    /// A service has failed over to a data center, or uses its local instances again.
    Failover(DataInfoId, Option<Name>),
    /// The core has no client connections left.
    Drained,
}

/// A message between two data cores of one node.
#[derive(Debug)]
pub enum SiblingMessage {
    /// A message from one session to another.
    Session(CoreMessage),
    /// A peer's message about a slot of the receiving core.
    FromNode(NodeId, Box<PeerMessage>),
    /// This core of a peer reconnected, so its earlier messages may be lost.
    LinkedFrom(NodeCore),
}

/// What arrives on the channels within a node.
#[derive(Debug)]
pub enum ChannelInput {
    /// A message from this data core.
    Sibling(CoreId, SiblingMessage),
    /// A command of the control executor.
    Control(ToCore),
}

/// The result of I/O for persistent instances.
#[derive(Debug)]
pub enum ProbeEvent {
    /// A probe has finished.
    Finished(Probe, ProbeResult),
    /// The lookup of a host name has ended with these addresses.
    Resolved(Box<str>, Vec<IpAddr>),
    /// The policy that the machine has asked for, or `None` if it could not be fetched.
    Policy(Option<ProbePolicy>),
}
