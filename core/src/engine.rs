//! The engine of one core: a [`Session`], a [`Data`] shard, and the routing between them.
//!
//! Production, the simulator and the benchmarks all drive this type, so they share one order of
//! events.
//!
//! ```text
//! sockets, cores ──► queue ──► Session ──┬─► Data ──┬─► Session
//!                                        │          └─► output: disk, peers, reports
//!                                        └─► output: clients, cores, federation, peers
//! ```
//!
//! Session events and session effects are both processed in batches, which keeps the memory they
//! need in the cache. One turn of a driver is:
//! [`Engine::set_time`], any number of inputs, [`Engine::settle`], [`Engine::handle_due`], then
//! drain [`Engine::output`].

mod lease_queries;
mod observer;
mod output;
mod persistent;

use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::load::LoadSigns;
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_cluster::slots::SlotTable;
use rollcall_meta_core::membership::silent_session_nodes;
use rollcall_protocol::machine::{Instant, Machine, Now, earliest};
use rollcall_protocol::model::names::{ConnectId, DataInfoId, Incarnation, NodeCore, NodeId};
use rollcall_protocol::support::tables::Seed;

use crate::data::{self, Data};
use crate::limits;
use crate::session::{self, Session};

pub use lease_queries::answer_with_leases;
pub use observer::{NoObserver, Observer};
pub use output::{ClientEffect, FederationEffect, Output};
pub use persistent::PersistentHandler;
use persistent::PersistentState;

/// Rounds of timeouts in one turn, after which the driver serves its sockets again.
const ROUNDS_PER_TURN: usize = 3;
/// A turn sends one slice of pushes, and this many more for each of its responses. Otherwise requests
/// would starve the pushes of a saturated core, whose turns are few.
const PUSHES_PER_RESPONSE: usize = 4;
/// Queued events at which the session handles them. It prefetches for the whole batch, so it waits
/// for memory only once.
const EVENT_BATCH: usize = 16;
/// Pending session effects at which they are routed, while they are still in the L1 cache.
const EFFECT_BATCH: usize = 64;
/// The capacity that a queue keeps after a burst.
const QUEUE_CAPACITY_KEPT: usize = 256;

/// What an engine needs to know to join a cluster.
#[derive(Clone, Copy, Debug)]
pub struct EngineOptions {
    /// The node and core that the engine runs on.
    pub me: NodeCore,
    /// The number of data cores of the node.
    pub cores: u16,
    /// Seeds the hash tables that the session creates when it joins.
    pub seed: Seed,
}

/// The session and the data shard of one core.
#[derive(Debug)]
pub struct Engine<O = NoObserver> {
    /// What the driver has to carry out. It drains every queue in each turn.
    pub output: Output,
    /// Sees what the session and the shard receive and what the shard sends.
    pub observer: O,
    options: EngineOptions,
    /// The time of the current turn.
    now: Now,
    session: Session,
    data: Data,
    persistent: PersistentState,
    /// The incarnation under which this core talks to peers. `None` until the first slot table.
    incarnation: Option<Incarnation>,
    /// Events that the session has not handled yet; at most `EVENT_BATCH`.
    queued: Vec<session::Event>,
    /// Effects of the session that are not routed yet.
    session_effects: Vec<session::Effect>,
    /// Effects of the shard that are not routed yet.
    data_effects: Vec<data::Effect>,
    /// Swapped with `session_effects` while those are routed, so that both keep their capacity.
    routing: Vec<session::Effect>,
}

impl<O: Observer> Engine<O> {
    /// Creates an engine. It is standalone until [`Self::install_table`].
    pub fn new(
        options: EngineOptions,
        now: Now,
        session: Session,
        data: Data,
        observer: O,
    ) -> Self {
        Self {
            output: Output::default(),
            observer,
            options,
            now,
            session,
            data,
            persistent: PersistentState::default(),
            incarnation: None,
            queued: Vec::with_capacity(EVENT_BATCH),
            session_effects: Vec::new(),
            data_effects: Vec::new(),
            routing: Vec::new(),
        }
    }

