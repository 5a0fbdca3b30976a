//! The data state machine: one shard of the services. It is the only place where a datum changes
//! and gets its next version.
//!
//! The changes of one event loop turn are merged: a changed datum costs one notice per interested
//! session, however many publishers changed. A removal leaves a tombstone, so that a delayed older
//! registration cannot revive the publisher.
//!
//! Notices and snapshots reveal only what the journal has written. While a write is in flight,
//! changes accumulate for the next one.
//!
//! [`Data`] checks for cluster mode once per event or timeout, and lends its state to a handler:
//! `ShardWriter` on a single node, `Replicator` in a cluster. `Replicator` in turn uses
//! `ShardWriter` for every change that this node makes as the owner.

mod addresses;
mod batches;
mod capacity;
mod claim_sums;
mod claims;
mod counters;
pub mod datum;
mod deregistered;
mod directory;
mod event;
mod history;
mod interests;
pub mod journal;
mod leases;
mod marks;
mod memory;
mod outbox;
mod persistent;
mod pinned;
mod prefetch;
mod previous_processes;
mod queries;
mod recent_changes;
mod replacement;
mod replication;
mod report;
mod retention;
mod saved;
mod state;
mod store;
mod topology;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::exchange::ToSession;
use rollcall_cluster::peer_message::PeerMessage;
use rollcall_cluster::slots::{OwnerReport, SlotTable};
use rollcall_meta_core::membership::AbsentNode;
use rollcall_protocol::machine::{Instant, Machine, Now, earliest};
use rollcall_protocol::message::Message;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{DataInfoId, Incarnation, NodeCore, NodeId};
use rollcall_protocol::model::tombstones::Tombstones;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::{MemoryBudget, RemovalAllowance};
use rollcall_protocol::support::tables::Seed;

use capacity::ShardCapacity;
use datum::Datum;
use deregistered::RecentDeregistrations;
pub use event::Event;
use rollcall_protocol::model::disk::{DiskOperation, DiskQueue};

use journal::Journal;
use journal::replay::{RemovedPublisher, ReplayedService};
use replication::Replicator;
use replication::cluster::ShardCluster;
pub use replication::cluster::ShardIdentity;
pub use report::DataReport;
use retention::empty_datums::EmptyDatums;
use retention::restart;
use state::ShardState;
use topology::{Standalone, Topology};
use writer::ShardWriter;

/// An output of a data shard.
#[derive(Debug)]
pub enum Effect {
    /// Send a message to a session core.
    ToSession {
        /// The receiving session core.
        session: NodeCore,
        message: ToSession,
    },
    /// Send a message to another node.
    ToNode {
        /// The receiving node.
        node: NodeId,
        message: Box<PeerMessage>,
    },
    /// Report the progress of a slot owner to meta.
    ToMeta(OwnerReport),
    /// Start a disk operation. Its completion arrives as [`Event::Disk`].
    Disk {
        /// The disk queue. Its previous operation has completed.
        queue: DiskQueue,
        operation: DiskOperation,
    },
    /// Inform the operator.
    Report(DataReport),
}

/// The state machine of one data shard.
#[derive(Debug)]
pub struct Data {
    state: ShardState,
    /// `None` on a single node.
    cluster: Option<Box<ShardCluster>>,
    /// Since when degraded lists build on the replayed ones, until the shard joins its cluster.
    frozen_at: Option<Instant>,
}

impl Data {
    /// Creates an empty shard that issues only versions above `floor`.
    pub fn new(seed: Seed, floor: DatumVersion, journal: Journal) -> Self {
        let state = ShardState::new(seed, floor, journal);
        Self { state, cluster: None, frozen_at: None }
    }

    /// Sets the size limit of a pushed list, and the node's memory budget for registrations.
    #[must_use]
    pub fn with_limits(mut self, list_bytes_max: usize, memory: Arc<MemoryBudget>) -> Self {
        self.state.tombstones.set_allowance(RemovalAllowance::new(&memory));
        self.state.empty_datums = EmptyDatums::new(&memory);
        self.state.leases.set_budget(&memory);
        self.state.capacity = ShardCapacity::new(list_bytes_max, memory);
        self
    }

    /// Sets how long removals are delayed when closed connections would remove more than half of
    /// a list. Zero turns the protection off.
    #[must_use]
    pub fn with_protection(mut self, interval: Duration) -> Self {
        self.state.protection.set_interval(interval);
        self
    }

