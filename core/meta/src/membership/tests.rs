//! Tests of the membership machine. The simulator adds delays, losses and the data path.

mod absent;
mod cluster;
mod failover_room;
mod founding;
mod import;
mod last_owner;
mod overload;
mod partitions;
mod rollout;
mod room;
mod rounds;
mod saved;

use super::*;
use crate::{MetaCommand, Switch};
use cluster::{Fault, TestCluster, TestNode, id, options};
use rollcall_protocol::model::names::{CoreId, DataInfoId};

fn problem(cluster: &TestCluster, node: usize) -> Option<Problem> {
    cluster.nodes[node].machine.problem().cloned()
}

/// The names of the unhealthy nodes, as one node knows them.
fn unhealthy(cluster: &TestCluster, node: usize) -> Vec<String> {
    let nodes = cluster.nodes[node].machine.unhealthy_nodes();
    nodes.map(|node| node.name.to_string()).collect()
}

fn assert_healthy(cluster: &TestCluster) {
    for node in 0..cluster.nodes.len() {
        assert!(cluster.is_member(node), "n{node}");
        assert_eq!(problem(cluster, node), None, "n{node}");
        assert_eq!(unhealthy(cluster, node), [""; 0], "n{node}");
        assert_eq!(cluster.nodes[node].unreachable, [], "n{node}");
    }
}

fn put(name: &str) -> MetaCommand {
    MetaCommand::Put {
        data_info_id: DataInfoId::new(name, "", ""),
        version: 1,
        value: "value".into(),
    }
}

fn with_copies(node: usize, incarnation: u64, copies: u8) -> TestNode {
    let mut options = options(node);
    (options.me.incarnation, options.settings.copies) = (incarnation, copies);
    TestNode::new(options)
}

#[test]
fn a_pause_of_all_processes_harms_no_node() {
    let mut cluster = TestCluster::of_three();
    let members: Vec<_> = cluster.state.nodes().cloned().collect();

    cluster.pause(60_000);
    cluster.run(20_000);

    assert_healthy(&cluster);
    assert!(cluster.state.nodes().eq(&members));
    assert!(cluster.nodes.iter().all(|node| node.moves.is_empty()));
}

#[test]
fn a_node_with_a_stalled_core_leaves_and_returns_when_the_core_does() {
    for node in [0, 2] {
        let mut cluster = TestCluster::of_three();

        cluster.nodes[node].faults.insert(Fault::StalledCore);
        cluster.run(4_500);
        assert_eq!(problem(&cluster, node), None);
        cluster.run(5_000);

        assert_eq!(problem(&cluster, node), Some(Problem::CoreStalled(CoreId(0))));
        assert!(!cluster.is_member(node));
        assert_eq!(unhealthy(&cluster, 1), [format!("n{node}")]);
        assert!(!cluster.nodes[node].moves.is_empty());

        cluster.nodes[node].faults.clear();
        let (core, links) = (CoreId(0), Vec::new());
        cluster.handle(node, Event::CoreProbed { core, links });
        cluster.run(2_000);
        assert_healthy(&cluster);
    }
}

#[test]
fn of_two_nodes_the_one_with_the_stalled_core_is_removed() {
    let mut cluster = TestCluster::of((0..2).map(options));
    cluster.run(3_000);

    cluster.broken.insert((0, 1));
    cluster.run(1_000);
    cluster.nodes[0].faults.insert(Fault::StalledCore);
    cluster.run(20_000);

    assert!(!cluster.is_member(0) && cluster.is_member(1));
}

#[test]
fn links_get_time_to_return_after_an_outage() {
    let mut cluster = TestCluster::of((0..2).map(options));
    cluster.run(3_000);
    let members: Vec<_> = cluster.state.nodes().cloned().collect();

    cluster.leader = None;
    cluster.broken.insert((0, 1));
    cluster.run(30_000);
    cluster.leader = Some(0);
    cluster.run(2_500);
    cluster.broken.clear();
    cluster.run(1_000);

    assert_healthy(&cluster);
    assert!(cluster.state.nodes().eq(&members));
    assert!(cluster.nodes.iter().all(|node| node.moves.len() == 1));
}

#[test]
fn a_frozen_raft_member_does_not_pass_on_its_old_leader() {
    let mut cluster = TestCluster::of_three();
    let members: Vec<_> = cluster.state.nodes().cloned().collect();

    cluster.nodes[2].faults.insert(Fault::FrozenRaft);
    cluster.leader = Some(1);
    cluster.run(10_000);

    let frozen = &cluster.nodes[2].machine;
    assert_eq!((frozen.leader(), frozen.raft_leader()), (Some(id(1)), None));
    assert!(cluster.state.nodes().eq(&members));
}

#[test]
fn the_only_data_node_stays_although_it_is_unready() {
    let mut nodes: Vec<_> = (0..3).map(options).collect();
    (nodes[0].me.roles.data, nodes[1].me.roles.data) = (false, false);
    let mut cluster = TestCluster::of(nodes);

    cluster.nodes[2].faults.insert(Fault::StalledCore);
    cluster.run(30_000);

    assert!((0..3).all(|node| cluster.is_member(node)));
    assert!(!cluster.nodes[0].machine.is_peer_ready(id(2)));
}

