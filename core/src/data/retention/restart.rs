//! Handles the publishers from before a restart: loads them, and settles each one when its client
//! comes back or its grace period ends.

use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::history::Cause;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::Publisher;

use super::comeback::ComebackPhase;
use super::countdowns;
use super::recovery::Recovery;
use super::withheld::ListWaiters;
use crate::data::datum::Datum;
use crate::data::journal::replay::ReplayedService;
use crate::data::outbox::PendingInterest;
use crate::data::topology::Topology;
use crate::data::{ShardState, ShardWriter};
use crate::limits;

/// Loads replayed services into a shard. Their publishers await their clients for `grace`.
pub(in crate::data) fn restore(
    state: &mut ShardState,
    now: Instant,
    grace: Duration,
    replayed: Vec<ReplayedService>,
) {
    let is_complete = state.journal.is_complete();
    state.datums.drop_lookups();
    for mut service in replayed {
        let data_info_id = service.data_info_id;
        // One update per service: all cores share the memory budget, and they start together.
        let weights = service.publishers.iter().map(|publisher| publisher.weight());
        state.capacity.reserve_for_awaited(weights.sum());
        for publisher in &mut service.publishers {
            countdowns::on_restored(publisher, grace);
            state.journal.count_unlogged(&data_info_id, publisher, None);
        }
        let datum = Datum::replayed(service.version, service.publishers);
        state.stored.add(datum.publishers());
        let is_empty = datum.publishers().is_empty();
        state.sums.discard(&data_info_id);
        state.datums.restore(&data_info_id, datum);
        if is_empty {
            state.schedule_expiry(now, &data_info_id);
        }
    }
    let (retention, publishers) = (&mut state.retention, state.stored.count);
    retention.return_grace = grace;
    retention.awaited_count = publishers;
    if !is_complete {
        retention.recovery = Recovery::start(state.versions.highest());
    }
    if publishers > 0 || !is_complete {
        retention.comeback = ComebackPhase::Pending;
    }
}

/// The publishers that await one of `clients` and that this shard may remove, by service.
pub(in crate::data) fn find_awaited(
    state: &ShardState,
    topology: &impl Topology,
    clients: &ClientSelector,
) -> Vec<(DataInfoId, Vec<RegisterId>)> {
    let mut found = Vec::new();
    if state.retention.awaited_count == 0 {
        return found;
    }
    for (data_info_id, datum) in state.datums.iter() {
        if datum.awaited_count == 0 || !topology.may_remove(data_info_id) {
            continue;
        }
        let awaited = datum.awaited();
        let matching = awaited.filter(|claim| clients.matches(claim.address.into(), &claim.app));
        let register_ids: Vec<_> = matching.map(|claim| claim.register_id.clone()).collect();
        if !register_ids.is_empty() {
            found.push((data_info_id.clone(), register_ids));
        }
    }
    found
}

/// Settles awaited publishers, and releases the lists that were withheld after a power loss.
pub(in crate::data) struct RestartHandler<'a, T> {
    writer: ShardWriter<'a, T>,
}

impl<'a, T: Topology> RestartHandler<'a, T> {
    pub(in crate::data) fn new(writer: ShardWriter<'a, T>) -> Self {
        Self { writer }
    }

    /// Counts and times a publisher without a client that becomes visible.
    #[inline]
    pub(in crate::data) fn count_if_awaited(
        &mut self,
        now: Instant,
        data_info_id: &DataInfoId,
        publisher: &Arc<Publisher>,
    ) {
        if publisher.awaits_client() {
            self.count_awaited(now, data_info_id, publisher);
        }
    }

    #[cold]
    fn count_awaited(
        &mut self,
        now: Instant,
        data_info_id: &DataInfoId,
        publisher: &Arc<Publisher>,
    ) {
        let state = &mut *self.writer.state;
        if let Some(datum) = state.datums.get_mut(data_info_id) {
            datum.awaited_count += 1;
            state.retention.add_awaited(publisher, &mut state.capacity);
            state.retention.countdowns.schedule(now, data_info_id, publisher);
        }
    }

