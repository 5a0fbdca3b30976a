//! A minimal HPACK decoder (RFC 7541) that extracts only the `:path` of a call.
//!
//! Clients refer to earlier fields by index. The dynamic table therefore stores each field's size,
//! which determines eviction, and the target of each path. Everything else is skipped without
//! decoding.

use std::collections::VecDeque;

use httlib_huffman::{DecoderSpeed, decode};

use super::Fault;

/// The overhead of a table entry beyond its name and value, and the size limit of the table.
const FIELD_BYTES: usize = 32;
const TABLE_BYTES: usize = 4_096;
const PATH: &[u8] = b":path";
/// The limit for HPACK integers. No valid header needs a longer one.
const NUMBER_BITS_MAX: u32 = 28;

/// The gRPC method that a path names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The unary method.
    Call,
    /// The bidirectional stream.
    Stream,
    /// An unknown method.
    Other,
}

impl Target {
    fn of(path: &[u8]) -> Self {
        match path {
            super::CALL => Self::Call,
            super::STREAM => Self::Stream,
            _ => Self::Other,
        }
    }
}

/// The dynamic table of one connection, newest entry first.
#[derive(Debug)]
pub(super) struct Heads {
    fields: VecDeque<Field>,
    bytes: usize,
    bytes_max: usize,
}

/// The parts of a header field that the decoder needs.
#[derive(Clone, Copy, Debug)]
struct Field {
    name: Name,
    value_len: usize,
    /// The method, if the field is a `:path`.
    target: Target,
}

#[derive(Clone, Copy, Debug)]
struct Name {
    len: usize,
    is_path: bool,
}

impl Default for Heads {
    fn default() -> Self {
        Self {
            fields: VecDeque::new(),
            bytes: 0,
            bytes_max: TABLE_BYTES,
        }
    }
}

impl Heads {
    /// Decodes a header block and returns the method that it calls.
    pub(super) fn read(&mut self, mut block: &[u8]) -> Result<Target, Fault> {
        let mut target = Target::Other;
        while let Some(&first) = block.first() {
            let field = if first & 0x80 != 0 {
                let place = number(7, &mut block)?;
                self.field(place)?
            } else if first & 0x40 != 0 {
                let field = self.literal(6, true, &mut block)?;
                self.remember(field);
                field
            } else if first & 0x20 != 0 {
                let bytes_max = number(5, &mut block)?;
                if bytes_max > TABLE_BYTES {
                    return Err(Fault::Heads);
                }
                self.bytes_max = bytes_max;
                self.forget();
                continue;
            } else {
                self.literal(4, false, &mut block)?
            };
            if field.name.is_path {
                target = field.target;
            }
        }
        Ok(target)
    }

    /// Decodes a field with a literal value and an indexed or literal name.
    fn literal(&self, prefix: u32, is_remembered: bool, block: &mut &[u8]) -> Result<Field, Fault> {
        let name = match number(prefix, block)? {
            0 => {
                let text = Text::take(block)?;
                // A name that is not indexed and is longer than `:path` need not be decoded.
                let is_short = text.bytes.len() <= PATH.len();
                if is_remembered || is_short {
                    text.with(|name| Name {
                        len: name.len(),
                        is_path: name == PATH,
                    })?
                } else {
                    Name {
                        len: 0,
                        is_path: false,
                    }
                }
            }
            place => self.field(place)?.name,
        };
        let value = Text::take(block)?;
        let mut field = Field {
            name,
            value_len: 0,
            target: Target::Other,
        };
        if is_remembered || name.is_path {
            (field.value_len, field.target) =
                value.with(|value| (value.len(), Target::of(value)))?;
        }
        Ok(field)
    }

    fn field(&self, place: usize) -> Result<Field, Fault> {
        let place = place.checked_sub(1).ok_or(Fault::Heads)?;
        if let Some((name, value)) = KNOWN.get(place) {
            return Ok(Field {
                name: Name {
                    len: name.len(),
                    is_path: name.as_bytes() == PATH,
                },
                value_len: value.len(),
                target: Target::Other,
            });
        }
        let field = self.fields.get(place - KNOWN.len());
        field.copied().ok_or(Fault::Heads)
    }

    fn remember(&mut self, field: Field) {
        self.bytes += field.bytes();
        // Bounded by `evict`: every entry has a nonzero size.
        self.fields.push_front(field);
        self.forget();
    }

    fn forget(&mut self) {
        while self.bytes > self.bytes_max
            && let Some(field) = self.fields.pop_back()
        {
            self.bytes -= field.bytes();
        }
    }
}

impl Field {
    fn bytes(self) -> usize {
        self.name.len + self.value_len + FIELD_BYTES
    }
}

/// A string literal, which may be Huffman-coded.
struct Text<'a> {
    bytes: &'a [u8],
    is_coded: bool,
}

impl<'a> Text<'a> {
    fn take(block: &mut &'a [u8]) -> Result<Self, Fault> {
        let is_coded = block.first().is_some_and(|first| first & 0x80 != 0);
        let len = number(7, block)?;
        let (bytes, rest) = block.split_at_checked(len).ok_or(Fault::Heads)?;
        *block = rest;
        Ok(Self { bytes, is_coded })
    }