#[test]
fn a_meta_node_follows_over_links_while_its_raft_is_frozen() {
    let mut cluster = TestCluster::of_three();
    let incarnation = cluster.nodes[2].machine.me().incarnation;

    cluster.nodes[2].faults.insert(Fault::FrozenRaft);
    cluster.commit(ClusterCommand::Admin(put("a")));
    cluster.run(20_000);

    assert_healthy(&cluster);
    assert_eq!(*cluster.nodes[2].machine.state(), cluster.state);
    assert_eq!(cluster.nodes[2].machine.me().incarnation, incarnation);

    cluster.nodes[2].faults.clear();
    cluster.run(1_000);
    assert!(!cluster.is_polling(2));
    assert_eq!(*cluster.nodes[2].machine.state(), cluster.state);
}

#[test]
fn a_node_that_gets_no_commands_leaves() {
    let mut cluster = TestCluster::of_three();

    cluster.nodes[2].faults.extend([Fault::FrozenRaft, Fault::FrozenPolls]);
    cluster.commit(ClusterCommand::Admin(put("a")));
    cluster.run(9_000);

    assert_eq!(problem(&cluster, 2), Some(Problem::Lagging));
    assert!(!cluster.is_member(2));
}

#[test]
fn the_node_that_no_peer_can_link_to_is_removed_and_retries_less_and_less() {
    for (node, broken) in [(2, [(0, 2), (1, 2)]), (0, [(0, 1), (0, 2)])] {
        let mut cluster = TestCluster::of_three();
        let bystander = cluster.state.nodes().nth(1).cloned();

        cluster.broken.extend(broken);
        cluster.run(9_000);
        assert!(!cluster.is_member(node));
        let mut joins = 0;
        for _ in 0..1_200 {
            let was_member = cluster.is_member(node);
            cluster.run(100);
            joins += usize::from(!was_member && cluster.is_member(node));
            assert!(matches!(problem(&cluster, node), Some(Problem::LinksDown(_))));
            assert_eq!(problem(&cluster, 1), None);
        }
        assert_eq!(joins, 4);
        assert_eq!(cluster.state.node(id(1)), bystander.as_ref());

        cluster.broken.clear();
        cluster.run(62_000);
        assert_healthy(&cluster);
    }
}

#[test]
fn an_isolated_node_asks_its_clients_to_move_once_a_minute() {
    let mut cluster = TestCluster::of_three();
    let cut_at = cluster.ms();

    cluster.nodes[2].faults.insert(Fault::CutOff);
    cluster.run(4_900);
    assert_eq!(problem(&cluster, 2), None);
    cluster.run(65_000);

    assert_eq!(problem(&cluster, 2), Some(Problem::Isolated));
    assert_eq!(cluster.nodes[2].unreachable, [id(0), id(1)]);
    let seconds = cluster.nodes[2].moves.iter().map(|ms| (ms - cut_at) / 1_000);
    assert_eq!(seconds.collect::<Vec<_>>(), [5, 65]);
    assert_eq!(unhealthy(&cluster, 1), [""; 0], "a meta node that is not a voter");

    cluster.nodes[2].faults.clear();
    cluster.run(1_000);
    assert_healthy(&cluster);
}

#[test]
fn the_last_node_keeps_its_clients_while_the_others_are_down_or_restarting() {
    for count in [2, 3] {
        let mut cluster = TestCluster::of((0..count).map(options));
        cluster.run(3_000);

        cluster.leader = None;
        for node in &mut cluster.nodes[1..count] {
            node.faults.insert(Fault::Dead);
        }
        cluster.run(100_000);
        cluster.nodes[1].faults = [Fault::CutOff].into();
        cluster.run(10_000);

        assert!(cluster.nodes[0].machine.is_isolated());
        assert_eq!(cluster.nodes[0].moves, [0; 0]);
    }
}

#[test]
fn nodes_that_have_owners_but_no_leader_stay_ready() {
    let mut cluster = TestCluster::of_three();

    cluster.leader = None;
    cluster.run(60_000);

    assert_healthy(&cluster);
}

#[test]
fn a_node_of_an_old_cluster_is_unready() {
    let mut cluster = TestCluster::of_three();

    cluster.leader = None;
    let status = LocalStatus { has_foreign_meta_nodes: true, ..LocalStatus::default() };
    cluster.handle(1, Event::Status(status));
    cluster.run(100);

    assert_eq!(problem(&cluster, 1), Some(Problem::ForeignCluster));
}