    /// Keeps the time in versions close to the real time, at the cost of a small write every few
    /// seconds. Nacos clients receive that time.
    pub fn keep_versions_punctual(&mut self) {
        if let Some(sync_interval) = self.state.journal.sync_interval() {
            self.state.versions.make_punctual(sync_interval);
        }
    }

    /// Sets how long the publishers of a session node stay listed after it is gone.
    #[must_use]
    pub fn with_session_grace(mut self, grace: Duration) -> Self {
        self.state.retention.set_session_grace(grace);
        self
    }

    /// Sets the same for the sessions that are lost from then on.
    pub fn set_session_grace(&mut self, grace: Duration) {
        self.state.retention.set_session_grace(grace);
    }

    /// Whether this shard gives clients the time to return after an outage.
    pub(crate) fn awaits_clients(&self) -> bool {
        self.state.retention.awaits_clients()
    }

    /// Sets whether an obstacle postpones the ends of grace periods and leases.
    pub(crate) fn set_obstacle(&mut self, now: Instant, is_ongoing: bool) {
        self.state.retention.obstacles.set_ongoing(now, is_ongoing);
        self.state.leases.conditions.obstacles.set_ongoing(now, is_ongoing);
    }

    /// Sets the session nodes that were lost without closing their connections.
    pub(crate) fn set_silent_sessions(&mut self, now: Now, silent: &[AbsentNode]) {
        self.state.retention.set_silent_sessions(now, silent);
        self.state.leases.conditions.may_be_split = silent.len() > 1;
    }

    /// Sets whether grace periods are paused. While they are, none of them removes a publisher.
    #[must_use]
    pub fn with_graces_paused(mut self, is_paused: bool) -> Self {
        self.state.retention.set_paused(is_paused);
        self
    }

    /// Loads the services replayed from the journal. Their publishers await their clients for
    /// `grace`, counted from [`serve`](Self::serve).
    ///
    /// After a power loss the journal may be incomplete. Each list is then withheld until all its
    /// publishers are back, for a limited time.
    pub fn recover(&mut self, now: Instant, grace: Duration, mut replayed: Vec<ReplayedService>) {
        self.state.journal.count_gone(self.state.empty_datums.trim_replayed(now, &mut replayed));
        restart::restore(&mut self.state, now, grace, replayed);
        self.state.empty_datums.on_loaded(now);
    }

    /// Loads the replayed removals of a cluster node. It may have had the only tombstones, while another node still has
    /// a half-open connection of the client.
    pub fn recover_removals(&mut self, now: Instant, seed: Seed, removed: Vec<RemovedPublisher>) {
        for it in removed {
            let removals = self.state.replayed_removals.get_or_insert_with(|| {
                Box::new(Tombstones::new(seed, RemovalAllowance::new(self.state.capacity.memory())))
            });
            removals.insert(now, &it.data_info_id, &it.register_id, it.precedence);
        }
    }

    /// Starts the restart grace period: clients can reach the shard. This is separate from
    /// recovery because cores get ready one after another, and some disks are slow.
    pub fn serve(&mut self, now: Instant) {
        self.state.retention.start_restart_grace(now, &self.state.datums);
    }

    /// Switches to cluster mode, and takes the roles that `table` assigns to this shard.
    pub fn join(
        &mut self,
        now: Now,
        identity: ShardIdentity,
        table: Arc<SlotTable>,
        out: &mut Vec<Effect>,
    ) {
        self.state.datums.index_by_slot(table.count());
        self.state.count_names();
        self.frozen_at = None;
        self.state.retention.enter_cluster(now.monotonic, &table);
        self.state.journal.enter_cluster();
        let cluster = Box::new(ShardCluster::new(identity, table, self.state.capacity.memory()));
        Replicator::new(now, &mut self.state, self.cluster.insert(cluster))
            .apply_table(now, None, out);
    }

    /// Takes a new incarnation after this running node was declared dead. The next table removes
    /// the slots of the old one.
    pub fn set_incarnation(&mut self, incarnation: Incarnation) {
        if let Some(cluster) = &mut self.cluster {
            cluster.set_incarnation(incarnation);
        }
    }

    /// Whether this shard owns the service and may serve its list.
    pub fn is_complete(&self, data_info_id: &DataInfoId) -> bool {
        let cluster = self.cluster.as_ref();
        cluster.map_or(!self.is_frozen(), |it| it.is_complete(data_info_id))
    }

