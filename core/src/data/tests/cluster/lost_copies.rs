//! Tests of an owner that takes over a slot whose up-to-date copies are all lost.
//!
//! `A` has died with the client's last connection. `C` has a half-open connection of that client,
//! and `B` has a subscriber.

use rollcall_cluster::exchange::Denial;
use rollcall_cluster::resync::departure_of;
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::model::publisher::Precedence;

use super::*;

/// Above the versions that the shards issue in these tests.
const NEWEST: u64 = 1 << 60;

/// `B` takes over with the data that it has, which is not known to be complete.
fn take_over(nodes: &mut TestDataNodes) {
    nodes.row.is_clean_takeover = false;
    nodes.a_is_down(&[B, C]);
}

fn list(version: u64, publishers: &[Publisher]) -> Vec<VisibleList> {
    vec![VisibleList {
        data_info_id: id("s"),
        version: DatumVersion::new(version),
        publishers: publishers.iter().cloned().map(Arc::new).collect(),
    }]
}

fn claiming(publisher: &Publisher) -> Resync {
    Resync { claims: vec![(id("s"), Arc::new(publisher.clone()))], ..Resync::default() }
}

fn removing(removal: Precedence) -> Resync {
    Resync { removed: vec![(id("s"), RegisterId::new("p"), removal)], ..Resync::default() }
}

/// The resync of a session that saw this publisher leave the list.
fn witnessing(publisher: &Publisher) -> Resync {
    Resync { visible: list(NEWEST, &[]), ..removing(departure_of(publisher.precedence)) }
}

/// The client versions that `B` lists.
fn versions(nodes: &TestDataNodes) -> Vec<i64> {
    let datum = nodes.data(B).datum(&id("s")).expect("it was reported");
    let listed = datum.publishers().iter();
    listed.map(|it| it.precedence.version).collect()
}

/// Delivers the resyncs of `B` and `C` in both orders, and checks the list after the takeover and
/// after the grace period.
#[track_caller]
fn assert_lists(start: impl Fn() -> TestDataNodes, resyncs: [Resync; 2], expected: [&[i64]; 2]) {
    for order in [[0, 1], [1, 0]] {
        let mut nodes = start();
        for index in order {
            let resync = PeerPayload::Resync(resyncs[index].clone());
            nodes.send([B, C][index], B, resync);
        }
        nodes.deliver();
        assert!(nodes.data(B).is_complete(&id("s")));
        assert_eq!(versions(&nodes), expected[0], "order {order:?}");

        nodes.now.monotonic = nodes.now.monotonic + limits::GRACE;
        nodes.deliver();
        assert_eq!(versions(&nodes), expected[1], "order {order:?}, later");
    }
}

fn without_data() -> TestDataNodes {
    let mut nodes = TestDataNodes::new();
    take_over(&mut nodes);
    nodes
}

/// `B` has the first registration of the client, and has missed what followed.
fn with_outdated_data() -> TestDataNodes {
    let mut nodes = TestDataNodes::new();
    let shards = nodes.shards.drain(..);
    let protected = shards.map(|it| it.with_protection(limits::LIST_PROTECTION_PERIOD));
    nodes.shards = protected.collect();
    nodes.put(C, A, "p", 1);
    nodes.deliver();
    take_over(&mut nodes);
    nodes
}

#[test]
fn a_claim_that_another_session_saw_leave_the_list_stays_hidden() {
    let half_open = published(C, "p", 1);

    for start in [without_data, with_outdated_data] {
        let resyncs = [witnessing(&half_open), claiming(&half_open)];
        assert_lists(start, resyncs, [&[], &[]]);
    }
}

#[test]
fn a_departure_does_not_hide_a_client_that_has_returned_with_any_clocks() {
    let mut gone = published(C, "p", 1);
    (gone.precedence.timestamp, gone.precedence.stamp) = (5, 5);

    for (timestamp, stamp) in [(4, 4), (5, 4), (5, 6), (6, 5)] {
        let mut returned = gone.clone();
        (returned.precedence.timestamp, returned.precedence.stamp) = (timestamp, stamp);
        let resyncs = [witnessing(&gone), claiming(&returned)];
        assert_lists(without_data, resyncs, [&[1], &[1]]);
    }
}

#[test]
fn a_departure_does_not_hide_an_identical_registration_after_an_unregistration() {
    let publisher = published(C, "p", 1);
    let again = Resync { removed: removing(publisher.precedence).removed, ..claiming(&publisher) };

    assert_lists(without_data, [witnessing(&publisher), again], [&[1], &[1]]);
}

