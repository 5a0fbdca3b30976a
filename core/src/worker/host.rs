//! What a worker machine needs from the code around it: a node's sockets and files, or the
//! simulator's models of them.
//!
//! The machine is generic over its host, so these calls are static and queue nothing.

use std::cell::RefCell;
use std::ops::Deref;
use std::time::Duration;

use rollcall_cluster::admission::{
    AdmissionControl, AdmissionCounts, AdmissionDecision, WorkProgress,
};
use rollcall_cluster::arrival::PeerArrival;
use rollcall_cluster::link::PeerSilence;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{ConnectId, CoreId, NodeId};

use super::effect::WorkerEffect;
use super::messages::{ChannelInput, CoreReport, ProbeEvent, SiblingMessage};
use crate::access::BoltPrincipals;
use crate::config_store::ConfigListeners;
use crate::engine::{ClientEffect, Engine, Observer};
use crate::virtual_connections::{TableHost, VirtualConnections};

/// Everything around a worker machine.
pub trait WorkerHost: ClientIo + NodeIo {}

impl<H: ClientIo + NodeIo> WorkerHost for H {}

/// The state machines of a core. The host owns them, because its front ends use them too: while
/// they read a socket, and from tasks that run between turns.
pub trait CoreParts {
    /// The observer of the engine.
    type Observer: Observer;
    /// The host of the table of virtual connections.
    type Outlets: TableHost;
    /// A request that waits for admission.
    type Request;

    /// The session and the data shard.
    fn engine(&self) -> &Engine<Self::Observer>;
    /// The session and the data shard, for an input.
    fn engine_mut(&mut self) -> &mut Engine<Self::Observer>;
    /// The admission control of all front ends.
    fn admission(&self) -> &RefCell<AdmissionControl<Self::Request>>;
    /// The table of virtual connections.
    fn table(&self) -> impl Deref<Target = VirtualConnections<Self::Outlets>>;
    /// Sets the table to the engine's time, gives it an input, and carries out all its effects.
    fn update_table<T>(
        &mut self,
        input: impl FnOnce(&mut VirtualConnections<Self::Outlets>, &mut Engine<Self::Observer>) -> T,
    ) -> T;
    /// Gives the config listeners an input, and sends the notifications that become due.
    fn update_listeners(&mut self, input: impl FnOnce(&mut ConfigListeners));
    /// Carries out an effect before the machine continues.
    fn perform(&mut self, effect: WorkerEffect<'_>);
}

/// The connections to clients.
pub trait ClientIo: CoreParts {
    /// Reads the Bolt and gRPC connections, and passes each request through admission control.
    /// Returns whether there was input.
    fn read_sockets(&mut self) -> bool;
    /// Answers DNS questions. Returns whether there were any.
    fn serve_dns(&mut self) -> bool;
    /// Starts or refuses a request that has waited.
    fn on_admission(&mut self, decision: AdmissionDecision<Self::Request>);
    /// Decodes a waiting registration, and returns the ring hash of its service.
    fn ring_hash_of(&self, request: &Self::Request) -> Option<u64>;
    /// How far the core is behind with its clients.
    fn backlog(&self) -> ClientBacklog;
    /// How long the input of gRPC clients waits to be read.
    fn grpc_input_lag(&self) -> Duration;

    /// The table's next timeout. Every turn reads it, so a host may cache it.
    fn table_timeout(&self) -> Option<Instant>;
    /// Whether the table is not idle, or [`Self::send_frontend_messages`] has work.
    fn has_frontend_work(&self) -> bool;
    /// Sends the front ends' own messages to other cores and to the control executor.
    fn send_frontend_messages(&mut self);

    /// Sees each effect on a connection of any protocol, just before it is carried out.
    fn inspect_effect(&mut self, effect: &ClientEffect);
    /// Carries out an effect on a Bolt connection.
    fn send_to_bolt(&mut self, effect: ClientEffect);
    /// Starts sending the output of this turn, and handles the sends that complete at once.
    fn flush_sockets(&mut self);

