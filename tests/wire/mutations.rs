//! Runs the fuzz targets' entry points on mutated recordings: a small, deterministic sample of a
//! fuzzing run.

use rollcall_cluster::link::{Handshake, LinkFrame, LinkFrameKind};

use crate::entry_points::{
    bolt_frame, dns_question, grpc_frames, hessian_value, journal_segment, nacos_form,
    nacos_message, node_greeting, push_messages, request_message, some_node,
};
use crate::golden::{Recording, recordings};

const SEED: u64 = 0x5eed_0f0a_1100;
const ROUNDS_PER_RECORDING: usize = 60;

#[test]
fn no_mutation_of_a_frame_panics() {
    mutate(&recordings("bolt", "frames"), |bytes| {
        bolt_frame(bytes);
        // Also try the content on its own. For each possible header length, the class name follows
        // the header and the content follows the class name.
        for head in [20, 22, 24].into_iter().filter(|&head| head < bytes.len()) {
            let class_len = usize::from(u16::from_be_bytes([bytes[head - 8], bytes[head - 7]]));
            if let Some(content) = bytes.get(head + class_len..) {
                request_message(content);
                push_messages(content);
            }
        }
    });
}

#[test]
fn no_mutation_of_a_value_panics() {
    let short: Vec<_> = recordings("hessian", "vectors")
        .into_iter()
        .filter(|vector| vector.bytes.len() < 8_192)
        .collect();
    mutate(&short, |bytes| {
        hessian_value(bytes);
        request_message(bytes);
        push_messages(bytes);
    });
}

#[test]
fn no_mutation_of_what_a_node_says_first_makes_somebody_a_node() {
    let mut hello = Vec::new();
    Handshake::dial(some_node(), None, [9; 32], &mut hello);
    let mut proof = Vec::new();
    let bare = LinkFrame::bare(1, LinkFrameKind::Proof);
    LinkFrame { body: &[1; 32], ..bare }.encode(&mut proof);
    let recordings = [made(&hello), made(&[&hello[..], &proof].concat())];

    mutate(&recordings, node_greeting);
}

#[test]
fn no_mutation_of_a_segment_is_read_as_another_record() {
    let recordings = [
        made(b"\x02\x07\x01a\x01b\x01c"),
        made(b"\x38\0\0\x01\x40\x80\0\xff"),
        made(b"\0\0\0\x01\0\0\x01\x10\xff\xff\xff\x80\x07"),
    ];
    mutate(&recordings, journal_segment);
}

#[test]
fn no_mutation_of_what_a_grpc_client_sends_panics_or_is_answered_with_much() {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        let head = [0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream];
        [&head[..], payload].concat()
    };
    let to = |path: &str| [&[0x83, 0x86, 0x44, path.len() as u8], path.as_bytes()].concat();
    let question = [&[0, 0, 0, 0, 3][..], b"how"].concat();
    let said = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, &[0, 4, 0, 0, 0x40, 0]),
        frame(1, 4, 1, &to("/BiRequestStream/requestBiStream")),
        frame(0, 0, 1, &question),
        frame(1, 4, 3, &to("/Request/request")),
        frame(0, 1, 3, &question),
        // The same path by its HPACK index, in a header block split over two frames.
        frame(1, 0, 5, &[0x83, 0x86]),
        frame(9, 4, 5, &[0xbe]),
        frame(0, 9, 5, &[&[2][..], &question, &[0, 0]].concat()),
        frame(8, 0, 0, &[0, 0, 1, 0]),
        frame(6, 0, 0, &[7; 8]),
        frame(3, 0, 5, &[0; 4]),
    ];
    let from = |at: usize| made(&said[at..].concat());
    let recordings: Vec<_> = (0..said.len()).map(from).collect();

    mutate(&recordings, grpc_frames);
}

