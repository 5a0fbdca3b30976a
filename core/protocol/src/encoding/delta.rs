//! Delta encoding of a byte string against the previous one. Published data is mostly similar, even
//! across services.

use serde::{Deserialize, Serialize};

/// A delta that turns the previous byte string into the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ByteDelta<'a> {
    /// The length of the unchanged prefix.
    pub head: u8,
    /// The length of the unchanged suffix.
    pub tail: u8,
    /// The bytes between the prefix and the suffix.
    #[serde(with = "serde_bytes")]
    pub between: &'a [u8],
}

/// The base of the next delta: the previous byte string, unless it was too long.
#[derive(Debug, Default)]
pub struct DeltaBase(Vec<u8>);

/// Longer strings are not retained as a base. They would be copied twice, and a delta can save at
/// most half a kilobyte.
pub const DELTA_BASE_BYTES_MAX: usize = 1 << 10;

impl DeltaBase {
    /// Returns the delta to `bytes`, which become the new base.
    #[inline(always)]
    pub fn delta_to<'a>(&mut self, bytes: &'a [u8]) -> ByteDelta<'a> {
        let Self(base) = self;
        let head = common_prefix_len(base, bytes);
        let tail = common_suffix_len(&base[usize::from(head)..], &bytes[usize::from(head)..]);
        let end = bytes.len() - usize::from(tail);
        let between = &bytes[usize::from(head)..end];
        let from = usize::from(head);
        if base.len() != bytes.len() {
            self.replace(bytes);
        } else if let Some(word) = word_of(&bytes[from..], between.len()) {
            base[from..][..STEP].copy_from_slice(word);
        } else {
            base[from..end].copy_from_slice(between);
        }
        ByteDelta { head, tail, between }
    }

    /// Applies a delta and returns the result, which becomes the new base. Returns `None` if the
    /// delta refers to more bytes than the base has.
    pub fn apply(&mut self, delta: ByteDelta<'_>) -> Option<&[u8]> {
        let Self(base) = self;
        if base.len() > DELTA_BASE_BYTES_MAX {
            base.clear();
        }
        let (head, tail_len) = (usize::from(delta.head), usize::from(delta.tail));
        let tail_at = base.len().checked_sub(tail_len)?;
        if head > tail_at {
            return None;
        }
        if head + delta.between.len() == tail_at {
            base[head..tail_at].copy_from_slice(delta.between);
            return Some(base);
        }
        let mut tail = [0; u8::MAX as usize];
        let tail = &mut tail[..tail_len];
        tail.copy_from_slice(&base[tail_at..]);
        base.truncate(head);
        base.extend_from_slice(delta.between);
        base.extend_from_slice(tail);
        Some(base)
    }

    #[inline]
    fn replace(&mut self, bytes: &[u8]) {
        self.0.clear();
        if bytes.len() <= DELTA_BASE_BYTES_MAX {
            self.0.extend_from_slice(bytes);
        }
    }
}

/// Returns the first word of `bytes` if it covers the needed length. Copying a whole word is much
/// faster than a variable-length copy.
#[inline]
pub fn word_of(bytes: &[u8], needed: usize) -> Option<&[u8; STEP]> {
    bytes.first_chunk().filter(|_| needed <= STEP)
}

/// Returns the length of the common prefix.
#[inline]
fn common_prefix_len(one: &[u8], other: &[u8]) -> u8 {
    let most = one.len().min(other.len()).min(u8::MAX.into());
    let [one, other] = [one, other].map(|bytes| &bytes[..most]);
    // Compare a word at a time. The lowest differing bit identifies the byte.
    let [(ones, one_rest), (others, other_rest)] = [one, other].map(<[u8]>::as_chunks::<STEP>);
    for (step, (one, other)) in ones.iter().zip(others).enumerate() {
        if one != other {
            return (step * STEP + xor_words(one, other).trailing_zeros() as usize / 8) as u8;
        }
    }
    let rest = one_rest.iter().zip(other_rest);
    (ones.len() * STEP + rest.take_while(|(one, other)| one == other).count()) as u8
}

