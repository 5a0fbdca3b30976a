//! The warning before the loss of a session node, and the reserve after it.

use super::*;

fn report(cluster: &mut TestCluster, node: usize, used_bytes: u64, returning_bytes: u64) {
    let clients = ClientMemory { used_bytes, limit_bytes: 100 };
    cluster.handle(node, Event::CoreMemory { core: CoreId(0), clients, returning_bytes });
}

#[test]
fn every_node_warns_while_a_loss_would_not_fit() {
    let mut cluster = TestCluster::of_three();
    for (used_bytes, missing_bytes) in [(60, None), (80, Some(40)), (60, None)] {
        (0..3).for_each(|node| report(&mut cluster, node, used_bytes, 0));
        cluster.run(1_500);

        for node in &cluster.nodes {
            assert_eq!(node.machine.failover_shortfall().map(|it| it.missing_bytes), missing_bytes);
        }
        assert_healthy(&cluster);
    }
}

#[test]
fn survivors_reserve_what_the_lost_clients_used_until_their_publishers_return() {
    let mut cluster = TestCluster::of_three();
    (0..3).for_each(|node| report(&mut cluster, node, 60, 0));
    cluster.run(1_500);
    let reserved = |cluster: &TestCluster| [0, 1].map(|node| cluster.nodes[node].reserved_bytes);

    cluster.nodes[2].faults.insert(Fault::Dead);
    let incarnation = cluster.nodes[2].machine.me().incarnation;
    cluster.handle(0, Event::PeerExited { node: id(2), incarnation });
    cluster.run(300);
    assert_eq!(reserved(&cluster), [37, 37]);

    for (returning_bytes, part) in [([15, 5], 37), ([5, 5], 18), ([0, 0], 0)] {
        (0..2).for_each(|node| report(&mut cluster, node, 80, returning_bytes[node]));
        cluster.run(4_000);
        assert_eq!(reserved(&cluster), [part, part]);
    }
}
