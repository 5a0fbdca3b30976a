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

mod capacity;
mod claims;
pub mod datum;
mod event;
mod history;
mod interests;
pub mod journal;
mod memory;
mod outbox;
mod previous_processes;
mod queries;
mod recent_changes;
mod replication;
mod report;
mod retention;
mod saved;
mod state;
mod store;
mod topology;

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::exchange::{Denial, Removal, ToData, ToSession};
use crate::cluster::peer_message::PeerMessage;
pub use crate::cluster::slots::OwnerReport;
use crate::cluster::slots::SlotTable;
use crate::history::{Cause, HintKind, ListEvent};
use crate::machine::{Instant, Machine, Now};
use crate::model::clients::ClientSelector;
use crate::model::names::{DataInfoId, Incarnation, NodeCore, NodeId, RegisterId};
use crate::model::publisher::{Precedence, Publisher};
use crate::model::version::DatumVersion;
use crate::support::budget::MemoryBudget;
use crate::support::tables::Seed;

use capacity::ShardCapacity;
use claims::ListChange;
use datum::Datum;
pub use event::Event;
use interests::InterestHandler;
use journal::replay::ReplayedService;
use journal::{DiskOperation, DiskQueue, Journal};
use outbox::PendingInterest;
use replication::Replicator;
use replication::cluster::ShardCluster;
pub use replication::cluster::ShardIdentity;
pub use report::DataReport;
use retention::deregistration::Deregistration;
use retention::protection;
use retention::restart::{self, RestartHandler};
use state::ShardState;
use topology::{Standalone, Topology};

/// An output of a data shard.
#[derive(Debug)]
pub enum Effect {
    /// Send a message to a session core.
    ToSession {
        /// The receiving session core.
        session: NodeCore,
        /// The message.
        message: ToSession,
    },
    /// Send a message to another node.
    ToNode {
        /// The receiving node.
        node: NodeId,
        /// The message.
        message: Box<PeerMessage>,
    },
    /// Report the progress of a slot owner to meta.
    ToMeta(OwnerReport),
    /// Start a disk operation. Its completion arrives as [`Event::Disk`].
    Disk {
        /// The disk queue. Its previous operation has completed.
        queue: DiskQueue,
        /// The operation.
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
        Self {
            state,
            cluster: None,
            frozen_at: None,
        }
    }

    /// Sets the size limit of a pushed list, and the node's memory budget for registrations.
    #[must_use]
    pub fn with_limits(mut self, list_bytes_max: usize, memory: Arc<MemoryBudget>) -> Self {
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
    pub fn recover(&mut self, now: Instant, grace: Duration, replayed: Vec<ReplayedService>) {
        restart::restore(&mut self.state, now, grace, replayed);
    }

    /// Starts the restart grace period: clients can reach the shard. This is separate from
    /// recovery because cores get ready one after another, and some disks are slow.
    pub fn serve(&mut self, now: Instant) {
        self.state.retention.start_restart_grace(now);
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
        self.state.retention.enter_cluster(now.monotonic);
        let cluster = Box::new(ShardCluster::new(
            identity,
            table,
            self.state.capacity.memory(),
        ));
        Replicator::new(&mut self.state, self.cluster.insert(cluster)).apply_table(now, None, out);
    }

    /// Takes a new incarnation after this running node was declared dead. The next table removes
    /// the slots of the old one.
    pub fn set_incarnation(&mut self, incarnation: Incarnation) {
        if let Some(cluster) = &mut self.cluster {
            cluster.set_incarnation(incarnation);
        }
    }

    /// Records the protocol version of the link to a peer.
    pub fn set_peer_protocol(&mut self, node: NodeId, protocol: u8) {
        if let Some(cluster) = &mut self.cluster {
            cluster.protocols.set(node, protocol);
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

    /// Why this shard is degraded, for health checks.
    pub fn degraded_reason(&self) -> Option<String> {
        let missing = self.state.retention.degraded_reason();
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
            Some(cluster) => Replicator::new(state, cluster).on_event(now, event, out),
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
            state.journal.next_timeout(),
            state.tombstones.next_timeout(),
            state.versions.next_renewal(),
        ];
        timeouts.into_iter().flatten().min()
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Vec<Effect>) {
        let state = &mut self.state;
        if let Some(reservation) = state.versions.take_renewal(now) {
            state.journal.renew_reservation(reservation);
        }
        match &mut self.cluster {
            Some(cluster) => Replicator::new(state, cluster).on_timeout(now, out),
            None => ShardWriter::new(state, &mut Standalone).on_timeout(now, out),
        }
        let now = now.monotonic;
        state.empty_datums.drop_expired(now, &mut state.datums);
        state.tombstones.expire(now);
    }
}

/// The write path of an owner: changes a datum, issues its version, appends to the journal and
/// notifies sessions. It is compiled once per topology, so a single node runs no cluster checks.
struct ShardWriter<'a, T> {
    state: &'a mut ShardState,
    topology: &'a mut T,
}

impl<'a, T: Topology> ShardWriter<'a, T> {
    fn new(state: &'a mut ShardState, topology: &'a mut T) -> Self {
        Self { state, topology }
    }

