//! Tests of successful handshakes, and of each way to fail one.

use super::super::hello::{Advertised, LinkPurpose, NodeIdentity, ProtocolRange, Roles};
use super::*;
use rollcall_protocol::model::names::NodeId;

const WALL_MS: u64 = 1_800_000_000_000;
const SECRET: &[u8] = b"correct-horse-battery";

fn hello(node: u64) -> Hello {
    Hello {
        identity: NodeIdentity {
            cluster: "prod".into(),
            cluster_id: Some(77),
            generation: 3,
            node: NodeId(node),
            name: format!("n{node}").into(),
            incarnation: node * 100,
            roles: Roles::ALL,
            protocols: ProtocolRange::SUPPORTED,
            advertised: Advertised { links: format!("10.0.0.{node}:9614").into(), clients: None },
        },
        target: DialTarget::Address("10.0.0.2:9614".into()),
        purpose: LinkPurpose::RAFT,
        highest_stamp: 7,
        wall_ms: WALL_MS,
    }
}

fn secret(text: &[u8]) -> Option<Secret> {
    Some(Secret::new(text).expect("long enough"))
}

/// Both sides of a handshake, and the bytes in transit to each.
struct Pair {
    dialler: Handshake,
    dialled: Handshake,
    to_dialled: Vec<u8>,
    to_dialler: Vec<u8>,
}

type Outcome = Result<Option<Peer>, HandshakeError>;

impl Pair {
    fn new(dialler: Hello, dialled: Hello) -> Self {
        Self::with_secrets((dialler, secret(SECRET)), (dialled, secret(SECRET)))
    }

    fn with_secrets(dialler: (Hello, Option<Secret>), dialled: (Hello, Option<Secret>)) -> Self {
        let mut to_dialled = Vec::new();
        Self {
            dialler: Handshake::dial(dialler.0, dialler.1, [1; 32], &mut to_dialled),
            dialled: Handshake::accept(dialled.0, dialled.1, [2; 32]),
            to_dialled,
            to_dialler: Vec::new(),
        }
    }

    /// Delivers bytes until neither side has more to send. `change` sees every delivery.
    fn run(&mut self, mut change: impl FnMut(&mut Vec<u8>)) -> [Outcome; 2] {
        let mut outcomes = [Ok(None), Ok(None)];
        loop {
            let mut to_dialled = std::mem::take(&mut self.to_dialled);
            let mut to_dialler = std::mem::take(&mut self.to_dialler);
            if to_dialled.is_empty() && to_dialler.is_empty() {
                return outcomes;
            }
            deliver(
                &mut self.dialled,
                &mut to_dialled,
                &mut change,
                &mut self.to_dialler,
                &mut outcomes[1],
            );
            deliver(
                &mut self.dialler,
                &mut to_dialler,
                &mut change,
                &mut self.to_dialled,
                &mut outcomes[0],
            );
        }
    }

    fn outcomes(mut self) -> [Outcome; 2] {
        self.run(|_| {})
    }
}

fn deliver(
    side: &mut Handshake,
    bytes: &mut Vec<u8>,
    change: &mut impl FnMut(&mut Vec<u8>),
    out: &mut Vec<u8>,
    outcome: &mut Outcome,
) {
    if bytes.is_empty() || !matches!(outcome, Ok(None)) {
        return;
    }
    change(bytes);
    *outcome = side.receive(WALL_MS, bytes, out).map(|progress| progress.peer);
}

/// Returns one side's refusal and the reason that the other side received.
fn refused([dialler, dialled]: [Outcome; 2]) -> (LinkRefusal, LinkRefusalReason) {
    match (dialler, dialled) {
        (Err(HandshakeError::Refused(refusal)), Err(HandshakeError::RefusedByPeer(reason)))
        | (Err(HandshakeError::RefusedByPeer(reason)), Err(HandshakeError::Refused(refusal))) => {
            (refusal, reason)
        }
        others => panic!("not refused by one side: {others:?}"),
    }
}

fn reason(pair: Pair) -> LinkRefusalReason {
    let (refusal, received) = refused(pair.outcomes());
    assert_eq!(refusal.reason(), received);
    received
}