    /// Sets the time at which everything is handled from here on, including events that are already
    /// queued.
    pub fn set_time(&mut self, now: Now) {
        self.now = now;
        if self.incarnation.is_some() {
            // Another core may have filled the node. The owners hear of it before this turn's
            // registrations.
            self.data.exchange_memory_status(now.monotonic, &mut self.output.peers);
        }
    }

    /// The node and core that the engine runs on.
    pub fn me(&self) -> NodeCore {
        self.options.me
    }

    /// The time of the current turn.
    pub fn now(&self) -> Now {
        self.now
    }

    /// The session, after it has handled all queued events.
    #[inline]
    pub fn session(&mut self) -> &mut Session {
        // Called for every push, nearly always with an empty queue.
        if !self.queued.is_empty() {
            self.handle_queued();
        }
        &mut self.session
    }

    /// The session as it is, without the events that are still queued.
    pub fn peek_session(&self) -> &Session {
        &self.session
    }

    /// The data shard.
    pub fn data(&self) -> &Data {
        &self.data
    }

    /// Checks the states of the session's unconfirmed changes. For the simulator and tests.
    pub fn check_session_invariants(&self) -> Result<(), String> {
        self.session.check_invariants()
    }

    /// The data shard, for calls that have no effects.
    pub fn data_mut(&mut self) -> &mut Data {
        &mut self.data
    }

    /// Queues an event for the session. A full batch of events is handled at once, and a full batch
    /// of effects is routed at once.
    pub fn enqueue(&mut self, event: session::Event) {
        self.queued.push(event);
        if self.queued.len() >= EVENT_BATCH {
            self.handle_queued();
        }
        if self.session_effects.len() >= EFFECT_BATCH {
            self.settle();
        }
    }

    /// Has the session handle all queued events. Its effects wait for [`Self::settle`].
    pub fn handle_queued(&mut self) {
        match self.queued.len() {
            0 => return,
            // Prefetching helps only if the loads of several events overlap.
            1 => {}
            _ => self.session.prefetch(&self.queued),
        }
        for event in self.queued.drain(..) {
            self.observer.on_session_event(self.now, &mut self.session, &event);
            self.session.handle(self.now, event, &mut self.session_effects);
        }
        self.session.serve_lease_calls(self.now, &self.data, &mut self.session_effects);
    }

    /// Whether a request of this connection for this service may be queued. If not, the connection
    /// is parked until [`ClientEffect::Resume`].
    pub fn admit(&mut self, connect_id: ConnectId, data_info_id: &DataInfoId) -> bool {
        // Each queued request may use up a credit first.
        self.session.has_credit(data_info_id, self.queued.len())
            || self.session().admit(connect_id, data_info_id)
    }

    /// Has the shard handle an event. Its effects wait for [`Self::route_data_effects`], which a
    /// round of timeouts also calls.
    pub fn handle_data_event(&mut self, mut event: data::Event) {
        if self.observer.on_data_event(self.now, &self.data, &mut event) {
            self.data.handle(self.now, event, &mut self.data_effects);
            self.observer.after_data_step(&self.data);
        }
    }

    /// Installs a slot table; the first one joins the cluster. The shard gets it before the
    /// session, which may send to the shard in response.
    pub fn install_table(&mut self, incarnation: Incarnation, table: &Arc<SlotTable>) {
        self.settle();
        self.persistent().on_table(table);
        if let Some(previous) = self.incarnation.replace(incarnation) {
            if previous != incarnation {
                self.data.set_incarnation(incarnation);
                self.session.set_incarnation(incarnation);
            }
            // Lists whose overrides have just changed are renewed before their slot can move.
            self.session.serve_overrides(self.now, &self.data, &mut self.session_effects);
            self.settle();
            self.handle_data_event(data::Event::Table(Arc::clone(table)));
            self.route_data_effects();
            self.enqueue(session::Event::Table(Arc::clone(table)));
        } else {
            let EngineOptions { me, cores, seed } = self.options;
            let identity = data::ShardIdentity { me, incarnation, cores };
            let has_saved_table = self.data.is_frozen();
            self.data.join(self.now, identity, Arc::clone(table), &mut self.data_effects);
            self.route_data_effects();
            self.update_silent_sessions();
            if has_saved_table {
                self.session.set_incarnation(incarnation);
                self.enqueue(session::Event::Table(Arc::clone(table)));
                self.set_unreachable(&[]);
            } else {
                self.session.join(self.now, seed, Arc::clone(table), &mut self.session_effects);
            }
        }
        self.settle();
    }

