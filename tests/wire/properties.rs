//! Seeded property tests of the HTTP/2 connection, of HPACK and of the SQL reader. The properties are
//! those of the fuzz targets, in `tests/fuzz/src/`.

use rollcall_protocol::grpc::hpack::HpackDecoder;
use rollcall_tests::Random;

use crate::allocation::measured;
use crate::entry_points::hpack::{decode, hpack_blocks};
use crate::entry_points::http2::{any_input, valid_conversation};
use crate::entry_points::sql::{sql_dump, valid_script};
use crate::mutations::{made, mutate};

const SEED: u64 = 0x9113_7541;

/// Inputs of up to `len_max` random bytes.
fn inputs(count: usize, len_max: u64) -> impl Iterator<Item = Vec<u8>> {
    let mut random = Random::new(SEED);
    (0..count).map(move |_| {
        let len = random.below(len_max);
        (0..len).map(|_| random.below(256) as u8).collect()
    })
}

fn from_hex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}

/// The three responses of RFC 7541, appendix C.6, after an update of the table size to 256.
fn rfc_blocks() -> [Vec<u8>; 3] {
    [
        "3fe101488264025885aec3771a4b6196d07abe941054d444a8200595040b8166e082a62d1bff6e919d29ad1718\
         63c78f0b97c8e9ae82ae43d3",
        "4883640effc1c0bf",
        "88c16196d07abe941054d444a8200595040b8166e084a62d1bffc05a839bd9ab77ad94e7821dd7f2e6c7b335df\
         dfcd5b3960d5af27087f3672c1ab270fb5291f9587316065c003ed4ee5b1063d5007",
    ]
    .map(from_hex)
}

#[test]
fn every_valid_conversation_delivers_its_messages_within_flow_control() {
    inputs(400, 1_500).for_each(|choices| drop(valid_conversation(&choices)));
}

#[test]
fn no_mutation_or_split_of_a_conversation_causes_invalid_output_or_another_result() {
    let conversations = inputs(400, 400).map(|choices| valid_conversation(&choices));
    let short = conversations.filter(|bytes| bytes.len() < 3_000).take(80);
    let recordings: Vec<_> = short.map(|bytes| made(&bytes)).collect();
    assert_eq!(recordings.len(), 80);

    mutate(&recordings, any_input);
}

#[test]
fn announced_lengths_allocate_nothing() {
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    for id in (1..200).step_by(2) {
        bytes.extend([0, 0, 20, 1, 4, 0, 0, 0, id]);
        bytes.extend(b"\x83\x86\x04\x10/Request/request");
        // The first byte of a message of 8 MiB.
        bytes.extend([0, 0, 6, 0, 0, 0, 0, 0, id, 0, 0, 0x80, 0, 0, 7]);
    }
    let long_string = [0x00, 0xff, 0xff, 0xff, 0xff, 0x7f];

    let ((), usage) = measured(|| {
        any_input(&bytes);
        assert!(decode(&mut HpackDecoder::default(), &long_string).is_err());
    });

    assert!(usage.peak_bytes < 1 << 20, "{usage:?}");
}

#[test]
fn header_lists_round_trip_through_an_independent_encoder() {
    inputs(1_000, 800).for_each(|choices| hpack_blocks(&choices));
}

#[test]
fn no_mutation_of_a_header_block_panics_or_overfills_the_table() {
    let blocks = rfc_blocks();
    let recordings = [1, 2, 3].map(|count| made(&blocks[..count].concat()));

    mutate(&recordings, hpack_blocks);
}

#[test]
fn the_examples_of_the_rfc_decode_with_its_table_sizes() {
    let mut decoder = HpackDecoder::default();
    let cookie = "foo=ASDJKHQKBZXOQWEOPIUAXQWEOIU; max-age=3600; version=1";
    let location = "https://www.example.com";
    let expected = [("302", location, 222), ("307", location, 222), ("200", cookie, 215)];

    for (block, (status, last, table_bytes)) in rfc_blocks().iter().zip(expected) {
        let fields = decode(&mut decoder, block).unwrap();

        assert_eq!(fields[0].value, status.as_bytes());
        assert_eq!(fields.last().unwrap().value, last.as_bytes());
        assert_eq!(decoder.table_bytes(), table_bytes);
    }
}

#[test]
fn the_rows_of_a_sql_script_are_read_back_and_no_mutation_panics() {
    let scripts: Vec<_> = inputs(200, 400).map(|it| made(valid_script(&it).as_bytes())).collect();

    mutate(&scripts[..3], sql_dump);
}
