//! When the publishers without a session leave. Moving a slot extends no deadline, and drops none whose client has returned.

use rollcall_protocol::model::names::ConnectId;

use super::moves::hand_over;
use super::*;

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(100);
const HOLD: Duration = Duration::from_secs(30);

fn new_shard() -> Data {
    Data::new(Seed(1), DatumVersion::UNKNOWN, Journal::off()).with_protection(HOLD)
}

fn run_for(nodes: &mut TestDataNodes, time: Duration) {
    let end = nodes.now.monotonic + time;
    nodes.deliver();
    while nodes.now.monotonic < end {
        nodes.now.monotonic = nodes.now.monotonic + STEP;
        nodes.deliver();
    }
}

/// Replaces the first replica with a process that knows nothing, and lets it catch up for a second.
fn restart_replica(nodes: &mut TestDataNodes) {
    let replica = nodes.row.first_replica.expect("the slot has one");
    let incarnation = Incarnation(100 + nodes.table_version);
    nodes.incarnations.retain(|(node, _)| *node != replica);
    nodes.incarnations.push((replica, incarnation));
    nodes.commit(&[nodes.row.owner], |row| row.handoff_from = None);
    *nodes.data_mut(replica) = new_shard();
    nodes.join(replica, incarnation);
    run_for(nodes, SECOND);
}

/// Moves the slot to a restarted node three times, in nine seconds.
fn roll(nodes: &mut TestDataNodes) {
    for _ in 0..3 {
        restart_replica(nodes);
        hand_over(nodes);
        run_for(nodes, 2 * SECOND);
    }
}

#[track_caller]
fn assert_shrinks_at(nodes: &mut TestDataNodes, deadline: Instant, before: usize, after: usize) {
    run_for(nodes, deadline.since(nodes.now.monotonic + STEP));
    assert_eq!(nodes.stored(nodes.row.owner).len(), before);
    run_for(nodes, STEP);
    assert_eq!(nodes.stored(nodes.row.owner).len(), after);
}

/// The session of `C` has just been lost with two publishers. Also returns the end of their grace period.
fn with_lost_session() -> (TestDataNodes, Instant) {
    let mut nodes = TestDataNodes::new();
    nodes.put(C, A, "p", 1);
    nodes.put(C, A, "q", 1);
    nodes.deliver();
    nodes.incarnations.retain(|(node, _)| *node != C);
    nodes.commit(&ALL, |_| {});
    let deadline = nodes.now.monotonic + limits::GRACE;
    (nodes, deadline)
}

/// `A` has just recovered 60 publishers, of which some have returned through `C`.
fn with_replayed(returned: usize) -> TestDataNodes {
    let mut nodes = TestDataNodes::new();
    let all = || (0..60).map(|number| published(C, &format!("p{number:02}"), 1));
    let service = ReplayedService {
        data_info_id: id("s"),
        version: DatumVersion::new(8),
        publishers: all()
            .map(|it| Arc::new(Publisher { holder: Holder::RESTORED, ..it }))
            .collect(),
    };
    nodes.shards[0] = new_shard();
    nodes.shards[0].recover(nodes.now.monotonic, limits::RESTART_GRACE, vec![service]);
    nodes.join(A, INCARNATION);
    for session in ALL {
        nodes.resync(session, Vec::new());
    }
    nodes.resync(C, all().take(returned).collect());
    nodes
}

#[test]
fn a_rolling_restart_does_not_extend_the_grace_period_of_a_lost_session() {
    let (mut nodes, deadline) = with_lost_session();

    roll(&mut nodes);

    assert_shrinks_at(&mut nodes, deadline, 2, 0);
}

#[test]
fn a_failover_to_a_restarted_replica_does_not_extend_it() {
    let (mut nodes, deadline) = with_lost_session();
    restart_replica(&mut nodes);

    nodes.a_is_down(&[B]);
    nodes.resync(B, Vec::new());

    assert_shrinks_at(&mut nodes, deadline, 2, 0);
}

#[test]
fn a_deadline_that_passes_during_a_move_waits_only_for_the_registrations_under_way() {
    let (mut nodes, deadline) = with_lost_session();
    hand_over(&mut nodes);
    nodes.now.monotonic = deadline;
    run_for(&mut nodes, SECOND);

    nodes.put(B, B, "p", 1);

    assert_shrinks_at(&mut nodes, deadline + limits::GRACE_AFTER_TAKEOVER_MIN, 2, 1);
    assert_eq!(nodes.stored(B), ["p"]);
}

#[test]
fn an_owner_that_may_lack_updates_does_not_apply_a_deadline_that_has_passed() {
    let (mut nodes, deadline) = with_lost_session();
    // For all that `B` knows, the clients have moved to `A`.
    nodes.now.monotonic = deadline + SECOND;
    nodes.row.is_clean_takeover = false;

    nodes.a_is_down(&[B]);
    nodes.resync(B, Vec::new());

    assert_shrinks_at(&mut nodes, deadline + SECOND + limits::GRACE, 2, 0);
}

#[test]
fn a_rolling_restart_does_not_extend_the_grace_period_of_replayed_publishers() {
    let mut nodes = with_replayed(35);
    let deadline = nodes.now.monotonic + limits::RESTART_GRACE;

    roll(&mut nodes);

    assert_shrinks_at(&mut nodes, deadline, 60, 35);
}

