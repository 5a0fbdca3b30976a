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

    for node in &mut cluster.nodes[0..2] {
        node.faults.insert(Fault::Dead);
    }
    cluster.run(3_000);

    assert!(!cluster.nodes[2].is_cut_off);
}

#[test]
fn a_node_is_behind_until_it_has_what_it_missed_and_not_only_a_leader() {
    let mut cluster = TestCluster::of_three();
    cluster.nodes[2].faults.insert(Fault::CutOff);
    cluster.commit(ClusterCommand::Admin(put("missed")));
    cluster.run(500);
    assert!(cluster.nodes[2].is_behind && !cluster.nodes[1].is_behind);

    cluster.nodes[2].faults = [Fault::FrozenRaft, Fault::FrozenPolls].into();
    for _ in 0..10 {
        cluster.run(100);
        assert!(cluster.nodes[2].is_behind);
    }
    assert_eq!(cluster.nodes[2].machine.leader(), Some(id(0)));

    cluster.nodes[2].faults.clear();
    cluster.run(500);
    assert!(!cluster.nodes[2].is_behind);
}

#[test]
fn an_isolation_lasts_until_the_node_has_the_slot_table_of_the_others() {
    let mut cluster = TestCluster::of_three();
    cluster.nodes[2].faults.insert(Fault::CutOff);
    cluster.run(10_000);

    cluster.nodes[2].faults = [Fault::FrozenRaft, Fault::FrozenPolls].into();
    cluster.run(2_000);
    assert_eq!(cluster.nodes[2].machine.leader(), Some(id(0)));
    assert_eq!(cluster.nodes[2].unreachable, [id(0), id(1)]);

    cluster.nodes[2].faults.clear();
    cluster.run(2_000);
    assert_eq!(cluster.nodes[2].unreachable, []);
}

#[test]
fn a_new_leader_removes_nobody_for_a_silence_that_ends_right_after_its_election() {
    for (heals_after_ms, members) in [(800, 3), (4_000, 2)] {
        let mut cluster = TestCluster::of_three();
        cluster.broken.insert((0, 1));
        cluster.run(6_400);

        cluster.leader = Some(2);
        cluster.run(heals_after_ms);
        cluster.broken.clear();

        let fewest = (0..20).map(|_| {
            cluster.run(100);
            cluster.state.nodes().count()
        });
        assert_eq!(fewest.min(), Some(members));
    }
}

#[test]
fn grace_periods_wait_for_the_clients_of_a_node_that_is_removed_or_rejoins_with_broken_links() {
    let mut cluster = TestCluster::of_three();
    let is_waiting = |it: &TestCluster| it.nodes[1].machine.cluster_load().delays_registrations;
    cluster.broken.extend([(0, 2), (1, 2)]);
    cluster.run(9_000);
    assert!(!cluster.is_member(2) && is_waiting(&cluster));
    cluster.run(2_500);
    assert!(!cluster.is_member(2) && !is_waiting(&cluster));

    // The obstacle ends with the node's next removal, and grace periods then wait for the clients' retries.
    assert!((0..110).any(|_| {
        cluster.run(100);
        is_waiting(&cluster)
    }));

    cluster.broken.clear();
    cluster.run(40_000);
    assert!(!is_waiting(&cluster));
}

#[test]
fn a_node_is_not_removed_for_its_links_to_dead_nodes_that_await_their_removal() {
    let mut cluster = TestCluster::of((0..9).map(options));
    for node in &mut cluster.nodes[1..] {
        node.faults.insert(Fault::CutOff);
    }

    for _ in 0..200 {
        cluster.run(100);
        assert!(cluster.is_member(0));
    }

    assert_eq!(cluster.state.nodes().count(), 1);
}

#[test]
fn grace_periods_also_wait_if_the_node_with_broken_links_was_removed_for_its_lease() {
    let mut cluster = TestCluster::of_three();
    cluster.broken.insert((1, 2));
    let incarnation = cluster.nodes[2].machine.me().incarnation;

    cluster.commit(ClusterCommand::NodeLeft { id: id(2), incarnation });
    cluster.run(4_500);

    assert!(cluster.is_member(2));
    assert!(cluster.nodes[1].machine.cluster_load().delays_registrations);
}

#[test]
fn a_node_with_links_to_most_meta_nodes_waits_longer_for_their_election() {
    let mut cluster = TestCluster::of_three();
    cluster.leader = None;
    cluster.nodes[0].faults.insert(Fault::CutOff);
    cluster.handle(1, Event::ControlLinks(vec![id(2)]));
    cluster.handle(2, Event::ControlLinks(vec![id(1)]));

    cluster.run(12_000);
    assert_eq!((problem(&cluster, 1), cluster.nodes[1].moves.len()), (None, 0));

    cluster.handle(1, Event::ControlLinks(Vec::new()));
    cluster.run(1_000);
    assert_eq!((problem(&cluster, 1), problem(&cluster, 2)), (Some(Problem::Isolated), None));

    cluster.run(3_000);
    assert_eq!(problem(&cluster, 2), Some(Problem::Isolated));
}

#[test]
fn a_leader_that_only_raft_names_is_lost_until_its_summaries_return() {
    let mut cluster = TestCluster::of_three();
    cluster.nodes[1].faults.insert(Fault::FrozenRaft);

    cluster.leader = None;
    cluster.run(2_500);
    assert_eq!(cluster.nodes[1].machine.leader(), None);

    cluster.leader = Some(0);
    cluster.run(1_000);
    assert_eq!(cluster.nodes[1].machine.leader(), Some(id(0)));
}

#[test]
fn a_firewall_that_rejects_moves_the_same_clients_as_one_that_drops() {
    let [dropped, rejected] = [Fault::CutOff, Fault::Rejected].map(|fault| {
        let mut cluster = TestCluster::of_three();
        cluster.nodes[2].faults.insert(fault);
        cluster.run(70_000);
        assert!(cluster.nodes[2].is_cut_off);
        cluster.nodes.remove(2).moves
    });

    assert_eq!((rejected.len(), &rejected), (2, &dropped));
}

#[test]
fn an_exit_counts_only_until_the_peer_is_linked_again() {
    let mut cluster = TestCluster::of_three();
    for peer in 0..2 {
        let incarnation = cluster.nodes[peer].machine.me().incarnation;
        cluster.handle(2, Event::PeerExited { node: id(peer), incarnation });
        cluster.handle(2, Event::PeerLinked(id(peer)));
    }

    cluster.nodes[2].faults.insert(Fault::Rejected);
    cluster.run(8_000);

    assert!(cluster.nodes[2].is_cut_off);
}
