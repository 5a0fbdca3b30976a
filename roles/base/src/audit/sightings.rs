//! Remembers what the audit log has had in the current period, for all cores and in fixed memory.
//!
//! A repetition only reads one cache line, so cores do not contend.

use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering};

use rollcall_core::limits;

use rollcall_io::host::random;

/// The part of a slot that holds the number of its period. The rest is a hash.
const PERIOD_MASK: u64 = 0xffff;
const BUCKET_SLOTS: usize = 8;

#[derive(Default)]
#[repr(align(64))]
struct Bucket([AtomicU64; BUCKET_SLOTS]);

pub(super) struct Sightings {
    buckets: Box<[Bucket]>,
    hasher: ahash::RandomState,
}

/// The first occurrence of something in a period. It has no slot if its bucket is full.
pub(super) struct Sighting<'a>(Option<&'a AtomicU64>);

impl Sightings {
    pub(super) fn new() -> Self {
        Self::with_buckets(limits::AUDIT_REMEMBERED_MAX / BUCKET_SLOTS)
    }

    fn with_buckets(count: usize) -> Self {
        let hasher = ahash::RandomState::with_seeds(random(), random(), random(), random());
        Self { buckets: (0..count).map(|_| Bucket::default()).collect(), hasher }
    }

    /// `None` for a repetition.
    #[inline]
    pub(super) fn first(&self, identity: impl Hash, period: u64) -> Option<Sighting<'_>> {
        let hash = self.hasher.hash_one(identity);
        // 0 is the mark of an unused slot.
        let period = period % PERIOD_MASK + 1;
        let mark = hash & !PERIOD_MASK | period;
        let slots = &self.buckets[hash as usize % self.buckets.len()].0;
        if slots.iter().any(|it| it.load(Ordering::Relaxed) == mark) {
            return None;
        }
        let take = |old| (old & PERIOD_MASK != period).then_some(mark);
        for slot in slots {
            match slot.try_update(Ordering::Relaxed, Ordering::Relaxed, take) {
                Ok(_) => return Some(Sighting(Some(slot))),
                Err(other) if other == mark => return None,
                Err(_) => {}
            }
        }
        Some(Sighting(None))
    }
}

impl Sighting<'_> {
    pub(super) fn is_remembered(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn forget(self) {
        self.0.inspect(|slot| slot.store(0, Ordering::Relaxed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_identity_is_new_once_in_a_period_unless_it_is_forgotten_or_finds_no_room() {
        let table = Sightings::with_buckets(1);
        let first =
            |identity: usize, period| table.first(identity, period).map(|it| it.is_remembered());
        for period in [0, 1, PERIOD_MASK] {
            assert_eq!(
                [0, 1, 0, 1].map(|it| first(it, period)),
                [Some(true), Some(true), None, None]
            );
        }
        table.first(2, 0).expect("it is new").forget();
        assert!((2..BUCKET_SLOTS).all(|it| first(it, 0) == Some(true)));
        assert_eq!([first(99, 0), first(99, 0), first(2, 0)], [Some(false), Some(false), None]);
    }
}
