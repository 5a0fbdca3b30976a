//! Checksums of a session's publishers, by which an owner detects that its state has diverged.
//!
//! They should never differ. If they do, the slot is resynchronized within seconds and the repair
//! is counted.

use std::ops::{AddAssign, Sub, SubAssign};

use serde::{Deserialize, Serialize};

use crate::slots::Slot;
use rollcall_protocol::model::names::CoreId;
use rollcall_protocol::model::publisher::Publisher;

/// An order-independent checksum of claims.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Digest")]
pub struct ClaimDigest {
    count: u32,
    sum: u64,
}

/// The digests of one session core's publishers in a range of slots, sent to one core of their
/// owner.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Digests")]
pub struct SlotDigests {
    /// The sending core. The digests do not cover the slots of other cores.
    pub core: CoreId,
    /// The number of cores on the sending node.
    pub cores: u16,
    /// The first slot of the range.
    pub first: Slot,
    /// The last slot of the range, inclusive.
    pub last: Slot,
    /// The slots that have publishers, in order.
    pub slots: Vec<(Slot, ClaimDigest)>,
}

impl ClaimDigest {
    /// The wrapping sum of the claims' hashes.
    pub fn sum(self) -> u64 {
        self.sum
    }
}

impl AddAssign<&Publisher> for ClaimDigest {
    fn add_assign(&mut self, publisher: &Publisher) {
        self.count = self.count.wrapping_add(1);
        self.sum = self.sum.wrapping_add(publisher.digest());
    }
}

impl SubAssign<&Publisher> for ClaimDigest {
    fn sub_assign(&mut self, publisher: &Publisher) {
        self.count = self.count.wrapping_sub(1);
        self.sum = self.sum.wrapping_sub(publisher.digest());
    }
}

impl<'a> FromIterator<&'a Publisher> for ClaimDigest {
    fn from_iter<I: IntoIterator<Item = &'a Publisher>>(claims: I) -> Self {
        let mut digest = Self::default();
        claims.into_iter().for_each(|it| digest += it);
        digest
    }
}

/// The difference depends only on the claims that are not on both sides.
impl Sub for ClaimDigest {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self { count: self.count.wrapping_sub(other.count), sum: self.sum.wrapping_sub(other.sum) }
    }
}

impl SlotDigests {
    /// Returns the digest of a slot, which is the empty digest if the slot is not listed.
    #[inline]
    pub fn get(&self, slot: Slot) -> ClaimDigest {
        let found = self.slots.binary_search_by_key(&slot, |&(slot, _)| slot);
        found.map_or_else(|_| ClaimDigest::default(), |index| self.slots[index].1)
    }

    /// Returns whether the range is exactly this slot. Such a digest is sent instead of the claims
    /// when a slot's stream restarts.
    pub fn is_only_for(&self, slot: Slot) -> bool {
        (self.first, self.last) == (slot, slot)
    }

    /// Returns whether the digests cover this slot.
    #[inline]
    pub fn covers(&self, slot: Slot) -> bool {
        let is_here = slot.core(self.cores.max(1)) == self.core;
        is_here && (self.first..=self.last).contains(&slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_cover_the_slots_of_their_core_in_their_range() {
        let digest = ClaimDigest { count: 1, sum: 7 };
        let digests = SlotDigests {
            core: CoreId(1),
            cores: 2,
            first: Slot(2),
            last: Slot(7),
            slots: vec![(Slot(3), digest)],
        };

        let covered: Vec<_> = (0..10).filter(|&it| digests.covers(Slot(it))).collect();

        assert_eq!(covered, [3, 5, 7]);
        assert_eq!(digests.get(Slot(3)), digest);
        assert_eq!(digests.get(Slot(5)), ClaimDigest::default());
    }

    /// The values were computed from the specification, by a separate program.
    #[test]
    fn the_hash_of_a_claim_is_as_specified() {
        use rollcall_protocol::model::boxes::Boxes;
        use rollcall_protocol::model::lifetime::Registered;
        use rollcall_protocol::model::names::RegisterId;
        use rollcall_protocol::model::publisher::{Holder, Precedence};

        for (length, expected) in [
            (0, 0x266a_dd87_43a2_b3d1),
            (5, 0x2e75_6a04_be8f_685f),
            (16, 0xd900_308d_10ca_d491),
            (17, 0x99b8_aabb_b8b6_61c3),
            (200, 0x75df_8586_558e_674b),
        ] {
            let claim = Publisher {
                register_id: RegisterId::new("10.0.0.7#80#DEFAULT"),
                holder: Holder::UNKNOWN,
                precedence: Precedence { version: 1, timestamp: 2, stamp: 3 },
                address: std::net::SocketAddr::from(([10, 0, 0, 7], 80)).into(),
                registered: Registered(0),
                boxes: Boxes::new(1, &Vec::from_iter(0..length)),
                zone: "zone".into(),
                app: "app".into(),
            };
            assert_eq!(claim.digest(), expected, "{length} bytes");
        }
    }
}
