//! A node that restarts without a majority.

use super::*;

/// Restarts the third node without a leader, with the state of its own log.
fn restart_alone(cluster: &mut TestCluster, downtime: Duration) {
    let machine = &cluster.nodes[2].machine;
    let saved = ConsensusEvent::Snapshot(machine.last_index(), Box::new(machine.state().clone()));
    cluster.leader = None;
    cluster.restart(MembershipOptions { downtime, ..options(2) });
    cluster.handle(2, Event::Consensus(Source::Raft, saved));
}

#[test]
fn a_node_serves_its_saved_data_as_an_isolated_node_until_it_joins() {
    let mut cluster = TestCluster::of_three();
    restart_alone(&mut cluster, Duration::ZERO);
    cluster.run(11_000);
    assert!(!cluster.nodes[2].machine.serves_saved_data());

    cluster.run(3_000);
    let node = &cluster.nodes[2];
    assert_eq!(node.machine.problem(), Some(&Problem::Isolated));
    assert_eq!(node.unreachable, [id(0), id(1)]);
    assert!(node.is_behind && node.is_cut_off);

    cluster.leader = Some(0);
    cluster.run_with_owners(5_000);
    let node = &cluster.nodes[2];
    assert_eq!(node.machine.problem(), None);
    assert!(!node.is_behind && !node.is_cut_off && node.unreachable.is_empty());
}

#[test]
fn a_node_that_has_left_or_was_down_for_long_waits_for_a_majority() {
    for downtime in [Duration::ZERO, 2 * limits::SAVED_DATA_AGE_MAX] {
        let mut cluster = TestCluster::of_three();
        if downtime.is_zero() {
            cluster.stop(2);
        }
        restart_alone(&mut cluster, downtime);
        cluster.run(30_000);
        assert!(!cluster.nodes[2].machine.serves_saved_data());
    }
}

#[test]
fn a_node_that_has_seen_no_exit_is_cut_off_at_once_and_closes_connections_after_a_minute() {
    for fault in [Fault::CutOff, Fault::Rejected] {
        let mut cluster = TestCluster::of_three();
        restart_alone(&mut cluster, Duration::ZERO);
        cluster.nodes[2].faults.insert(fault);

        cluster.run(14_000);
        assert!(cluster.nodes[2].is_cut_off && cluster.nodes[2].moves.is_empty());

        cluster.run(60_000);
        assert_eq!(cluster.nodes[2].moves.len(), 1);
    }
}
