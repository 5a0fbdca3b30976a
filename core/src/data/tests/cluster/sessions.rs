//! Tests of how owners handle resyncs, digests and lost sessions.

use rollcall_cluster::exchange::ClaimEvent;
use rollcall_protocol::model::lifetime::{Lifetime, Registered};
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::model::publisher::Precedence;
use rollcall_protocol::model::tombstones::Tombstones;
use rollcall_protocol::support::budget::RemovalAllowance;

use super::*;

/// The range of all slots.
const EVERY: [Slot; 2] = [Slot(0), Slot(1)];

#[test]
fn a_resync_removes_missing_claims_and_those_of_a_dead_session_get_a_grace_period() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "closed", 1);
    nodes.put(A, A, "dead", 1);
    nodes.deliver();

    nodes.a_is_down(&[B, C]);
    nodes.resync(B, Vec::new());
    nodes.resync(C, Vec::new());
    nodes.deliver();
    assert_eq!(nodes.stored(B), ["dead"]);

    nodes.handle(B, Event::PauseGraces(true));
    nodes.now.monotonic = nodes.now.monotonic + limits::GRACE;
    nodes.deliver();
    assert_eq!(nodes.stored(B), ["dead"], "operators want it to stay");

    nodes.handle(B, Event::PauseGraces(false));
    nodes.deliver();
    assert!(nodes.stored(B).is_empty());
}

#[test]
fn overload_extends_the_grace_period_of_a_lost_session_up_to_a_limit() {
    for (overload_s, expiry_s) in [(100, 130), (610, 615)] {
        let mut nodes = TestDataNodes::new();
        nodes.put(C, A, "p", 1);
        nodes.deliver();
        nodes.incarnations.retain(|(node, _)| *node != C);
        nodes.commit(&ALL, |_| {});

        let lost_at = nodes.now.monotonic;
        nodes.data_mut(A).set_obstacle(lost_at, true);

        for (seconds, listed) in [(overload_s, 1), (expiry_s - 1, 1), (expiry_s, 0)] {
            let now = lost_at + Duration::from_secs(seconds);
            nodes.now.monotonic = now;
            nodes.deliver();
            assert_eq!(nodes.stored(A).len(), listed);
            nodes.data_mut(A).set_obstacle(now, false);
        }
    }
}

#[test]
fn the_configured_grace_period_applies_at_an_owner_and_at_its_successor() {
    for (grace, owner) in [(1, A), (90, A), (1, B), (90, B)] {
        let grace = Duration::from_secs(grace);
        let mut nodes = TestDataNodes::new();
        let shards = nodes.shards.drain(..);
        nodes.shards = shards.map(|it| it.with_session_grace(grace)).collect();
        nodes.put(C, A, "p", 1);
        nodes.deliver();

        let gone_at = nodes.now.monotonic;
        nodes.incarnations.retain(|(node, _)| *node != C);
        nodes.commit(&ALL, |_| {});
        if owner == B {
            nodes.a_is_down(&[B]);
            nodes.resync(B, Vec::new());
        }
        nodes.deliver();

        nodes.now.monotonic = gone_at + (grace - Duration::from_millis(1));
        nodes.deliver();
        assert_eq!(nodes.stored(owner), ["p"]);
        nodes.now.monotonic = gone_at + grace;
        nodes.deliver();
        assert!(nodes.stored(owner).is_empty());
    }
}

#[test]
fn a_session_that_is_listed_again_with_the_same_incarnation_loses_nothing() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();

    nodes.incarnations.retain(|(node, _)| *node != C);
    nodes.commit(&ALL, |_| {});
    nodes.incarnations.push((C, INCARNATION));
    nodes.commit(&ALL, |_| {});
    nodes.now.monotonic = nodes.now.monotonic + limits::GRACE;
    nodes.deliver();

    assert_eq!(nodes.stored(A), ["p"]);
}

