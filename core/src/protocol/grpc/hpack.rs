//! A minimal HPACK decoder (RFC 7541) that extracts only the `:path` of a call.
//!
//! Clients refer to earlier fields by index. The dynamic table therefore stores each field's size,
//! which determines eviction, and the target of each path. Everything else is skipped without
//! decoding.

use std::collections::VecDeque;

use httlib_huffman::{DecoderSpeed, decode};

use super::Http2Error;

/// The overhead of a table entry beyond its name and value, and the size limit of the table.
const ENTRY_OVERHEAD_BYTES: usize = 32;
const TABLE_BYTES: usize = 4_096;
const PATH: &[u8] = b":path";
/// The limit for HPACK integers. No valid header needs a longer one.
const NUMBER_BITS_MAX: u32 = 28;

/// The gRPC method that a path names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GrpcMethod {
    /// The unary method.
    Unary,
    /// The bidirectional stream.
    Stream,
    /// An unknown method.
    Other,
}

impl GrpcMethod {
    fn of(path: &[u8]) -> Self {
        match path {
            super::UNARY_PATH => Self::Unary,
            super::STREAM_PATH => Self::Stream,
            _ => Self::Other,
        }
    }
}

/// The dynamic table of one connection, newest entry first.
#[derive(Debug)]
pub(super) struct HpackDecoder {
    fields: VecDeque<HpackField>,
    bytes: usize,
    bytes_max: usize,
}

/// The parts of a header field that the decoder needs.
#[derive(Clone, Copy, Debug)]
struct HpackField {
    name: HpackName,
    value_len: usize,
    /// The method, if the field is a `:path`.
    target: GrpcMethod,
}

#[derive(Clone, Copy, Debug)]
struct HpackName {
    len: usize,
    is_path: bool,
}

impl Default for HpackDecoder {
    fn default() -> Self {
        Self {
            fields: VecDeque::new(),
            bytes: 0,
            bytes_max: TABLE_BYTES,
        }
    }
}

