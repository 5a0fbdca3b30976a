//! Delta encoding of a byte string against the previous one. Published data is mostly similar, even
//! across services.

use serde::{Deserialize, Serialize};

/// A delta that turns the previous byte string into the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Edit<'a> {
    /// The length of the unchanged prefix.
    pub(crate) head: u8,
    /// The length of the unchanged suffix.
    pub(crate) tail: u8,
    /// The bytes between the prefix and the suffix.
    #[serde(with = "serde_bytes")]
    pub(crate) between: &'a [u8],
}

/// The base of the next delta: the previous byte string, unless it was too long.
#[derive(Debug, Default)]
pub(crate) struct Before(Vec<u8>);

/// Longer strings are not retained as a base. They would be copied twice, and a delta can save at
/// most half a kilobyte.
pub(crate) const KEPT_MAX: usize = 1 << 10;

impl Before {
    /// Returns the delta to `bytes`, which become the new base.
    #[inline(always)]
    pub(crate) fn edit_to<'a>(&mut self, bytes: &'a [u8]) -> Edit<'a> {
        let Self(before) = self;
        let head = equal_at_head(before, bytes);
        let tail = equal_at_tail(&before[usize::from(head)..], &bytes[usize::from(head)..]);
        let end = bytes.len() - usize::from(tail);
        let between = &bytes[usize::from(head)..end];
        let from = usize::from(head);
        if before.len() != bytes.len() {
            self.keep(bytes);
        } else if let Some(word) = word_of(&bytes[from..], between.len()) {
            before[from..][..STEP].copy_from_slice(word);
        } else {
            before[from..end].copy_from_slice(between);
        }
        Edit {
            head,
            tail,
            between,
        }
    }

    /// Applies a delta and returns the result, which becomes the new base. Returns `None` if the
    /// delta refers to more bytes than the base has.
    pub(crate) fn apply(&mut self, edit: Edit<'_>) -> Option<&[u8]> {
        let Self(before) = self;
        if before.len() > KEPT_MAX {
            before.clear();
        }
        let (head, tail_len) = (usize::from(edit.head), usize::from(edit.tail));
        let tail_at = before.len().checked_sub(tail_len)?;
        if head > tail_at {
            return None;
        }
        let mut tail = [0; u8::MAX as usize];
        let tail = &mut tail[..tail_len];
        tail.copy_from_slice(&before[tail_at..]);
        before.truncate(head);
        before.extend_from_slice(edit.between);
        before.extend_from_slice(tail);
        Some(before)
    }

    fn keep(&mut self, bytes: &[u8]) {
        self.0.clear();
        if bytes.len() <= KEPT_MAX {
            self.0.extend_from_slice(bytes);
        }
    }
}

/// Returns the first word of `bytes` if it covers the needed length. Copying a whole word is much
/// faster than a variable-length copy.
#[inline]
pub(crate) fn word_of(bytes: &[u8], wanted: usize) -> Option<&[u8; STEP]> {
    bytes.first_chunk().filter(|_| wanted <= STEP)
}

/// Returns the length of the common prefix.
#[inline]
fn equal_at_head(one: &[u8], other: &[u8]) -> u8 {
    let most = one.len().min(other.len()).min(u8::MAX.into());
    let [one, other] = [one, other].map(|bytes| &bytes[..most]);
    // Compare a word at a time. The lowest differing bit identifies the byte.
    let [(ones, one_rest), (others, other_rest)] = [one, other].map(<[u8]>::as_chunks::<STEP>);
    for (step, (one, other)) in ones.iter().zip(others).enumerate() {
        if one != other {
            return (step * STEP + differing(one, other).trailing_zeros() as usize / 8) as u8;
        }
    }
    let rest = one_rest.iter().zip(other_rest);
    (ones.len() * STEP + rest.take_while(|(one, other)| one == other).count()) as u8
}

/// Returns the length of the common suffix.
#[inline]
fn equal_at_tail(one: &[u8], other: &[u8]) -> u8 {
    let most = one.len().min(other.len()).min(u8::MAX.into());
    let [one, other] = [one, other].map(|bytes| &bytes[bytes.len() - most..]);
    let [(one_rest, ones), (other_rest, others)] = [one, other].map(<[u8]>::as_rchunks::<STEP>);
    for (step, (one, other)) in ones.iter().zip(others).rev().enumerate() {
        if one != other {
            return (step * STEP + differing(one, other).leading_zeros() as usize / 8) as u8;
        }
    }
    let rest = one_rest.iter().zip(other_rest).rev();
    (ones.len() * STEP + rest.take_while(|(one, other)| one == other).count()) as u8
}

/// Returns the XOR of two words, with the first byte in the lowest bits.
fn differing(one: &[u8; STEP], other: &[u8; STEP]) -> u128 {
    u128::from_le_bytes(*one) ^ u128::from_le_bytes(*other)
}

pub(crate) const STEP: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::journal::record::samples::Random;

    #[test]
    fn what_is_as_before_is_left_out() {
        let mut before = Before::default();
        let mut edit = |bytes| {
            let Edit {
                head,
                tail,
                between,
            } = before.edit_to(bytes);
            (head, tail, between)
        };
        let long = [7; 600];

        assert_eq!(
            edit(b"10.0.0.1:12200?app=a"),
            (0, 0, &b"10.0.0.1:12200?app=a"[..])
        );
        assert_eq!(edit(b"10.0.0.1:12200?app=a"), (20, 0, &b""[..]));
        assert_eq!(edit(b"10.0.0.7:12200?app=a"), (7, 12, &b"7"[..]));
        assert_eq!(edit(b"10.0.0.77:12200?app=a"), (8, 12, &b"7"[..]));
        assert_eq!(edit(b""), (0, 0, &b""[..]));
        assert_eq!(edit(&long), (0, 0, &long[..]));
        assert_eq!(edit(&long), (255, 255, &long[510..]));
        assert_eq!(
            edit(&[7; KEPT_MAX + 1]),
            (255, 255, &[7; KEPT_MAX + 1][510..])
        );
        assert_eq!(edit(&long), (0, 0, &long[..]), "behind many bytes");
    }

    #[test]
    fn every_edit_is_undone() {
        let mut random = Random(1);
        let (mut told, mut known) = (Before::default(), Before::default());
        let mut bytes = Vec::new();
        for _ in 0..20_000 {
            if random.below(10) == 0 {
                let len = [20, 300, KEPT_MAX + 5][random.below(3)];
                bytes = vec![random.next() as u8; random.below(len)];
            }
            for _ in 0..random.below(3) {
                let at = random.below(bytes.len());
                bytes.splice(
                    at..(at + random.below(4)).min(bytes.len()),
                    [random.next() as u8],
                );
            }

            let edit = told.edit_to(&bytes);

            assert_eq!(known.apply(edit), Some(&bytes[..]));
        }
    }

    #[test]
    fn an_edit_of_more_than_there_was_is_none() {
        let made = |head, tail| {
            let edit = Edit {
                head,
                tail,
                between: b"-",
            };
            let mut known = Before(b"abc".to_vec());
            known.apply(edit).map(<[u8]>::to_vec)
        };

        assert_eq!(made(1, 2).as_deref(), Some(&b"a-bc"[..]));
        for (head, tail) in [(2, 2), (4, 0), (0, 4), (255, 255)] {
            assert_eq!(made(head, tail), None);
        }
    }
}
