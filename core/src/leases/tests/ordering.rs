//! Tickets, dates, the floor and the outbox: no delayed, stored or repeated write undoes a later one.

use rollcall_cluster::exchange::ToData;
use rollcall_cluster::peer_message::PeerPayload;

use super::*;
use crate::engine::tests::fixture::TestSetup;

/// Starts a request at `D` that reaches the owner only when the test releases it.
fn delay(cluster: &mut TestCluster, request: LeaseRequest) -> usize {
    cluster.delayed.insert((D, A));
    cluster.start(D, request)
}

/// A cluster whose follower `C` lacks all that happens after the registration of `V1`.
fn with_lagging_follower() -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.must_send(D, register(V1));
    cluster.wait(1_000);
    cluster.delayed.insert((A, C));
    cluster
}

#[test]
fn streams_and_announcements_give_each_node_a_ticket_for_its_first_attempt() {
    let mut cluster = TestCluster::new();
    for node in [B, C, D] {
        cluster.must_send(A, register(V1));
        cluster.wait(limits::LEASE_ANNOUNCEMENT_INTERVAL.as_millis() as u64);
        cluster.delivered.clear();

        assert_eq!(cluster.send(node, register(V2)), REGISTERED);

        let is_call = |it: &&_| matches!(it, PeerPayload::ToData(ToData::Lease { .. }));
        assert_eq!(cluster.delivered.iter().filter(is_call).count(), 1, "{node:?}");
    }
}

#[test]
fn a_write_is_confirmed_only_once_the_first_replica_has_it() {
    let mut cluster = TestCluster::new();
    let steps = [(register(V1), REGISTERED), (deregister(V1), ENDED), (deregister(V1), UNKNOWN)];
    for (request, response) in steps {
        cluster.delayed.extend([(A, B), (A, C)]);
        let call = cluster.start(D, request);
        cluster.wait(500);
        assert_eq!(cluster.response(call), None);

        cluster.delayed.remove(&(A, B));

        assert_eq!(cluster.finish(call), response);
        assert_eq!(cluster.listed_at(B), cluster.listed());
    }
}

#[test]
fn a_delayed_write_applies_if_only_heartbeats_and_other_leases_came_between() {
    let mut cluster = TestCluster::new();
    cluster.must_send(D, register(V1));
    let call = delay(&mut cluster, register(V2));
    cluster.must_send(B, full_beat(V1));
    cluster.must_send(B, register(NEIGHBOR));
    cluster.must_send(B, deregister(NEIGHBOR));
    cluster.wait(5_000);

    cluster.release();

    assert_eq!(cluster.response(call), Some(REGISTERED));
    assert_eq!(cluster.listed(), [V2]);
}

#[test]
fn a_stale_write_is_repeated_only_while_it_is_recent_and_its_client_waits() {
    let cases = [
        (2_499, false, REGISTERED, V1),
        (2_500, false, UNAVAILABLE, V2),
        (0, true, UNAVAILABLE, V2),
    ];
    for (delay_ms, has_left, response, value) in cases {
        let mut cluster = TestCluster::new();
        let call = delay(&mut cluster, register(V1));
        cluster.must_send(B, register(V2));
        cluster.wait(delay_ms);
        cluster.node(D).table.host.abandoned.extend(has_left.then_some(call));

        cluster.release();

        assert_eq!(cluster.response(call), Some(response), "after {delay_ms} ms");
        assert_eq!(cluster.listed(), [value]);
    }
}

#[test]
fn a_delayed_write_does_not_undo_a_later_put_of_an_unchanged_value() {
    for request in [put("two", 15), delete()] {
        let mut cluster = TestCluster::new();
        cluster.must_send(D, put("one", 15));
        let call = delay(&mut cluster, request);
        cluster.wait(3_000);
        assert_eq!(cluster.send(B, put("one", 15)), RENEWED);

        cluster.release();

        assert_eq!(cluster.response(call), Some(UNAVAILABLE));
        assert_eq!(cluster.listed(), ["one"]);
    }
}

#[test]
fn a_stale_full_heartbeat_is_not_repeated() {
    let mut cluster = TestCluster::new();
    cluster.must_send(D, register(V1));
    let call = delay(&mut cluster, full_beat(V1));
    cluster.must_send(B, deregister(V1));

    cluster.release();

    assert_eq!(cluster.response(call), Some(FULL_DUE));
    assert_eq!(cluster.listed(), NOTHING);
    assert_eq!(cluster.send(D, full_beat(V1)), REGISTERED, "the next one has a later ticket");
}