    fn reborrow(&mut self) -> ShardWriter<'_, T> {
        ShardWriter::new(self.state, self.topology)
    }

    fn interests(&mut self) -> InterestHandler<'_, T> {
        InterestHandler::new(self.reborrow())
    }

    fn restart(&mut self) -> RestartHandler<'_, T> {
        RestartHandler::new(self.reborrow())
    }

    #[inline]
    fn on_event(&mut self, now: Now, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::FromSession { session, message } => self.on_request(now, session, message, out),
            Event::Disk {
                queue,
                result,
                buffer,
            } => {
                self.state.journal.on_done(now, queue, result, buffer, out);
                self.release_written(out);
            }
            Event::Expel(clients) => self.restart().expel(now, &clients),
            Event::Revoke(change) => retention::revocation::revoke(self, now, &change),
            Event::PauseGraces(is_paused) => self.state.retention.set_paused(is_paused),
            Event::Renew(data_info_id) => {
                let datum = self.state.datums.get(&data_info_id);
                // A real version would make clients accept the empty list of an unknown service.
                let exists = datum.is_some_and(|datum| !datum.was_never_published());
                if exists {
                    self.renew(now, &data_info_id);
                }
            }
            Event::ReserveInList(data_info_id, bytes) => {
                self.state.capacity.reserve_in_list(data_info_id, bytes);
            }
            Event::Cause(hint) => self.state.history.on_hint(now.monotonic, hint),
            Event::Seal => self.state.journal.seal(),
            // `Replicator` handles these, and a single node ignores them.
            Event::Resync { .. }
            | Event::FromNode { .. }
            | Event::Table(_)
            | Event::Linked(_)
            | Event::LinkedFrom(_) => {}
        }
    }

    /// Handles a request from a session. Writes are acknowledged without waiting for the disk.
    fn on_request(&mut self, now: Now, session: NodeCore, request: ToData, out: &mut Vec<Effect>) {
        let slot = self.topology.slot_of(request.data_info_id());
        let (token, refused) = match request {
            // The check of a listed lease costs no replication and no journal record.
            ToData::Put {
                data_info_id,
                publisher,
                token,
            } if publisher.holder.connect_id.is_gateway()
                && self.state.is_listed(&data_info_id, &publisher) =>
            {
                (token, None)
            }
            ToData::Put {
                data_info_id,
                publisher,
                token,
            } => (token, self.put(now, data_info_id, publisher, true)),
            ToData::Remove {
                data_info_id,
                register_id,
                mut removal,
                token,
            } => {
                let no_room = self.drop_oversized_successor(&data_info_id, &mut removal);
                let cause = if removal.may_return || self.topology.sends_causes(session.node) {
                    Cause::implied_by_removal(removal.may_return)
                } else {
                    Cause::Unknown
                };
                let (service, id, history) = (&data_info_id, &register_id, &mut self.state.history);
                let is_gateway = removal.holder.connect_id.is_gateway();
                let hinted =
                    is_gateway.then(|| history.take_cause(now, HintKind::Removal, service, id));
                let cause = hinted.flatten().unwrap_or(cause);
                let deregistration = Deregistration::of(service, id, &removal, cause);
                let forbidden = self.remove(now, data_info_id, register_id, &removal, cause);
                if let Some(deregistration) = deregistration {
                    deregistration.end_older_claims(self, now, session, out);
                }
                (token, forbidden.map(Denial::Removed).or(no_room))
            }
            ToData::Interest { data_info_id, have } => {
                let interest = PendingInterest {
                    session,
                    data_info_id,
                    have,
                };
                return self.interests().on_interest(now, interest, out);
            }
            ToData::Version {
                data_info_id,
                token,
            } => {
                return self
                    .interests()
                    .on_version_request(session, data_info_id, token, out);
            }
            ToData::NoInterest { data_info_id } => {
                let now = now.monotonic;
                return self.interests().on_no_interest(now, session, &data_info_id);
            }
        };
        let done = ToSession::Done { token, refused };
        self.topology.send(slot, session, done, out);
    }

    /// Registers a publisher, and returns the reason if it is refused. A resync passes
    /// `check_capacity` as false: an owner has accepted its publishers before.
    fn put(
        &mut self,
        now: Now,
        data_info_id: DataInfoId,
        publisher: Arc<Publisher>,
        check_capacity: bool,
    ) -> Option<Denial> {
        if T::IS_CLUSTER
            && check_capacity
            && let Err(bound) =
                memory::check_room(self.state, self.topology, &data_info_id, &publisher)
        {
            return Some(Denial::NoRoom(bound));
        }
        let register_id = &publisher.register_id;
        self.topology.mark_dirty(&data_info_id, Some(register_id));
        let history = &mut self.state.history;
        let cause = history.take_cause(now, HintKind::Update, &data_info_id, register_id);
        let tombstone = self.state.tombstones.find(&data_info_id, register_id);
        let datum = self.state.datums.get_or_insert(&data_info_id);
        if check_capacity
            && let Err(bound) =
                datum.check_capacity(&data_info_id, &publisher, &self.state.capacity)
        {
            self.state.release_if_unused(now.monotonic, &data_info_id);
            return Some(Denial::NoRoom(bound));
        }
        let (change, refused) = datum.put(Arc::clone(&publisher), tombstone);
        let predecessor = match change {
            ListChange::Put { old: None, .. } if datum.awaited_count > 0 => {
                datum.remove_predecessor(&publisher)
            }
            _ => ListChange::Unchanged,
        };
        self.state.stats.registrations_stale += u64::from(matches!(change, ListChange::Unchanged));
        let cause = match change {
            ListChange::Put { old: Some(_), .. } => cause.unwrap_or(Cause::Registered),
            // A hidden claim has replaced the listed one of an earlier incarnation.
            ListChange::Removed { .. } => Cause::Resync,
            _ => Cause::Registered,
        };
        self.commit(now, &data_info_id, change, cause);
        if !matches!(predecessor, ListChange::Unchanged) {
            self.commit(now, &data_info_id, predecessor, Cause::ClientRestarted);
        }
        refused.map(Denial::Removed)
    }

    /// Drops the successor from a removal if there is no room for it, and returns the reason.
    fn drop_oversized_successor(
        &mut self,
        data_info_id: &DataInfoId,
        removal: &mut Removal,
    ) -> Option<Denial> {
        let successor = removal.successor.as_ref()?;
        let datum = self.state.datums.get_mut(data_info_id)?;
        let bound = datum
            .check_capacity(data_info_id, successor, &self.state.capacity)
            .err()?;
        removal.successor = None;
        Some(Denial::NoRoom(bound))
    }

    /// Removes a session's claim. Returns the tombstone that hides its successor, if one does.
    /// `cause` applies unless a hint gives another.
    fn remove(
        &mut self,
        now: Now,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        removal: &Removal,
        cause: Cause,
    ) -> Option<Precedence> {
        let (at, id, state) = (now.monotonic, &data_info_id, &mut *self.state);
        let hinted = state
            .history
            .take_cause(now, HintKind::Removal, id, &register_id);
        let cause = hinted.unwrap_or(cause);
        self.topology.mark_dirty(id, Some(&register_id));
        // The end of a lost connection says nothing about the claims that its client has elsewhere.
        let is_lost = removal.holder.connect_id.is_gateway()
            && matches!(cause, Cause::Resync | Cause::GraceExpired);
        let precedence = if is_lost {
            Precedence::UNCLAIMED
        } else {
            removal.precedence
        };
        let tombstone = state.tombstones.insert(at, id, &register_id, precedence);
        let datum = state.datums.get_mut(id)?;
        let (protection, stats) = (&mut state.protection, &mut state.stats);
        let is_held = protection.try_hold(at, id, datum, &register_id, removal, stats);
        let (change, refused) = datum.remove(&register_id, removal, tombstone, is_held);
        let is_unchanged = matches!(change, ListChange::Unchanged);
        self.commit(now, id, change, cause);
        if is_held {
            self.state.history.on_held(now, id, &register_id, cause);
        } else if is_unchanged {
            self.state.release_if_unused(at, id);
        }
        refused
    }

    /// Completes a change to a list: updates the counts, issues a version, appends to the journal
    /// and the history, and queues the notice.
    fn commit(&mut self, now: Now, id: &DataInfoId, change: ListChange, cause: Cause) {
        let event = |version| ListEvent::at_owner(id, version, cause);
        let old = match change {
            ListChange::Unchanged => return,
            ListChange::HolderMoved { old, new } => {
                self.restart().count_if_awaited(id, &new);
                self.topology.mark_dirty(id, Some(&new.register_id));
                self.state.journal.count_unlogged(id, &new, Some(&old));
                if T::IS_CLUSTER {
                    self.state.stored.replace(Some(&old), Some(&new));
                }
                Some(old)
            }
            ListChange::Put { old, new } => {
                self.restart().count_if_awaited(id, &new);
                self.state.stored.replace(old.as_deref(), Some(&new));
                if old.is_none() {
                    self.state.cancel_expiry(id);
                }
                let version = self.mark_changed(now, id);
                self.topology.mark_dirty(id, Some(&new.register_id));
                self.state.journal.put(id, &new, old.as_deref(), version);
                let (history, changed) = (&mut self.state.history, [old.as_deref(), Some(&*new)]);
                history.on_change(now, event(version), changed, T::IS_CLUSTER);
                old
            }
            ListChange::Removed { old } => {
                self.state.stored.replace(Some(&old), None);
                let version = self.mark_changed(now, id);
                self.topology.mark_dirty(id, Some(&old.register_id));
                self.state.journal.remove(id, &old, version);
                let history = &mut self.state.history;
                history.on_change(now, event(version), [Some(&*old), None], T::IS_CLUSTER);
                self.state.schedule_expiry(now.monotonic, id);
                Some(old)
            }
        };
        if let Some(old) = old.filter(|old| old.awaits_client()) {
            self.restart().on_no_longer_awaited(now, id, &old);
        }
    }

    /// Gives the datum its next version and queues its notice.
    fn mark_changed(&mut self, now: Now, data_info_id: &DataInfoId) -> DatumVersion {
        let version = self.provisional_version(data_info_id);
        let version = version.unwrap_or_else(|| self.next_version(now, data_info_id));
        self.set_version(now, data_info_id, version);
        version
    }

    /// The lowest higher version, if the list may be outdated because a takeover is in progress.
    /// No session sees it. With a version from the clock, this list would be the newest of all
    /// journals after another crash, and the list that was pushed last would be lost.
    fn provisional_version(&mut self, data_info_id: &DataInfoId) -> Option<DatumVersion> {
        if !self.topology.may_be_outdated(data_info_id) {
            return None;
        }
        let version = self.state.datums.get(data_info_id)?.version().successor();
        self.state.versions.raise(version);
        Some(version)
    }

    /// Issues a version above all that this shard has issued or seen.
    fn next_version(&mut self, now: Now, data_info_id: &DataInfoId) -> DatumVersion {
        let (versions, journal) = (&mut self.state.versions, &mut self.state.journal);
        let renew_at = journal.renew_at();
        let version = match self.topology.epoch_of(data_info_id) {
            Some(epoch) => versions.next_of(epoch, now, renew_at),
            None => versions.next(now, renew_at),
        };
        if versions.has_reached(now, renew_at) {
            journal.reserve(versions.reserve(now));
        }
        version
    }

    fn set_version(&mut self, now: Now, data_info_id: &DataInfoId, version: DatumVersion) {
        let state = &mut *self.state;
        state.stats.datum_versions += 1;
        let found = state.datums.get_indexed_mut(data_info_id);
        let (index, datum) = found.expect("the caller has just changed this datum");
        let recent_changes = &mut state.recent_changes;
        recent_changes.record(now.monotonic, index, data_info_id);
        if datum.advance(version) {
            // Bounded by the datums: each is queued once until its notice is sent.
            state.outbox.changed.push_back(data_info_id.clone());
        }
    }

    /// Gives an unchanged list a new version.
    fn renew(&mut self, now: Now, data_info_id: &DataInfoId) {
        let version = self.next_version(now, data_info_id);
        self.set_version(now, data_info_id, version);
        self.topology.mark_dirty(data_info_id, None);
        self.state.journal.append_version(data_info_id, version);
        self.state.schedule_expiry(now.monotonic, data_info_id);
    }

    /// Ends the turn on a single node. `Replicator::on_timeout` adds the cluster's steps to these.
    fn on_timeout(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.restart().on_timeout(now, out);
        protection::end_holds(self, now);
        self.restart().renew_uncertain(now);
        self.flush(now, out);
    }

    /// Builds the notices of this turn and starts the journal write that they wait for. While a
    /// write is in flight, changes stay queued.
    fn flush(&mut self, now: Now, out: &mut Vec<Effect>) {
        if self.state.journal.is_gate_open() {
            self.send_gated(out);
            if !self.state.outbox.interests.is_empty() {
                self.interests().answer_pending(now, out);
            }
            self.build_notices();
        }
        let state = &mut *self.state;
        let has_waiters = !state.outbox.gated.is_empty();
        let (datums, versions) = (&state.datums, &state.versions);
        state.journal.poll(now, datums, versions, has_waiters, out);
        self.release_written(out);
    }

    fn build_notices(&mut self) {
        let (outbox, datums) = (&mut self.state.outbox, &mut self.state.datums);
        while let Some(data_info_id) = outbox.changed.pop_front() {
            if self.topology.defer_notice(&data_info_id) {
                continue;
            }
            // An unused datum whose version cannot grow looks unchanged, and may be gone already.
            if let Some(datum) = datums.get_mut(&data_info_id) {
                datum.notify(&data_info_id, &mut outbox.gated);
            }
        }
    }

    /// Sends the messages whose journal write has completed, or is not waited for any more.
    fn release_written(&mut self, out: &mut Vec<Effect>) {
        if self.state.journal.is_gate_open() {
            self.send_gated(out);
        }
        out.extend(self.state.journal.take_reports().map(Effect::Report));
    }

    fn send_gated(&mut self, out: &mut Vec<Effect>) {
        self.topology.route_all(&mut self.state.outbox.gated, out);
    }
}

#[cfg(test)]
mod tests;