    /// The open Bolt connections.
    fn bolt_connections(&self) -> Vec<ConnectId>;
    /// Whether a Bolt connection is left, even one that is closing.
    fn has_bolt_connections(&self) -> bool;
    /// The identities of the Bolt connections.
    fn bolt_principals(&mut self) -> BoltPrincipals;
    /// Notifies a gRPC client of every config entry that it listens to. Returns false if there is
    /// none.
    fn notify_all_listens(&mut self, id: ConnectId) -> bool;
}

/// The clock, the disk, the channels within the node, and the links to other nodes.
pub trait NodeIo: CoreParts {
    /// Reads the core's clock within a turn. That clock stops while the core stalls.
    fn read_clock(&self) -> Now;
    /// The monotonic part of [`Self::read_clock`], which a host may have a cheaper way to read.
    fn read_monotonic(&self) -> Instant {
        self.read_clock().monotonic
    }
    /// Reads a monotonic clock that also runs while the core stalls.
    fn uptime(&self) -> Instant;
    /// Measures the core for a probe of the control executor.
    fn sample(&mut self) -> CoreSample;

    /// Passes each finished disk operation to [`Engine::handle_data_event`]. Returns whether there
    /// was one.
    fn poll_disk(&mut self) -> bool;
    /// Starts the disk operations of the engine's output.
    fn submit_disk_operations(&mut self);
    /// Drains the engine's `reports` and `taken_offline`, which are for operators.
    fn report_health(&mut self);

    /// Whether no outbox for a core is so far beyond its limit that all input must wait.
    fn has_room(&self) -> bool;
    /// Whether the outbox for this core has reached its limit, so that input which needs it must wait.
    fn is_outbox_full(&self, core: CoreId) -> bool;
    /// Passes on what has arrived from cores and from the control executor. Returns whether there
    /// was anything.
    fn receive(&mut self, take: impl FnMut(&mut Engine<Self::Observer>, ChannelInput)) -> bool;
    /// Queues a message to a core of this node, which may be this one.
    fn send_to_core(&mut self, core: CoreId, message: SiblingMessage);
    /// Queues a message to the control executor.
    fn report(&mut self, report: CoreReport);
    /// Moves the queued messages into their channels. Returns whether any has left.
    fn flush_channels(&mut self) -> bool;
    /// Whether messages to this core are still queued.
    fn has_queued(&self, core: CoreId) -> bool;
    /// Whether messages to any core are still queued.
    fn has_any_queued(&self) -> bool;

    /// Whether [`Self::take_arrivals`] would return anything.
    fn has_arrivals(&self) -> bool;
    /// Takes what has arrived on this core's links, in order.
    fn take_arrivals(&mut self) -> Vec<PeerArrival>;
    /// Whether the link that carries this core's messages to a peer is up.
    fn is_linked(&self, node: NodeId) -> bool;
    /// Drains the engine's messages to peers. Those without a link are dropped.
    fn send_to_peers(&mut self);
    /// Passes the lists from other data centers to the engine, unless an outbox is full. Returns
    /// whether there was input.
    fn poll_federation(&mut self) -> bool;
    /// Takes the results of the I/O for persistent instances.
    fn take_probe_events(&mut self) -> Vec<ProbeEvent>;
}

/// How far a core is behind with its clients.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClientBacklog {
    /// How long the Bolt and gRPC connections have had unread input.
    pub input_lag: Duration,
    /// Long sends wait for a later turn.
    pub has_deferred_sends: bool,
    /// The clients' writes that have been passed to Raft.
    pub stored_writes: WorkProgress,
}

/// What a host measures for a probe of the control executor.
#[derive(Debug, Default)]
pub struct CoreSample {
    /// The silence on each link of this core that is up.
    pub silences: Vec<PeerSilence>,
    /// The nodes to which this core keeps links.
    pub peers: Vec<NodeId>,
    /// The longest time for which a ready HTTP connection has been waiting to run.
    pub http_lag: Duration,
    /// The new connections of all ports that could not start at once.
    pub handshakes: AdmissionCounts,
    /// Whether the core was starved of CPU since the last sample. `None` if the kernel does not
    /// report that.
    pub was_starved: Option<bool>,
}
