//! A fast path that reads values in their simplest encodings, for callers that know a message's
//! usual layout.
//!
//! It has no tables and no errors. Anything unusual or invalid yields `None`, and is left to the
//! [`Reader`](super::Reader).

use super::cursor::{HessianCursor, Scalar};

/// The unread part of a body.
#[derive(Debug)]
pub struct Skim<'a>(pub(crate) &'a [u8]);

impl<'a> Skim<'a> {
    /// Consumes exactly these bytes.
    #[inline]
    pub fn consume<const N: usize>(&mut self, expected: &[u8; N]) -> Option<()> {
        let (first, rest) = self.0.split_first_chunk()?;
        (first == expected).then(|| self.0 = rest)
    }

    /// Reads `N` consecutive values that are null, returned as empty, or ASCII strings of fewer
    /// than 128 characters. Their headers are also ASCII, so everything is validated at once.
    #[inline]
    pub fn names<const N: usize>(&mut self) -> Option<[&'a str; N]> {
        let (mut spans, mut end) = ([(0, 0); N], 0);
        for span in &mut spans {
            let (head, len) = match *self.0.get(end..)? {
                [b'N', ..] => (1, 0),
                [len @ 0..=0x1f, ..] => (1, len),
                [b'S', 0, len, ..] => (3, len),
                _ => return None,
            };
            let start = end + head;
            end = start + usize::from(len);
            *span = (start, end);
        }
        let (all, rest) = self.0.split_at_checked(end)?;
        let all = str::from_utf8(all).ok().filter(|_| is_ascii(all))?;
        self.0 = rest;
        let mut names = [""; N];
        for (name, (start, end)) in names.iter_mut().zip(spans) {
            *name = all.get(start..end)?;
        }
        Some(names)
    }

    /// Reads a long.
    #[inline]
    pub fn long(&mut self) -> Option<i64> {
        let (&tag, rest) = self.0.split_first()?;
        let mut cursor = HessianCursor::new(rest);
        let Ok(Some(Scalar::Long(value))) = cursor.scalar_after(tag) else {
            return None;
        };
        self.0 = cursor.rest();
        Some(value)
    }

    /// Reads the header of an untyped list with fewer than 256 items.
    #[inline]
    pub fn list(&mut self) -> Option<u8> {
        self.consume(b"Vn")?;
        let (&len, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(len)
    }

    /// Skips a single-chunk ASCII string.
    #[inline]
    pub fn skip_text(&mut self) -> Option<()> {
        let (text, rest) = match *self.0 {
            [len @ 0..=0x1f, ref rest @ ..] => rest.split_at_checked(len.into()),
            [b'S', high, low, ref rest @ ..] => {
                rest.split_at_checked(u16::from_be_bytes([high, low]).into())
            }
            _ => None,
        }?;
        is_ascii(text).then(|| self.0 = rest)
    }
}

/// Checks a word at a time, with the last word overlapping. The standard library checks up to 63
/// bytes one by one, and most inputs here are that short.
#[inline]
fn is_ascii(bytes: &[u8]) -> bool {
    let Some(last) = bytes.last_chunk() else {
        return bytes.is_ascii();
    };
    let (words, _) = bytes.as_chunks();
    let words = words.iter().chain([last]);
    let all = words.fold(0, |all, word| all | u128::from_ne_bytes(*word));
    all & u128::from_ne_bytes([0x80; 16]) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_non_ascii_byte_is_found_at_every_offset() {
        for len in 0..70 {
            assert!(is_ascii(&vec![0x7f; len]));
            for index in 0..len {
                let mut bytes = vec![0; len];
                bytes[index] = 0x80;
                assert!(!is_ascii(&bytes), "{index} of {len}");
            }
        }
    }
}
