//! Seeded property tests of the parser for queries and forms.

use rollcall_protocol::http::Parameters;
use rollcall_protocol::nacos::Form;
use rollcall_tests::Random;

use crate::entry_points::nacos_form;

const SEED: u64 = 0xf0_12a5;
const ROUNDS: usize = 3_000;
/// The separators, and characters of every encoded length.
const CHARACTERS: [char; 16] =
    ['&', '=', '+', '%', ' ', ';', '#', '?', '\0', '\n', 'a', 'F', '2', 'é', '你', '🦀'];
/// Bytes that form valid and invalid escapes, and valid and invalid UTF-8.
const BYTES: &[u8] = b"%%&=+c3a9g\xc3\xa9";

fn below(random: &mut Random, end: usize) -> usize {
    random.below(end as u64) as usize
}

fn text(random: &mut Random) -> String {
    let length = below(random, 8);
    let character = |_| CHARACTERS[below(random, CHARACTERS.len())];
    (0..length).map(character).collect()
}

/// Encodes `text` in one of the many ways that clients do.
fn encode(text: &str, random: &mut Random, out: &mut Vec<u8>) {
    for byte in text.bytes() {
        match (byte, below(random, 3)) {
            (b' ', 0) => out.push(b'+'),
            (_, 1) => out.extend(format!("%{byte:02x}").bytes()),
            (b'&' | b'=' | b'+' | b'%', _) | (_, 2) => out.extend(format!("%{byte:02X}").bytes()),
            _ => out.push(byte),
        }
    }
}

/// Random parameters, and one encoding of them.
fn request(random: &mut Random) -> (Vec<(String, String)>, Vec<u8>) {
    let count = below(random, 6);
    let pairs: Vec<_> = (0..count).map(|_| (text(random), text(random))).collect();
    let mut encoded = Vec::new();
    for (name, value) in &pairs {
        encode(name, random, &mut encoded);
        encoded.push(b'=');
        encode(value, random, &mut encoded);
        encoded.extend(b"&".repeat(1 + below(random, 2)));
    }
    (pairs, encoded)
}

#[test]
fn any_encoding_of_any_parameters_is_decoded_exactly() {
    let mut random = Random::new(SEED);
    for _ in 0..ROUNDS {
        let (pairs, encoded) = request(&mut random);

        let parsed = Parameters::parse(&encoded).unwrap();

        let sent = || pairs.iter().map(|(name, value)| (&**name, &**value));
        assert!(parsed.pairs().eq(sent()), "{pairs:?} became {parsed:?}");
        assert_eq!(Form::of_request(None, None, &encoded), Ok(Form::new(sent())));
    }
}

#[test]
fn the_parser_agrees_with_the_model_on_every_short_input() {
    for length in 0..=4 {
        for number in 0..BYTES.len().pow(length) {
            let byte = |place| BYTES[number / BYTES.len().pow(place) % BYTES.len()];
            nacos_form(&(0..length).map(byte).collect::<Vec<_>>());
        }
    }
}

#[test]
fn the_parser_agrees_with_the_model_on_mutated_requests() {
    let random = &mut Random::new(SEED);
    let mut refused = 0;
    for _ in 0..ROUNDS {
        let (_, mut encoded) = request(random);
        let at = below(random, encoded.len() + 1);
        let end = encoded.len().min(at + below(random, 3));
        let count = below(random, 3);
        let inserted = (0..count).map(|_| BYTES[below(random, BYTES.len())]);
        encoded.splice(at..end, inserted);

        nacos_form(&encoded);

        refused += usize::from(Parameters::parse(&encoded).is_err());
    }
    assert!((ROUNDS / 10..ROUNDS * 9 / 10).contains(&refused), "{refused}");
}
