//! Seeded property tests of DNS names and queries. The properties are those of the fuzz target.

use std::net::IpAddr;

use rollcall_protocol::dns::names::address_label;
use rollcall_protocol::dns::target::DnsTarget;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_tests::Random;
use rollcall_tests::dns::{RecordType, ResponseCode, encode_query, with_edns};

use crate::entry_points::dns::{check_name, check_query};

const SEED: u64 = 0x0d25;
/// Pieces of names that have a meaning to the escapes or to SRV names.
const PIECES: [&str; 22] = [
    "a",
    "Z",
    "7",
    "-",
    "--",
    "--3a",
    "--4",
    "--ip",
    "--hash",
    ".",
    ".",
    "_",
    "_tcp",
    "tcp",
    "service",
    ":",
    " ",
    "ü",
    "\0",
    "#@#",
    "DEFAULT_GROUP",
    "0123456789abcdef0123456789abcdef",
];
const LABELS: [&str; 16] = [
    "shop",
    "many",
    "empty",
    "hidden",
    "a",
    "b--3A1",
    "_g",
    "_tcp",
    "_shop",
    "_many",
    "service",
    "--73hop",
    "--ff",
    "_",
    "10-0-0-7--ip",
    "0--1--ip",
];
const TYPES: [u16; 10] = [1, 1, 2, 6, 16, 28, 33, 33, 255, 65_280];

fn pick<T: Copy>(random: &mut Random, items: &[T]) -> T {
    items[random.below(items.len() as u64) as usize]
}

fn text(random: &mut Random, pieces_max: u64) -> String {
    (0..random.below(pieces_max + 1)).map(|_| pick(random, &PIECES)).collect()
}

/// A valid query in the server's domain, in random case.
fn valid_query(random: &mut Random) -> Vec<u8> {
    let labels_max = pick(random, &[1, 2, 4]);
    let labels: Vec<_> = (0..random.below(labels_max + 1)).map(|_| pick(random, &LABELS)).collect();
    let mut name = [&labels[..], &["rollcall"]].concat().join(".").into_bytes();
    for letter in name.iter_mut().filter(|it| it.is_ascii_alphabetic()) {
        *letter ^= pick(random, &[0, 0, 0x20]);
    }
    let kind = RecordType::from(pick(random, &TYPES));
    let query = encode_query(&String::from_utf8(name).unwrap(), kind);
    match pick(random, &[None, Some(0), Some(600), Some(1_232), Some(65_535)]) {
        Some(size) => with_edns(query, size),
        None => query,
    }
}

#[test]
fn the_name_of_any_service_leads_back_to_it_in_any_case() {
    let mut random = Random::new(SEED);
    for _ in 0..5_000 {
        let pieces_max = pick(&mut random, &[2, 6, 60]);
        let [data_id, instance_id, group] = [pieces_max, 1, 2].map(|it| text(&mut random, it));

        check_name(&DataInfoId::new(&data_id, &instance_id, &group));
    }
}

#[test]
fn the_name_of_any_address_leads_back_to_it_in_any_case() {
    let mut random = Random::new(SEED);
    for _ in 0..2_000 {
        let segments: [u16; 8] =
            std::array::from_fn(|_| pick(&mut random, &[0, 0, 0, 1, 0xAB, 0xFFFF]));
        let octets = (random.below(1 << 32) as u32).to_be_bytes();
        for address in [IpAddr::from(segments).to_canonical(), IpAddr::from(octets)] {
            let label = address_label(address);

            assert!(!label.starts_with('-'), "{label}");
            for label in [label.to_uppercase(), label] {
                assert_eq!(DnsTarget::parse(&[label.as_bytes()]), DnsTarget::Address(address));
            }
        }
    }
}

#[test]
fn every_valid_query_is_answered_within_its_size() {
    let mut random = Random::new(SEED);
    let mut with_records = 0;
    for _ in 0..1_500 {
        let response = check_query(&valid_query(&mut random)).unwrap();

        use ResponseCode::{NXDomain, NoError, Refused};
        assert!(matches!(response.metadata.response_code, NoError | NXDomain | Refused));
        with_records += usize::from(!response.answers.is_empty());
    }
    assert!(with_records > 100, "{with_records}");
}

#[test]
fn no_mutation_or_truncation_of_a_query_breaks_a_property() {
    let mut random = Random::new(SEED);
    for _ in 0..3_000 {
        let mut query = valid_query(&mut random);
        for _ in 0..=random.below(3) {
            let at = random.below(query.len() as u64) as usize;
            match random.below(4) {
                0 => query[at] = random.below(256) as u8,
                1 => query[at] = pick(&mut random, &[0, 1, 2, 41, 63, 64, 0xC0, 0xFF]),
                2 => query.insert(at, random.below(256) as u8),
                _ => query.truncate(at + 1),
            }
        }

        check_query(&query);
    }
}

#[test]
fn a_compression_pointer_is_malformed_in_the_question_and_ignored_in_other_records() {
    let query = encode_query("shop.rollcall", RecordType::A);
    let code = |query: &[u8]| check_query(query).unwrap().metadata.response_code;
    for offset in (0..60).chain([0x3FFF_u16]) {
        let pointer = (0xC000 | offset).to_be_bytes();

        let in_question = [&query[..17], &pointer, &[0, 1, 0, 1]].concat();
        assert_eq!(code(&in_question), ResponseCode::FormErr);
        let mut in_record = [&query[..], &pointer, &[0, 16, 0, 1, 0, 0, 0, 0, 0, 1, 0]].concat();
        in_record[11] = 1;
        assert_eq!(code(&in_record), ResponseCode::NoError);
    }
}

#[test]
fn a_name_has_at_most_255_bytes() {
    for (last_bytes, code) in [(52, ResponseCode::NXDomain), (53, ResponseCode::FormErr)] {
        let labels = [63, 63, 63, last_bytes].map(|bytes| "x".repeat(bytes));
        let query = encode_query(&(labels.join(".") + ".rollcall"), RecordType::A);

        assert_eq!(check_query(&query).unwrap().metadata.response_code, code);
    }
}
