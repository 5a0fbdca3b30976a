//! UDP pushes to Nacos 1 HTTP clients, which announce changes between two polls.
//!
//! A push is a JSON object of type `dom`. The client replies with a `push-ack` that echoes its
//! `lastRefTime`.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};

/// Longer pushes are compressed with gzip, which clients detect by the magic bytes.
const PLAIN_BYTES_MAX: usize = 1_024;
/// The largest UDP payload over IPv4.
const BYTES_MAX: usize = 65_507;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Told<'a> {
    r#type: &'a str,
    data: &'a str,
    /// The push number. Clients only echo it.
    last_ref_time: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    r#type: String,
    last_ref_time: u32,
}

/// Encodes push `number` of a service. Returns `None` if it does not fit in a datagram; the client
/// then gets it with its next poll.
pub fn tell(number: u32, service: &[u8]) -> Option<Vec<u8>> {
    let told = Told {
        r#type: "dom",
        data: std::str::from_utf8(service).ok()?,
        last_ref_time: number,
    };
    let mut told = serde_json::to_vec(&told).ok()?;
    if told.len() > PLAIN_BYTES_MAX {
        let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
        compressed.write_all(&told).ok()?;
        told = compressed.finish().ok()?;
    }
    (told.len() <= BYTES_MAX).then_some(told)
}

/// The push number in an acknowledgement, or `None` if the datagram is something else.
pub fn taken(answer: &[u8]) -> Option<u32> {
    let answer: Answer = serde_json::from_slice(answer).ok()?;
    (answer.r#type == "push-ack").then_some(answer.last_ref_time)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::read::GzDecoder;
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_short_list_goes_plain_a_long_one_compressed_and_a_huge_one_not() {
        let plain = tell(7, br#"{"name":"shop"}"#).expect("it is short");
        let told: Value = serde_json::from_slice(&plain).expect("JSON");
        assert_eq!(told["data"], r#"{"name":"shop"}"#);
        assert_eq!(told["lastRefTime"], 7);

        let long = tell(8, "x".repeat(100_000).as_bytes()).expect("it is short when compressed");
        let mut whole = String::new();
        GzDecoder::new(&long[..])
            .read_to_string(&mut whole)
            .expect("gzip");
        assert!(
            whole.starts_with(r#"{"type":"dom","data":"xxx"#),
            "{whole:.40}"
        );

        let noise = |n: u32| format!("{:08x}", crc32fast::hash(&n.to_le_bytes()));
        let noise: String = (0..50_000).map(noise).collect();
        assert!(tell(9, noise.as_bytes()).is_none());
    }

    #[test]
    fn only_an_acknowledgement_takes_a_push() {
        let answer = br#"{"type":"push-ack","lastRefTime":7,"data":""}"#;
        assert_eq!(taken(answer), Some(7));
        for other in [
            &b"{}"[..],
            b"\xff",
            br#"{"type":"dump-ack","lastRefTime":7}"#,
        ] {
            assert_eq!(taken(other), None);
        }
    }
}