#[test]
fn no_mutation_of_a_nacos_message_panics_or_publishes_what_nobody_reads() {
    let instance = r#"{"ip":"::1","port":80,"weight":2.5,"enabled":false,"clusterName":"EAST","metadata":{"a":"b c","weight":"&"}}"#;
    let publishes = [
        (
            "InstanceRequest",
            format!(r#"{{"serviceName":"G@@s","type":"registerInstance","instance":{instance}}}"#),
        ),
        ("BatchInstanceRequest", format!(r#"{{"serviceName":"s","instances":[{instance}]}}"#)),
        (
            "SubscribeServiceRequest",
            r#"{"serviceName":"s","subscribe":true,"clusters":"A,B"}"#.to_owned(),
        ),
        ("ServiceListRequest", r#"{"groupName":"G","pageNo":1,"pageSize":10}"#.to_owned()),
        ("ConnectionSetupRequest", r#"{"labels":{"AppName":"a","source":null}}"#.to_owned()),
        ("NotifySubscriberResponse", r#"{"requestId":"7","resultCode":200}"#.to_owned()),
    ];
    let messages = publishes.map(|(kind, json)| {
        let metadata = field(2, &field(3, kind.as_bytes()));
        made(&[metadata, field(3, &field(2, json.as_bytes()))].concat())
    });
    let forms = [
        format!("serviceName=G@@s&beat={instance}"),
        "serviceName=s&ip=10.0.0.1&port=80&weight=2&enabled=false&metadata=a=b,c=d".to_owned(),
        r#"serviceName=s&ip=[::1]&port=80&clusterName=EAST&metadata={"a":1}"#.to_owned(),
        "bolt://10.0.0.1:12200/path?weight=3&a=%20&%77eight=x".to_owned(),
    ];

    mutate(&messages, nacos_message);
    mutate(&forms.map(|form| made(form.as_bytes())), nacos_form);
}

#[test]
fn no_mutation_of_a_question_panics_or_is_answered_with_much() {
    let question = |name: &[u8], kind: u8, more: &[u8]| {
        let head = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(!more.is_empty())];
        made(&[&head[..], name, &[0, kind, 0, 1], more].concat())
    };
    let extended = [0, 0, 41, 4, 0xd0, 0, 0, 0, 0, 0, 4, 0, 10, 0, 0];
    let recordings = [
        question(b"\x04shop\x08rollcall\0", 1, &[]),
        question(b"\x08a--3ab--\x02_g\x08ROLLcall\0", 33, &extended),
        question(b"\x0c10-0-0-7--ip\x08rollcall\0", 255, &extended),
    ];

    mutate(&recordings, dns_question);
}

/// A length-delimited protobuf field.
fn field(tag: u8, content: &[u8]) -> Vec<u8> {
    let len = [content.len() as u8 | 0x80, (content.len() >> 7) as u8];
    [&[tag << 3 | 2], &len[..], content].concat()
}

pub(crate) fn made(bytes: &[u8]) -> Recording {
    Recording { facts: serde_json::Value::Null, bytes: bytes.to_vec() }
}

pub(crate) fn mutate(recordings: &[Recording], try_out: impl Fn(&[u8])) {
    let mut random = Random(SEED);
    for recording in recordings {
        try_out(&recording.bytes);
        for _ in 0..ROUNDS_PER_RECORDING {
            let other = &recordings[random.below(recordings.len())];
            try_out(&random.mutated(&recording.bytes, &other.bytes));
        }
    }
}

/// SplitMix64, which gives the same sequence for a seed on every platform.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.next() % limit.max(1) as u64) as usize
    }

    /// Applies one to four mutations: set a byte, flip a bit, or cut, duplicate or splice in a
    /// piece of the other recording.
    fn mutated(&mut self, bytes: &[u8], other: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for _ in 0..=self.below(4) {
            let at = self.below(bytes.len() + 1);
            let len = self.below(16).min(bytes.len() - at);
            match self.below(6) {
                0 if at < bytes.len() => bytes[at] = self.next() as u8,
                1 if at < bytes.len() => bytes[at] ^= 1 << self.below(8),
                2 => drop(bytes.drain(at..at + len)),
                3 => bytes.truncate(at),
                4 => {
                    let piece = bytes[at..at + len].to_vec();
                    bytes.splice(at..at, piece);
                }
                _ => {
                    let from = self.below(other.len() + 1);
                    let piece = other[from..(from + len).min(other.len())].to_vec();
                    bytes.splice(at..at, piece);
                }
            }
        }
        bytes
    }
}
