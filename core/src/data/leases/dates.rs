//! The dates of a shard's slots, and those of the leases that have ended.
//!
//! A slot is named by the first hash of its range, which a journal can store without knowing the slot table.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rollcall_cluster::lease::{LeaseDate, SlotDates};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::memory;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::support::budget::RemovalAllowance;

use crate::leases::{KnownDate, LeaseKey};
use crate::limits;

#[derive(Clone, Copy, Debug, Default)]
struct SlotState {
    latest: KnownDate,
    /// The latest date of any lease that has ended.
    ended: LeaseDate,
    /// The same for those that have no tombstone here.
    floor: LeaseDate,
}

#[derive(Debug)]
struct Tombstone {
    until: Instant,
    slot_start: u64,
    key: (DataInfoId, LeaseKey),
    date: LeaseDate,
}

/// The dates that no claim carries.
#[derive(Debug, Default)]
pub(in crate::data) struct LeaseDates {
    slots: BTreeMap<u64, SlotState>,
    tombstones: BTreeMap<(DataInfoId, LeaseKey), LeaseDate>,
    by_age: VecDeque<Tombstone>,
    bytes: usize,
    pub(super) allowance: RemovalAllowance,
    /// The slots whose latest date some session nodes have not received.
    unannounced: BTreeSet<u64>,
    announces_at: Instant,
}

impl LeaseDates {
    pub(super) fn known(&self, slot_start: u64) -> KnownDate {
        self.slots.get(&slot_start).map(|it| it.latest).unwrap_or_default()
    }

    /// What a replica needs.
    pub(in crate::data) fn export(&self, slot_start: u64) -> SlotDates {
        let slot = self.slots.get(&slot_start).copied().unwrap_or_default();
        SlotDates { latest: slot.latest.date(), ended: slot.ended }
    }

    /// Takes the owner's dates.
    pub(in crate::data) fn import(&mut self, now_ms: u64, slot_start: u64, dates: SlotDates) {
        if dates != SlotDates::default() {
            let slot = self.slots.entry(slot_start).or_default();
            slot.latest.raise(now_ms, dates.latest);
            slot.ended = slot.ended.max(dates.ended);
            slot.floor = slot.ended;
        }
    }

    /// Takes a date up to which any lease may have been written.
    pub(super) fn restore(&mut self, slot_start: u64, latest: LeaseDate) {
        self.import(0, slot_start, SlotDates { latest, ended: latest });
    }

    pub(in crate::data) fn remove(&mut self, slot_start: u64) {
        self.slots.remove(&slot_start);
    }

    /// Records the date of a write.
    pub(super) fn on_written(&mut self, now_ms: u64, slot_start: u64, date: LeaseDate) {
        self.slots.entry(slot_start).or_default().latest.raise(now_ms, date);
    }

    /// The date of a lease that has no claim.
    pub(super) fn of_unknown(&self, slot_start: u64, key: &(DataInfoId, LeaseKey)) -> LeaseDate {
        let floor = self.slots.get(&slot_start).map(|it| it.floor);
        floor.max(self.tombstones.get(key).copied()).unwrap_or_default()
    }

    pub(super) fn has_tombstone(&self, key: &(DataInfoId, LeaseKey)) -> bool {
        self.tombstones.contains_key(key)
    }

    /// Leaves the tombstone of a lease.
    pub(super) fn on_ended(
        &mut self,
        now: Instant,
        slot_start: u64,
        key: (DataInfoId, LeaseKey),
        date: LeaseDate,
    ) {
        let slot = self.slots.entry(slot_start).or_default();
        slot.ended = slot.ended.max(date);
        self.tombstones.insert(key.clone(), date);
        let tombstone = Tombstone { until: now + limits::TOMBSTONE_TTL, slot_start, key, date };
        self.bytes += tombstone.bytes();
        // Bounded by `LEASE_TOMBSTONES_MAX`, in `expire`.
        self.by_age.push_back(tombstone);
        self.expire(now);
    }

    /// Forgets the tombstones that are old or have no room.
    pub(in crate::data) fn expire(&mut self, now: Instant) {
        while let Some(oldest) = self.by_age.front()
            && (oldest.until <= now
                || self.by_age.len() > limits::LEASE_TOMBSTONES_MAX
                || 2 * self.bytes > self.allowance.bytes())
            && let Some(oldest) = self.by_age.pop_front()
        {
            self.bytes -= oldest.bytes();
            if self.tombstones.get(&oldest.key) == Some(&oldest.date) {
                self.tombstones.remove(&oldest.key);
            }
            if let Some(slot) = self.slots.get_mut(&oldest.slot_start) {
                slot.floor = slot.floor.max(oldest.date.min(slot.ended));
            }
        }
    }

    pub(in crate::data) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Has the latest date of a slot announced, if it has one.
    pub(in crate::data) fn announce(&mut self, slot_start: u64) {
        if self.slots.contains_key(&slot_start) {
            self.unannounced.insert(slot_start);
        }
    }

    pub(in crate::data) fn announce_all(&mut self) {
        self.unannounced.extend(self.slots.keys());
    }

    /// Takes the slots whose announcement is due.
    pub(in crate::data) fn take_unannounced(&mut self, now: Instant) -> BTreeSet<u64> {
        if self.unannounced.is_empty() || now < self.announces_at {
            return BTreeSet::new();
        }
        self.announces_at = now + limits::LEASE_ANNOUNCEMENT_INTERVAL;
        std::mem::take(&mut self.unannounced)
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let announcement = (!self.unannounced.is_empty()).then_some(self.announces_at);
        announcement.into_iter().chain(self.by_age.front().map(|it| it.until)).min()
    }
}

impl Tombstone {
    fn bytes(&self) -> usize {
        let (service, key) = &self.key;
        memory::REMOVAL_BYTES + service.len() + key.id().text_bytes()
    }
}
