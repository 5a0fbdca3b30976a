//! When a full heartbeat changes an instance.

use super::*;

const V3: &str = "10.0.0.7:80?v=3";

#[test]
fn a_full_heartbeat_repeats_a_lost_registration_and_keeps_the_instance_disabled() {
    for mut cluster in both() {
        cluster.must_send(A, register("10.0.0.7:80?nacos.enabled=false&v=1"));
        cluster.must_send(A, full_beat(V1));

        cluster.must_send(A, full_beat(V2));

        let listed = Vec::from_iter(cluster.listed().iter().map(|it| instance(it)));
        assert_eq!(listed, [instance("10.0.0.7:80?nacos.enabled=false&v=2")]);
    }
}

#[test]
fn an_sdk_is_asked_for_a_full_heartbeat_regularly() {
    let mut node = TestCluster::single();
    node.must_send(A, register(V1));

    let replies = [(); 6].map(|()| {
        node.wait(5_000);
        node.send(A, light_beat(V1))
    });

    assert_eq!(replies, [RENEWED, RENEWED, FULL_DUE, RENEWED, RENEWED, FULL_DUE]);
}

#[test]
fn a_client_that_has_never_described_its_instance_changes_nothing() {
    let mut node = TestCluster::single();
    node.must_send(A, register(V1));

    node.must_send(A, full_beat(V2));

    assert_eq!(node.listed(), [V1]);
}

#[test]
fn a_heartbeat_without_weight_and_metadata_changes_nothing() {
    let mut node = TestCluster::single();
    node.must_send(A, register(V1));
    node.must_send(A, light_beat(V1));

    node.must_send(A, full_beat(ADDRESS));

    assert_eq!(node.listed(), [V1]);
}

#[test]
fn the_change_of_a_script_stays_after_a_change_of_the_sdk_and_a_failover() {
    let mut cluster = TestCluster::new();
    [V1, V2, V3].into_iter().for_each(|text| cluster.must_send(D, register(text)));
    cluster.lose(&[A], &[B, C]);

    cluster.must_send(D, light_beat(V2));
    cluster.must_send(D, full_beat(V2));

    assert_eq!(cluster.listed(), [V3]);
}

#[test]
fn an_instance_that_a_script_has_deregistered_and_registered_keeps_its_value() {
    let mut node = TestCluster::single();
    for request in [register(V1), deregister(V1), register(V2)] {
        node.must_send(A, request);
    }

    for heartbeat in [light_beat(V1), full_beat(V1), full_beat(V1)] {
        node.must_send(A, heartbeat);
    }

    assert_eq!(node.listed(), [V2]);
}

#[test]
fn a_lost_registration_is_repeated_for_an_instance_that_has_registered_again() {
    let mut node = TestCluster::single();
    for request in [register(V1), deregister(V1), register(V2), light_beat(V3), full_beat(V3)] {
        node.must_send(A, request);
    }

    assert_eq!(node.listed(), [V3]);
}
