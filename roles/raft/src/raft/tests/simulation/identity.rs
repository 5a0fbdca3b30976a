//! Meta nodes that move, are replaced, or lose their disks.

use std::rc::Rc;
use std::time::Duration;

use openraft::AsyncRuntime;
use rollcall_cluster::link::{Advertised, Roles};
use rollcall_meta_core::cluster::{ClusterCommand, NodeRecord};
use rollcall_protocol::model::names::NodeId;

use super::super::runtime::Runtime;
use super::world::{NODE_COUNT, World, name};
use super::{LEADER_TIMEOUT, for_each_seed, restart_all, settle, start_fast_cluster};

async fn commit(world: &World, at: u64, command: ClusterCommand) {
    let proposal = world.propose_command(at, command);
    let is_committed = |world: &World| matches!(world.answer(at, proposal), Some(Ok(Ok(_))));
    world.until("a commit", LEADER_TIMEOUT, is_committed).await;
}

fn joined(id: u64) -> ClusterCommand {
    ClusterCommand::NodeJoined(NodeRecord {
        id: NodeId(id),
        incarnation: id,
        name: name(id).into(),
        roles: "meta".parse::<Roles>().expect("a role"),
        advertised: Advertised::default(),
        zone: "".into(),
        weight: 1,
        version: "".into(),
        has_previous_data: false,
    })
}

async fn assert_no_leader(world: &Rc<World>) {
    for _ in 0..100 {
        Runtime::sleep(Duration::from_millis(100)).await;
        assert_eq!(world.leader(), None);
    }
}

#[test]
fn the_membership_follows_one_node_and_all_nodes_to_other_addresses() {
    for_each_seed(|world| async move {
        start_fast_cluster(&world).await;
        for moved in [1..=1, 1..=NODE_COUNT] {
            for position in moved.clone() {
                world.lose_power(position);
                world.change_address(position);
            }
            moved.for_each(|position| world.start(position));
            settle(&world).await;
        }
    });
}

#[test]
fn a_node_with_the_name_of_a_dead_voter_replaces_it_at_another_address() {
    for_each_seed(|world| async move {
        start_fast_cluster(&world).await;
        for id in 1..=NODE_COUNT {
            commit(&world, id, joined(id)).await;
        }
        let left = ClusterCommand::NodeLeft { id: NodeId(3), incarnation: 3 };
        commit(&world, 1, left).await;

        world.wipe(3);
        world.change_address(3);
        // The others know the name only from their logs.
        restart_all(&world).await;

        let voters = world.node(1).expect("it runs").status().voters;
        assert_eq!(voters, [1, 2, 13].map(NodeId));
    });
}

#[test]
fn a_running_voter_is_not_displaced_by_a_node_with_its_name_or_address() {
    for_each_seed(|world| async move {
        let follower = start_fast_cluster(&world).await % NODE_COUNT + 1;
        let voters = || world.node(1).expect("it runs").status().voters;
        world.node_ids.borrow_mut().insert(4, follower + 10);
        let taken = world.addresses.borrow()[&follower].clone();
        world.addresses.borrow_mut().insert(4, taken);

        world.start(4);
        Runtime::sleep(LEADER_TIMEOUT).await;
        assert_eq!(voters(), [1, 2, 3].map(NodeId));

        world.lose_power(follower + 10);
        world.change_address(4);
        world.start(4);
        settle(&world).await;
        assert_eq!(voters(), [1, 2, 3, follower + 10].map(NodeId));
    });
}

#[test]
fn a_wiped_node_does_not_help_to_elect_a_node_that_lacks_a_committed_entry() {
    for_each_seed(|world| async move {
        let leader = start_fast_cluster(&world).await;
        let behind = leader % NODE_COUNT + 1;
        let wiped = behind % NODE_COUNT + 1;
        world.lose_power(behind);
        commit(&world, leader, joined(7)).await;

        world.lose_power(leader);
        world.wipe(wiped);
        world.start(wiped);
        world.start(behind);

        assert_no_leader(&world).await;
        world.start(leader);
        settle(&world).await;
        for process in world.processes.borrow().values() {
            assert!(process.machine.state.node(NodeId(7)).is_some());
        }
    });
}

#[test]
fn two_wiped_nodes_found_no_cluster_and_join_the_survivor_after_its_recovery() {
    for_each_seed(|world| async move {
        start_fast_cluster(&world).await;
        let cluster_of = |id: u64| world.processes.borrow()[&id].machine.state.parameters();
        let cluster = cluster_of(1);
        world.lose_power(1);
        for position in 2..=NODE_COUNT {
            world.wipe(position);
            world.start(position);
        }

        assert_no_leader(&world).await;
        world.start(1);
        assert_no_leader(&world).await;
        assert_eq!([12, 13].map(cluster_of), [None; 2]);

        let survivor = world.member(1).expect("it runs");
        world.executor.spawn_at(1, async move {
            survivor.recover().await.expect("it has a log");
        });
        settle(&world).await;
        assert_eq!([1, 12, 13].map(cluster_of), [cluster; 3]);
    });
}