#[test]
fn a_request_that_has_waited_for_a_stall_gets_no_ticket_from_after_it() {
    let mut cluster = TestCluster::new();
    cluster.must_send(C, register(V1));
    cluster.delayed.insert((A, C));
    cluster.wait(3_000);
    cluster.must_send(B, register(V2));
    cluster.wait(1_000);
    cluster.node(C).table.on_stall(Duration::from_secs(4));
    cluster.release();

    assert_eq!(cluster.send(C, register(V1)), UNAVAILABLE);
    assert_eq!(cluster.listed(), [V2]);

    cluster.wait(limits::CATCH_UP_MAX.as_millis() as u64);
    assert_eq!(cluster.send(C, register(V1)), REGISTERED);
}

#[test]
fn a_delayed_registration_loses_to_a_deregistration_whether_or_not_its_tombstone_is_left() {
    let forgotten_ms = limits::TOMBSTONE_TTL.as_millis() as u64 + 1_000;
    for (is_known, wait_ms) in [(true, 3_000), (false, 3_000), (false, forgotten_ms)] {
        let mut cluster = TestCluster::new();
        if is_known {
            cluster.must_send(D, register(V1));
        }
        delay(&mut cluster, register(V2));
        cluster.must_send(B, deregister(ADDRESS));
        cluster.wait(wait_ms);

        cluster.release();

        assert_eq!(cluster.listed(), NOTHING, "after {wait_ms} ms");
        assert_eq!(cluster.send(D, register(V2)), REGISTERED);
    }
}

#[test]
fn a_delayed_registration_loses_to_a_later_one_that_has_expired() {
    let mut cluster = TestCluster::new();
    delay(&mut cluster, put("one", 60));
    cluster.must_send(B, put("two", 3));
    cluster.wait(4_000);

    cluster.release();

    assert_eq!(cluster.listed(), NOTHING);
}

#[test]
fn a_write_that_is_sent_again_after_a_failover_keeps_its_ticket() {
    let later_writes =
        [(None, &[V1][..]), (Some(register(V2)), &[V2]), (Some(deregister(ADDRESS)), &[])];
    for (later, expected) in later_writes {
        let mut cluster = TestCluster::new();
        let call = delay(&mut cluster, register(V1));
        let response = if later.is_some() { UNAVAILABLE } else { REGISTERED };
        // The new owner gets no outbox with it.
        later.into_iter().for_each(|request| cluster.must_send(A, request));
        cluster.wait(3_000);

        cluster.lose(&[A], &[B, C]);

        assert_eq!(cluster.finish(call), response);
        assert_eq!(cluster.listed(), expected);
    }
}

#[test]
fn a_change_takes_effect_whatever_the_clocks_show() {
    let mut cluster = TestCluster::new();
    cluster.node(B).clock_lag_ms = 3_600_000;
    cluster.must_send(D, register(V1));
    cluster.lose(&[A], &[B, C]);

    assert_eq!(cluster.send(B, register(V2)), REGISTERED);
    cluster.wait(1_000);
    assert_eq!([B, C].map(|node| cluster.listed_at(node)), [[V2]; 2]);
    assert_eq!(cluster.send(C, deregister(V2)), ENDED);
    assert_eq!(cluster.listed(), NOTHING);
    assert_eq!(cluster.send(B, register(V1)), REGISTERED);
    assert_eq!(cluster.listed(), [V1]);
}

#[test]
fn a_confirmed_write_outlasts_the_owner_together_with_its_first_replica() {
    let writes = [
        (register(V2), &[V2][..]),
        (register(WEST), &[WEST]),
        (register(NEIGHBOR), &[V1, NEIGHBOR]),
        (full_beat(NEIGHBOR), &[V1, NEIGHBOR]),
        (deregister(V1), &[]),
    ];
    for is_watched in [false, true] {
        for (write, expected) in writes.clone() {
            let mut cluster = with_lagging_follower();
            is_watched.then(|| cluster.watch(D));
            cluster.must_send(D, write);
            cluster.wait(1_000);

            cluster.lose(&[A, B], &[C, D]);

            cluster.wait(5_000);
            assert_eq!(cluster.listed(), expected, "watched: {is_watched}");
        }
    }
}