#[test]
fn a_new_owner_requests_a_resync_if_the_digest_differs() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "held", 1);
    nodes.deliver();
    let (held, lost) = (published(C, "held", 1), published(C, "lost", 1));
    let slot = [nodes.slot(); 2];
    nodes.commit(&ALL, |row| {
        row.owner = B;
        row.handoff_from = Some(A);
        row.first_replica = Some(A);
        row.epoch = row.epoch.next();
    });

    nodes.send_digests(C, slot, std::slice::from_ref(&held));
    nodes.deliver();
    assert_eq!(nodes.resync_requests, []);

    nodes.send_digests(C, slot, &[held, lost]);
    assert_eq!(nodes.resync_requests, [C]);
}

#[test]
fn requests_of_a_dead_session_are_refused() {
    let mut nodes = TestDataNodes::new();
    nodes.incarnations.retain(|(node, _)| *node != C);
    nodes.commit(&[A, B], |_| {});

    nodes.put(C, A, "p", 1);
    nodes.deliver();

    assert!(nodes.stored(A).is_empty());
}

#[test]
fn an_empty_resync_keeps_the_claims_of_the_previous_incarnation() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();

    nodes.incarnations.retain(|(node, _)| *node != C);
    nodes.incarnations.push((C, Incarnation(8)));
    nodes.commit(&[A, B], |_| {});
    nodes.resync(C, Vec::new());
    nodes.deliver();
    assert_eq!(nodes.stored(A), ["p"]);

    nodes.now.monotonic = nodes.now.monotonic + limits::GRACE + Duration::from_millis(1);
    nodes.deliver();
    assert!(nodes.stored(A).is_empty());
    assert!(nodes.stored(B).is_empty());
}

#[test]
fn a_divergence_between_owner_and_session_is_repaired() {
    let mut nodes = TestDataNodes::new();
    let (held, lost) = (published(C, "held", 1), published(C, "lost", 1));
    nodes.put(C, A, "held", 1);
    nodes.deliver();
    nodes.resync_requests.clear();
    nodes.send_digests(C, EVERY, std::slice::from_ref(&held));
    nodes.send_digests(C, EVERY, &[held.clone(), lost.clone()]);
    nodes.send_digests(C, EVERY, std::slice::from_ref(&held));
    assert!(nodes.resync_requests.is_empty(), "once may be by what is under way");

    nodes.send_digests(C, EVERY, &[held.clone(), lost.clone()]);
    nodes.send_digests(C, EVERY, &[held.clone(), lost.clone()]);
    assert_eq!(nodes.resync_requests, [C]);
    nodes.resync(C, vec![held, lost]);
    nodes.deliver();

    assert_eq!(nodes.stored(A), ["held", "lost"]);
    assert_eq!(nodes.stored(B), ["held", "lost"]);
    assert_eq!(nodes.data_mut(A).refresh_stats().divergences_repaired, 1);
}

#[test]
fn successive_refusals_in_flight_are_no_divergence() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "held", 1);
    nodes.deliver();
    nodes.resync_requests.clear();

    for refused in ["first", "second", "third"] {
        nodes.send_digests(C, EVERY, &[published(C, "held", 1), published(C, refused, 1)]);
    }

    assert!(nodes.resync_requests.is_empty());
    assert_eq!(nodes.data_mut(A).refresh_stats().divergences_repaired, 0);
}

#[test]
fn a_refusal_that_waits_for_the_replica_is_no_divergence() {
    let mut nodes = TestDataNodes::new();
    nodes.deliver();
    nodes.resync_requests.clear();
    // Nothing is delivered to the replica from here on.
    nodes.put(C, A, "held", 1);
    nodes.data_mut(A).state.capacity.list_bytes_max = 1;
    nodes.put(C, A, "refused", 1);
    assert_eq!(nodes.stored(A), ["held"]);

    let claims = [published(C, "held", 1), published(C, "refused", 1)];
    for _ in 0..3 {
        nodes.send_digests(C, EVERY, &claims);
    }

    assert!(nodes.resync_requests.is_empty());
    assert_eq!(nodes.data_mut(A).refresh_stats().divergences_repaired, 0);
}

