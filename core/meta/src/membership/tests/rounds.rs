//! What a cluster's changes cost in Raft commits, and when it starts to use rounds.

use super::*;
use crate::FileFormat;
use crate::cluster::{EncodedState, TableRound};
use rollcall_cluster::slots::assigner::moving_slots;
use rollcall_cluster::slots::{NodeState, SlotCount, TableChange, TakeoverReport};
use rollcall_protocol::nacos::ref_time::TimeScale;

/// The first three nodes have the meta role.
fn member(index: usize) -> MembershipOptions {
    let mut options = options(index);
    options.me.roles.meta = index < 3;
    let scale = crate::time_scale::command(&options.standalone_settings, TimeScale::Milliseconds);
    options.standalone_settings.apply(scale).expect("room");
    options
}

/// Runs until nothing has been committed for a while, and returns the number of commits.
fn settle(cluster: &mut TestCluster) -> usize {
    let (start, mut last) = (cluster.commits(), 0);
    while std::mem::replace(&mut last, cluster.commits()) != cluster.commits() {
        cluster.run(3_000);
    }
    let table = cluster.state.slots().expect("a table");
    assert!(table.rows().all(|(_, row)| row.is_settled() && row.learner().is_none()));
    last - start
}

/// The nodes without the meta role start one after another.
fn founded(nodes: usize) -> TestCluster {
    let mut cluster = TestCluster::with_slots((0..3).map(member), SlotCount::new(512));
    cluster.has_owners = true;
    for index in 3..nodes {
        cluster.nodes.push(TestNode::new(member(index)));
        cluster.run(100);
    }
    settle(&mut cluster);
    assert_healthy(&cluster);
    assert_eq!(moving_slots(cluster.state.slots().expect("a table"), &cluster.state.zones(), 3), 0);
    cluster
}

#[test]
fn a_founding_takes_at_most_thirty_commits() {
    for nodes in [3, 12, 24] {
        let mut cluster = founded(nodes);
        // The first replicas are balanced after a minute.
        cluster.run(62_000);

        assert!(cluster.commits() <= 30, "{} commits for {nodes} nodes", cluster.commits());
    }
}

#[test]
fn one_node_of_24_costs_at_most_twice_the_commits_of_one_of_6() {
    let [few, many] = [6, 24].map(|nodes| {
        let mut cluster = founded(nodes);
        cluster.nodes.push(TestNode::new(member(nodes)));
        let added = settle(&mut cluster);

        let mark =
            MetaCommand::Put { data_info_id: drained::id(id(3)), version: 1, value: "1".into() };
        cluster.commit(ClusterCommand::Admin(mark));
        let drained = settle(&mut cluster);
        let table = cluster.state.slots().expect("a table");
        assert_eq!(table.node(id(3)).map(|it| it.state), Some(NodeState::Leaving));
        assert!(table.rows().all(|(_, row)| row.holders().all(|it| it != id(3))));

        cluster.nodes[4].faults.insert(Fault::Dead);
        [added, drained, settle(&mut cluster)]
    });

    println!("commits to add, drain and lose a node: {few:?} and {many:?}");
    assert!(few.iter().zip(many).all(|(few, many)| many <= 2 * few));
}

#[test]
fn five_nodes_use_no_rounds() {
    assert!(!founded(5).state.uses_rounds());
}

#[test]
fn the_snapshot_of_a_large_cluster_has_the_format_of_rounds() {
    let cluster = founded(7);

    let snapshot = EncodedState::of(&cluster.state);
    assert_eq!(
        (snapshot.file_format(), snapshot.decode()),
        (FileFormat::Rounds, Some(cluster.state))
    );
}

#[test]
fn the_next_leader_gets_the_parts_of_a_lost_round() {
    for ms in (200..2_000).step_by(200) {
        let mut cluster = TestCluster::unstarted((0..6).map(member));
        cluster.has_owners = true;
        cluster.run(ms);

        cluster.leader = Some(1);

        settle(&mut cluster);
        assert_healthy(&cluster);
    }
}

#[test]
fn a_returning_node_waits_for_no_round() {
    let mut cluster = founded(6);
    cluster.stop(4);

    cluster.restart(member(4));
    cluster.run(200);

    assert!(cluster.is_member(4));
}

#[test]
fn a_late_round_neither_replaces_a_member_nor_touches_the_slots_of_a_stopped_cluster() {
    let mut state = TestCluster::of((0..2).map(options)).state;
    let earlier = NodeRecord { incarnation: 7, ..options(1).me };
    let round = TableRound { joins: vec![earlier], changes: Vec::new() };
    assert_eq!(state.apply(ClusterCommand::Round(round)), Ok(ClusterApplied::Unchanged));

    for NodeRecord { id, incarnation, .. } in [0, 1].map(|node| options(node).me) {
        state.apply(ClusterCommand::NodeLeft { id, incarnation }).expect("a member");
    }
    let rows = state.slots().expect("a table").rows();
    let reports = rows.map(|(slot, row)| TakeoverReport { slot, epoch: row.epoch }).collect();
    let round =
        TableRound { joins: vec![options(2).me], changes: vec![TableChange::Complete(reports)] };
    assert_eq!(state.apply(ClusterCommand::Round(round)), Ok(ClusterApplied::Unchanged));
}