/// Returns the length of the common suffix.
#[inline]
fn common_suffix_len(one: &[u8], other: &[u8]) -> u8 {
    let most = one.len().min(other.len()).min(u8::MAX.into());
    let [one, other] = [one, other].map(|bytes| &bytes[bytes.len() - most..]);
    let [(one_rest, ones), (other_rest, others)] = [one, other].map(<[u8]>::as_rchunks::<STEP>);
    for (step, (one, other)) in ones.iter().zip(others).rev().enumerate() {
        if one != other {
            return (step * STEP + xor_words(one, other).leading_zeros() as usize / 8) as u8;
        }
    }
    let rest = one_rest.iter().zip(other_rest).rev();
    (ones.len() * STEP + rest.take_while(|(one, other)| one == other).count()) as u8
}

/// Returns the XOR of two words, with the first byte in the lowest bits.
fn xor_words(one: &[u8; STEP], other: &[u8; STEP]) -> u128 {
    u128::from_le_bytes(*one) ^ u128::from_le_bytes(*other)
}

/// The number of bytes that are compared at once.
pub const STEP: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::names::mix;

    #[test]
    fn unchanged_bytes_are_omitted() {
        let mut base = DeltaBase::default();
        let mut delta = |bytes| {
            let ByteDelta { head, tail, between } = base.delta_to(bytes);
            (head, tail, between)
        };
        let long = [7; 600];

        assert_eq!(delta(b"10.0.0.1:12200?app=a"), (0, 0, &b"10.0.0.1:12200?app=a"[..]));
        assert_eq!(delta(b"10.0.0.1:12200?app=a"), (20, 0, &b""[..]));
        assert_eq!(delta(b"10.0.0.7:12200?app=a"), (7, 12, &b"7"[..]));
        assert_eq!(delta(b"10.0.0.77:12200?app=a"), (8, 12, &b"7"[..]));
        assert_eq!(delta(b""), (0, 0, &b""[..]));
        assert_eq!(delta(&long), (0, 0, &long[..]));
        assert_eq!(delta(&long), (255, 255, &long[510..]));
        assert_eq!(
            delta(&[7; DELTA_BASE_BYTES_MAX + 1]),
            (255, 255, &[7; DELTA_BASE_BYTES_MAX + 1][510..])
        );
        assert_eq!(delta(&long), (0, 0, &long[..]), "behind many bytes");
    }

    #[test]
    fn every_delta_round_trips() {
        let mut draws = 0;
        let mut below = |limit: usize| {
            draws += 1;
            (mix(draws) % limit.max(1) as u64) as usize
        };
        let (mut encoder, mut decoder) = (DeltaBase::default(), DeltaBase::default());
        let mut bytes = Vec::new();
        for _ in 0..20_000 {
            if below(10) == 0 {
                let len = [20, 300, DELTA_BASE_BYTES_MAX + 5][below(3)];
                bytes = vec![below(256) as u8; below(len)];
            }
            for _ in 0..below(3) {
                let at = below(bytes.len());
                bytes.splice(at..(at + below(4)).min(bytes.len()), [below(256) as u8]);
            }

            let delta = encoder.delta_to(&bytes);

            assert_eq!(decoder.apply(delta), Some(&bytes[..]));
        }
    }

    #[test]
    fn a_delta_longer_than_its_base_is_refused() {
        let made = |head, tail| {
            let delta = ByteDelta { head, tail, between: b"-" };
            let mut decoder = DeltaBase(b"abc".to_vec());
            decoder.apply(delta).map(<[u8]>::to_vec)
        };

        assert_eq!(made(1, 2).as_deref(), Some(&b"a-bc"[..]));
        for (head, tail) in [(2, 2), (4, 0), (0, 4), (255, 255)] {
            assert_eq!(made(head, tail), None);
        }
    }
}