#[test]
fn a_replayed_removal_hides_an_earlier_claim_but_not_a_client_that_has_started_again() {
    let claim = |session, version, timestamp| {
        let mut claim = published(session, "p", version);
        claim.precedence.timestamp = timestamp;
        claim
    };
    let (half_open, living) = ((B, 3, 90), (C, 1, 200));
    for resyncs in [&[half_open][..], &[half_open, living], &[living, half_open]] {
        let mut nodes = TestDataNodes::new();
        let mut removals = Tombstones::new(Seed(1), RemovalAllowance::default());
        removals.insert(
            nodes.now.monotonic,
            &id("s"),
            &RegisterId::new("p"),
            claim(A, 5, 100).precedence,
        );
        nodes.data_mut(A).state.replayed_removals = Some(Box::new(removals));

        for &(session, version, timestamp) in resyncs {
            nodes.resync(session, vec![claim(session, version, timestamp)]);
            nodes.deliver();
        }

        let datum = nodes.data(A).datum(&id("s"));
        let listed = datum.and_then(|it| it.find(&RegisterId::new("p")));
        assert_eq!(
            listed.map(|it| it.precedence.version),
            resyncs.contains(&living).then_some(1),
            "{resyncs:?}"
        );
    }
}

#[test]
fn only_a_recent_registration_replaces_a_later_one_of_a_lost_node() {
    for (age_ms, listed_at) in [(1_000, B), (30_000, C)] {
        let mut nodes = TestDataNodes::new();
        let wall_ms = i64::try_from(nodes.now.wall_ms).expect("a small number");
        let connect_id = ConnectId {
            core: CoreId(0),
            slot: ConnectId::FIRST_VIRTUAL_SLOT,
            generation: ConnectId::GRPC_GENERATION_BIT,
        };
        for (node, content, timestamp) in [(C, 1, wall_ms), (B, 2, wall_ms - age_ms)] {
            let publisher = published(node, "p", content);
            let publisher = Arc::new(Publisher {
                holder: Holder { connect_id, ..publisher.holder },
                precedence: Precedence { version: 1, timestamp, ..publisher.precedence },
                ..publisher
            });
            let put = ToData::Put { data_info_id: id("s"), publisher, token: Token(1) };
            nodes.send(node, A, PeerPayload::ToData(put));
            nodes.deliver();
        }

        nodes.incarnations.retain(|(node, _)| *node != C);
        nodes.commit(&[A, B], |_| {});
        nodes.deliver();

        let datum = nodes.data(A).datum(&id("s")).expect("a list");
        let listed = Vec::from_iter(datum.publishers().iter().map(|it| it.holder.node));
        assert_eq!(listed, [listed_at]);
    }
}

#[test]
fn a_registration_that_waited_for_a_stall_replaces_only_the_claim_of_a_node_lost_before_it() {
    const STALL_MS: i64 = 5_000;
    for (lost_for_s, listed_at) in [(3, C), (8, B)] {
        let mut nodes = TestDataNodes::new();
        let registered = Registered::new(nodes.now.wall_ms, Lifetime::Default);
        let wall_ms = registered.wall_ms().cast_signed();
        let put = |nodes: &mut TestDataNodes, node, content, timestamp| {
            let publisher = published(node, "p", content);
            let connect_id = ConnectId {
                core: CoreId(0),
                slot: ConnectId::FIRST_VIRTUAL_SLOT,
                generation: ConnectId::GRPC_GENERATION_BIT,
            };
            let publisher = Arc::new(Publisher {
                holder: Holder { connect_id, ..publisher.holder },
                precedence: Precedence { version: 1, timestamp, ..publisher.precedence },
                registered,
                ..publisher
            });
            let put = ToData::Put { data_info_id: id("s"), publisher, token: Token(1) };
            nodes.send(node, A, PeerPayload::ToData(put));
            nodes.deliver();
        };
        put(&mut nodes, C, 1, wall_ms);
        nodes.incarnations.retain(|(node, _)| *node != C);
        nodes.commit(&[A, B], |_| {});
        nodes.deliver();

        nodes.now.monotonic = nodes.now.monotonic + Duration::from_secs(lost_for_s);
        put(&mut nodes, B, 2, wall_ms - STALL_MS);

        let datum = nodes.data(A).datum(&id("s")).expect("a list");
        let listed = Vec::from_iter(datum.publishers().iter().map(|it| it.holder.node));
        assert_eq!(listed, [listed_at], "lost for {lost_for_s} s");
    }
}