    fn with<T>(&self, read: impl FnOnce(&[u8]) -> T) -> Result<T, Fault> {
        if !self.is_coded {
            return Ok(read(self.bytes));
        }
        let mut text = Vec::with_capacity(2 * self.bytes.len());
        decode(self.bytes, &mut text, DecoderSpeed::FourBits).map_err(|_| Fault::Heads)?;
        Ok(read(&text))
    }
}

/// Decodes an integer that starts in the low `prefix` bits of a byte and may continue in further
/// bytes.
fn number(prefix: u32, block: &mut &[u8]) -> Result<usize, Fault> {
    let (&first, rest) = block.split_first().ok_or(Fault::Heads)?;
    *block = rest;
    let most = (1 << prefix) - 1;
    let mut number = usize::from(first) & most;
    if number < most {
        return Ok(number);
    }
    let mut shift = 0;
    while shift < NUMBER_BITS_MAX {
        let (&next, rest) = block.split_first().ok_or(Fault::Heads)?;
        *block = rest;
        number += usize::from(next & 0x7f) << shift;
        if next & 0x80 == 0 {
            return Ok(number);
        }
        shift += 7;
    }
    Err(Fault::Heads)
}

/// The static table (RFC 7541, appendix A).
const KNOWN: [(&str, &str); 61] = [
    (":authority", ""),
    (":method", "GET"),
    (":method", "POST"),
    (":path", "/"),
    (":path", "/index.html"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "200"),
    (":status", "204"),
    (":status", "206"),
    (":status", "304"),
    (":status", "400"),
    (":status", "404"),
    (":status", "500"),
    ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"),
    ("accept-language", ""),
    ("accept-ranges", ""),
    ("accept", ""),
    ("access-control-allow-origin", ""),
    ("age", ""),
    ("allow", ""),
    ("authorization", ""),
    ("cache-control", ""),
    ("content-disposition", ""),
    ("content-encoding", ""),
    ("content-language", ""),
    ("content-length", ""),
    ("content-location", ""),
    ("content-range", ""),
    ("content-type", ""),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("expect", ""),
    ("expires", ""),
    ("from", ""),
    ("host", ""),
    ("if-match", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("if-range", ""),
    ("if-unmodified-since", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("max-forwards", ""),
    ("proxy-authenticate", ""),
    ("proxy-authorization", ""),
    ("range", ""),
    ("referer", ""),
    ("refresh", ""),
    ("retry-after", ""),
    ("server", ""),
    ("set-cookie", ""),
    ("strict-transport-security", ""),
    ("transfer-encoding", ""),
    ("user-agent", ""),
    ("vary", ""),
    ("via", ""),
    ("www-authenticate", ""),
];

#[cfg(test)]
mod tests {
    use super::*;

    /// A string literal with its length prefix.
    fn text(text: &[u8]) -> Vec<u8> {
        [&[text.len() as u8], text].concat()
    }

    fn coded(text: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        httlib_huffman::encode(text, &mut bytes).expect("any text");
        [&[0x80 | bytes.len() as u8], &bytes[..]].concat()
    }

    #[test]
    fn a_path_is_found_however_it_is_written() {
        let written = [
            [&[0x04][..], &text(super::super::CALL)].concat(),
            [&[0x44][..], &coded(super::super::CALL)].concat(),
            [&[0x10][..], &text(PATH), &text(super::super::CALL)].concat(),
            [&[0x00][..], &coded(PATH), &coded(super::super::CALL)].concat(),
        ];
        for path in written {
            let rest = [&[0x83, 0x86][..], &path, &[0x0f, 0x10], &text(b"a")].concat();
            assert_eq!(Heads::default().read(&rest), Ok(Target::Call), "{path:?}");
        }
        assert_eq!(Heads::default().read(&[0x83, 0x84]), Ok(Target::Other));
    }

    #[test]
    fn what_a_client_said_before_is_known_until_there_is_no_room_for_it() {
        let mut heads = Heads::default();
        let stream = [&[0x44][..], &text(super::super::STREAM)].concat();
        assert_eq!(heads.read(&stream), Ok(Target::Stream));
        assert_eq!(heads.read(&[0x80 | 62]), Ok(Target::Stream));

        // A newer entry shifts its index.
        let other = [&[0x40][..], &text(b"a"), &text(b"b")].concat();
        assert_eq!(heads.read(&other), Ok(Target::Other));
        assert_eq!(heads.read(&[0x80 | 63]), Ok(Target::Stream));
        // A table of 34 bytes holds only the newest entry.
        assert_eq!(heads.read(&[0x3f, 34 - 31]), Ok(Target::Other));
        assert_eq!(heads.read(&[0x80 | 62]), Ok(Target::Other));
        assert_eq!(heads.read(&[0x80 | 63]), Err(Fault::Heads));
    }

    #[test]
    fn what_is_no_head_is_an_error() {
        for wrong in [
            &[0x80][..],
            &[0x44],
            &[0x44, 5, b'a'],
            &[0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f],
            // A table size above the advertised limit.
            &[0x3f, 0xe1, 0xff, 0x03],
            // The Huffman end-of-string symbol within a string.
            &[0x44, 0x84, 0xff, 0xff, 0xff, 0xff],
        ] {
            assert_eq!(Heads::default().read(wrong), Err(Fault::Heads), "{wrong:?}");
        }
    }
}