    fn update_silent_sessions(&mut self) {
        if self.incarnation.is_some() {
            let silent = silent_session_nodes(self.session().settings());
            self.data.set_silent_sessions(self.now, &silent);
        }
    }

    /// Gives the session a table from before the restart, which does not list this incarnation. It
    /// serves all slots in degraded mode, from the replayed lists, until [`Self::install_table`].
    pub fn install_saved_table(&mut self, table: &Arc<SlotTable>) {
        let EngineOptions { me, seed, .. } = self.options;
        self.settle();
        self.persistent().on_table(table);
        self.session.join(self.now, seed, Arc::clone(table), &mut self.session_effects);
        // The previous incarnation is gone too, and may be the only node of the table.
        self.set_unreachable(&[me.node]);
        self.data.freeze(self.now.monotonic);
    }

    /// Takes a message from a peer about a slot of this core.
    pub fn on_peer_message(&mut self, node: NodeId, mut message: Box<PeerMessage>) {
        if let PeerPayload::RetainedEntries { attempt, after, to, ref entries } = message.content
            && let Some(puts) = self.session.retained_puts()
        {
            message.content = PeerPayload::ToReplica(puts.expand(attempt, (after, to), entries));
        }
        if message.content.is_for_session() {
            self.enqueue(session::Event::FromNode { node, message });
        } else {
            self.handle_data_event(data::Event::FromNode { node, message });
        }
    }

    /// This core's link to a peer was established, so its earlier messages to that peer may be lost.
    pub fn on_linked(&mut self, node: NodeId) {
        self.settle();
        self.handle_data_event(data::Event::Linked(node));
        self.route_data_effects();
        self.enqueue(session::Event::Linked(node));
    }

    /// The link from a core of a peer was established, so that core's earlier messages may be lost.
    /// The driver calls it on every core.
    pub fn on_linked_from(&mut self, sender: NodeCore) {
        self.settle();
        self.data.renewal_conditions().on_linked_from(self.now.monotonic, sender);
        self.handle_data_event(data::Event::LinkedFrom(sender));
        self.route_data_effects();
        self.enqueue(session::Event::LinkedFrom(sender));
    }

    /// Sets the nodes that this isolated node cannot reach. The slots that depend on them are served
    /// in degraded mode. An empty list ends the isolation.
    pub fn set_unreachable(&mut self, nodes: &[NodeId]) {
        // All slots of a saved table stay degraded.
        if self.data.is_frozen() {
            return;
        }
        self.settle();
        self.session.set_unreachable(self.now, nodes, &mut self.session_effects);
        self.data.renewal_conditions().set_unreachable(self.now.monotonic, nodes);
        self.persistent().on_cluster_changed();
        self.settle();
    }

    /// Sets whether this node is isolated while other session nodes may be up.
    pub fn set_cut_off(&mut self, is_cut_off: bool) {
        self.session.set_cut_off(is_cut_off);
        self.data.renewal_conditions().set_cut_off(self.now.monotonic, is_cut_off);
    }

    /// Takes the signs of overload of all nodes. Grace periods last longer while clients may be unable to register.
    pub fn set_cluster_load(&mut self, load: LoadSigns) {
        self.session.set_obstacle(self.now.monotonic, load.is_obstacle());
        self.data.set_obstacle(self.now.monotonic, load.is_obstacle());
    }