#[test]
fn two_nodes_of_a_cluster_know_each_other_afterwards() {
    let [dialler, dialled] = Pair::new(hello(1), hello(2)).outcomes();

    let (seen, seen_by) = (dialler.expect("no refusal"), dialled.expect("no refusal"));
    let (seen, seen_by) = (seen.expect("a peer"), seen_by.expect("a peer"));
    assert_eq!(seen.hello.identity, hello(2).identity);
    assert_eq!(seen_by.hello, hello(1));
    assert_eq!((seen.protocol, seen.clock_ahead_ms), (18, None));
    assert_eq!(seen.hello.purpose, LinkPurpose::RAFT);
}

#[test]
fn a_link_runs_at_the_highest_common_protocol() {
    let mut newer = hello(2);
    newer.identity.protocols.highest += 1;

    for pair in [Pair::new(hello(1), newer.clone()), Pair::new(newer, hello(1))] {
        for side in pair.outcomes() {
            let protocol = side.expect("no refusal").expect("a peer").protocol;
            assert_eq!(protocol, ProtocolRange::SUPPORTED.highest);
        }
    }
}

#[test]
fn both_ends_of_a_link_to_an_older_release_name_the_remedy() {
    let mut older = hello(2);
    older.identity.protocols = ProtocolRange { lowest: 16, highest: 17 };

    for side in Pair::new(older, hello(1)).outcomes() {
        let refusal = side.expect_err("no common protocol").to_string();
        assert!(refusal.contains("stop all nodes, and then start the newer release"), "{refusal}");
    }
}

#[test]
fn bytes_may_arrive_one_by_one_and_trailing_bytes_are_left() {
    let mut first = Vec::new();
    let mut dialler = Handshake::dial(hello(1), secret(SECRET), [1; 32], &mut first);
    let mut dialled = Handshake::accept(hello(2), secret(SECRET), [2; 32]);
    let drip = |side: &mut Handshake, bytes: Vec<u8>| {
        let (mut buffer, mut out) = (Vec::new(), Vec::new());
        let mut peer = None;
        for byte in bytes {
            buffer.push(byte);
            let progress = side.receive(WALL_MS, &buffer, &mut out).expect("no refusal");
            buffer.drain(..progress.used);
            peer = peer.or(progress.peer);
        }
        (peer, out, buffer)
    };

    let (_, challenge, _) = drip(&mut dialled, first);
    let (_, proof, _) = drip(&mut dialler, challenge);
    let (_, welcome, _) = drip(&mut dialled, proof);
    let (seen, mut confirm, _) = drip(&mut dialler, welcome);
    let mut request = Vec::new();
    LinkFrame::bare(1, LinkFrameKind::Request).encode(&mut request);
    confirm.extend(&request);
    let mut out = Vec::new();
    let seen_by = dialled.receive(WALL_MS, &confirm, &mut out).expect("no refusal");

    assert!(seen.is_some() && seen_by.peer.is_some() && out.is_empty());
    assert_eq!(confirm[seen_by.used..], request);
}

#[test]
fn secrets_must_be_absent_on_both_sides_or_equal() {
    let none = Pair::with_secrets((hello(1), None), (hello(2), None));
    let theirs = Pair::with_secrets((hello(1), secret(SECRET)), (hello(2), None));
    let ours = Pair::with_secrets((hello(1), None), (hello(2), secret(SECRET)));
    let differing = (hello(1), secret(b"correct-horse-batterY"));
    let differing = Pair::with_secrets(differing, (hello(2), secret(SECRET)));

    assert!(none.outcomes().iter().all(|side| matches!(side, Ok(Some(_)))));
    for pair in [theirs, ours, differing] {
        assert_eq!(reason(pair), LinkRefusalReason::Secret);
    }
}

#[test]
fn a_side_that_cannot_prove_itself_learns_no_name_and_no_address() {
    let mut pair = Pair::with_secrets((hello(1), None), (hello(2), secret(SECRET)));
    let mut received = Vec::new();
    let _ = pair.run(|bytes| received.extend_from_slice(bytes));

    let contains = |name: &[u8]| received.windows(name.len()).any(|window| window == name);
    assert!(contains(b"10.0.0.1:9614"), "the dialler says who it is");
    assert!(!contains(b"n2") && !received[..].ends_with(b"10.0.0.2:9614"));
}

