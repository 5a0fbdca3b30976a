//! Reads the JSON of a request, which is mostly short strings, with less work for each than `serde_json`.
//!
//! Against `serde_json::from_slice`, it saves 11 % of the instructions of a whole query, 8 to 13 % of a
//! registration, and 6 % of a config read. `bench/json-reader` measures this. Below 5 %, delete the reader.
//!
//! The reader builds no errors. Whatever it declines goes to `serde_json`, which accepts it or names the fault.
//! It serves structs, maps, lists, options and scalars.

use std::fmt;

use serde::de::value::{BorrowedStrDeserializer, StrDeserializer};
use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Number;

/// Bounds the recursion. It is below the limit of `serde_json`.
const DEPTH_MAX: u8 = 32;
/// Ten times an integer of this length is exact as a float.
const EXACT_DIGITS_MAX: usize = 14;

/// Parses a body. An empty one has the defaults. Invalid UTF-8 in a field that is ignored does no harm.
pub(super) fn parse<'a, T: Default + Deserialize<'a>>(body: &'a [u8]) -> serde_json::Result<T> {
    if body.is_empty() {
        return Ok(T::default());
    }
    read(body).or_else(|Declined| serde_json::from_slice(body))
}

fn read<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Declined> {
    let text = str::from_utf8(body).map_err(|_| Declined)?;
    let mut reader = JsonReader { text, at: 0, depth: 0, unescaped: String::new() };
    let value = T::deserialize(&mut reader);
    if reader.peek().is_some() { Err(Declined) } else { value }
}

#[derive(Debug, thiserror::Error)]
#[error("invalid or unusual JSON")]
struct Declined;

impl de::Error for Declined {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self
    }
}

struct JsonReader<'a> {
    text: &'a str,
    at: usize,
    depth: u8,
    /// The latest string that had escapes.
    unescaped: String,
}

impl<'a> JsonReader<'a> {
    #[inline]
    fn rest(&self) -> &'a [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }

    /// Skips whitespace, and returns the next byte without consuming it.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.text.as_bytes().get(self.at)? {
                b' ' | b'\n' | b'\r' | b'\t' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }

    /// Consumes the very next byte if it is this one.
    #[inline]
    fn take_if(&mut self, byte: u8) -> bool {
        let is_next = self.text.as_bytes().get(self.at) == Some(&byte);
        if is_next {
            self.at += 1;
        }
        is_next
    }

    /// Consumes a byte that may follow whitespace.
    #[inline]
    fn punctuation(&mut self, byte: u8) -> Result<(), Declined> {
        let is_next = self.take_if(byte) || (self.peek().is_some() && self.take_if(byte));
        is_next.then_some(()).ok_or(Declined)
    }

    #[inline]
    fn word(&mut self, word: &[u8]) -> Result<(), Declined> {
        if !self.rest().starts_with(word) {
            return Err(Declined);
        }
        self.at += word.len();
        Ok(())
    }

    /// Reads within a string, up to the next quote, backslash or control character.
    #[inline]
    fn literal(&mut self) -> Result<&'a str, Declined> {
        let rest = self.text.get(self.at..).ok_or(Declined)?;
        let len = literal_len(rest.as_bytes());
        self.at += len;
        rest.get(..len).ok_or(Declined)
    }

    /// Reads the rest of a string that does not end after its literal `start`.
    #[inline(never)]
    fn unescape(&mut self, start: &str) -> Result<&str, Declined> {
        self.unescaped.clear();
        self.unescaped.push_str(start);
        while !self.take_if(b'"') {
            let (character, literal) = (self.escape()?, self.literal()?);
            self.unescaped.push(character);
            self.unescaped.push_str(literal);
        }
        Ok(&self.unescaped)
    }

    fn escape(&mut self) -> Result<char, Declined> {
        let &[b'\\', letter, ..] = self.rest() else {
            return Err(Declined);
        };
        self.at += 2;
        Ok(match letter {
            b'"' | b'\\' | b'/' => char::from(letter),
            b'b' => '\x08',
            b'f' => '\x0c',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => self.code_point().ok_or(Declined)?,
            _ => return Err(Declined),
        })
    }

    fn code_point(&mut self) -> Option<char> {
        let first = self.code_unit()?;
        char::from_u32(u32::from(first)).or_else(|| {
            self.word(b"\\u").ok()?;
            char::decode_utf16([first, self.code_unit()?]).next()?.ok()
        })
    }

    fn code_unit(&mut self) -> Option<u16> {
        let mut unit = 0_u16;
        for &digit in self.rest().get(..4)? {
            unit = 16 * unit + char::from(digit).to_digit(16)? as u16;
        }
        self.at += 4;
        Some(unit)
    }

    /// Reads a number. Nearly all are ports, times, and weights such as `1.0`.
    fn number(&mut self) -> Option<Number> {
        let (rest, mut digits, mut whole) = (self.rest(), 0_usize, 0_u64);
        while let Some(&digit) = rest.get(digits).filter(|it| it.is_ascii_digit()) {
            whole = whole.wrapping_mul(10).wrapping_add(u64::from(digit - b'0'));
            digits += 1;
        }
        let is_plain = digits == 1 || ((2..=EXACT_DIGITS_MAX).contains(&digits) && rest[0] != b'0');
        let (len, number) = match &rest[digits..] {
            [b',' | b'}', ..] if is_plain => (digits, Number::from(whole)),
            [b'.', b'0', b',' | b'}', ..] if is_plain => {
                (digits + 2, Number::from_f64(whole as f64)?)
            }
            _ => {
                let len = rest.iter().position(|it| !b"0123456789+-.eE".contains(it))?;
                (len, self.text.get(self.at..self.at + len)?.parse::<Number>().ok()?)
            }
        };
        self.at += len;
        Some(number)
    }

    /// Consumes an opening bracket.
    #[inline]
    fn open(&mut self) -> Result<JsonItems<'_, 'a>, Declined> {
        if self.depth == DEPTH_MAX {
            return Err(Declined);
        }
        self.depth += 1;
        self.at += 1;
        Ok(JsonItems { reader: self, is_first: true })
    }

    #[inline]
    fn close(&mut self, bracket: u8) -> Result<(), Declined> {
        self.depth -= 1;
        self.punctuation(bracket)
    }
}

/// The number of bytes before the first quote, backslash or control character. It tests eight at once.
#[inline]
fn literal_len(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 0xff;
    let mut rest = bytes;
    while let Some((chunk, after)) = rest.split_first_chunk::<8>() {
        let word = u64::from_le_bytes(*chunk);
        // Flipping bit 1 swaps the quote with the space, which puts it next to the control characters.
        let quotes_and_controls = (word ^ (ONES * 0x02)).wrapping_sub(ONES * 0x21);
        let backslashes = (word ^ (ONES * 0x5c)).wrapping_sub(ONES);
        // A byte that underflows gains its high bit. Its borrow affects only later bytes.
        let found = (quotes_and_controls | backslashes) & !word & (ONES * 0x80);
        if found != 0 {
            return bytes.len() - rest.len() + found.trailing_zeros() as usize / 8;
        }
        rest = after;
    }
    let last = rest.iter().take_while(|&&it| !matches!(it, b'"' | b'\\' | 0..=0x1f));
    bytes.len() - rest.len() + last.count()
}

