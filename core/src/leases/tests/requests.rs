//! What registrations, heartbeats and deregistrations do while nothing fails.

use rollcall_cluster::exchange::ToData;
use rollcall_cluster::peer_message::PeerPayload;

use super::*;

#[test]
fn every_node_reaches_the_same_lease() {
    let mut cluster = TestCluster::new();
    ALL.into_iter().for_each(|node| cluster.watch(node));

    for (node, next) in [(A, B), (B, C), (C, D), (D, A)] {
        assert_eq!(cluster.send(node, register(V1)), REGISTERED);
        // From the second round on, the instance follows a deregistration, so the owner asks what its SDK describes.
        assert!([RENEWED, FULL_DUE].contains(&cluster.send(next, light_beat(ADDRESS))));
        assert_eq!(cluster.send(next, register(V2)), REGISTERED);
        assert_eq!(ALL.map(|node| cluster.pushed(node)), [[V2]; 4]);
        assert_eq!(cluster.send(node, deregister(ADDRESS)), ENDED);
        assert_eq!(ALL.map(|node| cluster.pushed(node)), [NOTHING; 4]);
    }
}

#[test]
fn a_full_heartbeat_registers_an_unknown_instance_but_changes_no_known_one() {
    for mut cluster in both() {
        assert_eq!(cluster.send(A, light_beat(V1)), UNKNOWN);
        assert_eq!(cluster.send(A, full_beat(V1)), REGISTERED);
        let version = cluster.version();

        assert_eq!(cluster.send(A, full_beat(V2)), RENEWED);

        assert_eq!(cluster.listed(), [V1]);
        assert_eq!(cluster.version(), version);
        assert_eq!(cluster.node(A).engine.data_mut().refresh_stats().leases_republished, 1);
    }
}

#[test]
fn a_heartbeat_costs_a_request_and_a_response() {
    let mut cluster = TestCluster::new();
    cluster.must_send(D, register(ADDRESS));
    cluster.delivered.clear();

    assert_eq!(cluster.send(D, full_beat(ADDRESS)), RENEWED);

    assert_eq!(cluster.delivered.len(), 2, "{:?}", cluster.delivered);
}

#[test]
fn a_replica_answers_heartbeats_itself_while_the_owner_responds() {
    let mut cluster = TestCluster::new();
    cluster.must_send(B, register(V1));
    let mut messages_after = |ms, heartbeat| {
        cluster.wait(ms);
        cluster.delivered.clear();
        assert_eq!(cluster.send(B, heartbeat), RENEWED);
        cluster.delivered.len()
    };

    let beats = [(1_000, light_beat(V1)), (0, full_beat(V1)), (4_500, light_beat(V1))];
    assert_eq!(beats.map(|(ms, heartbeat)| messages_after(ms, heartbeat)), [1, 1, 2]);
    assert_eq!(messages_after(4_000, light_beat(V1)), 1);

    cluster.assert_changes_after(15_000, &["10.0.0.7:80?nacos.healthy=false&v=1"]);
}

#[test]
fn a_replica_leaves_the_heartbeat_of_an_unknown_or_unhealthy_lease_to_the_owner() {
    let mut cluster = TestCluster::new();
    cluster.must_send(B, register(UNHEALTHY));
    assert_eq!(cluster.send(B, light_beat(NEIGHBOR)), UNKNOWN);
    cluster.delayed.insert((B, A));

    let call = cluster.start(B, light_beat(ADDRESS));
    assert_eq!(cluster.response(call), None);

    cluster.release();
    assert_eq!((cluster.finish(call), cluster.listed()), (RENEWED, vec![ADDRESS.to_owned()]));
}

#[test]
fn a_heartbeat_succeeds_while_the_owner_is_silent_and_a_write_does_not() {
    let mut cluster = TestCluster::new();
    cluster.must_send(D, register(V1));
    cluster.cut(A);

    let calls = [light_beat(V1), register(V2)].map(|request| cluster.start(D, request));
    cluster.wait(limits::LEASE_LAG_MIN.as_millis() as u64);

    assert_eq!(calls.map(|call| cluster.response(call)), [Some(FULL_DUE), None]);
    assert_eq!(cluster.finish(calls[1]), UNAVAILABLE);
}