/// A gRPC claim with this content, dated relative to the owner's clock.
fn grpc_claim(nodes: &TestDataNodes, session: NodeId, content: i64, ahead_ms: i64) -> Publisher {
    let connect_id = ConnectId {
        core: CoreId(0),
        slot: ConnectId::FIRST_VIRTUAL_SLOT,
        generation: ConnectId::GRPC_GENERATION_BIT,
    };
    let (publisher, wall_ms) = (published(session, "p", content), nodes.now.wall_ms);
    let timestamp = wall_ms.cast_signed() + ahead_ms;
    Publisher {
        holder: Holder { connect_id, ..publisher.holder },
        precedence: Precedence { version: 1, timestamp, ..publisher.precedence },
        ..publisher
    }
}

impl TestDataNodes {
    fn put_claim(&mut self, claim: &Publisher) {
        let publisher = Arc::new(claim.clone());
        let put = ToData::Put { data_info_id: id("s"), publisher, token: Token(1) };
        self.send(claim.holder.node, A, PeerPayload::ToData(put));
        self.deliver();
    }

    fn deregister_claim(&mut self, claim: &Publisher) {
        let (holder, precedence) = (claim.holder, claim.precedence);
        let remove = ToData::Remove {
            data_info_id: id("s"),
            register_id: claim.register_id.clone(),
            removal: Box::new(Removal { holder, precedence, may_return: false, successor: None }),
            token: Token(2),
        };
        self.send(holder.node, A, PeerPayload::ToData(remove));
        self.deliver();
    }

    /// What the owner sends to sessions when its link to a node is up again.
    fn sent_after_link(&mut self, node: NodeId) -> Vec<(NodeId, NodeId, ToSession)> {
        self.to_sessions.clear();
        self.handle(A, Event::Linked(node));
        self.deliver();
        std::mem::take(&mut self.to_sessions)
    }
}

#[test]
fn a_replacement_is_reported_again_after_a_broken_link_while_both_claims_exist() {
    for (old_ahead_ms, new_ahead_ms) in [(60_000, 0), (0, -60_000)] {
        let mut nodes = TestDataNodes::new();
        let old = grpc_claim(&nodes, C, 1, old_ahead_ms);
        let new = grpc_claim(&nodes, B, 2, new_ahead_ms);
        nodes.put_claim(&old);
        nodes.put_claim(&new);

        let event = ClaimEvent::Replaced { claim: old.precedence, waited_ms: 0 };
        let report = ToSession::report(id("s"), old.register_id.clone(), event);
        assert_eq!(nodes.sent_after_link(B), []);
        assert_eq!(nodes.sent_after_link(C), [(A, C, report)]);

        nodes.resync(B, Vec::new());
        nodes.deliver();
        assert_eq!(nodes.sent_after_link(C), []);
    }
}

#[test]
fn a_deregistration_is_reported_again_after_a_broken_link_until_the_earlier_claim_has_ended() {
    let mut nodes = TestDataNodes::new();
    let (old, new) = (grpc_claim(&nodes, C, 1, -1_000), grpc_claim(&nodes, B, 1, 0));
    nodes.put_claim(&old);
    nodes.put_claim(&new);
    nodes.deregister_claim(&new);

    let (register_id, precedence) = (old.register_id.clone(), old.precedence);
    let report = ToSession::Deregistered { data_info_id: id("s"), register_id, precedence };
    assert_eq!(nodes.sent_after_link(C), [(A, C, report)]);

    nodes.deregister_claim(&old);
    assert_eq!(nodes.sent_after_link(C), []);
}
