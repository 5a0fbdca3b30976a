//! Tests of nodes that are slow or shed load.

use super::*;

const SLOW: LoadSigns = LoadSigns {
    is_slow: true,
    is_shedding: false,
    delays_registrations: false,
    delays_heartbeats: false,
};
const SHEDDING: LoadSigns = LoadSigns {
    is_slow: false,
    is_shedding: true,
    delays_registrations: true,
    delays_heartbeats: false,
};

/// Runs while the last of three nodes has these signs.
fn run_with(cluster: &mut TestCluster, signs: LoadSigns, ms: u64) {
    for _ in 0..ms / 500 {
        cluster.handle(2, Event::CoreLoad(signs));
        cluster.run(500);
    }
}

fn cluster_with(signs: LoadSigns) -> TestCluster {
    let mut cluster = TestCluster::of_three();
    run_with(&mut cluster, signs, 10_000);
    cluster
}

#[test]
fn shedding_reaches_all_cores_and_moves_no_client() {
    let cluster = cluster_with(SHEDDING);

    assert_healthy(&cluster);
    for node in &cluster.nodes {
        assert_eq!((node.load, node.machine.load_of(id(2))), (SHEDDING, SHEDDING));
        assert!(!node.machine.load_of(id(1)).is_any() && node.moves.is_empty());
    }
}

#[test]
fn the_signs_of_overload_end_on_all_nodes_after_an_election() {
    let mut cluster = cluster_with(SHEDDING);

    cluster.leader = Some(1);
    cluster.run(7_000);

    assert!(cluster.nodes.iter().all(|it| !it.load.is_any()));
}

#[test]
fn a_slow_node_with_late_renewals_stays() {
    let mut cluster = cluster_with(SLOW);
    let members: Vec<_> = cluster.state.nodes().cloned().collect();

    for _ in 0..5 {
        cluster.nodes[2].faults.insert(Fault::Dead);
        cluster.run(4_000);
        cluster.nodes[2].faults.clear();
        run_with(&mut cluster, SLOW, 1_000);
    }

    assert_healthy(&cluster);
    assert!(cluster.state.nodes().eq(&members));
}

#[test]
fn a_silent_node_is_removed_later_only_if_a_node_is_slow() {
    for (signs, ttl_ms) in [(SHEDDING, 1_500), (SLOW, 6_500)] {
        let mut cluster = cluster_with(signs);

        cluster.nodes[2].faults.insert(Fault::Dead);
        cluster.run(ttl_ms - 500);
        assert!(cluster.is_member(2));
        cluster.run(1_500);
        assert!(!cluster.is_member(2));
        cluster.run(1_000);

        assert!(!cluster.nodes[1].load.is_slow);
    }
}

#[test]
fn two_returning_nodes_do_not_send_their_clients_to_a_dead_one_whose_removal_is_delayed() {
    let mut cluster = TestCluster::of_three();
    for node in &mut cluster.nodes[0..2] {
        node.faults.insert(Fault::Dead);
    }
    cluster.leader = None;
    cluster.run(8_000);
    assert_eq!(problem(&cluster, 2), Some(Problem::Isolated));

    cluster.restart(options(1));
    cluster.leader = Some(1);
    run_with(&mut cluster, SLOW, 5_000);
    assert!(cluster.is_member(0));
    assert_eq!(problem(&cluster, 2), Some(Problem::Joining));
    run_with(&mut cluster, SLOW, 5_000);

    for node in 1..3 {
        assert_eq!(problem(&cluster, node), None);
        assert_eq!(cluster.nodes[node].moves, [0; 0], "n{node}");
    }
}

#[test]
fn a_silent_leader_gets_no_second_extension_after_the_election() {
    let mut cluster = cluster_with(SLOW);
    cluster.nodes[0].faults.insert(Fault::CutOff);
    run_with(&mut cluster, SLOW, 5_500);

    cluster.leader = Some(1);

    run_with(&mut cluster, SLOW, 1_500);
    assert!(cluster.is_member(0));
    run_with(&mut cluster, SLOW, 500);
    assert!(!cluster.is_member(0));
    for node in 1..3 {
        assert_eq!(problem(&cluster, node), None);
        assert!(cluster.nodes[node].moves.is_empty());
    }
}

#[test]
fn a_node_that_falls_silent_at_an_election_gets_the_whole_extension() {
    let mut cluster = cluster_with(SLOW);

    cluster.nodes[0].faults.insert(Fault::CutOff);
    cluster.leader = Some(1);

    run_with(&mut cluster, SLOW, 6_000);
    assert!(cluster.is_member(0));
    run_with(&mut cluster, SLOW, 1_000);
    assert!(!cluster.is_member(0));
}

#[test]
fn a_new_leader_does_not_take_its_own_slow_core_for_a_silent_peer() {
    let mut cluster = cluster_with(SLOW);
    cluster.nodes[1].faults.insert(Fault::StalledCore);
    run_with(&mut cluster, SLOW, 5_500);

    cluster.nodes[0].faults.insert(Fault::CutOff);
    cluster.leader = Some(1);
    run_with(&mut cluster, SLOW, 3_000);

    assert!(cluster.is_member(0));
}

#[test]
fn a_slow_node_that_exits_is_removed_at_once() {
    let mut cluster = cluster_with(SLOW);
    let (node, incarnation) = (id(2), cluster.nodes[2].machine.me().incarnation);

    cluster.nodes[2].faults.insert(Fault::Dead);
    cluster.handle(0, Event::PeerExited { node, incarnation });
    cluster.run(100);

    assert!(!cluster.is_member(2));
}

#[test]
fn the_core_and_the_links_of_a_slow_node_get_more_time() {
    let mut cluster = cluster_with(SLOW);

    cluster.nodes[2].faults.insert(Fault::StalledCore);
    cluster.broken.extend([(0, 2), (1, 2)]);
    run_with(&mut cluster, SLOW, 9_000);
    assert_healthy(&cluster);
    run_with(&mut cluster, SLOW, 5_000);

    assert_eq!([0, 1, 2].map(|it| cluster.is_member(it)), [true, true, false]);
}

#[test]
fn a_slow_node_may_lag_while_it_applies_commands() {
    let mut cluster = cluster_with(SLOW);
    cluster.nodes[2].faults.extend([Fault::FrozenRaft, Fault::FrozenPolls]);
    let command = |number: u64| ClusterCommand::Admin(put(&number.to_string()));
    (0..20).for_each(|number| cluster.commit(command(number)));

    for number in 0..10 {
        let index = LogIndex(cluster.nodes[2].machine.last_index().0 + 1);
        let committed = ConsensusEvent::Committed(index, command(number));
        cluster.handle(2, Event::Consensus(Source::Raft, committed));
        run_with(&mut cluster, SLOW, 3_000);
        assert_healthy(&cluster);
    }
    run_with(&mut cluster, SLOW, 8_000);

    assert_eq!(problem(&cluster, 2), Some(Problem::Lagging));
}
