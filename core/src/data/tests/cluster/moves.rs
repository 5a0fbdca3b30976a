//! Changes of ownership that keep the versions of lists and the data of replicas.

use rollcall_cluster::replication::ToReplica;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::model::publisher::Precedence;

use super::*;

/// `A` owns a list with one publisher of `C`. `B` is the first replica, and `C` follows.
fn three_copies() -> TestDataNodes {
    let mut nodes = TestDataNodes::new();
    nodes.commit(&ALL, |row| {
        row.followers.push(SlotFollower {
            node: C,
            since: TableVersion::default(),
            is_learner: false,
        });
    });
    nodes.put(C, A, "p", 1);
    nodes.deliver();
    nodes.to_sessions.clear();
    nodes
}

pub(super) fn hand_over(nodes: &mut TestDataNodes) {
    nodes.commit(&ALL, |row| {
        let former = row.owner;
        row.owner = row.first_replica.expect("the slot has one");
        (row.handoff_from, row.first_replica) = (Some(former), Some(former));
        row.epoch = row.epoch.next();
    });
}

fn fail_over(nodes: &mut TestDataNodes, claims_of_c: Vec<Publisher>) {
    nodes.a_is_down(&[B, C]);
    nodes.resync(B, Vec::new());
    nodes.resync(C, claims_of_c);
}

/// Delivers all messages, and returns the nodes that got a snapshot of the service's slot.
fn snapshots(nodes: &mut TestDataNodes) -> Vec<NodeId> {
    let mut receivers = Vec::new();
    ALL.into_iter().for_each(|node| nodes.turn(node));
    while let Some((node, to, message)) = nodes.net.pop_front() {
        let content = &message.content;
        let is_snapshot = matches!(content, PeerPayload::ToReplica(ToReplica::SnapshotPart { .. }));
        receivers.extend((is_snapshot && message.slot == nodes.slot()).then_some(to));
        nodes.handle(to, Event::FromNode { node, message });
        nodes.turn(to);
        if nodes.net.is_empty() {
            nodes.now.monotonic = after(nodes, PACING);
            ALL.into_iter().for_each(|node| nodes.turn(node));
        }
    }
    receivers
}

/// Longer than the pause between two small snapshots.
const PACING: Duration = Duration::from_millis(10);

fn after(nodes: &TestDataNodes, time: Duration) -> Instant {
    nodes.now.monotonic + time
}

fn version(nodes: &TestDataNodes, node: NodeId) -> DatumVersion {
    let datum = nodes.data(node).datum(&id("s"));
    datum.expect("the node has the list").version()
}

/// The session of `C` asks the owner for the list.
fn request(nodes: &mut TestDataNodes, have: DatumVersion) {
    let data_info_id = id("s");
    let interest = ToData::Interest { data_info_id, have };
    nodes.send(C, nodes.row.owner, PeerPayload::ToData(interest));
}

fn is_answered_unchanged(nodes: &TestDataNodes) -> bool {
    matches!(nodes.to_sessions[..], [(_, C, ToSession::Unchanged { .. })])
}

#[test]
fn a_planned_move_sends_no_list_and_no_snapshot() {
    let mut nodes = three_copies();
    let before = version(&nodes, A);

    for _ in 0..2 {
        hand_over(&mut nodes);
        request(&mut nodes, before);

        assert_eq!(snapshots(&mut nodes), []);
        assert!(is_answered_unchanged(&nodes), "{:?}", nodes.to_sessions);
        nodes.to_sessions.clear();
    }
    nodes.put(C, A, "q", 2);
    assert_eq!(snapshots(&mut nodes), []);
    assert!(ALL.iter().all(|&node| nodes.stored(node) == ["p", "q"]));
}

#[test]
fn only_a_replica_that_missed_the_last_changes_gets_a_snapshot() {
    let mut nodes = three_copies();
    nodes.put(C, A, "q", 2);
    nodes.turn(A);

    hand_over(&mut nodes);

    assert_eq!(snapshots(&mut nodes), [C]);
    assert_eq!(nodes.stored(C), ["p", "q"]);
}

#[test]
fn a_failover_to_the_first_replica_sends_no_list_and_no_snapshot() {
    let mut nodes = three_copies();
    let before = version(&nodes, A);

    fail_over(&mut nodes, vec![published(C, "p", 1)]);
    request(&mut nodes, before);

    assert_eq!(snapshots(&mut nodes), []);
    assert!(is_answered_unchanged(&nodes), "{:?}", nodes.to_sessions);
}

#[test]
fn the_changes_of_a_resync_reach_a_replica_that_continues() {
    let mut nodes = three_copies();
    let before = version(&nodes, A);

    fail_over(&mut nodes, vec![published(C, "q", 2)]);

    assert_eq!(snapshots(&mut nodes), []);
    assert_eq!(nodes.stored(C), ["q"]);
    assert!(version(&nodes, B) > before);
    assert_eq!(version(&nodes, C), version(&nodes, B));
}

