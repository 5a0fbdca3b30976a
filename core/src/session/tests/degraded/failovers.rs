//! The instances of Nacos clients that move to another node.

use std::time::Duration;

use super::cluster::{A, B, C, TestCluster, replicated};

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
