//! The set of participants that have sent a batch to one reader.

use std::sync::atomic::{AtomicU64, Ordering};

use rollcall_cluster::limits;

const WORD_BITS: usize = u64::BITS as usize;
/// One bit for each data core, and one for the control executor.
const WORDS: usize = (limits::CORES_MAX + 1).div_ceil(WORD_BITS);

/// A bit for each sender. It has a cache line of its own, because all senders write to it.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(super) struct ReadySenders([AtomicU64; WORDS]);

impl ReadySenders {
    /// Adds a sender that has just put a batch into its channel.
    pub(super) fn insert(&self, sender: usize) {
        self.0[sender / WORD_BITS].fetch_or(1 << (sender % WORD_BITS), Ordering::AcqRel);
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|word| word.load(Ordering::Relaxed) == 0)
    }

    /// Removes and returns the senders in ascending order. The caller must read their channels afterwards.
    #[inline]
    pub(super) fn take(&self) -> impl Iterator<Item = usize> {
        let (mut next_word, mut bits) = (0, 0_u64);
        std::iter::from_fn(move || {
            while bits == 0 {
                let word = self.0.get(next_word)?;
                next_word += 1;
                if word.load(Ordering::Relaxed) != 0 {
                    bits = word.swap(0, Ordering::AcqRel);
                }
            }
            let lowest = bits.trailing_zeros() as usize;
            bits &= bits - 1;
            Some((next_word - 1) * WORD_BITS + lowest)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sender_is_taken_once_and_in_order() {
        let senders = ReadySenders::default();
        for sender in [limits::CORES_MAX, 64, 0, 63, 64] {
            senders.insert(sender);
        }

        assert!(!senders.is_empty());
        assert_eq!(Vec::from_iter(senders.take()), [0, 63, 64, limits::CORES_MAX]);
        assert!(senders.is_empty());
    }
}
