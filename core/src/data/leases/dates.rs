//! The dates of a shard's slots, and those of the leases that have ended.
//!
//! A slot is named by the first hash of its range, which a journal can store without knowing the slot table.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_cluster::lease::{LeaseDate, SlotDates};
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::memory;
use rollcall_protocol::support::budget::RemovalAllowance;

use super::descriptions::EarlierValues;
use super::table::{TableKey, WrittenAt};
use crate::leases::KnownDate;
use crate::limits;

#[derive(Clone, Copy, Debug, Default)]
struct SlotState {
    latest: KnownDate,
    /// The latest write of any lease that has ended.
    ended: Written,
    /// The same for those that have no tombstone here.
    floor: Written,
    /// The floor once the older generation of tombstones is forgotten.
    next_floor: Written,
}

/// The date of a write, and its time. For several writes, it has the latest of each.
pub(super) type Written = (LeaseDate, Option<WrittenAt>);

/// The end of a lease, and the values that its client may still describe.
type Tombstone = (Written, EarlierValues);

fn join(one: Written, other: Written) -> Written {
    (one.0.max(other.0), one.1.max(other.1))
}

/// The dates that no claim carries.
#[derive(Debug, Default)]
pub(in crate::data) struct LeaseDates {
    slots: BTreeMap<u64, SlotState>,
    /// The current generation and the older one, each with its size in bytes.
    tombstones: [(BTreeMap<TableKey, Tombstone>, usize); 2],
    forgets_at: Option<Instant>,
    pub(super) allowance: RemovalAllowance,
    /// The slots whose latest date some session nodes have not received.
    pub(super) unannounced: BTreeSet<u64>,
    announces_at: Instant,
}

impl LeaseDates {
    fn slot(&self, slot_start: u64) -> SlotState {
        self.slots.get(&slot_start).copied().unwrap_or_default()
    }

    pub(in crate::data) fn known(&self, slot_start: u64) -> KnownDate {
        self.slot(slot_start).latest
    }

    /// What a replica needs.
    pub(in crate::data) fn export(&self, now: Instant, slot_start: u64) -> SlotDates {
        let SlotState { latest, ended: (ended, at), .. } = self.slot(slot_start);
        let ended_age_s = at.map_or(0, |at| at.age(now).as_secs());
        SlotDates { latest: latest.date, ended, ended_age_s }
    }

    /// Takes the owner's dates.
    pub(in crate::data) fn import(&mut self, now: Now, slot_start: u64, dates: SlotDates) {
        let at = WrittenAt::before(now.monotonic, Duration::from_secs(dates.ended_age_s));
        let latest = KnownDate { date: dates.latest, since_ms: now.wall_ms };
        self.raise_floor(slot_start, latest, dates.ended, at);
    }

    /// Takes a date up to which any lease may have been written.
    pub(super) fn restore(&mut self, now: Now, slot_start: u64, known: KnownDate) {
        self.raise_floor(slot_start, known, known.date, WrittenAt::of(now, known));
    }

    fn raise_floor(&mut self, slot_start: u64, latest: KnownDate, ended: LeaseDate, at: WrittenAt) {
        if latest.date > LeaseDate::LOWEST {
            let slot = self.slots.entry(slot_start).or_default();
            slot.latest.raise(latest.since_ms, latest.date);
            slot.ended = join(slot.ended, (ended, (ended > LeaseDate::LOWEST).then_some(at)));
            slot.floor = slot.ended;
        }
    }

    pub(in crate::data) fn remove(&mut self, slot_start: u64) {
        self.slots.remove(&slot_start);
    }

    /// Records the date of a write.
    pub(super) fn on_written(&mut self, now_ms: u64, slot_start: u64, date: LeaseDate) {
        self.slots.entry(slot_start).or_default().latest.raise(now_ms, date);
    }

    /// The tombstone of a lease that has no claim, or the floor.
    pub(super) fn of_unknown(&self, slot_start: u64, key: &TableKey) -> Written {
        let floor = self.slot(slot_start).floor;
        let own = self.ended(key).map(|it| it.0).unwrap_or_default();
        if own.0 > floor.0 { own } else { join(own, floor) }
    }

    pub(super) fn ended(&self, key: &TableKey) -> Option<&Tombstone> {
        self.tombstones.iter().filter_map(|(dates, _)| dates.get(key)).max_by_key(|it| it.0)
    }

    /// Leaves the tombstone of a lease.
    pub(super) fn on_ended(&mut self, now: Instant, slot_start: u64, key: TableKey, it: Tombstone) {
        let (slot, (dates, bytes)) =
            (self.slots.entry(slot_start).or_default(), &mut self.tombstones[0]);
        slot.ended = join(slot.ended, it.0);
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
                slot.floor = join(slot.floor, std::mem::replace(&mut slot.next_floor, slot.ended));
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