#[test]
fn only_a_late_response_to_a_heartbeat_is_reported_as_lag() {
    for (delay_ms, is_lag) in [(900, false), (1_100, true)] {
        let mut cluster = TestCluster::new();
        cluster.must_send(D, register(ADDRESS));
        cluster.delayed.insert((D, A));
        cluster.start(D, light_beat(ADDRESS));
        cluster.wait(delay_ms);
        assert!(!cluster.node(D).engine.session().take_lease_lag(), "the owner may be dead");

        cluster.release();

        assert_eq!(cluster.node(D).engine.session().take_lease_lag(), is_lag);
    }
}

#[test]
fn a_provider_gets_a_version_only_when_its_value_changes() {
    for mut cluster in both() {
        assert_eq!(cluster.send(A, put("one", 15)), REGISTERED);
        let version = cluster.version();
        cluster.wait(10_000);
        assert_eq!(cluster.send(A, put("one", 15)), RENEWED);
        cluster.wait(14_900);
        assert_eq!(cluster.version(), version);

        assert_eq!(cluster.send(A, put("two", 15)), REGISTERED);
        assert_eq!(cluster.listed(), ["two"]);

        assert_eq!([(); 2].map(|()| cluster.send(A, delete())), [ENDED, UNKNOWN]);
        assert_eq!(cluster.take_removals(), [Cause::Deregistered]);
    }
}

#[test]
fn an_address_has_one_instance_whichever_cluster_a_request_names() {
    for mut cluster in both() {
        for text in [EAST, WEST, "10.0.0.7:81"] {
            cluster.must_send(A, register(text));
        }
        assert_eq!(cluster.listed(), [WEST, "10.0.0.7:81"]);
        assert_eq!(cluster.take_removals(), [Cause::Replaced]);

        cluster.wait(20_000);
        assert_eq!(cluster.send(A, full_beat(EAST)), RENEWED);
        cluster.wait(10_000);
        assert_eq!(cluster.listed(), [WEST]);

        assert_eq!(cluster.send(A, deregister(ADDRESS)), ENDED);
        assert_eq!(cluster.listed(), NOTHING);
    }
}

#[test]
fn a_move_to_another_cluster_is_one_write_and_one_push_and_survives_a_failover() {
    for (from, to) in [(EAST, WEST), (WEST, EAST)] {
        let mut cluster = TestCluster::new();
        cluster.must_send(D, register(from));
        cluster.watch(D);
        cluster.delivered.clear();

        cluster.must_send(D, register(to));

        let is_call = |it: &&_| matches!(it, PeerPayload::ToData(ToData::Lease { .. }));
        assert_eq!(cluster.delivered.iter().filter(is_call).count(), 1);
        assert_eq!(cluster.pushes(D), [[from], [to]]);
        cluster.lose(&[A], &[B, C]);
        assert_eq!(cluster.send(D, light_beat(from)), RENEWED);
        assert_eq!(cluster.listed(), [to]);
    }
}

#[test]
fn a_deregistration_ends_an_override_and_a_move_does_not() {
    for mut cluster in both() {
        cluster.must_send(A, register(EAST));
        cluster.apply(&offline(ADDRESS));

        cluster.must_send(A, register(WEST));
        cluster.wait(1_000);
        assert_eq!(cluster.end_reasons, []);

        cluster.must_send(A, deregister(WEST));
        cluster.wait(1_000);
        assert_eq!(cluster.end_reasons, [EndReason::Deregistered]);
    }
}

#[test]
fn overlapping_changes_all_succeed_and_leave_the_last_one() {
    for mut cluster in both() {
        let values = ["one", "two", "three", "four"];

        let calls = values.map(|value| cluster.enqueue(A, &anonymous(), put(value, 15)));

        assert_eq!(calls.map(|call| cluster.finish(call)), [REGISTERED; 4]);
        assert_eq!(cluster.listed(), ["four"]);
    }
}

#[test]
fn a_deregistration_that_overlaps_earlier_changes_leaves_nothing() {
    for mut cluster in both() {
        let requests = [put("one", 15), put("two", 15), delete()];

        let calls = requests.map(|request| cluster.enqueue(A, &anonymous(), request));

        assert_eq!(calls.map(|call| cluster.finish(call)), [REGISTERED, REGISTERED, ENDED]);
        assert_eq!(cluster.listed(), NOTHING);
    }
}
