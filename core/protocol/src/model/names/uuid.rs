//! A UUID stored as two integers: cheap to compare, and parsed and formatted without a branch per
//! digit.

use serde::{Deserialize, Serialize};

use super::mix;

/// A UUID. It sorts in the same order as its text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Uuid {
    high: u64,
    low: u64,
}

/// The offset of each byte's two digits in the text.
const DIGIT_OFFSETS: [usize; 16] = [0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34];
const HYPHENS: [usize; 4] = [8, 13, 18, 23];

const DIGITS: &[u8; 16] = b"0123456789abcdef";
/// Marks a byte that is not a digit.
const INVALID: u8 = 0xff;
/// The value of each byte as a lowercase hexadecimal digit.
const VALUES: [u8; 256] = {
    let mut values = [INVALID; 256];
    let mut value = 0;
    while value < DIGITS.len() {
        values[DIGITS[value] as usize] = value as u8;
        value += 1;
    }
    values
};
/// The two digits of each byte.
const DIGIT_PAIRS: [[u8; 2]; 256] = {
    let mut pairs = [[0; 2]; 256];
    let mut byte = 0;
    while byte < pairs.len() {
        pairs[byte] = [DIGITS[byte >> 4], DIGITS[byte & 0xf]];
        byte += 1;
    }
    pairs
};

impl Uuid {
    /// Returns a hash that is the same on all nodes.
    pub(super) fn digest(&self) -> u64 {
        mix(mix(self.high) ^ self.low)
    }

    /// Returns the high 64 bits.
    pub(super) fn sort_prefix(&self) -> u64 {
        self.high
    }

    /// Creates a UUID from its big-endian bytes.
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        let number = u128::from_be_bytes(bytes);
        Self { high: (number >> 64) as u64, low: number as u64 }
    }

    /// Returns the big-endian bytes.
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.high) << 64 | u128::from(self.low)).to_be_bytes()
    }

    pub(super) fn from_halves(high: u64, low: u64) -> Self {
        Self { high, low }
    }

    /// Returns the high and the low 64 bits.
    pub(super) fn halves(self) -> (u64, u64) {
        (self.high, self.low)
    }

    /// Parses the lowercase hyphenated form. Returns `None` for any other text.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text: &[u8; 36] = text.try_into().ok()?;
        if HYPHENS.iter().any(|&offset| text[offset] != b'-') {
            return None;
        }
        let mut all = 0;
        let bytes = DIGIT_OFFSETS.map(|offset| {
            let [high, low] =
                [text[offset], text[offset + 1]].map(|digit| VALUES[usize::from(digit)]);
            all |= high | low;
            high << 4 | low
        });
        (all != INVALID).then(|| Self::from_bytes(bytes))
    }

    /// Returns the lowercase hyphenated form.
    pub fn text(self) -> [u8; 36] {
        let mut text = [b'-'; 36];
        for (byte, offset) in self.to_bytes().into_iter().zip(DIGIT_OFFSETS) {
            text[offset..offset + 2].copy_from_slice(&DIGIT_PAIRS[usize::from(byte)]);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &[u8; 36] = b"6ed653d2-e57c-4947-a14d-f8d1319bf4d4";

    #[test]
    fn a_text_is_read_and_written_alike() {
        let uuid = Uuid::parse(TEXT).expect("canonical");

        assert_eq!(&uuid.text(), TEXT);
        assert_eq!(uuid.to_bytes()[..4], [0x6e, 0xd6, 0x53, 0xd2]);
        assert!(Uuid::from_bytes(uuid.to_bytes()) == uuid);
    }

    #[test]
    fn any_other_byte_makes_it_another_text() {
        for offset in 0..TEXT.len() {
            for byte in 0..=u8::MAX {
                let mut text = *TEXT;
                text[offset] = byte;
                let is_valid =
                    if HYPHENS.contains(&offset) { byte == b'-' } else { DIGITS.contains(&byte) };

                let uuid = Uuid::parse(&text);

                assert_eq!(uuid.map(Uuid::text), is_valid.then_some(text));
            }
        }
        assert!(Uuid::parse(&TEXT[1..]).is_none());
    }

    #[test]
    fn the_order_is_that_of_the_texts() {
        let texts = [
            b"00000000-0000-0000-0000-00000000000f",
            b"00000000-0000-0000-8000-000000000000",
            TEXT,
            b"ffffffff-ffff-ffff-ffff-ffffffffffff",
        ];

        assert!(texts.map(|text| Uuid::parse(text)).is_sorted());
    }
}
