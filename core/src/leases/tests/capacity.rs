//! The limits on clients per address, memory, lists and requests. A refused write leaves the lease as it was.

use rollcall_cluster::admission::connections::{Admission, AppPermit, ConnectionLimits};
use rollcall_protocol::limits::NACOS_CONNECTIONLESS_PER_ADDRESS_MAX;
use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::MemoryBudget;
use rollcall_protocol::support::tables::Seed;

use super::*;
use crate::data::Data;
use crate::data::journal::Journal;
use crate::engine::tests::fixture::TestSetup;
use crate::session::SessionOptions;

const SINGLE: &[NodeId] = &[];
const CLUSTER: &[NodeId] = &[A, B, C];
const BUSY: Response = Err(RefusalKind::Busy);
const TOO_LARGE: Response = Err(RefusalKind::TooLarge);

fn with_list_limit(holders: &[NodeId]) -> TestCluster {
    TestCluster::with_setup(holders, || TestSetup { list_bytes_max: 4_000, ..TestSetup::default() })
}

/// An instance with this many bytes of metadata.
fn padded(text: &str, bytes: usize) -> String {
    format!("{text}&x={}", "x".repeat(bytes))
}

/// Nodes that each have room for two more clients from the test's address, and the permits of the other clients.
fn with_room_for_two(holders: &[NodeId]) -> (TestCluster, Vec<AppPermit>) {
    let mut permits = Vec::new();
    let cluster = TestCluster::with_nodes(holders, TestSetup::default, |node| {
        let admission = Admission::new(ConnectionLimits::default());
        let acquire = |_| admission.acquire_connectionless(anonymous().peer.ip()).expect("room");
        permits.extend((2..NACOS_CONNECTIONLESS_PER_ADDRESS_MAX).map(acquire));
        let data = node.engine.data_mut();
        let empty = Data::new(Seed(2), DatumVersion::UNKNOWN, Journal::off());
        *data = std::mem::replace(data, empty).with_admission(admission);
    });
    (cluster, permits)
}

#[test]
fn an_address_has_a_limited_number_of_clients_and_all_services_of_an_instance_are_one() {
    for holders in [SINGLE, CLUSTER] {
        let (mut cluster, _permits) = with_room_for_two(holders);
        let elsewhere = LeaseRequest::put_instance(DataInfoId::new("t", "", ""), &instance(V1));
        let other = Caller { peer: ([10, 0, 0, 8], 5_000).into(), ..anonymous() };
        for request in [register(V1), elsewhere, put("one", 15)] {
            assert_eq!(cluster.send(A, request), REGISTERED);
        }

        assert_eq!(cluster.send(A, register(NEIGHBOR)), BUSY);
        assert_eq!(cluster.send(A, full_beat(NEIGHBOR)), BUSY);

        assert_eq!(cluster.send(A, register(WEST)), REGISTERED);
        assert_eq!(cluster.send_as(A, &other, register("10.0.0.9:80")), REGISTERED);
        assert_eq!(cluster.listed(), [WEST, "10.0.0.9:80", "one"]);
    }
}

#[test]
fn a_client_counts_toward_its_address_until_its_lease_ends_wherever_its_slot_moves() {
    let (mut cluster, _permits) = with_room_for_two(CLUSTER);
    cluster.must_send(D, register(V1));
    cluster.must_send(D, put("one", 5));
    for _ in 0..2 {
        cluster.hand_over();
        assert_eq!(cluster.send(D, register(NEIGHBOR)), BUSY);
    }

    cluster.wait(5_000);
    assert_eq!(cluster.send(D, register(NEIGHBOR)), REGISTERED);
    cluster.must_send(D, deregister(V1));
    assert_eq!(cluster.send(D, put("one", 15)), REGISTERED);
}