    /// Records that this core has stalled. Its monotonic clock lacks that time.
    pub(crate) fn on_stall(&mut self, length: Duration) {
        self.data.renewal_conditions().on_stall(self.now.monotonic);
        self.session.on_stall(length);
    }

    /// Sets the peers that have missed a heartbeat. The lists that they own may be out of date here.
    pub(crate) fn set_silent_peers(&mut self, nodes: Vec<NodeId>) {
        self.data.renewal_conditions().set_silent(self.now.monotonic, &nodes);
        self.session.set_silent_peers(nodes);
    }

    /// Routes the shard's effects to the session and to the output.
    pub fn route_data_effects(&mut self) {
        if self.data_effects.is_empty() {
            return;
        }
        for mut effect in self.data_effects.drain(..) {
            if !self.observer.on_data_effect(self.now, &mut effect) {
                continue;
            }
            match effect {
                data::Effect::ToSession { message, .. } => {
                    let event = session::Event::FromData(message);
                    self.session.handle(self.now, event, &mut self.session_effects);
                }
                data::Effect::Disk { queue, operation } => {
                    self.output.disk.push((queue, operation))
                }
                data::Effect::Report(report) => self.output.reports.push(report),
                // The shard asks its own session for a resync.
                data::Effect::ToNode { node, message } if node == self.options.me.node => {
                    if message.content.is_for_session() {
                        let event = session::Event::FromNode { node, message };
                        self.session.handle(self.now, event, &mut self.session_effects);
                    }
                }
                data::Effect::ToNode { node, message } => self.output.peers.push((node, message)),
                data::Effect::ToMeta(report) => self.output.owner_reports.push(report),
            }
        }
    }

    /// Handles queued events, then routes effects between the session and the shard until the
    /// session has none left.
    pub fn settle(&mut self) {
        self.handle_queued();
        while !self.session_effects.is_empty() {
            std::mem::swap(&mut self.session_effects, &mut self.routing);
            for effect in self.routing.drain(..) {
                if let Some(mut event) =
                    route_session_effect(&mut self.output, self.options.me, effect)
                    && self.observer.on_data_event(self.now, &self.data, &mut event)
                {
                    self.data.handle(self.now, event, &mut self.data_effects);
                    self.observer.after_data_step(&self.data);
                }
            }
            self.route_data_effects();
        }
    }

    /// Handles what is due (merged changes, pushes, the journal) up to the limit of one turn.
    /// Returns whether anything was due.
    pub fn handle_due(&mut self) -> bool {
        let mut worked = false;
        let responses = self.output.clients.len() + self.output.barriers.len();
        let extra_slices = PUSHES_PER_RESPONSE * responses / limits::FANOUT_SLICE;
        let limit = self.output.local_len() + (1 + extra_slices) * limits::FANOUT_SLICE;
        for _ in 0..ROUNDS_PER_TURN + extra_slices {
            // More pushes would keep requests waiting.
            if !self.is_due() || self.output.local_len() >= limit {
                break;
            }
            worked = true;
            self.handle_timeouts();
        }
        if self.incarnation.is_some() {
            self.data.charge_memory(self.session.memory());
            self.data.exchange_memory_status(self.now.monotonic, &mut self.output.peers);
        }
        worked
    }

    /// Runs one round of timeouts, due or not: first the shard's, then the session's.
    pub fn handle_timeouts(&mut self) {
        self.session.serve_pinned(self.now, &mut self.data, &mut self.session_effects);
        self.session.serve_copy_reads(self.now, &self.data, &mut self.session_effects);
        self.data.handle_timeout(self.now, &mut self.data_effects);
        self.observer.after_data_step(&self.data);
        self.route_data_effects();
        self.settle();
        self.session.serve_overrides(self.now, &self.data, &mut self.session_effects);
        self.session.serve_degraded(self.now, &self.data, &mut self.session_effects);
        self.session.handle_timeout(self.now, &mut self.session_effects);
        self.settle();
    }

