//! An HPACK decoder (RFC 7541).
//!
//! The caller chooses what the dynamic table keeps of a field. The server keeps only its meaning,
//! so a connection stores no header text, and an indexed field costs the same whatever its length.

mod huffman;
mod static_table;

use std::borrow::Cow;
use std::collections::VecDeque;

use super::error::Http2Error;
use static_table::STATIC_TABLE;

/// The size of a field beyond its name and value.
const FIELD_OVERHEAD_BYTES: usize = 32;
/// The initial size limit of a dynamic table. The server never offers more.
pub const TABLE_BYTES_MAX: usize = 4_096;
/// The limit for HPACK integers. No valid header needs a longer one.
const INTEGER_BITS_MAX: u32 = 28;

/// What is kept of a header field.
pub trait HpackField: Clone {
    /// A field with this name and value.
    fn new(name: &[u8], value: &[u8]) -> Self;
    /// A field with the same name and another value.
    fn with_value(&self, value: &[u8]) -> Self;
}

/// Decodes the header blocks of one connection.
#[derive(Debug)]
pub struct HpackDecoder<F> {
    /// The dynamic table, newest entry first.
    entries: VecDeque<Entry<F>>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Clone, Debug)]
struct Entry<F> {
    field: F,
    name_len: usize,
    value_len: usize,
}

impl<F: HpackField> Entry<F> {
    fn new(name: &[u8], value: &[u8]) -> Self {
        Self { field: F::new(name, value), name_len: name.len(), value_len: value.len() }
    }

    fn bytes(&self) -> usize {
        self.name_len + self.value_len + FIELD_OVERHEAD_BYTES
    }
}

impl<F> Default for HpackDecoder<F> {
    fn default() -> Self {
        Self { entries: VecDeque::new(), bytes: 0, bytes_max: TABLE_BYTES_MAX }
    }
}

impl<F: HpackField> HpackDecoder<F> {
    /// Decodes a complete header block and passes its fields to `on_field`. Returns their total
    /// size, as `SETTINGS_MAX_HEADER_LIST_SIZE` counts it. After an error the decoder is unusable.
    pub fn decode(
        &mut self,
        mut block: &[u8],
        mut on_field: impl FnMut(F),
    ) -> Result<usize, Http2Error> {
        let mut list_bytes = 0;
        while let Some(&first) = block.first() {
            let entry = match first {
                0x80.. => self.entry(read_integer(7, &mut block)?)?,
                0x40.. => {
                    let entry = self.read_literal(6, &mut block)?;
                    self.insert(entry.clone());
                    entry
                }
                // A size update is allowed only before the first field.
                0x20.. if list_bytes > 0 => return Err(Http2Error::Compression),
                0x20.. => {
                    self.resize(read_integer(5, &mut block)?)?;
                    continue;
                }
                _ => self.read_literal(4, &mut block)?,
            };
            list_bytes += entry.bytes();
            on_field(entry.field);
        }
        Ok(list_bytes)
    }

    /// The size of the dynamic table.
    pub fn table_bytes(&self) -> usize {
        self.bytes
    }

    /// Decodes a field with a literal value and an indexed or literal name.
    fn read_literal(&self, prefix_bits: u32, block: &mut &[u8]) -> Result<Entry<F>, Http2Error> {
        let index = read_integer(prefix_bits, block)?;
        if index == 0 {
            let name = read_string(block)?;
            return Ok(Entry::new(&name, &read_string(block)?));
        }
        let (named, value) = (self.entry(index)?, read_string(block)?);
        Ok(Entry {
            field: named.field.with_value(&value),
            name_len: named.name_len,
            value_len: value.len(),
        })
    }

    fn entry(&self, index: usize) -> Result<Entry<F>, Http2Error> {
        let index = index.checked_sub(1).ok_or(Http2Error::Compression)?;
        if let Some((name, value)) = STATIC_TABLE.get(index) {
            return Ok(Entry::new(name.as_bytes(), value.as_bytes()));
        }
        let entry = self.entries.get(index - STATIC_TABLE.len());
        entry.cloned().ok_or(Http2Error::Compression)
    }

    fn insert(&mut self, entry: Entry<F>) {
        self.bytes += entry.bytes();
        // Bounded by `evict`: every entry has a nonzero size.
        self.entries.push_front(entry);
        self.evict();
    }

    fn resize(&mut self, bytes_max: usize) -> Result<(), Http2Error> {
        if bytes_max > TABLE_BYTES_MAX {
            return Err(Http2Error::Compression);
        }
        self.bytes_max = bytes_max;
        self.evict();
        Ok(())
    }

    fn evict(&mut self) {
        while self.bytes > self.bytes_max
            && let Some(entry) = self.entries.pop_back()
        {
            self.bytes -= entry.bytes();
        }
    }
}

fn read_string<'a>(block: &mut &'a [u8]) -> Result<Cow<'a, [u8]>, Http2Error> {
    let is_huffman = block.first().is_some_and(|first| first & 0x80 != 0);
    let len = read_integer(7, block)?;
    let bytes = block.split_off(..len).ok_or(Http2Error::Compression)?;
    if is_huffman { huffman::decode(bytes).map(Cow::Owned) } else { Ok(Cow::Borrowed(bytes)) }
}

/// Decodes an integer that starts in the low bits of a byte and may continue in further bytes.
fn read_integer(prefix_bits: u32, block: &mut &[u8]) -> Result<usize, Http2Error> {
    let mut next = || block.split_off_first().ok_or(Http2Error::Compression);
    let prefix_max = (1 << prefix_bits) - 1;
    let mut number = usize::from(*next()?) & prefix_max;
    if number < prefix_max {
        return Ok(number);
    }
    for shift in (0..INTEGER_BITS_MAX).step_by(7) {
        let byte = *next()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(number);
        }
    }
    Err(Http2Error::Compression)
}