#[test]
fn replayed_publishers_stay_listed_while_a_slow_client_is_still_registering_them() {
    let mut nodes = with_replayed(35);
    run_for(&mut nodes, 3 * SECOND / 2);

    for number in 35..59 {
        run_for(&mut nodes, 3 * SECOND);
        assert_eq!(nodes.stored(A).len(), 60, "before publisher {number}");
        nodes.put(C, A, &format!("p{number}"), 2);
    }

    let deadline = nodes.now.monotonic + 5 * SECOND;
    assert_shrinks_at(&mut nodes, deadline, 60, 59);
}

#[test]
fn a_new_owner_waits_until_the_same_limit_while_most_replayed_publishers_are_missing() {
    let mut nodes = with_replayed(5);
    let deadline =
        nodes.now.monotonic + limits::RESTART_GRACE + limits::ClientTimes::AFTER_OUTAGE.cap;

    roll(&mut nodes);

    assert_shrinks_at(&mut nodes, deadline, 60, 5);
}

#[test]
fn moves_do_not_extend_the_delay_of_a_mass_removal() {
    let mut nodes = TestDataNodes::new();
    nodes.shards = nodes.shards.drain(..).map(|it| it.with_protection(HOLD)).collect();
    nodes.put(C, A, "p", 1);
    nodes.close(C, "p", 1);
    let deadline = nodes.now.monotonic + HOLD;
    run_for(&mut nodes, SECOND);

    hand_over(&mut nodes);
    nodes.deliver();
    roll(&mut nodes);

    assert_shrinks_at(&mut nodes, deadline, 1, 0);
}

/// Registers a lease with a TTL of 100 s through `C`.
fn put_lease(nodes: &mut TestDataNodes) {
    nodes.send(C, A, PeerPayload::ToData(crate::data::tests::put_lease(100 * SECOND)));
    nodes.deliver();
}

#[test]
fn a_lease_outlasts_its_session_node_for_its_ttl_also_at_the_next_owner() {
    let mut nodes = TestDataNodes::new();
    put_lease(&mut nodes);
    let deadline = nodes.now.monotonic + 100 * SECOND;
    nodes.incarnations.retain(|(node, _)| *node != C);
    nodes.commit(&ALL, |_| {});
    run_for(&mut nodes, 60 * SECOND);

    nodes.a_is_down(&[B]);
    nodes.resync(B, Vec::new());

    assert_shrinks_at(&mut nodes, deadline, 1, 0);
}

#[test]
fn an_outage_of_all_sessions_counts_as_a_restart_however_long_it_lasts() {
    for (publishers, stay_s) in [(2, 40), (30, 640)] {
        let mut nodes = TestDataNodes::new();
        (0..publishers).for_each(|number| nodes.put(C, A, &format!("p{number}"), 1));
        nodes.has_no_sessions = true;
        nodes.incarnations.retain(|(node, _)| *node != C);
        nodes.commit(&ALL, |_| {});
        nodes.now.monotonic = nodes.now.monotonic + 7_200 * SECOND;
        nodes.deliver();

        nodes.has_no_sessions = false;
        nodes.commit(&ALL, |_| {});

        let deadline = nodes.now.monotonic + stay_s * SECOND;
        assert_shrinks_at(&mut nodes, deadline, publishers, 0);
    }
}

#[test]
fn after_an_outage_of_all_sessions_a_lease_lasts_for_its_ttl() {
    let mut nodes = TestDataNodes::new();
    put_lease(&mut nodes);
    nodes.has_no_sessions = true;
    nodes.incarnations.retain(|(node, _)| *node != C);
    nodes.commit(&ALL, |_| {});
    run_for(&mut nodes, 30 * SECOND);

    nodes.has_no_sessions = false;
    nodes.commit(&ALL, |_| {});

    let deadline = nodes.now.monotonic + 100 * SECOND;
    assert_shrinks_at(&mut nodes, deadline, 1, 0);
}

#[test]
fn after_an_outage_of_all_sessions_only_a_client_that_is_late_postpones_the_removals() {
    let grpc = ConnectId::GRPC_GENERATION_BIT;
    for (generation, stay_s) in [(grpc, 44), (grpc | ConnectId::SLOW_GENERATION_BIT, 40)] {
        let register = |nodes: &mut TestDataNodes, session: NodeId, stamp: u32| {
            let mut claim = Publisher { precedence: order(1, stamp), ..published(session, "p", 1) };
            claim.holder.connect_id =
                ConnectId { core: CoreId(0), slot: ConnectId::FIRST_VIRTUAL_SLOT, generation };
            let (data_info_id, publisher) = (id("s"), Arc::new(claim));
            let put = ToData::Put { data_info_id, publisher, token: Token(1) };
            nodes.send(session, A, PeerPayload::ToData(put));
        };
        let mut nodes = TestDataNodes::new();
        nodes.put(C, A, "dead", 1);
        register(&mut nodes, C, 1);
        nodes.has_no_sessions = true;
        nodes.incarnations.retain(|(node, _)| *node != C);
        nodes.commit(&ALL, |_| {});
        nodes.has_no_sessions = false;
        nodes.commit(&ALL, |_| {});
        let deadline = nodes.now.monotonic + stay_s * SECOND;

        run_for(&mut nodes, 39 * SECOND);
        register(&mut nodes, B, 2);

        assert_shrinks_at(&mut nodes, deadline, 2, 1);
    }
}
