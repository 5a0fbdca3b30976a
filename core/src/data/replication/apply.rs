//! The replica's side of replication: writes the owner's state into the datums and the journal.
//! Unlike the write path of an owner, it issues no version and notifies no session.

use std::collections::BTreeMap;

use rollcall_cluster::lease::SlotDates;
use rollcall_cluster::replication::ReplicationEntry;
use rollcall_cluster::slots::Slot;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::version::DatumVersion;

use crate::data::ShardState;
use crate::data::datum::Datum;
use crate::data::leases::{Lease, key_of};

/// Overwrites datums with state from another node.
pub(super) struct ReplicaWriter<'a> {
    state: &'a mut ShardState,
}

impl<'a> ReplicaWriter<'a> {
    pub(super) fn new(state: &'a mut ShardState) -> Self {
        Self { state }
    }

    /// Sets the version of a service and, if the step has one, the state of a registration.
    pub(super) fn apply(&mut self, now: Instant, step: ReplicationEntry) {
        self.write(now, step, None);
    }

    /// Like `apply`, for a change that the owner has just made. It is recorded in the history.
    pub(super) fn apply_change(&mut self, now: Now, step: ReplicationEntry) {
        self.write(now.monotonic, step, Some(now));
    }

    fn write(&mut self, now: Instant, step: ReplicationEntry, changed_at: Option<Now>) {
        let (state, id, version) = (&mut *self.state, &step.data_info_id, step.version);
        state.versions.raise(version);
        let datum = state.datums.get_for_write(id, step.registration.is_some());
        // An empty service may never get a publisher record. If it were unknown after a restart,
        // it would get a version that subscribers ignore.
        if datum.publishers().is_empty() && version > datum.version() {
            state.journal.append_version(id, version);
        }
        if version == DatumVersion::UNKNOWN && !datum.was_never_published() {
            // The owner has evicted the service before this node.
            state.empty_datums.record_eviction(now, id);
        }
        datum.set_replicated_version(version);
        if let Some(registration) = step.registration {
            let register_id = registration.register_id;
            let had_lease = !state.leases.is_empty() && datum.lease_claim(&register_id).is_some();
            let (old, new) = datum.import_claims(&register_id, registration.claims);
            if let Some(lease) = registration.lease {
                state
                    .leases
                    .insert(key_of(id, &register_id), Lease::of_replica(now, &register_id, *lease));
            } else if had_lease && datum.lease_claim(&register_id).is_none() {
                state.leases.on_claim_removed(id, &register_id);
            }
            state.sums.discard(id);
            state.stored.replace(old.as_deref(), new.as_deref());
            state.datums.on_change(id, old.as_deref(), new.as_deref());
            if let Some(new) = new.as_ref().filter(|it| it.awaits_client()) {
                state.retention.add_awaited(new, &mut state.capacity);
            }
            if let Some(old) = old.as_ref().filter(|it| it.awaits_client()) {
                state.retention.remove_awaited(old, &mut state.capacity);
            }
            if let Some(now) = changed_at {
                let changed = [old.as_deref(), new.as_deref()];
                state.history.on_replicated(now, id, version, changed);
            }
            match (old, new) {
                (old, Some(new)) => state.journal.put(id, &new, old.as_deref(), version),
                (Some(old), None) => state.journal.remove(id, &old, version),
                (None, None) => {}
            }
            if let Some(tombstone) = registration.tombstone {
                state.tombstones.insert(now, id, &register_id, tombstone);
            }
        }
        state.schedule_expiry(now, id);
    }

    /// Replaces the contents of a slot with a snapshot.
    ///
    /// The journal records puts and removals rather than a reset, so that a torn write loses no
    /// publisher that stays. A service is reset first only if its version goes back, which can
    /// happen if this node owned it.
    pub(super) fn replace_slot(&mut self, now: Instant, slot: Slot, steps: Vec<ReplicationEntry>) {
        let version_of = |step: &ReplicationEntry| (step.data_info_id.clone(), step.version);
        let versions: BTreeMap<_, _> = steps.iter().map(version_of).collect();
        let mut continued = Vec::new();
        for (data_info_id, old) in self.take_slot(slot) {
            match versions.get(&data_info_id) {
                Some(&version) if version >= old.version() => continued.push((data_info_id, old)),
                _ => self.state.journal.drop_service(&data_info_id),
            }
        }
        steps.into_iter().for_each(|step| self.apply(now, step));
        for (data_info_id, old) in continued {
            let new = self.state.datums.get_or_insert(&data_info_id);
            let listed = old.publishers().iter().map(|it| &it.register_id);
            for removed in listed.filter(|id| new.find(id).is_none()) {
                self.state.journal.append_removal(&data_info_id, removed, new.version());
            }
        }
        self.state.empty_datums.on_loaded(now);
    }

    /// Takes the dates that go with the owner's changes. In the journal, they must follow those.
    #[inline]
    pub(super) fn apply_lease_dates(&mut self, now: Now, slot_start: u64, dates: SlotDates) {
        self.state.leases.dates.import(now, slot_start, dates);
        self.state.journal.raise_lease_date(now.wall_ms, slot_start, dates.latest);
    }

    pub(super) fn drop_lease_dates(&mut self, slot_start: u64) {
        self.state.leases.dates.remove(slot_start);
        self.state.journal.drop_lease_date(slot_start);
    }

    /// Drops the datums of a slot from memory and from the journal.
    pub(super) fn drop_slot(&mut self, slot: Slot, slot_start: u64) {
        self.drop_lease_dates(slot_start);
        for (data_info_id, _) in self.take_slot(slot) {
            self.state.journal.drop_service(&data_info_id);
        }
    }

    /// Takes the datums of a slot out of the shard. Their journal records stay.
    fn take_slot(&mut self, slot: Slot) -> Vec<(DataInfoId, Datum)> {
        let state = &mut *self.state;
        let mut taken = Vec::new();
        for data_info_id in state.datums.ids_in_slot(slot) {
            state.cancel_expiry(&data_info_id);
            let Some(datum) = state.datums.remove(&data_info_id) else {
                continue;
            };
            state.sums.discard(&data_info_id);
            for claim in datum.lease_claims() {
                state.leases.on_claim_removed(&data_info_id, &claim.register_id);
            }
            state.stored.subtract(datum.publishers());
            state.retention.remove_datum(&datum, &mut state.capacity);
            for publisher in datum.publishers().iter() {
                state.journal.uncount(&data_info_id, publisher);
            }
            taken.push((data_info_id, datum));
        }
        taken
    }
}
