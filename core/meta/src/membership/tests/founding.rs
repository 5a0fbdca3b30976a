//! When the nodes of a new cluster become ready.

use super::*;

#[test]
fn no_node_of_an_empty_cluster_is_ready_before_its_slots_are_replicated() {
    let mut cluster = TestCluster::unreplicated((0..3).map(options));
    cluster.run(30_000);

    for node in 0..3 {
        assert_eq!(problem(&cluster, node), Some(Problem::Founding));
        assert!(!cluster.nodes[node].machine.has_been_replicated());
    }
    cluster.run_with_owners(2_000);
    assert_healthy(&cluster);
}

#[test]
fn a_node_with_data_is_ready_after_ten_seconds_and_the_others_keep_their_clients() {
    let mut nodes = [0, 1, 2].map(options);
    nodes[1].restored_publishers = 30;
    let mut cluster = TestCluster::unreplicated(nodes);
    assert_eq!(problem(&cluster, 1), Some(Problem::Founding));

    cluster.run(9_000);

    assert_eq!(problem(&cluster, 1), None);
    assert!(!cluster.nodes[1].machine.has_been_replicated());
    assert!(cluster.nodes.iter().all(|node| node.moves.is_empty()));
}

#[test]
fn the_others_become_ready_if_any_node_dies_during_the_founding() {
    for dead in 0..3 {
        let mut cluster = TestCluster::unreplicated((0..3).map(options));

        cluster.nodes[dead].faults.insert(Fault::Dead);
        cluster.leader = Some((dead + 1) % 3);
        cluster.run(3_000);
        cluster.run_with_owners(3_000);

        for node in (0..3).filter(|node| *node != dead) {
            assert_eq!(problem(&cluster, node), None, "n{node} without n{dead}");
        }
    }
}

#[test]
fn a_larger_cluster_does_not_wait_for_the_replicas_of_a_node_that_dies_during_the_founding() {
    for (dead, steps) in (0..5).flat_map(|dead| (0..8).map(move |steps| (dead, steps))) {
        let mut cluster = TestCluster::unreplicated((0..5).map(options));
        cluster.run_with_owners(steps * cluster::STEP_MS);

        cluster.nodes[dead].faults.insert(Fault::Dead);
        cluster.leader = Some((dead + 1) % 5);
        cluster.run(3_000);
        cluster.run_with_owners(7_000);

        for node in (0..5).filter(|node| *node != dead) {
            assert_eq!(problem(&cluster, node), None, "n{node} without n{dead}");
        }
    }
}

#[test]
fn a_new_cluster_with_paused_rebalancing_is_ready_with_one_replica() {
    let mut cluster = TestCluster::unstarted((0..3).map(options));
    cluster.commit(ClusterCommand::Admin(MetaCommand::SetSwitch {
        switch: Switch::SlotMoves,
        on: false,
        version: 1,
    }));

    cluster.run_with_owners(3_000);

    assert_healthy(&cluster);
}

#[test]
fn the_founder_is_not_needed_by_every_slot_once_membership_is_stable() {
    let mut cluster = TestCluster::of_three();

    cluster.run_with_owners(62_000);

    let table = cluster.state.slots().expect("a table");
    for node in (0..3).map(id) {
        let needing = table
            .rows()
            .filter(|(_, row)| row.owner == node || row.first_replica == Some(node))
            .count();
        assert!((4..=6).contains(&needing), "{node:?}: {needing} of 8 slots");
    }
    assert_healthy(&cluster);
}
