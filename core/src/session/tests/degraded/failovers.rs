//! The instances of Nacos clients that move to another node.

use std::time::Duration;

use rollcall_protocol::model::names::NodeId;

use super::cluster::{A, B, C, Client, TestCluster, replicated};
use crate::session::{ClosedBy, Event};

/// A subscriber, and an older and a newer connection that have registered the same instance.
fn registered_twice(nodes: [NodeId; 2]) -> (TestCluster, Client, [Client; 2]) {
    let mut cluster = TestCluster::new(replicated(B, C));
    let clients = nodes.map(|node| cluster.open_grpc(node));
    for client in clients {
        cluster.publish(client, "moves", 1);
    }
    cluster.publish(clients[0], "stays", 1);
    let subscriber = cluster.subscribe(C);
    (cluster, subscriber, clients)
}

#[test]
fn the_grpc_instances_of_a_lost_node_stay_until_the_slowest_sdk_has_moved() {
    let mut cluster = TestCluster::new(replicated(B, C));
    let (bolt, grpc) = (cluster.open(A), cluster.open_grpc(A));
    cluster.publish(bolt, "bolt", 1);
    cluster.publish(grpc, "grpc", 1);
    let subscriber = cluster.subscribe(C);

    cluster.cut(A);
    cluster.remove(A);

    cluster.advance(Duration::from_secs(33));
    assert_eq!(cluster.list(subscriber), ["grpc"]);
    cluster.advance(Duration::from_secs(2));
    assert!(cluster.list(subscriber).is_empty());
}

#[test]
fn a_deregistration_ends_the_claim_of_a_lost_node() {
    let (mut cluster, subscriber, [older, newer]) = registered_twice([A, C]);
    cluster.isolate(A);
    cluster.close(older, ClosedBy::Redirect);
    cluster.remove(A);

    cluster.deregister(newer, "moves");

    assert_eq!(cluster.list(subscriber), ["stays"]);
}

#[test]
fn a_deregistration_ends_the_claim_of_a_connection_that_any_node_has_closed() {
    for nodes in [[A, C], [B, C], [A, B], [A, A], [B, B]] {
        for is_draining in [false, true] {
            let (mut cluster, subscriber, [older, newer]) = registered_twice(nodes);
            if is_draining {
                cluster.send(older.0, Event::Draining);
            }
            cluster.close(older, ClosedBy::Redirect);

            cluster.deregister(newer, "moves");

            assert_eq!(cluster.list(subscriber), ["stays"], "{nodes:?}");
        }
    }
}

#[test]
fn a_deregistration_leaves_the_claim_of_an_open_or_a_newer_connection() {
    for nodes in [[A, C], [A, A]] {
        let (mut cluster, subscriber, [_, newer]) = registered_twice(nodes);
        cluster.deregister(newer, "moves");
        assert_eq!(cluster.list(subscriber), ["moves", "stays"]);

        let (mut cluster, subscriber, [older, newer]) = registered_twice(nodes);
        cluster.close(newer, ClosedBy::Redirect);
        cluster.deregister(older, "moves");
        assert_eq!(cluster.list(subscriber), ["moves", "stays"]);
    }
}
