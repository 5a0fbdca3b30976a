//! Sums over what a session publishes, by which an owner finds that it holds something else.
//!
//! Nothing should ever make them differ. If something does, the two are level again in seconds, and it is counted.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use crate::cluster::slots::Slot;
use crate::model::names::CoreId;
use crate::model::publisher::Publisher;

/// Claims, whatever their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    count: u32,
    sum: u64,
}

/// What one core of a session publishes in a range of slots, said to one core of their owner.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Digests {
    /// The core that speaks, of so many: it has no word on slots of others.
    pub core: CoreId,
    /// How many there are.
    pub cores: u16,
    /// From this slot ...
    pub first: Slot,
    /// ... to this.
    pub last: Slot,
    /// Those in which it publishes something, in order.
    pub slots: Vec<(Slot, Digest)>,
}

impl AddAssign<&Publisher> for Digest {
    fn add_assign(&mut self, publisher: &Publisher) {
        self.count = self.count.wrapping_add(1);
        self.sum = self.sum.wrapping_add(publisher.digest());
    }
}

impl Digests {
    /// Of one slot; that of nothing where none stands there.
    pub fn of(&self, slot: Slot) -> Digest {
        let found = self.slots.binary_search_by_key(&slot, |&(slot, _)| slot);
        found.map_or_else(|_| Digest::default(), |place| self.slots[place].1)
    }

    /// Whether it is about this slot alone: said in place of all that it sums up, where the stream of a slot begins anew.
    pub fn are_of(&self, slot: Slot) -> bool {
        (self.first, self.last) == (slot, slot)
    }

    /// Whether it has a word on this slot.
    pub fn covers(&self, slot: Slot) -> bool {
        let is_here = slot.core(self.cores.max(1)) == self.core;
        is_here && (self.first..=self.last).contains(&slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_about_the_slots_of_its_core_in_its_range() {
        let digest = Digest { count: 1, sum: 7 };
        let digests = Digests {
            core: CoreId(1),
            cores: 2,
            first: Slot(2),
            last: Slot(7),
            slots: vec![(Slot(3), digest)],
        };

        let covered: Vec<_> = (0..10).filter(|&it| digests.covers(Slot(it))).collect();

        assert_eq!(covered, [3, 5, 7]);
        assert_eq!(digests.of(Slot(3)), digest);
        assert_eq!(digests.of(Slot(5)), Digest::default());
    }
}
