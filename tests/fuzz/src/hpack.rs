//! Properties of the HPACK decoder, checked against an encoder that shares no code with it.

use rollcall_protocol::grpc::Http2Error;
use rollcall_protocol::grpc::hpack::{HpackDecoder, HpackField};

use super::choices::Choices;

const TABLE_BYTES_MAX: usize = 4_096;
/// The index of the newest entry of the dynamic table.
const FIRST_DYNAMIC: usize = 62;
/// Some entries of the static table, with their indices.
const STATIC_FIELDS: [(usize, &str, &str); 8] = [
    (1, ":authority", ""),
    (3, ":method", "POST"),
    (4, ":path", "/"),
    (6, ":scheme", "http"),
    (16, "accept-encoding", "gzip, deflate"),
    (28, "content-length", ""),
    (31, "content-type", ""),
    (61, "www-authenticate", ""),
];

/// A header field with its whole text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    pub name: Vec<u8>,
    pub value: Vec<u8>,
}

impl HpackField for Field {
    fn new(name: &[u8], value: &[u8]) -> Self {
        let (name, value) = (name.to_vec(), value.to_vec());
        Self { name, value }
    }

    fn with_value(&self, value: &[u8]) -> Self {
        Self::new(&self.name, value)
    }
}

fn size_of_list(fields: &[Field]) -> usize {
    fields.iter().map(|it| it.name.len() + it.value.len() + 32).sum()
}

/// Decodes a block, and checks the sizes that the decoder reports.
pub fn decode(decoder: &mut HpackDecoder<Field>, block: &[u8]) -> Result<Vec<Field>, Http2Error> {
    let mut fields = Vec::new();
    let list_bytes = decoder.decode(block, |field| fields.push(field));
    assert!(decoder.table_bytes() <= TABLE_BYTES_MAX);
    assert_eq!(list_bytes?, size_of_list(&fields));
    Ok(fields)
}

/// Checks both properties below on one input.
pub fn hpack_blocks(bytes: &[u8]) {
    generated_lists_round_trip(bytes);
    any_block_fails_or_round_trips(bytes);
}

/// Reads the input as choices of header lists and of their encodings.
fn generated_lists_round_trip(bytes: &[u8]) {
    let choices = &mut Choices(bytes);
    let (mut encoder, mut decoder) = (Encoder::default(), HpackDecoder::default());
    let mut known: Vec<_> = static_fields().map(|(_, field)| field).collect();
    while !choices.is_empty() {
        let mut fields = Vec::new();
        for _ in 0..choices.below(8) {
            let earlier = known[choices.below(known.len())].clone();
            fields.push(match choices.below(3) {
                0 => earlier,
                1 => earlier.with_value(&choices.bytes(4_200)),
                _ => Field::new(&choices.bytes(300), &choices.bytes(300)),
            });
        }
        let block = encoder.encode(&fields, choices);
        assert_eq!(decode(&mut decoder, &block).as_ref(), Ok(&fields));
        assert_eq!(decoder.table_bytes(), size_of_list(&encoder.table));
        known.extend(fields);
    }
}

/// Reads the input as a header block.
fn any_block_fails_or_round_trips(block: &[u8]) {
    let Ok(fields) = decode(&mut HpackDecoder::default(), block) else {
        return;
    };
    if let Ok(start) = decode(&mut HpackDecoder::default(), &block[..block.len() / 2]) {
        assert!(fields.starts_with(&start), "a cut block has other fields");
    }
    let fields = &fields[..fields.len().min(64)];
    let again = Encoder::default().encode(fields, &mut Choices(block));
    assert_eq!(decode(&mut HpackDecoder::default(), &again).as_deref(), Ok(fields));
}

fn static_fields() -> impl Iterator<Item = (usize, Field)> {
    let fields = STATIC_FIELDS.into_iter();
    fields.map(|(index, name, value)| (index, Field::new(name.as_bytes(), value.as_bytes())))
}

/// Encodes header lists with any of the representations that RFC 7541 allows.
pub(super) struct Encoder {
    /// The dynamic table, oldest entry first.
    table: Vec<Field>,
    bytes_max: usize,
}

impl Default for Encoder {
    fn default() -> Self {
        Self { table: Vec::new(), bytes_max: TABLE_BYTES_MAX }
    }
}

impl Encoder {
    pub(super) fn encode(&mut self, fields: &[Field], choices: &mut Choices<'_>) -> Vec<u8> {
        let mut block = Vec::new();
        for _ in 0..choices.pick(&[0, 0, 0, 0, 0, 0, 1, 2]) {
            let any = choices.below(TABLE_BYTES_MAX);
            self.bytes_max = choices.pick(&[TABLE_BYTES_MAX, TABLE_BYTES_MAX, 0, any]);
            self.evict();
            write_integer(0x20, 5, self.bytes_max, &mut block);
        }
        for field in fields {
            self.write_field(field, choices, &mut block);
        }
        block
    }

    fn write_field(&mut self, field: &Field, choices: &mut Choices<'_>, block: &mut Vec<u8>) {
        if let Some(index) = self.find(|it| it == field).filter(|_| !choices.one_in(4)) {
            return write_integer(0x80, 7, index, block);
        }
        let name = self.find(|it| it.name == field.name).filter(|_| !choices.one_in(4));
        // With indexing, without indexing, or never indexed.
        let (flags, prefix_bits) = choices.pick(&[(0x40, 6), (0x40, 6), (0x00, 4), (0x10, 4)]);
        write_integer(flags, prefix_bits, name.unwrap_or(0), block);
        if name.is_none() {
            write_string(&field.name, choices.one_in(2), block);
        }
        write_string(&field.value, choices.one_in(2), block);
        if flags == 0x40 {
            self.table.push(field.clone());
            self.evict();
        }
    }

    /// The index of the oldest matching entry, which is the first that a wrong eviction loses.
    fn find(&self, is_match: impl Fn(&Field) -> bool) -> Option<usize> {
        let position = self.table.iter().position(&is_match);
        let dynamic = position.map(|at| FIRST_DYNAMIC + self.table.len() - 1 - at);
        dynamic.or_else(|| static_fields().find(|(_, it)| is_match(it)).map(|(index, _)| index))
    }

    fn evict(&mut self) {
        while size_of_list(&self.table) > self.bytes_max {
            self.table.remove(0);
        }
    }
}

fn write_integer(flags: u8, prefix_bits: u32, number: usize, block: &mut Vec<u8>) {
    let prefix_max = (1 << prefix_bits) - 1;
    block.push(flags | number.min(prefix_max) as u8);
    let Some(mut rest) = number.checked_sub(prefix_max) else {
        return;
    };
    while rest >= 128 {
        block.push((rest % 128 + 128) as u8);
        rest /= 128;
    }
    block.push(rest as u8);
}

fn write_string(text: &[u8], is_huffman: bool, block: &mut Vec<u8>) {
    let mut bytes = Vec::new();
    if is_huffman {
        httlib_huffman::encode(text, &mut bytes).expect("any text");
    } else {
        bytes.extend_from_slice(text);
    }
    write_integer(u8::from(is_huffman) << 7, 7, bytes.len(), block);
    block.extend(bytes);
}
