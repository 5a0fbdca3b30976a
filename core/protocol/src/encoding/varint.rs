//! Variable-length integers (LEB128), and a reader that checks every length against its input.

const MORE: u8 = 0x80;

/// Appends a number, seven bits per byte, lowest first.
#[inline]
pub fn write_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= u64::from(MORE) {
        out.push(number as u8 | MORE);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends a number as its difference from the previous one, which it replaces. Small differences
/// of either sign are short.
#[inline]
pub fn write_difference(number: u64, previous: &mut u64, out: &mut Vec<u8>) {
    let difference = number.wrapping_sub(*previous).cast_signed();
    *previous = number;
    write_number(((difference << 1) ^ (difference >> 63)).cast_unsigned(), out);
}

/// Appends a byte string with its length.
#[inline]
pub fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_number(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// The unread part of an input. Each method returns `None` if the input is truncated or invalid.
#[derive(Debug)]
pub struct ByteReader<'a>(pub &'a [u8]);

impl<'a> ByteReader<'a> {
    /// Reads one byte.
    #[inline]
    pub fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    /// Reads `N` bytes.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }

    /// Reads `len` bytes without copying them.
    #[inline]
    pub fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.0.split_off(..len)
    }

    /// Reads what [`write_number`] wrote, if it fits the type.
    #[inline]
    pub fn number<T: TryFrom<u64>>(&mut self) -> Option<T> {
        let first = self.byte()?;
        let number = match first {
            ..MORE => u64::from(first),
            _ => self.long_number(first)?,
        };
        T::try_from(number).ok()
    }

    fn long_number(&mut self, first: u8) -> Option<u64> {
        let (mut number, mut shift) = (u64::from(first & !MORE), 7);
        loop {
            let byte = self.byte()?;
            if shift == 63 && byte > 1 {
                return None;
            }
            number |= u64::from(byte & !MORE) << shift;
            if byte < MORE {
                return Some(number);
            }
            shift += 7;
        }
    }

    /// Reads what [`write_difference`] wrote.
    #[inline]
    pub fn difference(&mut self, previous: &mut u64) -> Option<u64> {
        let zigzag: u64 = self.number()?;
        *previous = previous.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg());
        Some(*previous)
    }

    /// Reads what [`write_bytes`] wrote, as UTF-8.
    #[inline]
    pub fn text(&mut self) -> Option<&'a str> {
        let len = self.number()?;
        std::str::from_utf8(self.take(len)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_differences_round_trip() {
        let powers = (0..64).map(|bit| 1_u64 << bit);
        let edges: Vec<_> = powers.flat_map(|it| [it - 1, it, !it, u64::MAX]).collect();
        let (mut out, mut previous) = (Vec::new(), 0);
        for &number in &edges {
            write_number(number, &mut out);
            write_difference(number, &mut previous, &mut out);
        }

        let (mut input, mut previous) = (ByteReader(&out), 0);
        for number in edges {
            assert_eq!(input.number(), Some(number));
            assert_eq!(input.difference(&mut previous), Some(number));
        }
        assert_eq!(input.byte(), None);
    }

    #[test]
    fn a_number_that_is_truncated_or_too_large_is_refused() {
        assert_eq!(ByteReader(&[MORE]).number::<u64>(), None);
        assert_eq!(ByteReader(&[0xff; 11]).number::<u64>(), None);
        assert_eq!(ByteReader(&[MORE, 2]).number::<u8>(), None);
        assert_eq!(ByteReader(&[3, b'a']).text(), None);
    }
}