    /// Releases the memory that the queues have needed for a burst, such as a change of all slots.
    pub fn shrink_queues(&mut self) {
        self.session_effects.shrink_to(QUEUE_CAPACITY_KEPT);
        self.routing.shrink_to(QUEUE_CAPACITY_KEPT);
        self.data_effects.shrink_to(QUEUE_CAPACITY_KEPT);
        self.output.peers.shrink_to(QUEUE_CAPACITY_KEPT);
        self.output.owner_reports.shrink_to(QUEUE_CAPACITY_KEPT);
    }

    /// When something is due next, unless an input comes first.
    pub fn next_timeout(&self) -> Option<Instant> {
        earliest([self.session.next_timeout(), self.data.next_timeout()])
    }

    /// Whether an event, an effect or output is left that only another turn would handle.
    #[inline]
    pub fn has_pending(&self) -> bool {
        !(self.queued.is_empty()
            && self.session_effects.is_empty()
            && self.data_effects.is_empty()
            && self.output.is_empty())
    }

    fn is_due(&self) -> bool {
        self.next_timeout().is_some_and(|at| at <= self.now.monotonic)
    }
}

/// Queues an effect of the session `me` for its consumer. If that is the local shard, returns
/// the event for it instead.
#[inline]
fn route_session_effect(
    output: &mut Output,
    me: NodeCore,
    effect: session::Effect,
) -> Option<data::Event> {
    use session::Effect;

    match effect {
        Effect::ToData { message } => {
            return Some(data::Event::FromSession { session: me, message });
        }
        Effect::Resync { slot, resync } => {
            return Some(data::Event::Resync { session: me, slot, resync });
        }
        Effect::Cause(hint) => return Some(data::Event::Cause(hint)),
        Effect::Expel(clients) => return Some(data::Event::Expel(clients)),
        Effect::BlockLeases(clients) => return Some(data::Event::BlockLeases(clients)),
        Effect::Revoke(change) => return Some(data::Event::Revoke(change)),
        Effect::HoldGraces(is_on) => return Some(data::Event::PauseGraces(is_on)),
        Effect::Renew(data_info_id) => return Some(data::Event::Renew(data_info_id)),
        Effect::IssueVersion(data_info_id) => return Some(data::Event::IssueVersion(data_info_id)),
        Effect::ReserveInList { data_info_id, bytes } => {
            return Some(data::Event::ReserveInList(data_info_id, bytes));
        }
        Effect::EndOverride(ending) => output.ended_overrides.push(*ending),
        Effect::Failover(service, center) => output.failovers.push((service, center)),
        Effect::Response { connect_id, reply_to, response } => {
            output.respond(connect_id, reply_to, response)
        }
        Effect::Push { connect_id, request_id } => output.push(connect_id, request_id),
        Effect::BarrierPassed(number, result) => output.barriers.push((number, result)),
        Effect::Resume(connect_id) => output.clients.push(ClientEffect::Resume(connect_id)),
        Effect::Close(connect_id) => output.clients.push(ClientEffect::Close(connect_id)),
        Effect::ClientsDropped(clients) => output.taken_offline.push(clients),
        Effect::ToCore { core, message } => output.cores.push((core, message)),
        // The session asks its own shard for a copy.
        Effect::ToNode { node, message }
            if node == me.node && matches!(message.content, PeerPayload::CopyRequest(_)) =>
        {
            return Some(data::Event::FromNode { node, message });
        }
        Effect::ToNode { node, message } => output.peers.push((node, message)),
        Effect::Follow { center, data_info_id } => {
            output.federation.push(FederationEffect::Follow { center, data_info_id })
        }
        Effect::Seek(center, id) => output.federation.push(FederationEffect::Seek(center, id)),
        Effect::Unfollow { center, data_info_id } => {
            output.federation.push(FederationEffect::Unfollow { center, data_info_id })
        }
    }
    None
}

#[cfg(test)]
pub(crate) mod tests;