#[test]
fn a_session_that_resends_a_hidden_claim_learns_a_tombstone_to_exceed() {
    let mut nodes = without_data();
    let half_open = published(C, "p", 1);
    nodes.send(B, B, PeerPayload::Resync(witnessing(&half_open)));
    nodes.send(C, B, PeerPayload::Resync(claiming(&half_open)));

    nodes.put(C, B, "p", 1);
    nodes.deliver();

    let refusal =
        ToSession::Done { token: Token(1), refused: Some(Denial::Removed(half_open.precedence)) };
    assert_eq!(nodes.to_sessions, [(B, C, refusal)]);
}

#[test]
fn protection_does_not_bring_back_a_publisher_that_has_left_the_list() {
    let subscribed = Resync { visible: list(NEWEST, &[]), ..Resync::default() };

    let resyncs = [subscribed, Resync::default()];
    assert_lists(with_outdated_data, resyncs, [&[], &[]]);
}

#[test]
fn a_version_in_an_older_list_supersedes_a_lower_one() {
    let behind = Resync { visible: list(NEWEST - 1, &[published(A, "p", 2)]), ..Resync::default() };
    let half_open = Resync { visible: list(NEWEST, &[]), ..claiming(&published(C, "p", 1)) };

    assert_lists(without_data, [behind, half_open], [&[], &[]]);
}

#[test]
fn an_older_version_does_not_replace_a_recovered_one_that_subscribers_have_seen() {
    let recovered = || {
        let mut nodes = TestDataNodes::new();
        *nodes.data_mut(B) = replayed(2);
        nodes.row =
            SlotRow { is_clean_takeover: false, is_complete: false, ..SlotRow::owned_by(B) };
        nodes.incarnations.retain(|(node, _)| *node != A);
        nodes.join(B, INCARNATION);
        nodes
    };
    // The journal has a later change, which no session has received.
    let behind = Resync { visible: list(9, &[published(A, "p", 2)]), ..Resync::default() };

    let resyncs = [behind, claiming(&published(C, "p", 1))];
    assert_lists(recovered, resyncs, [&[2], &[]]);
}

#[test]
fn a_living_claim_survives_the_tombstone_of_a_connection_that_seems_newer() {
    let living = published(C, "p", 1);
    let mut closed = published(B, "p", 1);
    closed.precedence = living.precedence.lowest_superseding();

    // A list still shows the old connection after a move. Without subscribers there is none.
    for visible in [list(NEWEST, std::slice::from_ref(&closed)), Vec::new()] {
        let closing = Resync { visible, ..removing(closed.precedence) };
        assert_lists(without_data, [closing, claiming(&living)], [&[1], &[1]]);
    }
}

#[test]
fn a_departure_does_not_hide_a_claim_that_a_newer_list_shows() {
    let living = published(C, "p", 1);
    let ahead =
        Resync { visible: list(NEWEST + 1, std::slice::from_ref(&living)), ..claiming(&living) };

    assert_lists(without_data, [witnessing(&living), ahead], [&[1], &[1]]);
}

/// A session that got the response first would conclude that its claim is superseded.
#[test]
fn a_response_does_not_overtake_a_removal_that_waits_for_the_journal() {
    let shard = JournaledShard::new();
    let mut nodes = TestDataNodes::new();
    (nodes.now, nodes.disk_of_b) = (shard.now, shard.disk);
    *nodes.data_mut(B) = shard.data;
    nodes.row = SlotRow::owned_by(B);
    nodes.join(B, INCARNATION);
    for session in ALL {
        nodes.resync(session, Vec::new());
    }
    nodes.put(A, B, "p", 1);
    nodes.interest(C);
    nodes.deliver();
    nodes.close(A, "p", 1);
    nodes.to_sessions.clear();
    let (now, mut write) = (nodes.now, Vec::new());
    nodes.data_mut(B).handle_timeout(now, &mut write);

    nodes.put(C, B, "p", 1);
    nodes.collect(B, write);
    nodes.deliver();

    let to_c = nodes.to_sessions.iter().filter(|(_, to, _)| *to == C);
    let are_notices: Vec<_> = to_c.map(|(.., message)| message.is_notice()).collect();
    assert_eq!(are_notices, [true, false, true]);
}

#[test]
fn an_older_version_that_is_resynced_after_the_takeover_does_not_replace_a_recovered_one() {
    let mut nodes = TestDataNodes::new();
    *nodes.data_mut(B) = replayed(2);
    nodes.row = SlotRow { is_clean_takeover: false, is_complete: false, ..SlotRow::owned_by(B) };
    nodes.incarnations.retain(|(node, _)| *node != A);
    nodes.join(B, INCARNATION);
    for session in [B, C] {
        nodes.send(session, B, PeerPayload::Resync(Resync::default()));
    }
    nodes.deliver();
    assert!(nodes.data(B).is_complete(&id("s")));

    nodes.send(C, B, PeerPayload::Resync(claiming(&published(C, "p", 1))));
    nodes.deliver();

    assert_eq!(versions(&nodes), [2]);
}

