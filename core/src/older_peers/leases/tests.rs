//! Compares the translation with messages that the encoder of release 0.7.0 has written.

use rollcall_protocol::model::names::{CoreId, DataInfoId, NodeCore, NodeId};
use rollcall_protocol::refusal::RefusalKind;

use super::*;
use crate::access::tests::{guard, key};
use crate::leases::LeaseAction;

const OLD_PROTOCOLS: [u8; 2] = [10, 11];
const STAMP: u64 = 1_800_000_000_000;
const SILENCE: Duration = Duration::from_millis(2_500);
const ARRIVED_MS: u64 = STAMP + 2_510;

const WRITE: &str = "010207000000000a000007fb88130301fd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f5550046563686ffd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f55500000036f6e65001e00fb1027fd00505c18a30100000000";
const WRITE_WITH_LOGIN: &str = "010207000000000a000007fb88130301fd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f5550046563686ffd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f55500000036f6e65001e00fb1027fd00505c18a3010000000001610101";
const RESENT_END: &str = "010207000000000a000007fb88130301fd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f5550046563686ffd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f55500002fd00505c18a30100000100";
const RENEWED: &str = "0102070101fb8813";
const REFUSED: &str = "01020702060772656675736564";
const OFFER: &str = "0102070301fd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f5550046563686f00fd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f5550000000000a000007fb881303036f6e65001e00fb1027fd00505c18a301000002fc0065cd1d";
const OFFER_WITH_LOGIN: &str = "0102070301fd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f5550046563686f00fd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f5550000000000a000007fb881303036f6e65001e00fb1027fd00505c18a301000002fc0065cd1d01610101";
const FINAL_OFFER: &str = "0102070301fd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f5550046563686f00fd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f5550000000000a000007fb881303036f6e65001e00fb1027fd00505c18a301000002fc0165cd1d";
const OUTDATED_OFFER: &str = "0102070301fd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f5550046563686f00fd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f5550000000000a000007fb881303036f6e65001e00fb1027fd40285318a301000002fc0065cd1d";
const RIVAL_OFFER: &str = "0102070301fd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f5550046563686f00fd22a79dc298d16ab10473686f701344454641554c545f494e5354414e43455f49440d44454641554c545f47524f5550000000000a000007fb8813030374776f001e00fb1027fd00505c18a301000002fc0065cd1d";
const PUBLISHED: &str = "0102070400";
const STORED: &str = "0102070401";
const ENDED: &str = "0102070402fd00505c18a3010000";
const DECLINED: &str = "0102070403";