    /// An awaited publisher was replaced or removed. The last one of a list releases that list.
    pub(in crate::data) fn on_no_longer_awaited(
        &mut self,
        now: Now,
        data_info_id: &DataInfoId,
        publisher: &Publisher,
        cause: Cause,
    ) {
        let state = &mut *self.writer.state;
        state.capacity.release_awaited(publisher.weight());
        let is_by_client = !matches!(
            cause,
            Cause::GraceExpired | Cause::HeartbeatTimeout | Cause::Operator | Cause::Revoked
        );
        // A client that has time of its own left follows its own timer, so its return shows no obstacle.
        let has_time =
            publisher.registered.lifetime().time_left() > Some(limits::CHECKPOINT_INTERVAL);
        if is_by_client && !has_time {
            state.retention.on_publisher_returned(now);
        }
        let Some(datum) = state.datums.get_mut(data_info_id) else {
            return;
        };
        state.retention.awaited_count -= 1;
        datum.awaited_count -= 1;
        datum.has_recovered = datum.awaited_count == 0;
        if !datum.has_recovered {
            return;
        }
        datum.drop_predecessor_index();
        if let Some(withheld) = state.retention.recovery.withheld_mut()
            && let Some(waiters) = withheld.release(data_info_id)
        {
            self.release_list(now, data_info_id, waiters);
        }
    }

    /// After a power loss, gives every list a new version, in batches. The journal counts as
    /// complete once that is done and no list is withheld.
    ///
    /// This waits until the journal is ready. Otherwise another restart would go back behind the
    /// versions that were pushed.
    pub(in crate::data) fn renew_uncertain(&mut self, now: Now) {
        if !self.writer.state.journal.is_ready() {
            return;
        }
        for _ in 0..limits::SERVICES_SETTLED_PER_TURN {
            let state = &mut *self.writer.state;
            let Some(cursor) = state.retention.recovery.cursor() else {
                return;
            };
            if let Some((index, data_info_id, datum)) = state.datums.next_from(cursor) {
                state.retention.recovery.on_scanned(index);
                // An unknown service may have been lost entirely. It is renewed on its release.
                if !datum.was_never_published() {
                    let data_info_id = data_info_id.clone();
                    self.renew_if_uncertain(now, &data_info_id);
                }
            } else if state.retention.recovery.is_withholding() {
                return;
            } else {
                state.retention.recovery.stop_renewing();
                state.journal.mark_complete();
            }
        }
    }

    /// Renews a list if its version may have been pushed with other content before a power loss.
    pub(in crate::data) fn renew_if_uncertain(&mut self, now: Now, data_info_id: &DataInfoId) {
        let state = &*self.writer.state;
        if let Some(datum) = state.datums.get(data_info_id)
            && state.retention.recovery.is_uncertain(datum.version())
        {
            self.writer.renew(now, data_info_id);
        }
    }

    /// Releases the withheld lists, when due and in batches.
    pub(in crate::data) fn release_withheld(&mut self, now: Now) {
        for _ in 0..limits::SERVICES_SETTLED_PER_TURN {
            let recovery = &mut self.writer.state.retention.recovery;
            let withheld = match recovery.withheld_mut() {
                Some(withheld) if withheld.is_due(now.monotonic) => withheld,
                _ => return,
            };
            match withheld.release_next() {
                Some((service, waiters)) => self.release_list(now, &service, waiters),
                None => recovery.stop_withholding(),
            }
        }
    }

    /// Removes the publishers that await one of `clients`, at an operator's request.
    pub(in crate::data) fn expel(&mut self, now: Now, clients: &ClientSelector) {
        let awaited = find_awaited(self.writer.state, self.writer.topology, clients);
        for (data_info_id, register_ids) in awaited {
            self.remove_all(now, &data_info_id, register_ids, Cause::Operator);
        }
    }

    /// Removes awaited publishers, without leaving tombstones.
    pub(super) fn remove_all(
        &mut self,
        now: Now,
        data_info_id: &DataInfoId,
        register_ids: Vec<RegisterId>,
        cause: Cause,
    ) {
        for register_id in register_ids {
            if let Some(datum) = self.writer.state.datums.get_mut(data_info_id) {
                let change = datum.remove_awaited(&register_id);
                self.writer.commit(now, data_info_id, change, cause);
            }
        }
    }

    /// Queues the responses to the sessions that requested a withheld list.
    fn release_list(&mut self, now: Now, data_info_id: &DataInfoId, waiters: ListWaiters) {
        // If the slot has moved, the sessions ask its next owner.
        if !self.writer.topology.is_complete(data_info_id) {
            return;
        }
        self.renew_if_uncertain(now, data_info_id);
        let interests = waiters.into_iter().map(|(session, have)| PendingInterest {
            session,
            data_info_id: data_info_id.clone(),
            have,
        });
        self.writer.state.outbox.interests.extend(interests);
    }
}
