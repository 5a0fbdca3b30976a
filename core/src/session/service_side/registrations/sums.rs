//! Running digests of the active claims in each slot, so that sending digests reads no publisher.

use rollcall_cluster::digest::ClaimDigest;
use rollcall_cluster::slots::{Slot, SlotCount};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::support::tables::{Seed, SeededMap};

/// The digest of each slot that has had a claim.
#[derive(Debug)]
pub(super) struct SumsBySlot {
    /// `None` on a standalone node, which keeps no sums.
    count: Option<SlotCount>,
    sums: SeededMap<Slot, ClaimDigest>,
}

impl SumsBySlot {
    pub(super) fn new(seed: Seed) -> Self {
        Self { count: None, sums: seed.map() }
    }

    pub(super) fn slot_count(&self) -> Option<SlotCount> {
        self.count
    }

    /// Starts again without any claim.
    pub(super) fn reset(&mut self, count: SlotCount) {
        self.count = Some(count);
        self.sums.clear();
    }

    pub(super) fn get(&self, slot: Slot) -> ClaimDigest {
        self.sums.get(&slot).copied().unwrap_or_default()
    }

    /// Records that one active claim has replaced another. Either may be absent.
    #[inline]
    pub(super) fn replace(
        &mut self,
        service: &DataInfoId,
        old: Option<&Publisher>,
        new: Option<&Publisher>,
    ) {
        if let Some(count) = self.count {
            self.replace_in(count.slot_of(service.ring_hash()), old, new);
        }
    }

    #[inline(never)]
    fn replace_in(&mut self, slot: Slot, old: Option<&Publisher>, new: Option<&Publisher>) {
        let sum = self.sums.entry(slot).or_default();
        if let Some(old) = old {
            *sum -= old;
        }
        if let Some(new) = new {
            *sum += new;
        }
    }
}
