//! UDP pushes to Nacos 1 HTTP clients, which announce changes between two polls.
//!
//! A push is a JSON object of type `dom`. The client replies with a `push-ack` that echoes its
//! `lastRefTime`.

use std::collections::VecDeque;
use std::io::{BufWriter, Write};

use bytes::Bytes;
use serde::Deserialize;

use crate::encoding::gzip::{BlockWriter, SharedBlocks};
use crate::limits;

use super::scalar::Scalar;

/// Longer pushes are compressed with gzip, which clients detect by the magic bytes.
const UNCOMPRESSED_BYTES_MAX: usize = 1_024;
/// The largest UDP payload over IPv4.
const BYTES_MAX: usize = 65_507;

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
    if service.len() <= UNCOMPRESSED_BYTES_MAX {
        let mut push = start(number);
        write_rest(service, &mut push)?;
        if push.len() <= UNCOMPRESSED_BYTES_MAX {
            return Some(push);
        }
    }
    with_start(number, &compress_rest(service)?)
}

/// Encodes the pushes of one core. It compresses a list once for all of its subscribers.
#[derive(Debug, Default)]
pub struct DatagramEncoder {
    /// The latest lists, each with its blocks unless they are too long.
    recent: VecDeque<(Bytes, Option<SharedBlocks>)>,
}

impl DatagramEncoder {
    /// Like [`encode_push`].
    pub fn encode(&mut self, number: u32, service: &Bytes) -> Option<Vec<u8>> {
        if !(UNCOMPRESSED_BYTES_MAX..=limits::NACOS_UDP_LIST_BYTES_MAX).contains(&service.len()) {
            return encode_push(number, service);
        }
        if let Some((_, blocks)) = self.recent.iter().find(|it| std::ptr::eq(&*it.0, &**service)) {
            return with_start(number, blocks.as_ref()?);
        }
        self.recent.truncate(limits::NACOS_UDP_LISTS_MAX - 1);
        // Bounded by the line above.
        self.recent.push_front((service.clone(), compress_rest(service)));
        with_start(number, self.recent.front()?.1.as_ref()?)
    }
}

/// `lastRefTime` is the push number. Clients only echo it.
fn start(number: u32) -> Vec<u8> {
    format!(r#"{{"type":"dom","lastRefTime":{number},"data":"#).into()
}

fn write_rest(service: &[u8], mut out: impl Write) -> Option<()> {
    serde_json::to_writer(&mut out, str::from_utf8(service).ok()?).ok()?;
    out.write_all(b"}").and_then(|()| out.flush()).ok()
}

fn compress_rest(service: &[u8]) -> Option<SharedBlocks> {
    if service.len() > limits::NACOS_UDP_LIST_BYTES_MAX {
        return None;
    }
    let mut writer = BlockWriter::new(BYTES_MAX);
    write_rest(service, BufWriter::new(&mut writer))?;
    writer.finish()
}

fn with_start(number: u32, rest: &SharedBlocks) -> Option<Vec<u8>> {
    let (head, trailer) = rest.frame(&start(number))?;
    Some([&head[..], &rest.bytes, &trailer].concat()).filter(|it| it.len() <= BYTES_MAX)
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
        GzDecoder::new(&long[..]).read_to_string(&mut whole).expect("gzip");
        assert!(whole.starts_with(r#"{"type":"dom","lastRefTime":8,"data":"xxx"#), "{whole:.40}");

        let noise = |n: u32| format!("{:08x}", crc32fast::hash(&n.to_le_bytes()));
        let noise: String = (0..50_000).map(noise).collect();
        assert!(encode_push(9, noise.as_bytes()).is_none());
    }

    #[test]
    fn a_list_is_compressed_once_for_all_subscribers_and_a_huge_one_not_at_all() {
        let texts = ["a", "b"].map(|it| format!(r#"{{"名":"{it}"}},"#).repeat(5_000));
        let (lists, mut encoder) = (texts.clone().map(Bytes::from), DatagramEncoder::default());
        for number in 0..20 {
            let datagram = encoder.encode(number, &lists[number as usize % 2]).unwrap();
            let push: Value = serde_json::from_reader(GzDecoder::new(&datagram[..])).unwrap();
            assert_eq!(push["lastRefTime"], number);
            assert!(push["data"] == texts[number as usize % 2]);
        }
        let huge = vec![b'x'; limits::NACOS_UDP_LIST_BYTES_MAX + 1];
        assert_eq!(encoder.encode(0, &huge.into()), None);
        assert_eq!(encoder.recent.len(), 2);
    }

    #[test]
    fn only_a_push_ack_is_an_acknowledgement() {
        let reply = br#"{"type":"push-ack","lastRefTime":7,"data":""}"#;
        assert_eq!(decode_acknowledgement(reply), Some(7));
        let as_text = br#"{"type":"push-ack","lastRefTime":"7"}"#;
        assert_eq!(decode_acknowledgement(as_text), Some(7));
        for other in [&b"{}"[..], b"\xff", br#"{"type":"dump-ack","lastRefTime":7}"#] {
            assert_eq!(decode_acknowledgement(other), None);
        }
    }
}