fn bytes_of(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn message(content: LeaseContent) -> LeaseMessage {
    let from = NodeCore { node: NodeId(1), core: CoreId(2) };
    LeaseMessage { call: CallId { from, number: 7 }, content }
}

fn caller() -> Caller {
    Caller::new(None, ([10, 0, 0, 7], 5_000).into(), Protocol::V1)
}

fn shop() -> DataInfoId {
    DataInfoId::new("shop", "", "")
}

fn deregistration() -> LeaseRequest {
    LeaseRequest::end_provider(shop(), "echo")
}

fn write() -> LeaseWrite {
    let request = LeaseRequest::put_provider(shop(), "echo", "one", Duration::from_secs(30));
    LeaseWrite { caller: caller(), request, stamp: STAMP, is_resent: false, is_for_home: false }
}

fn offer() -> LeaseOffer {
    let LeaseAction::Put(terms) = write().request.action else {
        panic!("no registration");
    };
    LeaseOffer {
        key: LeaseKey::ended_by(&deregistration(), &caller()).unwrap(),
        holder: caller(),
        terms,
        stamp: STAMP,
        silence: SILENCE,
        is_deadline_final: false,
        is_outdated: false,
        rival_text: None,
        text_age: SILENCE,
    }
}

/// The messages that both forms can express, with their older bytes.
fn samples() -> Vec<(LeaseMessage, Vec<u8>)> {
    let with_login = Caller { login: Some(Principal::key("a", 1).into()), ..caller() };
    let resent_end = LeaseWrite { request: deregistration(), is_resent: true, ..write() };
    let silence = SILENCE + Duration::from_nanos(1);
    let samples = [
        (LeaseContent::Write(write()), WRITE),
        (
            LeaseContent::Write(LeaseWrite { caller: with_login.clone(), ..write() }),
            WRITE_WITH_LOGIN,
        ),
        (LeaseContent::Write(resent_end), RESENT_END),
        (LeaseContent::Written(LeaseReply::Renewed { interval_ms: 5_000 }), RENEWED),
        (LeaseContent::Refused(Refusal::new(RefusalKind::Unavailable, "refused")), REFUSED),
        (LeaseContent::Offer(offer()), OFFER),
        (LeaseContent::Offer(LeaseOffer { holder: with_login, ..offer() }), OFFER_WITH_LOGIN),
        (
            LeaseContent::Offer(LeaseOffer {
                is_deadline_final: true,
                silence,
                text_age: silence,
                ..offer()
            }),
            FINAL_OFFER,
        ),
        (LeaseContent::Offer(LeaseOffer { is_outdated: true, ..offer() }), OUTDATED_OFFER),
        (LeaseContent::Offered(OfferOutcome::Published), PUBLISHED),
        (LeaseContent::Offered(OfferOutcome::Stored), STORED),
        (LeaseContent::Offered(OfferOutcome::Declined), DECLINED),
        (LeaseContent::Outranked(STAMP), ENDED),
    ];
    samples.into_iter().map(|(content, hex)| (message(content), bytes_of(hex))).collect()
}

fn encode_offer(offer: LeaseOffer, protocol: u8) -> Vec<u8> {
    encode(&message(LeaseContent::Offer(offer)), protocol)
}

fn decode_offer(bytes: &[u8], protocol: u8, wall_ms: u64) -> LeaseOffer {
    match decode(bytes, protocol, wall_ms).unwrap().content {
        LeaseContent::Offer(offer) => offer,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_older_peer_gets_the_bytes_of_its_release() {
    for protocol in OLD_PROTOCOLS {
        for (message, bytes) in samples() {
            assert_eq!(encode(&message, protocol), bytes, "{message:?}");
        }
    }
}

#[test]
fn the_bytes_of_an_older_peer_become_typed_messages() {
    for protocol in OLD_PROTOCOLS {
        for (message, bytes) in samples() {
            let decoded = decode(&bytes, protocol, ARRIVED_MS).unwrap();

            assert_eq!(decoded.encode(), message.encode(), "{decoded:?} is not {message:?}");
        }
    }
}

#[test]
fn an_older_peer_gets_the_rival_text_in_place_of_the_text() {
    let disputed = LeaseOffer { rival_text: Some("two".into()), ..offer() };

    assert_eq!(encode_offer(disputed, 10), bytes_of(RIVAL_OFFER));
}

#[test]
fn protocol_12_carries_every_message_without_an_age() {
    for (message, _) in samples() {
        let decoded = decode(&encode(&message, 12), 12, ARRIVED_MS).unwrap();

        assert_eq!(decoded.encode(), message.encode(), "{decoded:?} is not {message:?}");
    }
}

#[test]
fn an_older_peer_gets_no_age_of_a_text() {
    let aged = LeaseOffer { text_age: 2 * SILENCE, ..offer() };
    let contested = message(LeaseContent::Contested(OfferOutcome::Stored, aged.text_version()));
    for protocol in 10..TEXT_AGE_PROTOCOL {
        let bytes = encode_offer(aged.clone(), protocol);

        assert_eq!(decode_offer(&bytes, protocol, ARRIVED_MS).text_age, SILENCE);
        assert_eq!(encode(&contested, protocol), bytes_of(STORED));
    }
}

#[test]
fn only_the_flag_makes_a_deadline_final() {
    for protocol in [10, TYPED_PROTOCOL] {
        for (nanos, is_deadline_final) in [(0, true), (1, false), (999_999, true), (2, false)] {
            let silence = SILENCE + Duration::from_nanos(nanos);
            let bytes =
                encode_offer(LeaseOffer { silence, is_deadline_final, ..offer() }, protocol);

            let decoded = decode_offer(&bytes, protocol, ARRIVED_MS);

            assert_eq!(decoded.is_deadline_final, is_deadline_final);
            assert_eq!(decoded.silence.as_millis(), SILENCE.as_millis());
        }
    }
}

#[test]
fn only_the_offer_of_an_older_peer_is_outdated_by_its_age() {
    for (protocol, transit_ms, is_outdated) in
        [(10, 300_000, false), (10, 300_001, true), (TYPED_PROTOCOL, 900_000, false)]
    {
        let bytes = encode_offer(offer(), protocol);

        let decoded = decode_offer(&bytes, protocol, STAMP + 2_500 + transit_ms);

        let stamp = if is_outdated { STAMP + BACKDATING_MS } else { STAMP };
        assert_eq!((decoded.is_outdated, decoded.stamp), (is_outdated, stamp));
    }
}

#[test]
fn a_truncated_message_and_a_response_with_a_login_are_malformed() {
    for bytes in [WRITE, OFFER, ENDED].map(bytes_of) {
        assert!((0..bytes.len()).all(|length| decode(&bytes[..length], 10, ARRIVED_MS).is_none()));
    }
    let login = &WRITE_WITH_LOGIN[WRITE.len()..];

    assert!(decode(&bytes_of(&format!("{STORED}{login}")), 10, ARRIVED_MS).is_none());
}

#[test]
fn a_lease_from_a_link_without_proofs_rests_on_the_current_secret_of_its_key() {
    let guard = guard(&[("a", key(&["*"], &[], 7))]);
    let principal = Some(Principal::key("a", 7).with_proof(Proof::Secret(5)));
    let sent = LeaseOffer { holder: Caller { principal, ..caller() }, ..offer() };

    let proofs = [PROOF_PROTOCOL - 1, PROOF_PROTOCOL].map(|protocol| {
        let mut message =
            decode(&encode_offer(sent.clone(), protocol), protocol, ARRIVED_MS).unwrap();
        assume_proofs(&mut message, protocol, guard.keys());
        message.caller_mut().unwrap().proofs()[0]
    });

    assert_eq!(proofs, [Proof::Secret(7), Proof::Secret(5)]);
}
