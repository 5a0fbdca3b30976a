//! The write path of an owner: changes a datum, issues its version, appends to the journal and
//! notifies sessions. It is compiled once per topology, so a single node runs no cluster checks.

use std::sync::Arc;

use rollcall_cluster::exchange::{Denial, Removal, ToData, ToSession};
use rollcall_cluster::history::{Cause, HintKind, ListEvent};
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::names::{DataInfoId, NodeCore, RegisterId};
use rollcall_protocol::model::publisher::{Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

use super::claims::ListChange;
use super::interests::InterestHandler;
use super::leases::LeaseWriter;
use super::outbox::PendingInterest;
use super::retention::deregistration::{Deregistration, end_outdated_claims, report_superseded};
use super::retention::restart::RestartHandler;
use super::retention::{self, expiry, protection};
use super::topology::Topology;
use super::{Effect, Event, ShardState, batches, memory, replacement};

/// Borrows a shard for one event.
pub(super) struct ShardWriter<'a, T> {
    pub(super) state: &'a mut ShardState,
    pub(super) topology: &'a mut T,
}

impl<'a, T: Topology> ShardWriter<'a, T> {
    pub(super) fn new(state: &'a mut ShardState, topology: &'a mut T) -> Self {
        Self { state, topology }
    }

    pub(super) fn reborrow(&mut self) -> ShardWriter<'_, T> {
        ShardWriter::new(self.state, self.topology)
    }

    pub(super) fn interests(&mut self) -> InterestHandler<'_, T> {
        InterestHandler::new(self.reborrow())
    }

    pub(super) fn leases(&mut self, now: Now) -> LeaseWriter<'_, T> {
        LeaseWriter { now, state: self.state, topology: self.topology }
    }

    pub(super) fn restart(&mut self) -> RestartHandler<'_, T> {
        RestartHandler::new(self.reborrow())
    }

    #[inline]
    pub(super) fn on_event(&mut self, now: Now, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::FromSession { session, message } => self.on_request(now, session, message, out),
            Event::Disk { queue, result, buffer } => {
                self.state.journal.on_done(now, queue, result, buffer, out);
                self.release_written(out);
            }
            Event::Expel(clients) => {
                self.restart().expel(now, &clients);
                self.leases(now).expel(&clients);
            }
            Event::BlockLeases(clients) => self.state.leases.bans.clients = clients,
            Event::Revoke(change) => {
                retention::revocation::revoke(self, now, &change, &|_| true);
                self.leases(now).revoke_keys(change);
            }
            Event::RevokeMissed(change, at_ms) => {
                retention::revocation::revoke_missed(self, now, &change, at_ms)
            }
            Event::PauseGraces(is_paused) => self.state.retention.set_paused(is_paused),
            Event::Renew(data_info_id) => {
                let datum = self.state.datums.get(&data_info_id);
                // A real version would make clients accept the empty list of an unknown service.
                let exists = datum.is_some_and(|datum| !datum.was_never_published());
                if exists {
                    self.renew(now, &data_info_id);
                }
            }
            Event::IssueVersion(data_info_id) => {
                if self.state.datums.get(&data_info_id).is_some() {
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
    pub(super) fn on_request(
        &mut self,
        now: Now,
        session: NodeCore,
        request: ToData,
        out: &mut Vec<Effect>,
    ) {
        let slot = self.topology.slot_of(request.data_info_id());
        let (token, refused) = match request {
            ToData::Batch { data_info_id, token, batch } => {
                let verdict = Box::new(batches::on_batch(self, now, &data_info_id, *batch, out));
                let done = ToSession::BatchDone { data_info_id, token, verdict };
                return self.topology.send(slot, session, done, out);
            }
            ToData::Lease { token, sent } => {
                return self.leases(now).on_call(session, token, sent, out);
            }
            // The check of a listed instance costs no replication and no journal record.
            ToData::Put { data_info_id, publisher, token }
                if publisher.holder.connect_id.is_virtual()
                    && self.state.is_listed(&data_info_id, &publisher) =>
            {
                (token, None)
            }
            ToData::Put { data_info_id, publisher, token } => {
                (token, self.put(now, data_info_id, publisher, Some(out)))
            }
            ToData::Remove { data_info_id, register_id, mut removal, token } => {
                (token, self.on_remove(now, session, data_info_id, register_id, &mut removal, out))
            }
            ToData::Interest { data_info_id, have } => {
                let interest = PendingInterest { session, data_info_id, have };
                return self.interests().on_interest(now, interest, out);
            }
            ToData::Version { data_info_id, token } => {
                return self.interests().on_version_request(session, data_info_id, token, out);
            }
            ToData::CheckCopy { data_info_id, token, version } => {
                let is_current = self.interests().is_current(&data_info_id, version);
                let checked = ToSession::CopyChecked { token, is_current };
                return self.topology.send(slot, session, checked, out);
            }
            ToData::NoInterest { data_info_id } => {
                let now = now.monotonic;
                return self.interests().on_no_interest(now, session, &data_info_id);
            }
        };
        let done = ToSession::Done { token, refused };
        self.topology.send(slot, session, done, out);
    }

    fn on_remove(
        &mut self,
        now: Now,
        session: NodeCore,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        removal: &mut Removal,
        out: &mut Vec<Effect>,
    ) -> Option<Denial> {
        let no_room = self.drop_oversized_successor(&data_info_id, removal);
        let (service, id, history) = (&data_info_id, &register_id, &mut self.state.history);
        let is_virtual = removal.holder.connect_id.is_virtual();
        let hinted = is_virtual.then(|| history.take_cause(now, HintKind::Removal, service, id));
        let cause = hinted.flatten().unwrap_or(Cause::implied_by_removal(removal.may_return));
        if T::IS_CLUSTER && removal.precedence.version > 1 {
            report_superseded(self, (service, id), removal.precedence, session, out);
        }
        let deregistration = Deregistration::of(service, id, removal, cause);
        let forbidden = self.remove(now, data_info_id, register_id, removal, cause);
        if let Some(deregistration) = deregistration {
            deregistration.end_older_claims(self, now, session, out);
        }
        forbidden.map(Denial::Removed).or(no_room)
    }

    /// Registers a publisher, and returns the reason if it is refused. A resync passes no `out`: it
    /// replaces no other claim, and needs no room, because an owner has accepted its publishers before.
    pub(super) fn put(
        &mut self,
        now: Now,
        data_info_id: DataInfoId,
        publisher: Arc<Publisher>,
        out: Option<&mut Vec<Effect>>,
    ) -> Option<Denial> {
        self.store::<false>(now, data_info_id, publisher, out)
    }

    /// Like [`Self::put`], for an instance of a batch whose room has been checked.
    pub(super) fn put_admitted(
        &mut self,
        now: Now,
        data_info_id: DataInfoId,
        publisher: Arc<Publisher>,
        out: &mut Vec<Effect>,
    ) -> Option<Denial> {
        self.store::<true>(now, data_info_id, publisher, Some(out))
    }

    #[inline(always)]
    fn store<const IS_ADMITTED: bool>(
        &mut self,
        now: Now,
        data_info_id: DataInfoId,
        publisher: Arc<Publisher>,
        out: Option<&mut Vec<Effect>>,
    ) -> Option<Denial> {
        let is_resync = out.is_none();
        let check_capacity = !is_resync && !IS_ADMITTED;
        if T::IS_CLUSTER
            && check_capacity
            && let Err(bound) = memory::check_room(
                self.state,
                self.topology,
                &data_info_id,
                &publisher,
                publisher.holder.node,
            )
        {
            return Some(Denial::NoRoom(bound));
        }
        let register_id = &publisher.register_id;
        self.topology.mark_dirty(&data_info_id, Some(register_id));
        let history = &mut self.state.history;
        let cause = history.take_cause(now, HintKind::Update, &data_info_id, register_id);
        let tombstone = self.tombstone_for(&data_info_id, &publisher, is_resync);
        let datum = self.state.datums.get_for_write(&data_info_id, true);
        if check_capacity
            && let Err(bound) =
                datum.check_capacity(&data_info_id, &publisher, &self.state.capacity)
            && !replacement::fits(datum, &data_info_id, &publisher, &self.state.capacity, bound)
        {
            self.state.release_if_unused(now.monotonic, &data_info_id);
            return Some(Denial::NoRoom(bound));
        }
        let (change, refused) = self.state.sums.track(&data_info_id, datum, register_id, |datum| {
            if T::IS_CLUSTER && is_resync {
                datum.put_resynced(Arc::clone(&publisher), tombstone)
            } else {
                datum.put(Arc::clone(&publisher), tombstone)
            }
        });
        let predecessor = match change {
            ListChange::Put { old: None, .. } if datum.awaited_count > 0 => {
                datum.remove_predecessor(&publisher)
            }
            _ => ListChange::Unchanged,
        };
        self.state.stats.registrations_stale += u64::from(matches!(change, ListChange::Unchanged));
        let may_be_hidden = T::IS_CLUSTER && refused.is_none() && !change.lists(&publisher);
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
        if may_be_hidden && let Some(out) = out {
            end_outdated_claims(self, now, &data_info_id, &publisher, out);
        }
        refused.map(Denial::Removed)
    }

    /// The removal that a claim must follow.
    #[inline]
    fn tombstone_for(
        &self,
        service: &DataInfoId,
        claim: &Publisher,
        is_resync: bool,
    ) -> Option<Precedence> {
        let tombstone = self.state.tombstones.find(service, &claim.register_id);
        match self.state.replayed_removals.as_ref().filter(|_| T::IS_CLUSTER && is_resync) {
            Some(removals) => {
                let removed = removals.find(service, &claim.register_id);
                tombstone.max(removed.filter(|it| it.is_later_version_of(claim.precedence)))
            }
            None => tombstone,
        }
    }

    /// Drops the successor from a removal if there is no room for it, and returns the reason.
    fn drop_oversized_successor(
        &mut self,
        data_info_id: &DataInfoId,
        removal: &mut Removal,
    ) -> Option<Denial> {
        let successor = removal.successor.as_ref()?;
        let datum = self.state.datums.get_mut(data_info_id)?;
        let bound = datum.check_capacity(data_info_id, successor, &self.state.capacity).err()?;
        removal.successor = None;
        Some(Denial::NoRoom(bound))
    }

    /// Removes a session's claim. Returns the tombstone that hides its successor, if one does.
    /// `cause` applies unless a hint gives another.
    pub(super) fn remove(
        &mut self,
        now: Now,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        removal: &Removal,
        cause: Cause,
    ) -> Option<Precedence> {
        let (at, id, state) = (now.monotonic, &data_info_id, &mut *self.state);
        let hinted = state.history.take_cause(now, HintKind::Removal, id, &register_id);
        let cause = hinted.unwrap_or(cause);
        self.topology.mark_dirty(id, Some(&register_id));
        // The end of a lost connection says nothing about the claims that its client has elsewhere.
        let is_lost = removal.holder.connect_id.is_virtual()
            && matches!(cause, Cause::Resync | Cause::GraceExpired);
        let precedence = if is_lost { Precedence::UNCLAIMED } else { removal.precedence };
        let tombstone = state.tombstones.insert(at, id, &register_id, precedence);
        let datum = state.datums.get_mut(id)?;
        let (protection, stats) = (&mut state.protection, &mut state.stats);
        let is_held = protection.try_hold(at, id, datum, &register_id, removal, stats);
        let (change, refused) = state.sums.track(id, datum, &register_id, |it| {
            it.remove(&register_id, removal, tombstone, is_held)
        });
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
    pub(super) fn commit(&mut self, now: Now, id: &DataInfoId, change: ListChange, cause: Cause) {
        let event = |version| ListEvent::at_owner(id, version, cause);
        let old = match change {
            ListChange::Unchanged => return,
            ListChange::HolderMoved { old, new } => {
                self.restart().count_if_awaited(now.monotonic, id, &new);
                self.topology.mark_dirty(id, Some(&new.register_id));
                // Of two registrations of an instance, the newer one is counted.
                self.state.datums.mark(id);
                if old.registered.has_same_lifetime(new.registered) {
                    self.state.journal.count_unlogged(id, &new, Some(&old));
                } else {
                    self.journal_lifetime(id, &old, &new);
                }
                if T::IS_CLUSTER {
                    self.state.retention.on_holder_moved(now, old.holder, new.holder);
                    self.state.stored.replace(Some(&old), Some(&new));
                }
                Some(old)
            }
            ListChange::Put { old, new } => {
                self.restart().count_if_awaited(now.monotonic, id, &new);
                self.state.stored.replace(old.as_deref(), Some(&new));
                self.state.datums.on_change(id, old.as_deref(), Some(&new));
                if old.is_none() {
                    self.state.cancel_expiry(id);
                }
                let version = self.mark_changed(now, id);
                self.topology.mark_dirty(id, Some(&new.register_id));
                self.state.journal.put(id, &new, old.as_deref(), version);
                self.state.history.on_change(
                    now,
                    event(version),
                    [old.as_ref(), Some(&new)],
                    self.topology,
                );
                old
            }
            ListChange::Removed { old } => {
                self.state.stored.replace(Some(&old), None);
                self.state.datums.on_change(id, Some(&old), None);
                let version = self.mark_changed(now, id);
                self.topology.mark_dirty(id, Some(&old.register_id));
                self.state.journal.remove(id, &old, version);
                let history = &mut self.state.history;
                history.on_change(now, event(version), [Some(&old), None], self.topology);
                self.state.schedule_expiry(now.monotonic, id);
                if cause == Cause::Deregistered {
                    self.state.deregistered.push(now.monotonic, id, &old);
                }
                Some(old)
            }
        };
        if let Some(old) = old.filter(|old| old.awaits_client()) {
            self.restart().on_no_longer_awaited(now, id, &old, cause);
        }
    }

    /// Subscribers do not see a lifetime, so the list keeps its version.
    #[cold]
    fn journal_lifetime(&mut self, id: &DataInfoId, old: &Publisher, new: &Publisher) {
        if let Some(datum) = self.state.datums.get(id) {
            self.state.journal.put(id, new, Some(old), datum.version());
        }
    }

    /// Gives the datum its next version and queues its notice.
    pub(super) fn mark_changed(&mut self, now: Now, data_info_id: &DataInfoId) -> DatumVersion {
        let version = self
            .provisional_version(data_info_id)
            .unwrap_or_else(|| self.next_version(now, data_info_id));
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
    pub(super) fn next_version(&mut self, now: Now, data_info_id: &DataInfoId) -> DatumVersion {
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

    pub(super) fn set_version(
        &mut self,
        now: Now,
        data_info_id: &DataInfoId,
        version: DatumVersion,
    ) {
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
    pub(super) fn renew(&mut self, now: Now, data_info_id: &DataInfoId) {
        let version = self.next_version(now, data_info_id);
        self.set_version(now, data_info_id, version);
        self.topology.mark_dirty(data_info_id, None);
        self.state.journal.append_version(data_info_id, version);
        self.state.schedule_expiry(now.monotonic, data_info_id);
    }

    /// Ends the turn on a single node. `Replicator::on_timeout` adds the cluster's steps to these.
    pub(super) fn on_timeout(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.restart().release_withheld(now);
        expiry::expire_awaited(self, now, out);
        protection::end_holds(self, now);
        self.leases(now).on_timeout();
        self.restart().renew_uncertain(now);
        self.flush(now, out);
    }

    /// Builds the notices of this turn and starts the journal write that they wait for. While a
    /// write is in flight, changes stay queued.
    pub(super) fn flush(&mut self, now: Now, out: &mut Vec<Effect>) {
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

    pub(super) fn build_notices(&mut self) {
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
    pub(super) fn release_written(&mut self, out: &mut Vec<Effect>) {
        if self.state.journal.is_gate_open() {
            self.send_gated(out);
        }
        out.extend(self.state.journal.take_reports().map(Effect::Report));
    }

    fn send_gated(&mut self, out: &mut Vec<Effect>) {
        self.topology.route_all(&mut self.state.outbox.gated, out);
    }
}