#[test]
fn a_change_that_exceeds_the_list_limit_leaves_the_lease_as_it_was() {
    for holders in [SINGLE, CLUSTER] {
        let mut cluster = with_list_limit(holders);
        assert_eq!(cluster.send(A, register(&padded(V1, 5_000))), TOO_LARGE);
        assert_eq!(cluster.send(A, light_beat(V1)), UNKNOWN);
        cluster.must_send(A, register(ADDRESS));

        for text in [V1, WEST] {
            assert_eq!(cluster.send(A, register(&padded(text, 5_000))), TOO_LARGE);
        }

        assert_eq!(cluster.listed(), [ADDRESS]);
        cluster.assert_changes_after(15_000, &[UNHEALTHY]);
    }
}

#[test]
fn an_instance_in_a_full_list_can_move_to_another_cluster() {
    let mut node = with_list_limit(SINGLE);
    assert_eq!(node.send(A, register(&padded(EAST, 2_500))), REGISTERED);

    assert_eq!(node.send(A, register(&padded(WEST, 2_500))), REGISTERED);
}

#[test]
fn a_change_that_an_isolated_node_refuses_leaves_the_write_that_it_holds() {
    for (held, expected) in [(register(V2), &[V2][..]), (deregister(V1), &[])] {
        let mut cluster = with_list_limit(CLUSTER);
        cluster.must_send(D, register(V1));
        cluster.watch(D);
        cluster.isolate(D, false);
        assert!(cluster.send(D, held).is_ok());

        assert_eq!(cluster.send(D, register(&padded(V1, 5_000))), BUSY);

        assert_eq!(cluster.pushed(D), expected);
        cluster.heal(D);
        assert_eq!(cluster.listed(), expected);
    }
}

#[test]
fn without_memory_a_lease_can_be_renewed_and_ended_but_cannot_grow() {
    for holders in [SINGLE, CLUSTER] {
        let mut cluster = TestCluster::with_setup(holders, || {
            let memory = MemoryBudget::new(4 << 20);
            let session = SessionOptions { memory, ..Default::default() };
            TestSetup { session, ..TestSetup::default() }
        });
        let (value, ttl) = ("x".repeat(20_000), Duration::from_secs(15));
        let large =
            |name: usize| LeaseRequest::put_provider(service(), &name.to_string(), &value, ttl);
        cluster.must_send(A, put("one", 15));
        let refused = (0..1_000).find(|&name| cluster.send(A, large(name)) == BUSY);
        let refused = refused.expect("the memory is limited");

        assert_eq!(cluster.send(A, put(&value.repeat(2), 15)), BUSY);

        assert_eq!(cluster.listed()[0], "one");
        assert_eq!(cluster.send(A, put("one", 15)), RENEWED);
        assert_eq!(cluster.send(A, delete()), ENDED);
        cluster.wait(20_000);
        assert_eq!(cluster.send(A, large(refused)), REGISTERED);
    }
}

#[test]
fn a_value_that_exceeds_the_limit_of_a_publisher_is_refused() {
    let mut node = TestCluster::single();
    node.must_send(A, put("one", 15));

    assert_eq!(node.send(A, put(&"x".repeat(limits::PUBLISHER_BYTES_MAX), 15)), TOO_LARGE);

    assert_eq!(node.listed(), ["one"]);
}

#[test]
fn requests_beyond_the_limit_are_refused_until_others_have_ended() {
    let (mut node, beat) = (TestCluster::single(), light_beat(ADDRESS));
    let calls = (0..=limits::LEASE_CALLS_MAX).map(|_| node.enqueue(A, &anonymous(), beat.clone()));
    let last = calls.max().expect("a call");

    assert_eq!([last - 1, last].map(|call| node.finish(call)), [UNKNOWN, BUSY]);
    assert_eq!(node.send(A, beat), UNKNOWN);
}

#[test]
fn a_tombstone_that_has_no_room_still_keeps_a_delayed_registration_out() {
    let mut cluster = TestCluster::new();
    cluster.delayed.insert((D, A));
    cluster.start(D, put("one", 15));
    cluster.must_send(A, delete());
    for number in 0..limits::LEASE_TOMBSTONES_MAX {
        cluster.enqueue(
            A,
            &anonymous(),
            LeaseRequest::end_provider(service(), &number.to_string()),
        );
    }
    cluster.wait(3_000);

    cluster.release();

    assert_eq!(cluster.listed(), NOTHING);
}
