//! Compares the translation with frames that the encoder and the message code of release 0.7.0 have written.

use rollcall_cluster::digest::ClaimDigest;
use rollcall_cluster::exchange::OwnerLimit;
use rollcall_cluster::peer_message::{PeerDecoder, PeerEncoder};
use rollcall_cluster::slots::{Epoch, Slot, TableVersion};
use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId, Incarnation, RegisterId};
use rollcall_protocol::model::publisher::Publisher;

use super::*;

const DEREGISTERED: &str = "01190000030400000173010170020a06";
const REPLACED: &str = "01190000030400000173010170000a06";
const LEASE_FOUND: &str = "01190000030400000173010170020001";
const GONE: &str = "01190000030400000173010170020000";
const SUPERSEDED: &str = "0139000003040000017301017006fdfffffffffffffffffdbb87a74ad8430000";
const PARTIAL_PUT: &str = "02cb060000730e86808080086f0673616d706c6581000000000000000001000000000000\
    000001808080800802a00f0a000001ac047a6f6e65a103617070010202086f910178";
const DONE_ALL_LISTED: &str = "030e8680f8d70c";
const DONE: &str = "030e8680808008";
const DONE_REMOVED: &str = "012100000300fd03000040070000000100020a06";
const DONE_NO_ROOM: &str = "011d00000300fd0300004007000000010102";

const CLAIM: Precedence = Precedence { version: 1, timestamp: 5, stamp: 6 };
const TOKEN: Token = Token(0x7_4000_0003);

fn service() -> DataInfoId {
    DataInfoId::new("s", "", "")
}

fn instance() -> Arc<Publisher> {
    let mut instance = Publisher::sample(&["x"]);
    let (slot, generation) = (ConnectId::FIRST_GATEWAY_SLOT, ConnectId::GRPC_GENERATION_BIT);
    instance.holder.connect_id = ConnectId { core: CoreId(0), slot, generation };
    Arc::new(instance)
}

fn batch() -> PeerPayload {
    let batch = Box::new(Batch {
        holder: instance().holder,
        stored: vec![instance()],
        reserved: Vec::new(),
        dropped: Vec::new(),
        keeps_others: false,
    });
    PeerPayload::ToData(ToData::Batch { data_info_id: service(), token: TOKEN, batch })
}

fn batch_done(token: Token, verdict: BatchVerdict) -> PeerPayload {
    let verdict = Box::new(verdict);
    PeerPayload::ToSession(ToSession::BatchDone { data_info_id: service(), token, verdict })
}

fn report(event: ClaimEvent) -> PeerPayload {
    PeerPayload::ToSession(ToSession::report(service(), RegisterId::new("p"), event))
}

fn message(content: PeerPayload) -> PeerMessage {
    let (table_version, epoch) = (TableVersion::default(), Epoch::default());
    PeerMessage { incarnation: Incarnation(0), table_version, epoch, slot: Slot(0), content }
}

/// The frame that an older peer gets, in hexadecimal.
fn sent(content: PeerPayload) -> String {
    let (mut message, mut frame) = (message(content), Vec::new());
    assert!(is_typed(&message));
    assert_eq!(translate_sent(&mut message), None);
    PeerEncoder::default().encode(&message, &mut frame);
    frame.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn received(hex: &str) -> PeerPayload {
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    let (frame, mut messages) = (Vec::from_iter((0..hex.len()).step_by(2).map(byte)), Vec::new());
    PeerDecoder::default().decode(&frame, |message| messages.push(message)).unwrap();
    translate_received(&mut messages[0]);
    messages.remove(0).content
}

#[test]
fn a_report_is_a_deregistration_with_a_special_precedence() {
    let events = [
        (ClaimEvent::Replaced(CLAIM), REPLACED),
        (ClaimEvent::LeaseFound, LEASE_FOUND),
        (ClaimEvent::Gone, GONE),
    ];
    for (event, frame) in events {
        assert_eq!(sent(report(event)), frame);
        assert_eq!(received(frame), report(event));
    }
    let superseded = report(ClaimEvent::Superseded { version: 3 });
    assert_eq!(received(SUPERSEDED), superseded);
    assert_eq!(received(&sent(superseded.clone())), superseded);
}

#[test]
fn a_plain_deregistration_stays_as_it_is() {
    let (data_info_id, register_id) = (service(), RegisterId::new("p"));
    let plain = ToSession::Deregistered { data_info_id, register_id, precedence: CLAIM };

    assert_eq!(received(DEREGISTERED), PeerPayload::ToSession(plain));
}

#[test]
fn a_partial_put_is_a_batch_of_one_instance() {
    let listed = Some(ClaimDigest::from_iter([&*instance()]));
    let hidden = vec![(instance().register_id.clone(), CLAIM)];
    let verdicts = [
        (BatchVerdict::Accepted { hidden: Vec::new(), listed }, DONE_ALL_LISTED),
        (BatchVerdict::Accepted { hidden: Vec::new(), listed: None }, DONE),
        (BatchVerdict::Accepted { hidden, listed: None }, DONE_REMOVED),
        (BatchVerdict::Refused(OwnerLimit::Zones), DONE_NO_ROOM),
    ];

    assert_eq!(received(PARTIAL_PUT), batch());
    for (verdict, frame) in verdicts {
        assert_eq!(sent(batch_done(TOKEN, verdict)), frame);
    }
}

#[test]
fn the_checksum_never_changes_the_index_of_a_token() {
    let (token, listed) = (Token(PARTIAL | 0x1_0000), Some(ClaimDigest::from_iter([&*instance()])));
    let verdict = BatchVerdict::Accepted { hidden: Vec::new(), listed };

    assert_eq!(done(token, &verdict), ToSession::Done { token, refused: None });
}

#[test]
fn a_batch_for_an_older_owner_is_answered_without_it() {
    let response = message(batch_done(TOKEN, BatchVerdict::Unsupported));

    assert_eq!(translate_sent(&mut message(batch())), Some(response));
}
