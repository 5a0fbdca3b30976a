//! UTF-16 text that may contain lone surrogates, which Java and JavaScript strings allow and Rust
//! strings do not.
//!
//! The registry must pass client strings on unchanged, so tests need the strings that are hardest
//! to preserve.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Visitor};

/// Any sequence of UTF-16 units.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Text(Vec<u16>);

impl Text {
    /// Creates text from UTF-16 units, which need not be well formed.
    pub fn from_units(units: impl Into<Vec<u16>>) -> Self {
        Self(units.into())
    }

    /// The UTF-16 units.
    pub fn units(&self) -> &[u16] {
        &self.0
    }

    /// The text as a JSON string of ASCII characters.
    pub fn json(&self) -> String {
        let mut json = String::with_capacity(self.0.len() + 2);
        json.push('"');
        for unit in &self.0 {
            match u8::try_from(*unit) {
                Ok(byte @ (b' '..=b'~')) if byte != b'"' && byte != b'\\' => {
                    json.push(char::from(byte))
                }
                _ => json.push_str(&format!("\\u{unit:04x}")),
            }
        }
        json.push('"');
        json
    }

    /// Encodes units as Hessian does: each one separately, so that a surrogate pair takes six
    /// bytes.
    pub fn cesu_8(units: &[u16], out: &mut Vec<u8>) {
        for unit in units {
            match unit {
                0..=0x7f => out.push(low_byte(*unit)),
                0x80..=0x7ff => out.extend([0xc0 | low_byte(unit >> 6), continuation(*unit)]),
                _ => out.extend([
                    0xe0 | low_byte(unit >> 12),
                    continuation(unit >> 6),
                    continuation(*unit),
                ]),
            }
        }
    }

    /// Decodes `units` units from the start of `bytes`. Also returns the number of bytes consumed.
    pub fn from_cesu_8(bytes: &[u8], units: usize) -> (Vec<u16>, usize) {
        let mut text = Vec::with_capacity(units);
        let mut at = 0;
        while text.len() < units {
            let (unit, length) = match bytes[at] {
                first @ 0..=0x7f => (u16::from(first), 1),
                first @ 0xc0..=0xdf => (u16::from(first & 0x1f) << 6 | low_bits(bytes[at + 1]), 2),
                first @ 0xe0..=0xef => (
                    u16::from(first & 0x0f) << 12
                        | low_bits(bytes[at + 1]) << 6
                        | low_bits(bytes[at + 2]),
                    3,
                ),
                first => panic!("byte {first:#04x} begins no UTF-16 unit"),
            };
            text.push(unit);
            at += length;
        }
        (text, at)
    }
}

fn low_byte(unit: u16) -> u8 {
    unit.to_be_bytes()[1]
}

fn continuation(unit: u16) -> u8 {
    0x80 | (low_byte(unit) & 0x3f)
}

fn low_bits(byte: u8) -> u16 {
    u16::from(byte & 0x3f)
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(text.encode_utf16().collect())
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self::from(text.as_str())
    }
}

impl PartialEq<&str> for Text {
    fn eq(&self, other: &&str) -> bool {
        other.encode_utf16().eq(self.0.iter().copied())
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf16_lossy(&self.0))
    }
}

impl fmt::Debug for Text {
    /// Prints the JSON form, truncated so that a failing test does not print a megabyte.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 60;
        match self.0.get(..SHOWN) {
            Some(start) => write!(f, "{}…[{} units]", Self(start.to_vec()).json(), self.0.len()),
            None => f.write_str(&self.json()),
        }
    }
}

impl<'de> Deserialize<'de> for Text {
    /// Deserializes from bytes, because the JSON parser rejects a lone surrogate in a string but
    /// returns it as three bytes here.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;

        impl Visitor<'_> for Bytes {
            type Value = Text;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Text, E> {
                Ok(from_wtf_8(bytes))
            }
        }

        deserializer.deserialize_bytes(Bytes)
    }
}

/// Decodes WTF-8: UTF-8 in which a lone surrogate takes three bytes.
fn from_wtf_8(bytes: &[u8]) -> Text {
    let mut units = Vec::with_capacity(bytes.len());
    let mut rest = bytes;
    while !rest.is_empty() {
        match std::str::from_utf8(rest) {
            Ok(text) => {
                units.extend(text.encode_utf16());
                rest = &[];
            }
            Err(error) => {
                let (text, other) = rest.split_at(error.valid_up_to());
                units.extend(String::from_utf8_lossy(text).encode_utf16());
                let (lone, length) = Text::from_cesu_8(other, 1);
                units.extend(lone);
                rest = &other[length..];
            }
        }
    }
    Text(units)
}

/// Strings that are hard to preserve: lone surrogates, pairs that span a chunk boundary, and
/// others.
pub fn hard_strings() -> Vec<Text> {
    let pair = [0xd83d, 0xde00];
    let over_border = |before: usize| {
        Text::from_units([vec![0x61; before], pair.to_vec(), vec![0x62; 10]].concat())
    };
    vec![
        Text::from_units([0xd800]),
        Text::from_units([0x61, 0xdc00, 0x62, 0xd800]),
        Text::from_units([0xdc00, 0xd800]),
        over_border(32_766),
        over_border(32_767),
        over_border(32_768),
        over_border(65_535),
        Text::from_units(vec![0xd800; 32_769]),
        Text::default(),
        "é 漢 😀 \u{0} \n \" \\".into(),
        "twice".into(),
        "twice".into(),
        Text::from("漢".repeat(100_000)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hard_texts() -> Vec<Text> {
        let pair_over_border = [vec![0x61; 32_767], vec![0xd83d, 0xde00]].concat();
        vec![
            Text::default(),
            Text::from("plain \"quoted\" back\\slash \u{7f} é 漢 😀"),
            Text::from_units([0xd800]),
            Text::from_units([0x61, 0xdc00, 0xd800, 0x62]),
            Text::from_units(pair_over_border),
        ]
    }

    #[test]
    fn every_text_survives_json() {
        for text in hard_texts() {
            let json = text.json();
            assert!(json.is_ascii());
            assert_eq!(serde_json::from_str::<Text>(&json).expect("our own JSON"), text);
        }
    }

    #[test]
    fn every_text_survives_hessian_bytes() {
        for text in hard_texts() {
            let mut bytes = Vec::new();
            Text::cesu_8(text.units(), &mut bytes);
            assert_eq!(
                Text::from_cesu_8(&bytes, text.units().len()),
                (text.units().to_vec(), bytes.len())
            );
        }
    }
}
