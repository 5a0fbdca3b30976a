//! The entry points shared by the fuzz targets and the mutation tests. No input may cause a panic,
//! and anything that decodes must survive a round trip.

mod choices;
pub mod dns;
mod form;
pub mod hpack;
pub mod http2;
pub mod sql;

use rollcall_cluster::link::{
    Advertised, DialTarget, Handshake, Hello, LinkPurpose, NodeIdentity, ProtocolRange, Roles,
    Secret,
};
use rollcall_core::data::journal::record::{self, BatchEncoder, JournalEntry, Record};
use rollcall_core::data::journal::segment::{
    ExpectedSegment, Scanned, Scanner, SegmentHeader, SegmentWriter,
};
use rollcall_protocol::bolt::{self, Decoded, Head};
use rollcall_protocol::encoding::hessian::Value;
use rollcall_protocol::model::names::{DataInfoId, Interner, NodeId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::request::{self, NacosCall, NacosStreamMessage};
use rollcall_protocol::nacos::{Instance, datagram};
use rollcall_protocol::sofa::{
    PublisherRegister, PushResult, ReceivedConfigData, ReceivedData, RegisterResponse, Request,
    SyncConfigResponse, acknowledgement, cancel_address_request, configurator_register,
    publisher_register, subscriber_register, sync_config_request,
};
use rollcall_protocol::support::tables::Seed;

pub use dns::dns_question;
pub use form::nacos_form;
pub use http2::grpc_frames;

/// Decodes a stream of Bolt frames.
pub fn bolt_frame(bytes: &[u8]) {
    let mut rest = bytes;
    while !rest.is_empty() {
        match bolt::decode(rest) {
            Ok(Decoded::Frame { frame, len }) => {
                write_again(&frame);
                let _answered = Request::of(&frame).map_err(|error| error.consequence());
                let _delivered = acknowledgement(&frame);
                rest = &rest[len..];
            }
            Ok(Decoded::Incomplete { needed }) => {
                assert!(needed > rest.len(), "a frame that needs no more is complete");
                return;
            }
            Err(error) => {
                let _closed = error.consequence();
                return;
            }
        }
    }
}

fn write_again(frame: &bolt::Frame<'_>) {
    let Ok(class) = std::str::from_utf8(frame.class) else {
        return;
    };
    let head = Head {
        protocol: frame.protocol,
        kind: frame.kind,
        codec: frame.codec,
        request_id: frame.request_id,
        class,
    };
    let mut out = Vec::new();
    head.write(&mut out, |out| out.extend_from_slice(frame.content));
    let written = bolt::Frame { header: &[], ..*frame };
    assert_eq!(bolt::decode(&out), Ok(Decoded::Frame { frame: written, len: out.len() }));
}

/// Decodes one Hessian body.
pub fn hessian_value(bytes: &[u8]) {
    let Ok(value) = Value::decode(bytes) else {
        return;
    };
    let written = encoded(&value);
    // The encoder keeps one definition per class name, so a body with two definitions of one name
    // may not decode again.
    if let Ok(again) = Value::decode(&written) {
        let _twice = encoded(&again);
    }
}

fn encoded(value: &Value<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    value.encode(&mut out);
    out
}

/// Decodes the bytes as the content of each request class.
pub fn request_message(bytes: &[u8]) {
    for class in [
        publisher_register::CLASS,
        subscriber_register::CLASS,
        configurator_register::CLASS,
        sync_config_request::CLASS,
        cancel_address_request::CLASS,
    ] {
        match Request::decode(class.as_bytes(), bytes) {
            Ok(Request::PublisherRegister(register)) => publish_again(&register),
            Ok(_) => {}
            Err(error) => drop((error.consequence(), error.to_string())),
        }
    }
}

fn publish_again(register: &PublisherRegister<'_>) {
    assert_eq!(register.boxes.texts().count(), register.boxes.count(), "all that was kept is text");
    let mut out = Vec::new();
    register.encode(&mut out);
    let again = PublisherRegister::decode(&out).expect("what was written can be read");
    if register.base.event_type.as_str() != "UNREGISTER" {
        assert_eq!(again.boxes, register.boxes);
    }
}

/// Decodes the bytes as each message that a client receives.
pub fn push_messages(bytes: &[u8]) {
    if let Ok(push) = ReceivedData::decode(bytes) {
        let texts: usize = push.data.iter().map(|(_, boxes)| boxes.texts().count()).sum();
        let boxes: usize = push.data.iter().map(|(_, boxes)| boxes.count()).sum();
        assert_eq!(texts, boxes, "all that was kept is text");
    }
    let _config = ReceivedConfigData::decode(bytes);
    let _response = RegisterResponse::decode(bytes);
    let _sync = SyncConfigResponse::decode(bytes);
    let _result = PushResult::decode(bytes);
}

/// Decodes a message or a datagram from a Nacos client.
pub fn nacos_message(bytes: &[u8]) {
    match NacosCall::decode(bytes) {
        Ok(NacosCall { request: request::NacosRequest::Publish { instances, .. }, .. }) => {
            instances.iter().for_each(publish_instance)
        }
        Ok(_) => {}
        Err(error) => drop((error.code(), error.to_string())),
    }
    let _said = NacosStreamMessage::decode(bytes);
    let _taken = datagram::decode_acknowledgement(bytes);
}

/// Asserts that the published form of an instance parses back to the same instance.
fn publish_instance(instance: &Instance) {
    let text = instance.to_string();
    assert_eq!(Instance::parse(&text).as_ref(), Some(instance), "{text}");
}

/// Feeds the bytes to a node's handshake as if they came from a peer.
pub fn node_greeting(bytes: &[u8]) {
    let secret = Secret::new(b"that nobody can guess").expect("long enough");
    let mut handshake = Handshake::accept(some_node(), Some(secret), [7; 32]);
    let (mut rest, mut out) = (bytes, Vec::new());
    // Split the input in two, as TCP may.
    for end in [bytes.len() / 2, bytes.len()] {
        let came = bytes.len() - rest.len();
        match handshake.receive(1, &rest[..end - came], &mut out) {
            Ok(progress) => {
                assert!(progress.peer.is_none(), "somebody who knows no secret");
                rest = &rest[progress.used..];
            }
            Err(failed) => return drop(failed.to_string()),
        }
    }
}

/// The handshake greeting of a sample node.
pub fn some_node() -> Hello {
    let identity = NodeIdentity {
        cluster: "prod".into(),
        cluster_id: None,
        generation: 0,
        node: NodeId(1),
        name: "n1".into(),
        incarnation: 1,
        roles: Roles::ALL,
        protocols: ProtocolRange::SUPPORTED,
        advertised: Advertised::default(),
    };
    Hello {
        identity,
        target: DialTarget::Address("".into()),
        purpose: LinkPurpose::PRESENCE,
        highest_stamp: 0,
        wall_ms: 1,
    }
}

/// Decodes the bytes as journal records. Also interprets them as offsets and bit masks with which
/// to damage a valid segment.
pub fn journal_segment(bytes: &[u8]) {
    let _malformed = record::read(bytes, |record| write_record_again(&record));
    let (sound, header) = segment();
    let mut damaged = sound.clone();
    let (edits, rest) = bytes.as_chunks::<4>();
    for &[low, middle, high, change] in edits {
        let at = u32::from_le_bytes([low, middle, high, 0]) as usize;
        damaged[at % sound.len()] ^= change;
    }
    damaged.truncate(sound.len() - rest.iter().map(|&cut| usize::from(cut)).sum::<usize>());
    let written = records(&sound, &header);
    let read = records(&damaged, &header);
    assert!(read.iter().all(|record| written.contains(record)), "a record that was never written");
    let _nothing_but_an_error = records(bytes, &header);
}

/// Asserts that a decoded record can be encoded and decodes to the same record.
fn write_record_again(record: &Record<'_>) {
    let mut names = Interner::new(Seed(1));
    match *record {
        Record::Put { version, service, publisher } => {
            let service = service.to_data_info_id(&mut names);
            let publisher = publisher.to_publisher(&mut names);
            write_entry(&JournalEntry::put(&service, &publisher, version));
        }
        Record::Removed { version, service, register_id } => {
            let service = service.to_data_info_id(&mut names);
            let register_id = register_id.to_register_id();
            write_entry(&JournalEntry::removed(&service, &register_id, version));
        }
        Record::Empty { version, service } => {
            let service = service.to_data_info_id(&mut names);
            write_entry(&JournalEntry::empty(&service, version));
        }
        Record::VersionLimit { version } => write_entry(&JournalEntry::VersionLimit { version }),
        Record::Sealed => write_entry(&JournalEntry::Sealed),
        Record::LeaseDate { slot_start, known } => {
            write_entry(&JournalEntry::LeaseDate { slot_start, known });
        }
    }
}

fn write_entry(entry: &JournalEntry<'_>) {
    let mut batch = vec![1];
    entry.encode(&mut BatchEncoder::default(), &mut batch);
    let mut found = 0;
    let read = record::read(&batch, |record| {
        assert_eq!(record, entry.to_record());
        found += 1;
    });
    assert_eq!((read, found), (Ok(()), 1));
}

fn segment() -> (Vec<u8>, SegmentHeader) {
    let header = SegmentHeader { cluster: 1, shard: 2, segment: 3, salt: 4, boot_id: [5; 16] };
    let mut bytes = Vec::new();
    let mut writer = SegmentWriter::new(&header, &mut bytes);
    let longest = "x".repeat(70_000);
    for (number, len) in [10, 33_000, 0, 70_000, 1].into_iter().cycle().take(20).enumerate() {
        let service = DataInfoId::new(&longest[..len], "", "");
        let version = DatumVersion::new(number as u64);
        writer.append(&JournalEntry::empty(&service, version), &mut bytes);
    }
    writer.append(&JournalEntry::Sealed, &mut bytes);
    writer.close(&mut bytes);
    (bytes, header)
}

/// All records found in a segment, with their offsets.
fn records(segment: &[u8], header: &SegmentHeader) -> Vec<(u64, String)> {
    let mut records = Vec::new();
    let mut scanner = Scanner::new(ExpectedSegment {
        cluster: Some(header.cluster),
        shard: header.shard,
        segment: header.segment,
        salt: Some(header.salt),
    });
    let scanned = scanner.scan(segment, |found| {
        if let Scanned::Record { offset, record } = found {
            records.push((offset, format!("{record:?}")));
        }
    });
    if scanned.is_ok() {
        let _tail = scanner.finish();
    }
    records
}
