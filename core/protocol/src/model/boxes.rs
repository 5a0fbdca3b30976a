//! The strings of one publisher, stored exactly as they appear in a push.
//!
//! A value reaches subscribers byte for byte as it was published, lone surrogates included, so it
//! is never decoded on the way. Each string is stored as the header of a `DataBox` object of class
//! definition 1, followed by the Hessian string as it was received.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::encoding::hessian::{Text, Writer};

/// The header of an object of class definition 1, which precedes each string.
pub const OBJECT: [u8; 2] = [b'o', 0x91];
/// The initial size of the temporary buffer for encoding. The value of a Dubbo provider fits.
const SCRATCH_BYTES: usize = 768;

/// The strings of one publisher, in their published order, including duplicates and nulls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Boxes {
    // Fields are compared in this order, so most unequal values are detected without reading
    // their bytes, which are unlikely to be cached.
    count: u32,
    hash: u32,
    bytes: Box<[u8]>,
}

/// What becomes of one string.
pub enum BoxEdit {
    /// It stays unchanged.
    Keep,
    /// It is removed.
    Remove,
    /// The UTF-16 units that replace it.
    Replace(Vec<u16>),
}

/// The serialized form.
#[derive(Serialize, Deserialize)]
struct StoredBoxes<'a> {
    count: u32,
    #[serde(borrow, with = "serde_bytes")]
    bytes: Cow<'a, [u8]>,
}

impl Serialize for Boxes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = StoredBoxes { count: self.count, bytes: Cow::Borrowed(&self.bytes) };
        stored.serialize(serializer)
    }
}

impl<'a> Deserialize<'a> for Boxes {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = StoredBoxes::deserialize(deserializer)?;
        Ok(Self::new(stored.count, &stored.bytes))
    }
}

impl Boxes {
    /// Copies `bytes`, which hold `count` encoded boxes.
    pub fn new(count: u32, bytes: &[u8]) -> Self {
        Self {
            count,
            // Hash the source, which is in the CPU cache; the copy goes to cold memory.
            hash: hash_of(bytes),
            bytes: bytes.into(),
        }
    }

    /// Creates one box. The usual text is encoded in place.
    pub fn from_text(text: &str) -> Self {
        // Hessian gives a short string a shorter length.
        let length_bytes = if text.len() <= 31 { 1 } else { 3 };
        let mut bytes = Vec::with_capacity(OBJECT.len() + length_bytes + text.len());
        bytes.extend(OBJECT);
        Writer::new(&mut bytes).text(text);
        Self { count: 1, hash: hash_of(&bytes), bytes: bytes.into_boxed_slice() }
    }

    /// Returns the number of strings.
    pub fn count(&self) -> usize {
        self.count as usize
    }

    /// Returns whether there are no strings.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the encoded boxes, for a message in which `DataBox` is class definition 1.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns a hash that is equal for equal boxes, on all nodes.
    pub fn fingerprint(&self) -> u32 {
        self.hash
    }

    /// Returns the number of strings in its stored type.
    pub fn raw_count(&self) -> u32 {
        self.count
    }

    /// Returns whether `bytes` are exactly `count` encoded boxes.
    pub fn is_valid_encoding(count: u32, bytes: &[u8]) -> bool {
        let mut rest = bytes;
        (0..count).all(|_| split_box(&mut rest).is_some()) && rest.is_empty()
    }

    /// Creates boxes from bytes that passed [`Self::is_valid_encoding`].
    pub fn from_encoded(count: u32, bytes: &[u8]) -> Self {
        debug_assert!(Self::is_valid_encoding(count, bytes), "invalid encoding of {count} boxes");
        Self::new(count, bytes)
    }

