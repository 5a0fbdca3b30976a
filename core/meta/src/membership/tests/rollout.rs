//! What a rolling update and an orderly stop wait for.

use super::*;

fn replicated(cluster: &TestCluster) -> Vec<bool> {
    let nodes = cluster.nodes.iter();
    nodes.map(|it| it.machine.has_been_replicated()).collect()
}

fn settled(count: usize) -> TestCluster {
    let mut cluster = TestCluster::of((0..count).map(options));
    cluster.run_with_owners(15_000);
    cluster
}

#[test]
fn a_first_start_ends_with_any_number_of_nodes() {
    for count in 1..=5 {
        assert_eq!(replicated(&settled(count)), vec![true; count]);
    }
}

#[test]
fn only_the_restarted_node_waits_for_its_replicas() {
    for count in [2, 3, 5] {
        let mut cluster = settled(count);

        cluster.nodes[1].faults.insert(Fault::Dead);
        cluster.run_with_owners(5_000);
        cluster.restart(options(1));
        cluster.run(5_000);

        assert_eq!(problem(&cluster, 1), None);
        let all_but_one: Vec<_> = (0..count).map(|node| node != 1).collect();
        assert_eq!(replicated(&cluster), all_but_one);
        cluster.run_with_owners(10_000);
        assert_eq!(replicated(&cluster), vec![true; count]);
    }
}

#[test]
fn a_node_that_restarts_while_another_is_down_waits_only_for_the_possible_copies() {
    let mut cluster = settled(3);

    cluster.nodes[2].faults.insert(Fault::Dead);
    cluster.restart(options(1));
    cluster.run_with_owners(15_000);

    assert!(cluster.nodes[1].machine.has_been_replicated());
}

#[test]
fn a_stopping_node_waits_for_a_second_copy_even_while_moves_are_paused() {
    let mut cluster = TestCluster::unreplicated((0..3).map(options));
    cluster.commit(ClusterCommand::Admin(MetaCommand::SetSwitch {
        switch: Switch::SlotMoves,
        on: false,
        version: 1,
    }));
    let is_waiting = |cluster: &TestCluster| {
        let machine = &cluster.nodes[0].machine;
        (machine.has_only_copy(), machine.is_handing_over())
    };

    cluster.handle(0, Event::Stop);
    cluster.run(2_000);
    assert_eq!(is_waiting(&cluster), (true, true));

    cluster.run_with_owners(5_000);
    assert_eq!(is_waiting(&cluster), (false, false));
}

#[test]
fn handoffs_are_overdue_only_when_the_table_stands_still() {
    let mut cluster = TestCluster::of_three();
    assert!(!cluster.nodes[1].machine.are_handoffs_overdue());

    cluster.run(11_000);

    assert!(cluster.nodes[1].machine.are_handoffs_overdue());
}