impl<'de> Deserializer<'de> for &mut JsonReader<'de> {
    type Error = Declined;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Declined> {
        match self.peek().ok_or(Declined)? {
            b'"' => self.deserialize_str(visitor),
            b'{' => {
                let value = visitor.visit_map(self.open()?)?;
                self.close(b'}').map(|()| value)
            }
            b'[' => {
                let value = visitor.visit_seq(self.open()?)?;
                self.close(b']').map(|()| value)
            }
            b't' => self.word(b"true").and_then(|()| visitor.visit_bool(true)),
            b'f' => self.word(b"false").and_then(|()| visitor.visit_bool(false)),
            b'n' => self.word(b"null").and_then(|()| visitor.visit_unit()),
            _ => self.number().ok_or(Declined)?.deserialize_any(visitor).map_err(|_| Declined),
        }
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Declined> {
        self.punctuation(b'"')?;
        let start = self.literal()?;
        if self.take_if(b'"') {
            return visitor.visit_borrowed_str(start);
        }
        visitor.visit_str(self.unescape(start)?)
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Declined> {
        match self.peek() {
            Some(b'n') => self.word(b"null").and_then(|()| visitor.visit_none()),
            _ => visitor.visit_some(self),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

/// The entries of an object, or the elements of an array.
struct JsonItems<'r, 'de> {
    reader: &'r mut JsonReader<'de>,
    is_first: bool,
}

impl JsonItems<'_, '_> {
    /// Moves to the next item, if there is one. The reader checks the closing bracket.
    #[inline]
    fn advance(&mut self) -> bool {
        if std::mem::take(&mut self.is_first) {
            return !matches!(self.reader.peek(), Some(b'}' | b']'));
        }
        self.reader.punctuation(b',').is_ok()
    }
}

impl<'de> MapAccess<'de> for JsonItems<'_, 'de> {
    type Error = Declined;

    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Declined> {
        if !self.advance() {
            return Ok(None);
        }
        self.reader.punctuation(b'"')?;
        let start = self.reader.literal()?;
        if self.reader.take_if(b'"') {
            return seed.deserialize(BorrowedStrDeserializer::<Declined>::new(start)).map(Some);
        }
        seed.deserialize(StrDeserializer::<Declined>::new(self.reader.unescape(start)?)).map(Some)
    }

    #[inline]
    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Declined> {
        self.reader.punctuation(b':')?;
        seed.deserialize(&mut *self.reader)
    }
}

impl<'de> SeqAccess<'de> for JsonItems<'_, 'de> {
    type Error = Declined;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Declined> {
        if !self.advance() {
            return Ok(None);
        }
        seed.deserialize(&mut *self.reader).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use serde::de::{DeserializeOwned, IgnoredAny};
    use serde_json::Value;

    use super::*;
    use crate::nacos::Instance;

    /// Compares both parsers on a text with each byte removed, and replaced by each ASCII character.
    fn compare<T: DeserializeOwned + PartialEq + fmt::Debug>(json: &str) {
        let json = json.as_bytes();
        assert!(read::<T>(json).is_ok());
        for at in 0..json.len() {
            assert!(read::<T>(&json[..at]).is_err());
            for byte in (0..=0x80_u8).map(Some).chain([None]) {
                let changed = [&json[..at], byte.as_slice(), &json[at + 1..]].concat();
                let expected = serde_json::from_slice::<T>(&changed).ok();
                // Only `serde_json` skips invalid UTF-8.
                let expected = expected.filter(|_| str::from_utf8(&changed).is_ok());
                assert_eq!(read::<T>(&changed).ok(), expected, "{}", changed.escape_ascii());
            }
        }
    }

    #[test]
    fn the_reader_agrees_with_serde_json_on_valid_and_damaged_texts() {
        compare::<Value>(r#" { "a" : [ true, false,null ,[],{}],"":"服务 long enough!"}"#);
        compare::<Value>(r#"{"\u0061":"a\"\\\/\b\f\n\r\té\ud83d\uDE00z"}"#);
        compare::<Value>("[0,10,1.0,-0,2.5e3,99999999999999.0,18446744073709551616,7]");
        compare::<Instance>(r#"{"ip":"a","port":"8","cluster":null,"metadata":{"k":[1],"n":1.0}}"#);
    }

    #[test]
    fn what_the_reader_declines_may_still_be_ignored() {
        let deep = "[".repeat(10_000) + &"]".repeat(10_000);
        for json in [deep.as_str(), r#"["\ud83d"]"#, "[1e999]"] {
            assert!(parse::<IgnoredAny>(json.as_bytes()).is_ok());
            assert!(parse::<Value>(json.as_bytes()).is_err());
        }
    }
}
