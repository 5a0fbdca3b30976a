//! What a node tells its cores while it cannot see the rest of the cluster.

use super::*;

#[test]
fn a_node_is_cut_off_for_as_long_as_its_peers_may_be_up() {
    let mut cluster = TestCluster::of_three();
    cluster.nodes[2].faults.insert(Fault::CutOff);
    for _ in 0..10 {
        cluster.run(8_000);
        assert!(cluster.nodes[2].is_cut_off && !cluster.nodes[1].is_cut_off);
    }

    for node in 0..2 {
        cluster.nodes[node].faults.insert(Fault::Dead);
    }
    cluster.run(3_000);

    assert!(!cluster.nodes[2].is_cut_off);
}