    /// Iterates over the strings. A box without a string yields `None`.
    pub fn texts(&self) -> impl Iterator<Item = Option<Text<'_>>> {
        let mut rest = &*self.bytes;
        (0..self.count).map_while(move |_| split_box(&mut rest))
    }

    /// Returns a copy with each string edited, or `None` if all are kept.
    pub fn edited(&self, mut edit: impl FnMut(Text<'_>) -> BoxEdit) -> Option<Self> {
        let (mut rest, mut count) = (&*self.bytes, self.count);
        let mut edited: Option<Vec<u8>> = None;
        for _ in 0..self.count {
            let start = self.bytes.len() - rest.len();
            let edit = split_box(&mut rest)?.map_or(BoxEdit::Keep, &mut edit);
            if edited.is_none() && matches!(edit, BoxEdit::Keep) {
                continue;
            }
            let bytes = edited.get_or_insert_with(|| self.bytes[..start].to_vec());
            match edit {
                BoxEdit::Keep => bytes.extend(&self.bytes[start..self.bytes.len() - rest.len()]),
                BoxEdit::Remove => count -= 1,
                BoxEdit::Replace(units) => {
                    bytes.extend(OBJECT);
                    Writer::new(bytes).utf16(&units);
                }
            }
        }
        edited.map(|bytes| Self::new(count, &bytes))
    }

    /// Creates boxes from strings of arbitrary UTF-16 units, including lone surrogates.
    pub fn from_utf16<'a>(texts: impl IntoIterator<Item = &'a [u16]>) -> Self {
        Self::encode_all(texts, |writer, text| writer.utf16(text))
    }

    fn encode_all<T>(
        texts: impl IntoIterator<Item = T>,
        write: impl Fn(&mut Writer<'_>, T),
    ) -> Self {
        let mut bytes = Vec::with_capacity(SCRATCH_BYTES);
        let mut count = 0;
        for text in texts {
            bytes.extend(OBJECT);
            write(&mut Writer::new(&mut bytes), text);
            count += 1;
        }
        Self::new(count, &bytes)
    }
}

/// The hash that `docs/architecture/formats.md` specifies. It is 0 for no bytes.
fn hash_of(bytes: &[u8]) -> u32 {
    let absorb = |state: u64, block: &[u8; 16]| {
        let block = u128::from_le_bytes(*block);
        let (low, high) = (block as u64, (block >> 64) as u64);
        let product = u128::from(low ^ state) * u128::from(high ^ 0x9e37_79b9_7f4a_7c15);
        product as u64 ^ (product >> 64) as u64
    };
    let last = bytes.last_chunk().copied().unwrap_or_else(|| {
        let mut padded = [0; 16];
        padded[..bytes.len()].copy_from_slice(bytes);
        padded
    });
    let blocks = bytes.as_chunks().0.iter();
    absorb(blocks.fold(bytes.len() as u64, absorb), &last) as u32
}

/// Splits off the first box, and returns its string if it has one.
fn split_box<'a>(rest: &mut &'a [u8]) -> Option<Option<Text<'a>>> {
    let data = rest.strip_prefix(&OBJECT)?;
    let (text, remainder) = match data.strip_prefix(b"N") {
        Some(remainder) => (None, remainder),
        None => Text::split_first(data).map(|(text, remainder)| (Some(text), remainder))?,
    };
    *rest = remainder;
    Some(text)
}

impl<'a> FromIterator<&'a str> for Boxes {
    fn from_iter<I: IntoIterator<Item = &'a str>>(texts: I) -> Self {
        Self::encode_all(texts, |writer, text| writer.text(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_text_makes_the_same_box_as_a_list() {
        for text in [String::new(), "a".repeat(32), "\u{1f600}".repeat(9), "a".repeat(70_000)] {
            assert_eq!(Boxes::from_text(&text), Boxes::from_iter([text.as_str()]));
        }
    }

    #[test]
    fn malformed_boxes_yield_no_strings() {
        let broken = Boxes::new(3, b"o\x91\x05ab");

        assert_eq!(broken.texts().count(), 0);
    }

    #[test]
    fn an_edit_leaves_the_other_boxes_as_they_were_encoded() {
        let boxes = Boxes::new(5, b"o\x91S\0\x01ao\x91\x01bo\x91No\x91\x01co\x91S\0\x01d");

        let edited = boxes.edited(|text| match text.payload() {
            b"b" => BoxEdit::Remove,
            b"c" => BoxEdit::Replace(vec![u16::from(b'x')]),
            _ => BoxEdit::Keep,
        });

        let expected = b"o\x91S\0\x01ao\x91No\x91\x01xo\x91S\0\x01d";
        assert_eq!(edited, Some(Boxes::new(4, expected)));
        assert_eq!(boxes.edited(|_| BoxEdit::Keep), None);
    }

    #[test]
    fn utf16_and_text_make_the_same_boxes() {
        let units: Vec<u16> = "\u{4e2d}\u{1f600}".encode_utf16().collect();

        assert_eq!(Boxes::from_utf16([&units[..]]), ["\u{4e2d}\u{1f600}"].into_iter().collect());
    }
}