    /// Whether this shard owns or replicates all of a service's slot, so that a missing datum means
    /// an empty list.
    pub(crate) fn has_whole_slot(&self, data_info_id: &DataInfoId) -> bool {
        let cluster = self.cluster.as_ref();
        cluster.map_or(!self.is_frozen(), |it| it.has_whole_slot(data_info_id))
    }

    /// The datum of a service, if its current owner has had this content under this version.
    pub(crate) fn owners_datum(&self, data_info_id: &DataInfoId) -> Option<&Datum> {
        let cluster = self.cluster.as_ref();
        let is_owners = cluster.map_or(!self.is_frozen(), |it| it.follows_owner(data_info_id));
        is_owners.then(|| self.datum(data_info_id))?
    }

    /// The size limit of a pushed list.
    pub(crate) fn list_bytes_max(&self) -> usize {
        self.state.capacity.list_bytes_max
    }

    /// The shard's journal.
    pub fn journal(&self) -> &Journal {
        &self.state.journal
    }

    /// The datum of a service.
    pub fn datum(&self, data_info_id: &DataInfoId) -> Option<&Datum> {
        self.state.datums.get(data_info_id)
    }

    /// The publishers that this shard has just removed at the request of their clients.
    pub(crate) fn deregistered(&self) -> &RecentDeregistrations {
        &self.state.deregistered
    }

    /// Why this shard is degraded, for health checks.
    pub fn degraded_reason(&self) -> Option<Message> {
        let missing = self.state.retention.degraded_reason().filter(|_| self.cluster.is_none());
        self.state.journal.degraded_reason().or(missing)
    }

    /// The number of publishers from before the restart that await their client.
    pub fn awaited_count(&self) -> usize {
        self.state.retention.awaited_count()
    }

    /// The number of publishers from before the restart that await one of `clients`.
    pub fn count_awaited_of(&self, clients: &ClientSelector) -> u64 {
        let awaited = match self.cluster.as_deref() {
            Some(cluster) => restart::find_awaited(&self.state, cluster, clients),
            None => restart::find_awaited(&self.state, &Standalone, clients),
        };
        awaited.iter().map(|(_, ids)| ids.len() as u64).sum()
    }
}

impl Machine for Data {
    type Event = Event;
    type Effect = Effect;

    fn handle(&mut self, now: Now, event: Event, out: &mut Vec<Effect>) {
        let state = &mut self.state;
        match &mut self.cluster {
            Some(cluster) => {
                Replicator::new(now, state, cluster).on_event(now, event, out);
                state.history.release(|it| cluster.has_taken_effect(it));
            }
            None if self.frozen_at.is_some() && saved::changes_lists(&event) => {}
            None => ShardWriter::new(state, &mut Standalone).on_event(now, event, out),
        }
    }

    fn next_timeout(&self) -> Option<Instant> {
        let state = &self.state;
        if state.outbox.has_pending() && state.journal.is_gate_open()
            || state.retention.can_renew(&state.datums, &state.journal)
        {
            return Some(Instant::default());
        }
        let cluster = self.cluster.as_ref();
        let timeouts = [
            cluster.and_then(|cluster| cluster.next_timeout(&state.retention)),
            state.empty_datums.next_timeout(),
            state.retention.restart_timeout(),
            state.protection.next_timeout(),
            state.leases.next_timeout(),
            state.journal.next_timeout(),
            state.tombstones.next_timeout(),
            state.versions.next_renewal(),
        ];
        earliest(timeouts)
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Vec<Effect>) {
        let state = &mut self.state;
        if let Some(reservation) = state.versions.take_renewal(now) {
            state.journal.renew_reservation(reservation);
        }
        match &mut self.cluster {
            Some(cluster) => {
                Replicator::new(now, state, cluster).on_timeout(now, out);
                state.history.release(|it| cluster.has_taken_effect(it));
            }
            None => ShardWriter::new(state, &mut Standalone).on_timeout(now, out),
        }
        let now = now.monotonic;
        let is_replicated = |id: &_| self.cluster.as_ref().is_none_or(|it| !it.is_taking_over(id));
        state.journal.count_gone(state.empty_datums.evict(now, &mut state.datums, is_replicated));
        state.journal.limit_gone(state.empty_datums.bytes_max());
        state.empty_datums.drop_expired(now, &mut state.datums);
        state.tombstones.expire(now);
        state.deregistered.expire(now);
        state.replayed_removals.take_if(|it| it.next_timeout() <= Some(now));
    }
}

#[cfg(test)]
mod tests;