#[test]
fn the_later_of_two_confirmed_writes_wins_in_whichever_order_their_outboxes_arrive() {
    let writes = [
        [register(V1), register(V2)],
        [deregister(V1), register(V2)],
        [register(V1), deregister(V1)],
    ];
    for (requests, expected) in writes.into_iter().zip([&[V2][..], &[V2], &[]]) {
        for nodes in [[C, D], [D, C]] {
            let mut cluster = TestCluster::with_setup(&[A, B], TestSetup::default);
            for (node, request) in nodes.into_iter().zip(requests.clone()) {
                cluster.must_send(node, request);
            }

            cluster.lose(&[A, B], &[C, D]);

            cluster.wait(5_000);
            assert_eq!(cluster.listed(), expected, "{nodes:?}");
        }
    }
}

#[test]
fn an_outbox_revives_nothing_that_has_ended_or_changed_since() {
    for (later, expected) in [(delete(), &[][..]), (put("two", 60), &["two"]), (put("two", 1), &[])]
    {
        let mut cluster = TestCluster::new();
        cluster.must_send(D, put("one", 60));
        cluster.must_send(A, later);
        cluster.wait(2_000);

        cluster.lose(&[A], &[B, C]);

        cluster.wait(500);
        assert_eq!(cluster.listed(), expected);
    }
}

#[test]
fn an_outbox_does_not_revive_a_lease_that_a_watched_list_shows_to_have_ended() {
    let mut cluster = with_lagging_follower();
    cluster.watch(D);
    cluster.must_send(D, register(V2));
    cluster.must_send(B, deregister(V2));
    assert_eq!(cluster.pushed(D), NOTHING);

    cluster.lose(&[A, B], &[C, D]);

    cluster.wait(5_000);
    assert_eq!(cluster.listed(), NOTHING);
}

#[test]
fn without_any_copy_a_lease_is_rebuilt_from_a_watched_list() {
    let mut cluster = TestCluster::with_setup(&[A], TestSetup::default);
    cluster.watch(D);
    cluster.must_send(A, register(V1));
    assert_eq!(cluster.pushed(D), [V1]);

    cluster.lose(&[A], &[B]);

    assert_eq!(cluster.send(C, full_beat(V2)), RENEWED);
    assert_eq!(cluster.listed(), [V1]);
    cluster.wait(30_000);
    assert_eq!(cluster.listed(), NOTHING);
}

#[test]
fn a_session_releases_the_memory_of_its_outbox() {
    let mut cluster = TestCluster::new();
    let bytes = |it: &mut TestCluster| it.node(D).engine.session().refresh_stats().memory_removals;
    let before = bytes(&mut cluster);
    cluster.must_send(D, put("one", 600));
    assert!(bytes(&mut cluster) > before);

    cluster.wait(limits::LEASE_OUTBOX_TIME.as_millis() as u64);

    assert_eq!(bytes(&mut cluster), before);
}

#[test]
fn new_timers_change_nothing_else_and_bring_no_instance_back() {
    let update = instance("10.0.0.7:80?preserved.ip.delete.timeout=90000&v=9");
    let retime = || LeaseRequest::retime_instance(service(), &update);
    let mut cluster = TestCluster::new();
    cluster.must_send(D, register(V1));

    cluster.must_send(D, retime());
    assert_eq!(cluster.listed(), ["10.0.0.7:80?preserved.ip.delete.timeout=90000&v=1"]);

    let call = delay(&mut cluster, retime());
    cluster.must_send(B, deregister(ADDRESS));
    cluster.release();

    assert_eq!(cluster.finish(call), UNKNOWN);
    assert_eq!(cluster.listed(), NOTHING);
}

#[test]
fn a_held_deregistration_outlasts_the_loss_of_the_owner_and_its_first_replica() {
    let mut cluster = TestCluster::new();
    cluster.must_send(D, put("one", 600));
    cluster.wait(1_000);
    cluster.isolate(D, false);
    cluster.must_send(D, delete());
    cluster.delayed.insert((A, C));
    cluster.heal(D);
    assert_eq!(cluster.listed(), NOTHING);

    cluster.lose(&[A, B], &[C, D]);
    cluster.wait(1_000);

    assert_eq!(cluster.listed(), NOTHING);
}
