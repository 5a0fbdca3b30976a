//! The largest cluster, and the open files of its links.

use super::*;

/// The first three nodes have the meta role.
fn record(index: usize, cores: u16) -> NodeRecord {
    let mut node = options(index).me;
    (node.weight, node.roles.meta) = (cores, index < 3);
    node
}

fn members(count: usize, cores: u16) -> ClusterState {
    let mut state = ClusterState::default();
    for index in 0..count {
        state.apply(ClusterCommand::NodeJoined(record(index, cores))).expect("room");
    }
    state
}

fn check(state: &ClusterState, me: &NodeRecord) -> Result<(), NoRoom> {
    Room { me, state, files: usize::MAX }.check()
}

#[test]
fn the_largest_cluster_depends_on_the_cores() {
    for (cores, largest, refusal) in [
        (8, 1_024, NoRoom::Nodes),
        (16, 513, NoRoom::Links(16_416)),
        (32, 257, NoRoom::Links(16_448)),
        (64, 129, NoRoom::Links(16_512)),
    ] {
        let newcomer = record(largest, cores);
        assert_eq!(check(&members(largest - 1, cores), &newcomer), Ok(()));
        assert_eq!(check(&members(largest, cores), &newcomer), Err(refusal));
    }
}

#[test]
fn the_node_with_the_most_cores_decides() {
    assert_eq!(check(&members(257, 32), &record(257, 1)), Err(NoRoom::Links(16_417)));
    assert_eq!(check(&members(100, 1), &record(100, 256)), Err(NoRoom::Links(25_700)));

    let (mut state, mut meta) = (members(65, 1), record(0, 256));
    (meta.roles.session, meta.roles.data) = (false, false);
    state.apply(ClusterCommand::NodeJoined(meta)).expect("it is listed");
    assert_eq!(check(&state, &record(65, 1)), Err(NoRoom::Links(16_640)));
}

#[test]
fn a_node_returns_to_a_full_cluster_unless_it_has_more_cores() {
    let (state, me) = (&mut members(300, 32), &record(300, 32));
    let absent =
        &[AbsentNode { node: me.clone(), since_ms: 0, has_failed: true, is_silent: false }];
    let command = crate::membership::absent::store(state.settings(), absent);
    state.apply(ClusterCommand::Admin(command)).expect("room");

    assert_eq!(check(state, &record(7, 32)), Ok(()));
    assert_eq!(check(state, me), Ok(()));
    assert!(check(state, &record(7, 33)).is_err());
}

#[test]
fn each_link_has_a_file_and_a_spare_one_while_clients_keep_as_many() {
    for (count, cores, links) in [(3, 1, 16), (24, 1, 121), (3, 32, 140)] {
        let (state, me) = (&members(count, cores), &record(0, cores));
        let reserved = |files| Room { me, state, files }.reserved_files(&[]);

        assert_eq!([1_000, links + 10, 5].map(reserved), [2 * links, links + 5, links]);
    }
}

#[test]
fn a_refused_node_changes_nothing_and_joins_once_it_has_room() {
    let mut cluster = TestCluster::of_three();
    let version = cluster.state.version();
    cluster.nodes.push(TestNode::new(MembershipOptions { me: record(3, 1), ..options(3) }));
    cluster.nodes[3].machine.set_open_files(14);

    cluster.run(10_000);

    let refusal = NoRoom::Files { needed: 15, available: 14 };
    assert_eq!(problem(&cluster, 3), Some(Problem::NoRoom(refusal)));
    assert_eq!(cluster.state.version(), version);
    assert_eq!(unhealthy(&cluster, 1), ["n3"]);
    assert!((0..3).all(|node| problem(&cluster, node).is_none()));
    assert_eq!(cluster.nodes[0].machine.reserved_files(), 32);

    cluster.nodes[3].machine.set_open_files(15);
    cluster.run(3_000);
    assert_healthy(&cluster);
    assert_eq!(cluster.nodes[0].machine.reserved_files(), 42);
}
