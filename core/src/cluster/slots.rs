//! Slots: the equal parts into which all dataInfoIds are divided, and the unit that nodes own, copy and hand over.
//!
//! A dataInfoId's slot is the top bits of its ring hash, the same everywhere and for ever; which node has a slot stands in the table that meta
//! commits. On a node a slot belongs to core `slot mod cores`, whoever owns it: the owner's shard and the session's home core are one rule, so
//! on the node that owns a service the two are one core, and a change of cores moves nothing between nodes.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::limits;
use crate::model::names::{CoreId, DataInfoId, mix};

pub mod assigner;
mod change;
pub mod plan;
mod table;

pub use change::{Change, Complete, Level, OwnerReport};
pub use table::{
    Counter, Epoch, Follower, InvalidSlotTable, Keeper, Kept, Node, NodeState, Row, SessionNode,
    Table,
};

/// One of the equal parts of all dataInfoIds, counted from 0.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Slot(pub u16);

/// How many slots there are: a power of two, fixed when a cluster begins. Worlds of the simulator have few.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u16", into = "u16")]
pub struct SlotCount {
    /// What is left of a hash by this shift is its slot: the count itself is not looked at on the way of a publish.
    shift: u8,
}

/// What tells the rule by which services belong to cores from every other rule: builds in which it is equal agree on all of them.
pub fn rule() -> u64 {
    const SAMPLES: u64 = 4_096;
    const CORES: u16 = 3;
    (0..SAMPLES).fold(SAMPLES, |rule, sample| {
        let service = DataInfoId::new(&format!("sample {sample}"), "", "");
        let slot = SlotCount::DEFAULT.slot_of(service.ring_hash());
        mix(rule ^ (u64::from(slot.0) << u16::BITS | u64::from(slot.core(CORES).0)))
    })
}

impl Slot {
    /// Its place in a table with one row per slot.
    pub fn index(self) -> usize {
        usize::from(self.0)
    }

    /// The core it belongs to on a node of so many, whether the node owns it or only asks.
    pub fn core(self, cores: u16) -> CoreId {
        CoreId(self.0 % cores)
    }
}

impl SlotCount {
    /// What every cluster begins with.
    pub const DEFAULT: Self = Self::new(limits::SLOTS);

    /// So many slots.
    ///
    /// # Panics
    /// If it is no power of two of 2 or more: a slot is the top bits of a hash.
    pub const fn new(count: u16) -> Self {
        assert!(count.is_power_of_two() && count > 1);
        Self {
            shift: (u64::BITS - count.ilog2()) as u8,
        }
    }

    /// The number.
    pub fn get(self) -> u16 {
        1 << (u64::BITS - u32::from(self.shift))
    }

    /// The slot of the dataInfoIds with this ring hash.
    pub fn slot_of(self, ring_hash: u64) -> Slot {
        Slot((ring_hash >> self.shift) as u16)
    }

    /// The ring hashes that are in a slot.
    pub fn hashes(self, slot: Slot) -> RangeInclusive<u64> {
        let first = u64::from(slot.0) << self.shift;
        first..=first | ((1 << self.shift) - 1)
    }

    /// Every slot, in order.
    pub fn slots(self) -> impl Iterator<Item = Slot> {
        (0..self.get()).map(Slot)
    }
}

impl Default for SlotCount {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl From<SlotCount> for u16 {
    fn from(count: SlotCount) -> Self {
        count.get()
    }
}

impl TryFrom<u16> for SlotCount {
    type Error = InvalidSlotCount;

    fn try_from(count: u16) -> Result<Self, InvalidSlotCount> {
        if count.is_power_of_two() && count > 1 {
            Ok(Self::new(count))
        } else {
            Err(InvalidSlotCount(count))
        }
    }
}

/// A number of slots that is not a power of two of 2 or more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} slots: must be a power of two of 2 or more")]
pub struct InvalidSlotCount(u16);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_the_top_bits_of_a_hash() {
        let all = SlotCount::DEFAULT;
        assert_eq!(all.get(), 16_384);
        assert_eq!(all.slot_of(0), Slot(0));
        assert_eq!(all.slot_of(u64::MAX), Slot(16_383));
        assert_eq!(all.slot_of(1 << 50), Slot(1));
        assert_eq!(all.slot_of((1 << 50) - 1), Slot(0));
        assert_eq!(all.hashes(Slot(1)), 1 << 50..=(1 << 51) - 1);
        assert_eq!(all.hashes(Slot(16_383)).end(), &u64::MAX);

        let few = SlotCount::new(8);
        assert_eq!(few.get(), 8);
        assert_eq!(few.slot_of(u64::MAX), Slot(7));
        assert_eq!(few.slots().count(), 8);
    }

    #[test]
    fn slots_go_around_the_cores() {
        let cores: Vec<_> = SlotCount::new(8)
            .slots()
            .map(|slot| slot.core(3).0)
            .collect();

        assert_eq!(cores, [0, 1, 2, 0, 1, 2, 0, 1]);
    }

    #[test]
    fn the_rule_is_the_one_that_journals_are_written_by() {
        assert_eq!(rule(), 0x5cdc_1d53_ca34_f03c);
    }

    #[test]
    fn a_count_from_the_wire_is_a_power_of_two() {
        assert_eq!(SlotCount::try_from(16), Ok(SlotCount::new(16)));
        for count in [0, 1, 3, 16_383] {
            assert!(SlotCount::try_from(count).is_err(), "{count}");
        }
    }
}
