//! The lists that new subscribers cause while a session node is missing.

use crate::limits;
use crate::session::tests::overrides::offline;

use super::SECOND;
use super::cluster::{A, B, C, Client, TestCluster, replicated};
use super::overrides::{failed_node, store_absent};

/// A cluster that has lost `A`, with a publisher, and a subscriber on each other node.
fn after_failure() -> (TestCluster, Client, [Client; 2]) {
    let mut cluster = TestCluster::with_list_limit(replicated(B, C), limits::LIST_BYTES_DEFAULT);
    let publisher = cluster.open(B);
    cluster.publish(publisher, "a:1", 1);
    let others = [B, C].map(|node| cluster.subscribe(node));
    cluster.isolate(A);
    cluster.remove(A);
    cluster.advance(5 * SECOND);
    (cluster, publisher, others)
}

#[test]
fn each_moved_subscriber_gets_two_lists_and_the_others_none() {
    let (mut cluster, publisher, others) = after_failure();

    let moved = [B, C, C, B, C, C, C, B].map(|node| {
        cluster.advance(SECOND);
        cluster.subscribe(node)
    });
    cluster.advance(limits::RENEWAL_INTERVAL_MAX);

    assert_eq!(moved.map(|it| cluster.history(it).len()), [2; 8]);
    assert_eq!(others.map(|it| cluster.history(it).len()), [1; 2]);
    cluster.publish(publisher, "b:1", 1);
    assert!(moved.iter().chain(&others).all(|&it| cluster.list(it) == ["a:1", "b:1"]));
}

#[test]
fn an_override_reaches_all_subscribers_between_renewals() {
    let (mut cluster, publisher, others) = after_failure();
    cluster.publish(publisher, "b:1", 1);
    cluster.subscribe(C);

    for node in [B, C] {
        cluster.apply(node, offline("a:1"));
        cluster.advance(limits::RENEWAL_DELAY);
    }

    assert!(others.iter().all(|&it| cluster.list(it) == ["b:1"]));
}

#[test]
fn a_provider_that_moves_unchanged_causes_no_list() {
    let (mut cluster, _, others) = after_failure();
    let version = cluster.owner_version();

    let moved = cluster.open(C);
    cluster.publish(moved, "a:1", 1);

    assert_eq!(cluster.owner_version(), version);
    assert_eq!(others.map(|it| cluster.history(it).len()), [1; 2]);
}

#[test]
fn a_replaced_node_causes_renewals_only_if_it_fell_silent() {
    for (is_silent, lists) in [(false, 1), (true, 2)] {
        let (mut cluster, _, others) = after_failure();
        for node in [B, C] {
            cluster.apply(node, store_absent(1, &[failed_node(is_silent)]));
            cluster.apply(node, store_absent(2, &[]));
        }

        let new = cluster.subscribe(C);
        cluster.advance(limits::RENEWAL_INTERVAL_MAX);

        assert_eq!(cluster.history(new).len(), lists);
        assert_eq!(others.map(|it| cluster.history(it).len()), [1; 2]);
    }
}