#[test]
fn an_owner_that_may_lack_updates_renews_its_lists_and_sends_snapshots() {
    let mut nodes = three_copies();
    let before = version(&nodes, A);
    nodes.row.is_clean_takeover = false;

    fail_over(&mut nodes, vec![published(C, "p", 1)]);

    assert_eq!(snapshots(&mut nodes), [C]);
    assert!(version(&nodes, B) > before);
}

#[test]
fn a_digest_counts_as_a_resync_only_if_it_matches() {
    for (claims, matches) in [(["p"], true), (["q"], false)] {
        let mut nodes = three_copies();
        nodes.a_is_down(&[B, C]);
        nodes.resync(B, Vec::new());
        nodes.resync_requests.clear();

        let claims = claims.map(|name| published(C, name, 1));
        nodes.send_digests(C, [nodes.slot(); 2], &claims);

        assert_eq!(nodes.data(B).is_complete(&id("s")), matches);
        assert_eq!(nodes.resync_requests.is_empty(), matches);
    }
}

#[test]
fn a_session_that_holds_a_higher_version_during_a_move_gets_one_above_it() {
    let mut nodes = three_copies();
    let degraded = version(&nodes, A).later_by_ms(5);

    hand_over(&mut nodes);
    request(&mut nodes, degraded);
    nodes.deliver();

    assert!(version(&nodes, B) > degraded);
}

#[test]
fn a_list_is_renewed_if_its_previous_owner_may_have_missed_an_override() {
    let (recent, old) = (Duration::ZERO, limits::HANDOVER_RENEWAL_WINDOW);
    for (age, is_planned, is_renewed) in
        [(recent, true, true), (old, true, false), (old, false, true)]
    {
        let mut nodes = three_copies();
        let before = version(&nodes, A);
        nodes.handle(B, Event::Renew(id("s")));
        assert_eq!(version(&nodes, B), before, "a replica issues no version");
        nodes.now.monotonic = after(&nodes, age);

        if is_planned {
            hand_over(&mut nodes);
        } else {
            fail_over(&mut nodes, vec![published(C, "p", 1)]);
        }
        nodes.deliver();

        assert_eq!(version(&nodes, B) > before, is_renewed, "{age:?} {is_planned}");
        assert_eq!(version(&nodes, C), version(&nodes, B));
    }
}

#[test]
fn a_deregistration_takes_effect_with_a_table_that_removes_its_node_and_moves_its_slot() {
    let mut nodes = TestDataNodes::new();
    let virtual_holder = |node| {
        let holder = published(node, "p", 1).holder;
        let connect_id = ConnectId { slot: ConnectId::FIRST_VIRTUAL_SLOT, ..holder.connect_id };
        Holder { connect_id, ..holder }
    };
    let publisher = Arc::new(Publisher { holder: virtual_holder(C), ..published(C, "p", 1) });
    let put = ToData::Put { data_info_id: id("s"), publisher, token: Token(1) };
    nodes.send(C, A, PeerPayload::ToData(put));
    // `C` has died, so the client deregisters at `B`.
    let removal = Box::new(Removal {
        holder: virtual_holder(B),
        precedence: Precedence::UNCLAIMED,
        may_return: false,
        successor: None,
    });
    let (data_info_id, register_id) = (id("s"), RegisterId::new("p"));
    let remove = ToData::Remove { data_info_id, register_id, removal, token: Token(2) };
    nodes.send(B, A, PeerPayload::ToData(remove));
    nodes.deliver();
    assert_eq!(nodes.stored(B), ["p"]);

    nodes.incarnations.retain(|(node, _)| *node != C);
    hand_over(&mut nodes);
    nodes.deliver();

    assert!(nodes.stored(A).is_empty() && nodes.stored(B).is_empty());
}

#[test]
fn a_hold_that_began_before_a_move_is_ended_only_by_the_next_owner() {
    let mut nodes = three_copies();
    let interval = limits::LIST_PROTECTION_PERIOD;
    for node in ALL {
        nodes.data_mut(node).state.protection.set_interval(interval);
    }
    nodes.close(C, "p", 1);
    nodes.deliver();
    nodes.now.monotonic = after(&nodes, interval / 2);
    hand_over(&mut nodes);

    for listed in [1, 1, 0] {
        nodes.deliver();
        assert!(ALL.iter().all(|&node| nodes.stored(node).len() == listed));
        nodes.now.monotonic = after(&nodes, interval / 2);
    }
}

#[test]
fn a_watched_list_that_has_long_been_empty_keeps_its_version() {
    let mut nodes = three_copies();
    nodes.interest(C);
    nodes.close(C, "p", 1);
    nodes.deliver();
    let before = version(&nodes, A);
    nodes.now.monotonic = after(&nodes, limits::EMPTY_DATUM_TTL);
    nodes.deliver();
    nodes.to_sessions.clear();

    hand_over(&mut nodes);
    request(&mut nodes, before);
    nodes.deliver();

    assert!(is_answered_unchanged(&nodes), "{:?}", nodes.to_sessions);
}
