//! A set of slots as a bitmap. A read of the whole cluster handles several sets of thousands of slots.

use serde::{Deserialize, Serialize};

use super::{Slot, SlotCount};

const WORD_BITS: usize = u64::BITS as usize;
/// Enough for every slot number.
const WORDS_MAX: usize = (u16::MAX as usize + 1) / WORD_BITS;

/// A set of slots. It is serialized as their sorted sequence; [`Self::into_words`] is more compact.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Slot>", into = "Vec<Slot>")]
pub struct SlotSet {
    /// The last word is not zero.
    words: Vec<u64>,
}

impl SlotSet {
    /// All slots of a cluster.
    pub fn all(count: SlotCount) -> Self {
        let count = usize::from(count.get());
        // The count is a power of two, so only a single word can be partly used.
        let word = u64::MAX >> WORD_BITS.saturating_sub(count);
        Self { words: vec![word; count.div_ceil(WORD_BITS)] }
    }

    /// Reverses [`Self::into_words`]. Bits beyond the highest slot number are ignored.
    pub fn from_words(mut words: Vec<u64>) -> Self {
        words.truncate(WORDS_MAX);
        words.truncate(words.iter().rposition(|&it| it != 0).map_or(0, |last| last + 1));
        Self { words }
    }

    /// The bitmap, in which slot `s` is bit `s % 64` of word `s / 64`.
    pub fn into_words(self) -> Vec<u64> {
        self.words
    }

    /// Whether the set has no slot.
    pub fn is_empty(&self) -> bool {
        self.words.is_empty()
    }

    /// Whether the set has this slot.
    pub fn contains(&self, slot: Slot) -> bool {
        self.words.get(slot.index() / WORD_BITS).is_some_and(|word| word & bit_of(slot) != 0)
    }

    /// Adds a slot.
    pub fn insert(&mut self, slot: Slot) {
        let index = slot.index() / WORD_BITS;
        if index >= self.words.len() {
            self.words.resize(index + 1, 0);
        }
        self.words[index] |= bit_of(slot);
    }

    /// Adds the slots of another set.
    pub fn insert_all(&mut self, other: &Self) {
        self.words.resize(self.words.len().max(other.words.len()), 0);
        self.words.iter_mut().zip(&other.words).for_each(|(word, other)| *word |= other);
    }

    /// The slots that both sets have.
    pub fn intersection(&self, other: &Self) -> Self {
        Self::from_words(self.words.iter().zip(&other.words).map(|(a, b)| a & b).collect())
    }

    /// The slots that the other set lacks.
    pub fn difference(&self, other: &Self) -> Self {
        let mut words = self.words.clone();
        words.iter_mut().zip(&other.words).for_each(|(word, other)| *word &= !other);
        Self::from_words(words)
    }

    /// The slots in order.
    pub fn to_vec(&self) -> Vec<Slot> {
        let slots = (0..=u16::MAX).take(self.words.len() * WORD_BITS).map(Slot);
        slots.filter(|&slot| self.contains(slot)).collect()
    }
}

fn bit_of(slot: Slot) -> u64 {
    1 << (slot.index() % WORD_BITS)
}

impl From<Vec<Slot>> for SlotSet {
    fn from(slots: Vec<Slot>) -> Self {
        let mut set = Self::default();
        slots.into_iter().for_each(|slot| set.insert(slot));
        set
    }
}

impl From<SlotSet> for Vec<Slot> {
    fn from(set: SlotSet) -> Self {
        set.to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(slots: &[u16]) -> SlotSet {
        Vec::from_iter(slots.iter().copied().map(Slot)).into()
    }

    #[test]
    fn sets_of_different_lengths_combine() {
        let (mut short, long) = (set(&[0, 63, 64]), set(&[63, 500, u16::MAX]));

        assert_eq!(long.intersection(&short), set(&[63]));
        assert_eq!(long.difference(&short), set(&[500, u16::MAX]));
        assert!(long.difference(&long).is_empty());
        short.insert_all(&long);
        assert_eq!(short.to_vec(), [0, 63, 64, 500, u16::MAX].map(Slot));
    }

    #[test]
    fn the_full_set_has_each_slot_of_its_cluster() {
        for count in [2, 32, 64, 256].map(SlotCount::new) {
            assert_eq!(SlotSet::all(count).to_vec(), Vec::from_iter(count.slots()));
        }
    }

    #[test]
    fn an_oversized_bitmap_is_truncated() {
        assert_eq!(SlotSet::from_words(vec![1; 5_000]).into_words().len(), WORDS_MAX);
    }
}
