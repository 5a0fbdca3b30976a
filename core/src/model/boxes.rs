//! The strings of one publisher, stored exactly as they appear in a push.
//!
//! A value reaches subscribers byte for byte as it was published, lone surrogates included, so it
//! is never decoded on the way. Each string is stored as the header of a `DataBox` object of class
//! definition 1, followed by the Hessian string as it was received.

use std::borrow::Cow;

use ahash::RandomState;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::encoding::hessian::{Text, Writer};

/// An object of class definition 1: in front of each text.
pub(crate) const OBJECT: [u8; 2] = [b'o', 0x91];

/// The same for the same bytes, in this process and build.
const HASHER: RandomState = RandomState::with_seeds(1, 2, 3, 4);

/// The texts of one publisher, in its order, with duplicates and nulls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Boxes {
    // Compared in this order: most that differ are told apart without a look at their bytes, which are in no cache any more.
    count: u32,
    hash: u32,
    bytes: Box<[u8]>,
}

/// The form in which they travel.
#[derive(Serialize, Deserialize)]
struct StoredBoxes<'a> {
    count: u32,
    #[serde(borrow, with = "serde_bytes")]
    bytes: Cow<'a, [u8]>,
}

impl Serialize for Boxes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = StoredBoxes {
            count: self.count,
            bytes: Cow::Borrowed(&self.bytes),
        };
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
    pub(crate) fn new(count: u32, bytes: &[u8]) -> Self {
        Self {
            count,
            // Of where they come from, which was just read; the copy is on its way to memory that nobody used for long.
            hash: match bytes {
                [] => 0,
                bytes => HASHER.hash_one(bytes) as u32,
            },
            bytes: bytes.into(),
        }
    }

    /// How many texts there are.
    pub fn count(&self) -> usize {
        self.count as usize
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The boxes as they stand in a list of a message in which `DataBox` is class definition 1.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// A number that is the same for the same boxes, in this process and build.
    pub(crate) fn fingerprint(&self) -> u32 {
        self.hash
    }

    /// How many texts there are, as it is stored.
    pub(crate) fn raw_count(&self) -> u32 {
        self.count
    }

    /// Whether these bytes are so many boxes and nothing else.
    pub(crate) fn are_whole(count: u32, bytes: &[u8]) -> bool {
        let mut rest = bytes;
        (0..count).all(|_| split_box(&mut rest).is_some()) && rest.is_empty()
    }

    /// Boxes that [`Self::are_whole`].
    pub(crate) fn from_whole(count: u32, bytes: &[u8]) -> Self {
        debug_assert!(Self::are_whole(count, bytes), "{count} boxes");
        Self::new(count, bytes)
    }

    /// The texts, for the eyes of operators; a box without a text is nothing.
    pub fn texts(&self) -> impl Iterator<Item = Option<Text<'_>>> {
        let mut rest = &*self.bytes;
        (0..self.count).map_while(move |_| split_box(&mut rest))
    }

    /// The boxes of texts in any UTF-16 units, lone surrogates too.
    pub fn from_utf16<'a>(texts: impl IntoIterator<Item = &'a [u16]>) -> Self {
        Self::written(texts, |writer, text| writer.utf16(text))
    }

    fn written<T>(texts: impl IntoIterator<Item = T>, write: impl Fn(&mut Writer<'_>, T)) -> Self {
        let mut bytes = Vec::new();
        let mut count = 0;
        for text in texts {
            bytes.extend(OBJECT);
            write(&mut Writer::new(&mut bytes), text);
            count += 1;
        }
        Self::new(count, &bytes)
    }
}

/// Takes the first box off: a text, or none.
fn split_box<'a>(rest: &mut &'a [u8]) -> Option<Option<Text<'a>>> {
    let data = rest.strip_prefix(&OBJECT)?;
    let (text, behind) = match data.strip_prefix(b"N") {
        Some(behind) => (None, behind),
        None => Text::split_first(data).map(|(text, behind)| (Some(text), behind))?,
    };
    *rest = behind;
    Some(text)
}

impl<'a> FromIterator<&'a str> for Boxes {
    fn from_iter<I: IntoIterator<Item = &'a str>>(texts: I) -> Self {
        Self::written(texts, |writer, text| writer.text(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_are_no_boxes_show_nothing() {
        let broken = Boxes::new(3, b"o\x91\x05ab");

        assert_eq!(broken.texts().count(), 0);
    }

    #[test]
    fn utf16_and_text_make_the_same_boxes() {
        let units: Vec<u16> = "\u{4e2d}\u{1f600}".encode_utf16().collect();

        assert_eq!(
            Boxes::from_utf16([&units[..]]),
            ["\u{4e2d}\u{1f600}"].into_iter().collect()
        );
    }
}