#[test]
fn a_removed_owner_without_a_successor_keeps_its_lists_until_another_has_taken_over() {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    nodes.deliver();
    nodes.incarnations.retain(|(node, _)| *node == C);

    // A takeover report that commits after the removal leaves no previous replica.
    nodes.commit(&[A], |row| *row = SlotRow::owned_by(A));
    nodes.deliver();
    assert_eq!(nodes.stored(A), ["p"]);

    nodes.commit(&[A], |row| *row = SlotRow { epoch: row.epoch.next(), ..SlotRow::owned_by(C) });
    nodes.deliver();
    assert!(nodes.stored(A).is_empty());
}

/// The instance of a gRPC client that connects and registers when its node's clock shows this time.
fn grpc_instance(session: NodeId, wall_ms: u64) -> Publisher {
    let mut instance = published(session, "p", 1);
    let (slot, generation) = (ConnectId::FIRST_VIRTUAL_SLOT, ConnectId::GRPC_GENERATION_BIT);
    instance.holder.connect_id = ConnectId { core: CoreId(0), slot, generation };
    instance.precedence = Precedence::unversioned_at(wall_ms);
    Publisher { registered: Registered(wall_ms), ..instance }
}

fn register(nodes: &mut TestDataNodes, instance: &Publisher) {
    let publisher = Arc::new(instance.clone());
    let put = ToData::Put { data_info_id: id("s"), publisher, token: Token(1) };
    nodes.send(instance.holder.node, B, PeerPayload::ToData(put));
    nodes.deliver();
}

fn listed(nodes: &TestDataNodes) -> Option<&Publisher> {
    nodes.data(B).datum(&id("s"))?.find(&RegisterId::new("p"))
}

#[test]
fn an_adopted_instance_that_is_replaced_leaves_no_tombstone_for_a_later_connection() {
    let mut nodes = without_data();
    let visible = list(NEWEST, &[grpc_instance(C, 90_000)]);
    nodes.send(B, B, PeerPayload::Resync(Resync { visible, ..Resync::default() }));
    nodes.resync(C, Vec::new());
    nodes.deliver();
    assert_eq!(listed(&nodes).map(|it| it.holder), Some(Holder::UNKNOWN));

    // Both clocks are behind the one that has dated the adopted instance.
    for instance in [grpc_instance(C, 20_000), grpc_instance(B, 30_000)] {
        register(&mut nodes, &instance);

        assert_eq!(listed(&nodes), Some(&instance));
    }
}

/// `B` awaits the client of this instance, and has the tombstone of a connection with a later date.
fn awaiting_beside_tombstone(instance: &Publisher) -> TestDataNodes {
    let mut nodes = TestDataNodes::new();
    let mut data = Data::new(Seed(1), DatumVersion::UNKNOWN, Journal::off());
    let publishers = vec![Arc::new(Publisher { holder: Holder::RESTORED, ..instance.clone() })];
    let version = DatumVersion::new(8);
    let service = ReplayedService { data_info_id: id("s"), version, publishers };
    data.recover(Instant(1), limits::GRACE, vec![service]);
    *nodes.data_mut(B) = data;
    nodes.row = SlotRow { is_clean_takeover: false, is_complete: false, ..SlotRow::owned_by(B) };
    nodes.incarnations.retain(|(node, _)| *node != A);
    nodes.join(B, INCARNATION);
    nodes.send(B, B, PeerPayload::Resync(removing(Precedence::unversioned_at(90_000))));
    nodes.resync(C, Vec::new());
    nodes.deliver();
    assert!(listed(&nodes).is_some_and(Publisher::awaits_client));
    nodes
}

#[test]
fn an_awaited_instance_stays_listed_while_a_tombstone_refuses_its_returning_client() {
    let mut nodes = awaiting_beside_tombstone(&grpc_instance(C, 20_000));
    let mut returned = grpc_instance(C, 30_000);

    register(&mut nodes, &returned);
    assert!(listed(&nodes).is_some_and(Publisher::awaits_client));

    // The session repeats a refused registration with a stamp above the tombstone's.
    returned.precedence.stamp = Precedence::unversioned_at(90_000).stamp + 1;
    register(&mut nodes, &returned);
    assert_eq!(listed(&nodes), Some(&returned));
    assert_eq!(nodes.data(B).awaited_count(), 0);
}

#[test]
fn an_awaited_instance_ends_if_a_tombstone_refuses_that_very_registration() {
    let half_open = grpc_instance(C, 20_000);
    let mut nodes = awaiting_beside_tombstone(&half_open);

    register(&mut nodes, &half_open);

    assert_eq!(listed(&nodes), None);
}