#[test]
fn a_failed_node_is_reported_until_it_is_replaced_and_a_stopped_one_never() {
    let mut nodes: Vec<_> = (0..5).map(options).collect();
    (nodes[3].me.roles.meta, nodes[4].me.roles.meta) = (false, false);
    let mut successor = options(5);
    successor.me.name = nodes[3].me.name.clone();
    let mut cluster = TestCluster::of(nodes);

    cluster.handle(4, Event::Stop);
    cluster.run(500);
    cluster.handle(4, Event::Leave);
    cluster.run(500);
    assert_eq!(cluster.nodes[4].machine.phase(), Phase::Left);
    cluster.nodes[4].faults.insert(Fault::Dead);
    cluster.nodes[3].faults.insert(Fault::Dead);
    cluster.run(5_000);
    assert_eq!(unhealthy(&cluster, 1), ["n3"]);

    cluster.nodes.push(TestNode::new(successor));
    cluster.run(2_000);
    assert_eq!(unhealthy(&cluster, 1), [""; 0]);
}

#[test]
fn the_number_of_copies_changes_only_when_all_meta_nodes_agree() {
    let mut cluster = TestCluster::of_three();

    cluster.nodes[1] = with_copies(1, 201, 1);
    cluster.leader = Some(1);
    cluster.run(10_000);
    assert!(cluster.nodes.iter().all(|node| node.machine.copies() == 3));
    assert_eq!(unhealthy(&cluster, 0), ["n1"]);

    cluster.nodes[0] = with_copies(0, 200, 1);
    cluster.nodes[2].faults.insert(Fault::Dead);
    cluster.run(10_000);
    assert_eq!(cluster.nodes[1].machine.copies(), 3, "one node may return");

    cluster.nodes[2] = with_copies(2, 202, 1);
    cluster.run(5_000);
    assert!(cluster.nodes.iter().all(|node| node.machine.copies() == 1));
    assert_healthy(&cluster);
}

#[test]
fn the_node_with_restored_publishers_gets_the_first_slot_table() {
    for founder in 0..3 {
        let mut nodes: Vec<_> = (0..3).map(options).collect();
        nodes[founder].restored_publishers = 30;

        let mut cluster = TestCluster::unreplicated(nodes);

        let table = cluster.state.slots().expect("a data node has joined");
        assert!(table.rows().all(|(_, row)| row.owner == id(founder)));
        cluster.run_with_owners(3_000);
        assert_healthy(&cluster);
    }
}

/// A new cluster whose third meta node has restored publishers, and has not been heard from.
fn without_the_node_with_publishers() -> TestCluster {
    let mut nodes = [0, 1, 2].map(options);
    nodes[2].restored_publishers = 30;
    let mut cluster = TestCluster::unstarted(nodes);
    cluster.nodes[2].faults.insert(Fault::CutOff);
    cluster
}

#[test]
fn a_meta_node_with_restored_publishers_gets_the_first_slot_table_when_it_reports_late() {
    let mut cluster = without_the_node_with_publishers();
    cluster.run(8_000);

    cluster.nodes[2].faults.clear();
    cluster.run(3_000);

    let table = cluster.state.slots().expect("a data node has joined");
    assert!(table.rows().all(|(_, row)| row.owner == id(2)));
    cluster.run_with_owners(3_000);
    assert_healthy(&cluster);
}

#[test]
fn a_new_cluster_starts_without_a_meta_node_that_never_reports() {
    let mut cluster = without_the_node_with_publishers();

    cluster.run(12_000);

    assert!(cluster.is_member(0) && cluster.is_member(1));
}

#[test]
fn only_a_new_cluster_gets_the_real_time_and_a_legacy_node_takes_it_back() {
    use crate::time_scale;
    use rollcall_protocol::nacos::ref_time::TimeScale::{Legacy, Milliseconds};
    let with_scale = |index, scale| {
        let mut options = options(index);
        let command = time_scale::command(&options.standalone_settings, scale);
        options.standalone_settings.apply(command).expect("room");
        options
    };
    let mut new = TestCluster::of((0..3).map(|index| with_scale(index, Milliseconds)));
    let mut upgraded = TestCluster::of_three();
    assert_eq!(time_scale::current(new.state.settings()), Milliseconds);

    for (cluster, scale) in [(&mut new, Legacy), (&mut upgraded, Milliseconds)] {
        cluster.nodes.push(TestNode::new(with_scale(3, scale)));
        cluster.run(2_000);

        assert_healthy(cluster);
        assert_eq!(time_scale::current(cluster.state.settings()), Legacy);
        assert_eq!(cluster.nodes[3].backups, 0);
    }
}

#[test]
fn standalone_settings_are_imported_unless_the_cluster_has_its_own() {
    let mut standalone = options(3);
    let stop = MetaCommand::SetSwitch { switch: Switch::StopPush, on: true, version: 5 };
    for command in [put("a"), put("b"), stop] {
        standalone.standalone_settings.apply(command).expect("room");
    }
    for (existing, is_imported) in [(None, true), (Some("a"), true), (Some("other"), false)] {
        let mut cluster = TestCluster::of_three();
        if let Some(name) = existing {
            cluster.commit(ClusterCommand::Admin(put(name)));
        }

        cluster.nodes.push(TestNode::new(standalone.clone()));
        cluster.run(2_000);

        assert_healthy(&cluster);
        assert_eq!(cluster.state.settings().is_push_stopped(), is_imported, "{existing:?}");
        assert_eq!(cluster.nodes[3].backups, usize::from(!is_imported));
    }
}