#[test]
fn each_invalid_peer_is_refused_with_its_reason() {
    let changed = |change: fn(&mut Hello)| {
        let mut dialler = hello(1);
        change(&mut dialler);
        reason(Pair::new(dialler, hello(2)))
    };
    let target = |node, incarnation| DialTarget::Node { node: NodeId(node), incarnation };

    let newer = ProtocolRange { lowest: ProtocolRange::SUPPORTED.highest + 1, highest: u8::MAX };
    assert_eq!(changed(|one| one.identity.cluster = "test".into()), LinkRefusalReason::Cluster);
    assert_eq!(changed(|one| one.identity.cluster_id = Some(78)), LinkRefusalReason::Cluster);
    assert_eq!(changed(|one| one.identity.generation = 2), LinkRefusalReason::Cluster);
    assert_eq!(changed(|one| one.identity.node = NodeId(2)), LinkRefusalReason::DuplicateNodeId);
    assert_eq!(changed(|one| one.wall_ms += 600_001), LinkRefusalReason::Clock);
    assert_eq!(changed(|one| one.wall_ms -= 600_001), LinkRefusalReason::Clock);
    for (target, is_refused) in [
        (target(2, None), false),
        (target(2, Some(200)), false),
        (target(2, Some(199)), true),
        (target(3, None), true),
    ] {
        let dialler = Hello { target: target.clone(), ..hello(1) };
        let outcomes = Pair::new(dialler, hello(2)).outcomes();
        assert_eq!(outcomes[0].is_err(), is_refused, "{target}");
    }
    let mut dialler = hello(1);
    dialler.identity.protocols = newer;
    assert_eq!(reason(Pair::new(dialler, hello(2))), LinkRefusalReason::Version);
    assert_eq!(reason(Pair::new(hello(2), hello(2))), LinkRefusalReason::SelfConnection);
}

#[test]
fn a_meta_node_of_an_earlier_generation_is_refused_and_learns_it_when_it_is_dialled() {
    let mut early = hello(2);
    early.identity.generation = 2;

    let [_, dialled] = Pair::new(early.clone(), hello(1)).outcomes();
    let refusal = LinkRefusal::OldGeneration { theirs: 2, ours: 3 };
    assert_eq!(dialled, Err(HandshakeError::Refused(refusal)));

    let [dialler, dialled] = Pair::new(hello(1), early.clone()).outcomes();
    let refusal = LinkRefusal::LaterGeneration { theirs: 3, ours: 2 };
    assert_eq!(dialled, Err(HandshakeError::Refused(refusal)));
    assert_eq!(dialler, Err(HandshakeError::RefusedByPeer(LinkRefusalReason::Cluster)));

    early.identity.roles.meta = false;
    let outcomes = Pair::new(hello(1), early).outcomes();
    assert!(outcomes.iter().all(|side| matches!(side, Ok(Some(_)))));
}

#[test]
fn a_node_without_a_cluster_id_is_accepted() {
    let mut fresh = hello(1);
    fresh.identity.cluster_id = None;
    fresh.identity.generation = 0;

    let outcomes = Pair::new(fresh, hello(2)).outcomes();

    assert!(outcomes.iter().all(|side| matches!(side, Ok(Some(_)))));
}

#[test]
fn a_clock_skew_of_seconds_is_reported() {
    let early = Hello { wall_ms: WALL_MS - 1_001, ..hello(1) };

    let [_, dialled] = Pair::new(early, hello(2)).outcomes();

    let peer = dialled.expect("no refusal").expect("a peer");
    assert_eq!(peer.clock_ahead_ms, Some(-1_001));
}