impl HpackDecoder {
    /// Decodes a header block and returns the method that it calls.
    pub(super) fn read(&mut self, mut block: &[u8]) -> Result<GrpcMethod, Http2Error> {
        let mut target = GrpcMethod::Other;
        while let Some(&first) = block.first() {
            let field = if first & 0x80 != 0 {
                let index = read_integer(7, &mut block)?;
                self.field(index)?
            } else if first & 0x40 != 0 {
                let field = self.literal(6, true, &mut block)?;
                self.insert(field);
                field
            } else if first & 0x20 != 0 {
                let bytes_max = read_integer(5, &mut block)?;
                if bytes_max > TABLE_BYTES {
                    return Err(Http2Error::Compression);
                }
                self.bytes_max = bytes_max;
                self.evict();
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
    fn literal(
        &self,
        prefix: u32,
        is_indexed: bool,
        block: &mut &[u8],
    ) -> Result<HpackField, Http2Error> {
        let name = match read_integer(prefix, block)? {
            0 => {
                let text = HpackString::take(block)?;
                // A name that is not indexed and is longer than `:path` need not be decoded.
                let is_short = text.bytes.len() <= PATH.len();
                if is_indexed || is_short {
                    text.with(|name| HpackName {
                        len: name.len(),
                        is_path: name == PATH,
                    })?
                } else {
                    HpackName {
                        len: 0,
                        is_path: false,
                    }
                }
            }
            index => self.field(index)?.name,
        };
        let value = HpackString::take(block)?;
        let mut field = HpackField {
            name,
            value_len: 0,
            target: GrpcMethod::Other,
        };
        if is_indexed || name.is_path {
            (field.value_len, field.target) =
                value.with(|value| (value.len(), GrpcMethod::of(value)))?;
        }
        Ok(field)
    }

    fn field(&self, index: usize) -> Result<HpackField, Http2Error> {
        let index = index.checked_sub(1).ok_or(Http2Error::Compression)?;
        if let Some((name, value)) = STATIC_TABLE.get(index) {
            return Ok(HpackField {
                name: HpackName {
                    len: name.len(),
                    is_path: name.as_bytes() == PATH,
                },
                value_len: value.len(),
                target: GrpcMethod::Other,
            });
        }
        let field = self.fields.get(index - STATIC_TABLE.len());
        field.copied().ok_or(Http2Error::Compression)
    }

    fn insert(&mut self, field: HpackField) {
        self.bytes += field.bytes();
        // Bounded by `evict`: every entry has a nonzero size.
        self.fields.push_front(field);
        self.evict();
    }

    fn evict(&mut self) {
        while self.bytes > self.bytes_max
            && let Some(field) = self.fields.pop_back()
        {
            self.bytes -= field.bytes();
        }
    }
}

impl HpackField {
    fn bytes(self) -> usize {
        self.name.len + self.value_len + ENTRY_OVERHEAD_BYTES
    }
}

/// A string literal, which may be Huffman-coded.
struct HpackString<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

impl<'a> HpackString<'a> {
    fn take(block: &mut &'a [u8]) -> Result<Self, Http2Error> {
        let is_huffman = block.first().is_some_and(|first| first & 0x80 != 0);
        let len = read_integer(7, block)?;
        let (bytes, rest) = block.split_at_checked(len).ok_or(Http2Error::Compression)?;
        *block = rest;
        Ok(Self { bytes, is_huffman })
    }

    fn with<T>(&self, read: impl FnOnce(&[u8]) -> T) -> Result<T, Http2Error> {
        if !self.is_huffman {
            return Ok(read(self.bytes));
        }
        let mut text = Vec::with_capacity(2 * self.bytes.len());
        decode(self.bytes, &mut text, DecoderSpeed::FourBits)
            .map_err(|_| Http2Error::Compression)?;
        Ok(read(&text))
    }
}

/// Decodes an integer that starts in the low `prefix` bits of a byte and may continue in further
/// bytes.
fn read_integer(prefix: u32, block: &mut &[u8]) -> Result<usize, Http2Error> {
    let (&first, rest) = block.split_first().ok_or(Http2Error::Compression)?;
    *block = rest;
    let most = (1 << prefix) - 1;
    let mut number = usize::from(first) & most;
    if number < most {
        return Ok(number);
    }
    let mut shift = 0;
    while shift < NUMBER_BITS_MAX {
        let (&next, rest) = block.split_first().ok_or(Http2Error::Compression)?;
        *block = rest;
        number += usize::from(next & 0x7f) << shift;
        if next & 0x80 == 0 {
            return Ok(number);
        }
        shift += 7;
    }
    Err(Http2Error::Compression)
}

/// The static table (RFC 7541, appendix A).
const STATIC_TABLE: [(&str, &str); 61] = [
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
            [&[0x04][..], &text(super::super::UNARY_PATH)].concat(),
            [&[0x44][..], &coded(super::super::UNARY_PATH)].concat(),
            [&[0x10][..], &text(PATH), &text(super::super::UNARY_PATH)].concat(),
            [&[0x00][..], &coded(PATH), &coded(super::super::UNARY_PATH)].concat(),
        ];
        for path in written {
            let rest = [&[0x83, 0x86][..], &path, &[0x0f, 0x10], &text(b"a")].concat();
            assert_eq!(
                HpackDecoder::default().read(&rest),
                Ok(GrpcMethod::Unary),
                "{path:?}"
            );
        }
        assert_eq!(
            HpackDecoder::default().read(&[0x83, 0x84]),
            Ok(GrpcMethod::Other)
        );
    }

    #[test]
    fn indexed_fields_resolve_until_they_are_evicted() {
        let mut decoder = HpackDecoder::default();
        let stream = [&[0x44][..], &text(super::super::STREAM_PATH)].concat();
        assert_eq!(decoder.read(&stream), Ok(GrpcMethod::Stream));
        assert_eq!(decoder.read(&[0x80 | 62]), Ok(GrpcMethod::Stream));

        // A newer entry shifts its index.
        let other = [&[0x40][..], &text(b"a"), &text(b"b")].concat();
        assert_eq!(decoder.read(&other), Ok(GrpcMethod::Other));
        assert_eq!(decoder.read(&[0x80 | 63]), Ok(GrpcMethod::Stream));
        // A table of 34 bytes holds only the newest entry.
        assert_eq!(decoder.read(&[0x3f, 34 - 31]), Ok(GrpcMethod::Other));
        assert_eq!(decoder.read(&[0x80 | 62]), Ok(GrpcMethod::Other));
        assert_eq!(decoder.read(&[0x80 | 63]), Err(Http2Error::Compression));
    }

    #[test]
    fn an_invalid_header_block_is_an_error() {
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
            assert_eq!(
                HpackDecoder::default().read(wrong),
                Err(Http2Error::Compression),
                "{wrong:?}"
            );
        }
    }
}
