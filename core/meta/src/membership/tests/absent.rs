//! The former members that operators see.

use super::*;

/// Three meta nodes, and two nodes with the other roles.
fn cluster_of_five() -> TestCluster {
    let mut nodes: Vec<_> = (0..5).map(options).collect();
    (nodes[3].me.roles.meta, nodes[4].me.roles.meta) = (false, false);
    let mut cluster = TestCluster::of(nodes);
    set_voters(&mut cluster, &[0, 1, 2]);
    cluster
}

fn set_voters(cluster: &mut TestCluster, voters: &[usize]) {
    let status =
        LocalStatus { voters: voters.iter().copied().map(id).collect(), ..LocalStatus::default() };
    for &node in voters {
        cluster.handle(node, Event::Status(status.clone()));
    }
}

fn absent(cluster: &TestCluster, node: usize) -> Vec<String> {
    let describe = |it: &AbsentNode| {
        let state = if it.has_failed { "down" } else { "stopped" };
        format!("{} {state}", it.node.label())
    };
    let nodes = cluster.nodes[node].machine.absent_nodes().iter();
    nodes.map(describe).collect()
}

#[test]
fn a_restarted_node_names_a_dead_one_until_an_operator_forgets_it() {
    let mut cluster = cluster_of_five();

    cluster.nodes[3].faults.insert(Fault::Dead);
    cluster.run(5_000);
    cluster.restart(options(1));
    cluster.run(2_000);
    cluster.leader = Some(1);
    cluster.run(2_000);
    assert_eq!(absent(&cluster, 1), ["n3 (10.0.0.3:9614) down"]);

    cluster.leader = Some(0);
    let forget = forget_absent_node(cluster.state.settings(), id(3));
    cluster.commit(ClusterCommand::Admin(forget));
    cluster.run(2_000);
    assert_eq!(absent(&cluster, 1), [""; 0]);
    assert_eq!(unhealthy(&cluster, 1), [""; 0]);
}

#[test]
fn a_dead_node_is_listed_for_a_day_and_a_voter_until_it_is_removed() {
    let mut cluster = cluster_of_five();
    cluster.nodes[2].faults.insert(Fault::Dead);
    cluster.nodes[3].faults.insert(Fault::Dead);
    cluster.run(5_000);

    cluster.pause(23 * 3_600_000);
    cluster.run(2_000);
    assert_eq!(absent(&cluster, 4).len(), 2);
    cluster.pause(3_600_000);
    cluster.run(2_000);
    assert_eq!(absent(&cluster, 4), ["n2 (10.0.0.2:9614) down"]);

    set_voters(&mut cluster, &[0, 1]);
    cluster.run(2_000);
    assert_eq!(absent(&cluster, 4), [""; 0]);
}

#[test]
fn a_dead_node_is_dropped_when_it_returns_or_a_new_one_has_its_name_or_address() {
    let dead = options(3).me;
    let (mut namesake, mut neighbor) = (options(5), options(5));
    (namesake.me.name, neighbor.me.advertised) = (dead.name, dead.advertised);
    for successor in [None, Some(namesake), Some(neighbor)] {
        let mut cluster = cluster_of_five();
        cluster.nodes[3].faults.insert(Fault::Dead);
        cluster.run(5_000);
        assert_eq!(absent(&cluster, 1).len(), 1);

        match successor {
            Some(successor) => cluster.nodes.push(TestNode::new(successor)),
            None => cluster.restart(options(3)),
        }
        cluster.run(3_000);

        assert_eq!(absent(&cluster, 1), [""; 0]);
        assert_eq!(crate::membership::absent::load(cluster.state.settings()), []);
    }
}

#[test]
fn the_copies_of_a_stopped_data_node_are_missed_unless_it_was_drained() {
    for (is_drained, copies) in [(false, 3), (true, 2)] {
        let mut nodes: Vec<_> = (0..4).map(options).collect();
        (nodes[2].me.roles.meta, nodes[3].me.roles.meta) = (false, false);
        nodes[3].me.roles.data = false;
        let mut cluster = TestCluster::of(nodes);
        cluster.run(5_000);
        if is_drained {
            cluster.commit(ClusterCommand::Admin(MetaCommand::Put {
                data_info_id: drained::id(id(2)),
                version: 1,
                value: "true".into(),
            }));
        }

        cluster.stop(2);
        cluster.stop(3);
        cluster.run(2_000);

        let stopped = (!is_drained).then_some("n2 (10.0.0.2:9614) stopped");
        assert_eq!(absent(&cluster, 1), Vec::from_iter(stopped));
        assert_eq!(cluster.nodes[1].machine.expected_copies(), copies);
    }
}
