//! UDP pushes to Nacos 1 HTTP clients, which announce changes between two polls.
//!
//! A push is a JSON object of type `dom`. The client replies with a `push-ack` that echoes its
//! `lastRefTime`.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};

use super::scalar::Scalar;

/// Longer pushes are compressed with gzip, which clients detect by the magic bytes.
const UNCOMPRESSED_BYTES_MAX: usize = 1_024;
/// The largest UDP payload over IPv4.
const BYTES_MAX: usize = 65_507;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UdpPush<'a> {
    r#type: &'a str,
    data: &'a str,
    /// The push number. Clients only echo it.
    last_ref_time: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct UdpAcknowledgement {
    r#type: String,
    /// The Java and Go clients send it as text.
    last_ref_time: Scalar,
}

/// Encodes push `number` of a service. Returns `None` if it does not fit in a datagram; the client
/// then gets it with its next poll.
pub fn encode_push(number: u32, service: &[u8]) -> Option<Vec<u8>> {
    let push = UdpPush {
        r#type: "dom",
        data: std::str::from_utf8(service).ok()?,
        last_ref_time: number,
    };
    let mut push = serde_json::to_vec(&push).ok()?;
    if push.len() > UNCOMPRESSED_BYTES_MAX {
        let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
        compressed.write_all(&push).ok()?;
        push = compressed.finish().ok()?;
    }
    (push.len() <= BYTES_MAX).then_some(push)
}

/// The push number in an acknowledgement, or `None` if the datagram is something else.
pub fn decode_acknowledgement(reply: &[u8]) -> Option<u32> {
    let reply: UdpAcknowledgement = serde_json::from_slice(reply).ok()?;
    let number = reply.last_ref_time.text()?.parse().ok();
    number.filter(|_| reply.r#type == "push-ack")
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::read::GzDecoder;
    use serde_json::Value;

    use super::*;

    #[test]
    fn long_pushes_are_compressed_and_oversized_ones_are_dropped() {
        let plain = encode_push(7, br#"{"name":"shop"}"#).expect("it is short");
        let push: Value = serde_json::from_slice(&plain).expect("JSON");
        assert_eq!(push["data"], r#"{"name":"shop"}"#);
        assert_eq!(push["lastRefTime"], 7);

        let long =
            encode_push(8, "x".repeat(100_000).as_bytes()).expect("it is short when compressed");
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
        assert!(encode_push(9, noise.as_bytes()).is_none());
    }

    #[test]
    fn only_a_push_ack_is_an_acknowledgement() {
        let reply = br#"{"type":"push-ack","lastRefTime":7,"data":""}"#;
        assert_eq!(decode_acknowledgement(reply), Some(7));
        let as_text = br#"{"type":"push-ack","lastRefTime":"7"}"#;
        assert_eq!(decode_acknowledgement(as_text), Some(7));
        for other in [
            &b"{}"[..],
            b"\xff",
            br#"{"type":"dump-ack","lastRefTime":7}"#,
        ] {
            assert_eq!(decode_acknowledgement(other), None);
        }
    }
}
