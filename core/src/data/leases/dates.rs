//! The dates of a shard's slots, and those of the leases that have ended.
//!
//! A slot is named by the first hash of its range, which a journal can store without knowing the slot table.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_cluster::lease::{LeaseDate, SlotDates};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::memory;
use rollcall_protocol::support::budget::RemovalAllowance;

use super::descriptions::EarlierValues;
use super::table::{TableKey, WrittenAt};
use crate::leases::KnownDate;
use crate::limits;

#[derive(Clone, Copy, Debug, Default)]
struct SlotState {
    latest: KnownDate,
    /// The latest date when this owner has recovered the slot. It stands for the dates that the copies lacked.
    recovered: KnownDate,
    /// The latest date of any lease that has ended.
    ended: LeaseDate,
    /// The same for those that have no tombstone here.
    floor: LeaseDate,
    /// The floor once the older generation of tombstones is forgotten.
    next_floor: LeaseDate,
}

/// The date of a lease that has ended, and the time of its deregistration, if that is known.
pub(super) type Tombstone = (LeaseDate, Option<WrittenAt>);

/// The dates that no claim carries.
#[derive(Debug, Default)]
pub(in crate::data) struct LeaseDates {
    slots: BTreeMap<u64, SlotState>,
    /// The current generation and the older one, each with its size in bytes.
    tombstones: [(BTreeMap<TableKey, (Tombstone, EarlierValues)>, usize); 2],
    forgets_at: Option<Instant>,
    pub(super) allowance: RemovalAllowance,
    /// The slots whose latest date some session nodes have not received.
    pub(super) unannounced: BTreeSet<u64>,
    announces_at: Instant,
}

impl LeaseDates {
    pub(in crate::data) fn known(&self, slot_start: u64) -> KnownDate {
        self.slots.get(&slot_start).map(|it| it.latest).unwrap_or_default()
    }

    /// What a replica needs.
    pub(in crate::data) fn export(&self, slot_start: u64) -> SlotDates {
        let slot = self.slots.get(&slot_start).copied().unwrap_or_default();
        SlotDates { latest: slot.latest.date, ended: slot.ended }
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
    pub(super) fn restore(&mut self, slot_start: u64, KnownDate { date, since_ms }: KnownDate) {
        self.import(since_ms, slot_start, SlotDates { latest: date, ended: date });
    }

    /// Ends a takeover.
    pub(super) fn on_serving(&mut self, slot_start: u64, is_recovery: bool) {
        if let Some(slot) = self.slots.get_mut(&slot_start) {
            slot.recovered = if is_recovery { slot.latest } else { slot.recovered };
            self.unannounced.insert(slot_start);
        }
    }

    /// How long the copies from which this owner has recovered a slot have had a date, if they had it.
    pub(super) fn recovered_age(&self, now_ms: u64, slot_start: u64, date: LeaseDate) -> Duration {
        let known = self.slots.get(&slot_start).map(|it| it.recovered).filter(|it| date <= it.date);
        Duration::from_millis(known.map_or(0, |it| now_ms.saturating_sub(it.since_ms)))
    }

    pub(in crate::data) fn remove(&mut self, slot_start: u64) {
        self.slots.remove(&slot_start);
    }

    /// Records the date of a write.
    pub(super) fn on_written(&mut self, now_ms: u64, slot_start: u64, date: LeaseDate) {
        self.slots.entry(slot_start).or_default().latest.raise(now_ms, date);
    }

    /// The tombstone of a lease that has no claim, or the floor.
    pub(super) fn of_unknown(&self, slot_start: u64, key: &TableKey) -> Tombstone {
        let floor = self.slots.get(&slot_start).map(|it| (it.floor, None));
        floor.max(self.ended(key).map(|it| it.0)).unwrap_or_default()
    }

    /// The tombstone of a lease, and the values that its client may still describe.
    pub(super) fn ended(&self, key: &TableKey) -> Option<&(Tombstone, EarlierValues)> {
        self.tombstones.iter().filter_map(|(dates, _)| dates.get(key)).max_by_key(|it| it.0)
    }

    /// Leaves the tombstone of a lease.
    pub(super) fn on_ended(
        &mut self,
        now: Instant,
        slot_start: u64,
        key: TableKey,
        it: (Tombstone, EarlierValues),
    ) {
        let (slot, (dates, bytes)) =
            (self.slots.entry(slot_start).or_default(), &mut self.tombstones[0]);
        slot.ended = slot.ended.max(it.0.0);
        let size = memory::REMOVAL_BYTES + key.0.len() + key.1.0.text_bytes();
        *bytes += dates.insert(key, it).map_or(size, |_| 0);
        let is_full =
            2 * dates.len() > limits::LEASE_TOMBSTONES_MAX || 4 * *bytes > self.allowance.bytes();
        let usual = self.forgets_at.unwrap_or(now + limits::TOMBSTONE_TTL / 2);
        self.forgets_at = Some(if is_full { now } else { usual });
        self.expire(now);
    }

    /// Forgets the older generation of tombstones, if that is due.
    pub(super) fn expire(&mut self, now: Instant) {
        if self.forgets_at.is_some_and(|at| at <= now) {
            self.tombstones[1] = std::mem::take(&mut self.tombstones[0]);
            self.forgets_at = (self.bytes() > 0).then(|| now + limits::TOMBSTONE_TTL / 2);
            for slot in self.slots.values_mut() {
                slot.floor = slot.floor.max(std::mem::replace(&mut slot.next_floor, slot.ended));
            }
        }
    }

    pub(in crate::data) fn bytes(&self) -> usize {
        self.tombstones.iter().map(|(_, bytes)| bytes).sum()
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
        announcement.into_iter().chain(self.forgets_at).min()
    }
}