#[test]
fn a_replayed_handshake_fails() {
    let mut transcript = Vec::new();
    let recorded = Pair::new(hello(1), hello(2)).run(|bytes| transcript.push(bytes.clone()));
    assert!(recorded.iter().all(|side| matches!(side, Ok(Some(_)))));
    let [first, _challenge, proof, _welcome, confirm] = &transcript[..] else {
        panic!("{} deliveries", transcript.len());
    };

    let mut dialled = Handshake::accept(hello(2), secret(SECRET), [3; 32]);
    let mut out = Vec::new();
    dialled.receive(WALL_MS, first, &mut out).expect("a hello is no proof");
    let replayed = [&proof[..], confirm].concat();
    let replayed = dialled.receive(WALL_MS, &replayed, &mut out);

    let refusal = LinkRefusal::Secret(SecretMismatch::Differs);
    assert_eq!(replayed, Err(HandshakeError::Refused(refusal)));
}

#[test]
fn every_truncation_waits_and_every_flipped_bit_on_the_way_fails_or_waits() {
    let mut lengths = Vec::new();
    let _ = Pair::new(hello(1), hello(2)).run(|bytes| lengths.push(bytes.len()));

    for (delivery, length) in lengths.into_iter().enumerate() {
        for bit in 0..length * 8 {
            let mut number = 0;
            let outcomes = Pair::new(hello(1), hello(2)).run(|bytes| {
                if number == delivery {
                    bytes[bit / 8] ^= 1 << (bit % 8);
                }
                number += 1;
            });
            let both = outcomes.iter().all(|side| matches!(side, Ok(Some(_))));
            assert!(!both, "delivery {delivery}, bit {bit}: {outcomes:?}");
        }
        for prefix in 0..length {
            let mut number = 0;
            let outcomes = Pair::new(hello(1), hello(2)).run(|bytes| {
                if number == delivery {
                    bytes.truncate(prefix);
                }
                number += 1;
            });
            assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
            assert!(outcomes.iter().any(|side| side == &Ok(None)));
        }
    }
}

#[test]
fn tampering_is_detected_despite_a_valid_checksum() {
    // The checksum detects corruption; the proofs detect a man in the middle.
    for delivery in 0..5 {
        let mut number = 0;
        let outcomes = Pair::new(hello(1), hello(2)).run(|bytes| {
            if number == delivery {
                let (seen, _) = decode(bytes, LINK_HELLO_BYTES_MAX).expect("sound").expect("whole");
                let mut body = seen.body.to_vec();
                *body.last_mut().expect("a body") ^= 1;
                let mut forged = Vec::new();
                LinkFrame { body: &body, ..seen }.encode(&mut forged);
                *bytes = forged;
            }
            number += 1;
        });
        let both = outcomes.iter().all(|side| matches!(side, Ok(Some(_))));
        assert!(!both, "delivery {delivery}: {outcomes:?}");
    }
}

#[test]
fn garbage_and_unexpected_frames_get_no_response() {
    let mut magic = Vec::new();
    frame(LinkFrameKind::Hello, &[0; 200]).encode(&mut magic);
    let mut early = Vec::new();
    frame(LinkFrameKind::Proof, &[0; 32]).encode(&mut early);
    let http = b"GET / HTTP/1.1\r\nHost: n2\r\n\r\n".to_vec();
    let mut long = vec![0; 20];
    long[..4].copy_from_slice(&(LINK_HELLO_BYTES_MAX as u32 + 1).to_le_bytes());

    for bytes in [magic, early, http, long] {
        let mut dialled = Handshake::accept(hello(2), secret(SECRET), [2; 32]);
        let mut out = Vec::new();
        let failed = dialled.receive(WALL_MS, &bytes, &mut out).expect_err("rubbish");
        assert!(matches!(failed, HandshakeError::Refused(LinkRefusal::Protocol(_))), "{failed}");
        assert!(out.is_empty(), "{out:?}");
    }
}

#[test]
fn dialling_an_overlong_address_fails_the_handshake() {
    let target = DialTarget::Address("x".repeat(LINK_HELLO_BYTES_MAX).into());
    assert_eq!(DialTarget::decode(&target.encode()).as_ref(), Some(&target));

    let [_, dialled] = Pair::new(Hello { target, ..hello(1) }, hello(2)).outcomes();

    assert!(matches!(
        dialled,
        Err(HandshakeError::Refused(LinkRefusal::Protocol(LinkFrameError::TooLong { .. })))
    ));
}
