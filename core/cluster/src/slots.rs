//! Slots: the equal partitions of all dataInfoIds, and the unit of ownership, replication and
//! handoff.
//!
//! A dataInfoId's slot is the top bits of its ring hash, and never changes. The slot table that
//! meta commits assigns slots to nodes. Within every node, a slot belongs to core `slot mod cores`.
//! On the owning node, a service's shard and its session home core are therefore the same core, and
//! changing the core count moves nothing between nodes.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::limits;
use rollcall_protocol::model::names::{CoreId, DataInfoId, mix};

pub mod assigner;
mod batch;
mod change;
pub mod plan;
mod set;
mod table;

pub use batch::{BatchLimits, StoredAmount};
pub use change::{InSyncReport, OwnerReport, TableChange, TakeoverReport};
pub use set::SlotSet;
pub use table::{
    Completeness, Epoch, InvalidSlotTable, NodeState, PreviousReplica, SessionNode, SlotFollower,
    SlotRow, SlotTable, SlotTableNode, SlotsOfNode, TableVersion,
};

/// One partition of the dataInfoIds, numbered from 0.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Slot(pub u16);

/// The number of slots: a power of two, fixed when the cluster is bootstrapped. Simulated clusters
/// use few.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u16", into = "u16")]
pub struct SlotCount {
    /// The right shift that turns a hash into its slot. The publish path needs only this, not the
    /// count.
    shift: u8,
}

/// Returns a fingerprint of the mapping from services to cores. Builds with the same fingerprint
/// map all services alike.
pub fn mapping_fingerprint() -> u64 {
    const SAMPLES: u64 = 4_096;
    const CORES: u16 = 3;
    (0..SAMPLES).fold(SAMPLES, |fingerprint, sample| {
        let service = DataInfoId::new(&format!("sample {sample}"), "", "");
        let slot = SlotCount::DEFAULT.slot_of(service.ring_hash());
        mix(fingerprint ^ (u64::from(slot.0) << u16::BITS | u64::from(slot.core(CORES).0)))
    })
}

impl Slot {
    /// Returns the index into a table with one row per slot.
    pub fn index(self) -> usize {
        usize::from(self.0)
    }

    /// Returns the slot's core on a node with this many cores, whether or not the node owns the
    /// slot.
    pub fn core(self, cores: u16) -> CoreId {
        CoreId(self.0 % cores)
    }
}

impl SlotCount {
    /// The slot count of a new cluster.
    pub const DEFAULT: Self = Self::new(limits::SLOTS);

    /// Creates a slot count.
    ///
    /// # Panics
    /// If `count` is not a power of two of 2 or more, since a slot is the top bits of a hash.
    pub const fn new(count: u16) -> Self {
        assert!(count.is_power_of_two() && count > 1);
        Self { shift: (u64::BITS - count.ilog2()) as u8 }
    }

    /// Returns the number of slots.
    pub fn get(self) -> u16 {
        1 << (u64::BITS - u32::from(self.shift))
    }

    /// Returns the slot of a ring hash.
    pub fn slot_of(self, ring_hash: u64) -> Slot {
        Slot((ring_hash >> self.shift) as u16)
    }

    /// Returns the range of ring hashes in a slot.
    pub fn hashes(self, slot: Slot) -> RangeInclusive<u64> {
        let first = u64::from(slot.0) << self.shift;
        first..=first | ((1 << self.shift) - 1)
    }

    /// Iterates over all slots in order.
    pub fn slots(self) -> impl Iterator<Item = Slot> {
        (0..self.get()).map(Slot)
    }

    /// Iterates in order over the slots of one core, on a node with this many cores.
    #[inline]
    pub fn slots_of(self, core: CoreId, cores: u16) -> impl Iterator<Item = Slot> {
        (core.0..self.get()).step_by(usize::from(cores)).map(Slot)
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
        let cores: Vec<_> = SlotCount::new(8).slots().map(|slot| slot.core(3).0).collect();

        assert_eq!(cores, [0, 1, 2, 0, 1, 2, 0, 1]);
    }

    #[test]
    fn the_mapping_fingerprint_matches_existing_journals() {
        assert_eq!(mapping_fingerprint(), 0x5cdc_1d53_ca34_f03c);
    }

    #[test]
    fn a_count_from_the_wire_is_a_power_of_two() {
        assert_eq!(SlotCount::try_from(16), Ok(SlotCount::new(16)));
        for count in [0, 1, 3, 16_383] {
            assert!(SlotCount::try_from(count).is_err(), "{count}");
        }
    }

    #[test]
    fn a_core_iterates_over_exactly_its_slots() {
        for (core, cores) in [(CoreId(0), 1), (CoreId(2), 3), (CoreId(31), 32)] {
            let expected = SlotCount::DEFAULT.slots().filter(|it| it.core(cores) == core);
            assert!(SlotCount::DEFAULT.slots_of(core, cores).eq(expected));
        }
    }
}
