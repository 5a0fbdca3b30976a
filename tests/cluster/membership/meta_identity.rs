//! Meta nodes that change their address or are replaced.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::thread;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_tests::addresses::{free_port, own_ip};
use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::{Cli, Cluster, Rollcall, cpu, eventually, http};
use serde_json::Value as Json;

const NO_LEADER: &str = "cannot join the Raft group, which has no leader";

fn view(node: &Rollcall) -> Json {
    http::get(node.addresses.session, "/api/cluster").json()
}

/// Runs an admin command, and returns whether it succeeded.
fn succeeds(node: &Rollcall, arguments: &[&str]) -> bool {
    Cli::new(arguments).at(node.addresses.meta).result().is_ok()
}

/// Gives a node another address in the options of later starts, and returns its old one.
fn change_address(cluster: &mut Cluster, index: usize) -> SocketAddr {
    let changed = free_port(own_ip(6 + index as u8));
    std::mem::replace(&mut cluster.peer_addresses[index], changed)
}

fn wipe(cluster: &Cluster, node: &mut Rollcall, index: usize) {
    node.kill();
    std::fs::remove_dir_all(cluster.data_dir(index)).expect("a writable folder");
}

/// Waits until the voters are exactly the running meta nodes at their addresses, all slots are replicated, and `status` has no complaint.
fn wait_until_whole(cluster: &Cluster, nodes: &[Rollcall]) {
    let metas = &nodes[..cluster.peer_addresses.len()];
    let id_of = |node| view(node)["node"].as_str().expect("an id").to_owned();
    let addresses = cluster.peer_addresses.iter().map(ToString::to_string);
    let expected: Json = metas.iter().map(id_of).zip(addresses).collect();
    for node in metas {
        eventually("the Raft members are the running meta nodes", || {
            let raft = &view(node)["raft"];
            let voters = raft["voters"].as_array().map(Vec::len);
            raft["addresses"] == expected && voters == Some(metas.len())
        });
    }
    wait_until_settled(nodes);
    eventually("status reports nothing", || succeeds(&nodes[0], &["status"]));
}

fn has_value(node: &Rollcall, value: &str) -> bool {
    let path =
        "/persistentData/query?dataInfoId=kept%23%40%23DEFAULT_INSTANCE_ID%23%40%23DEFAULT_GROUP";
    http::get(node.addresses.meta, path).json()["data"]["data"] == value
}

/// Kills the first node, so that a change needs both others.
fn commit_without_the_first(nodes: &mut [Rollcall]) {
    nodes[0].kill();
    eventually("the others commit", || {
        http::get(nodes[2].addresses.meta, "/stopPushDataSwitch/open").status == 200
    });
}

#[test]
fn a_meta_node_moves_with_only_its_own_list_updated_and_no_peer_dials_its_old_address() {
    let mut cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    nodes.push(Rollcall::with(cluster.non_meta_options("guest")));
    let id = view(&nodes[2])["node"].clone();

    nodes[2].kill();
    let old = change_address(&mut cluster, 2);
    nodes[2] = cluster.start(2);

    wait_until_whole(&cluster, &nodes);
    assert_eq!(view(&nodes[2])["node"], id);
    cpu::release();
    eventually("no peer dials the old address", || {
        // A process that another test is starting may still hold the previous listener.
        let Ok(listener) = TcpListener::bind(old) else {
            return false;
        };
        listener.set_nonblocking(true).expect("a socket");
        thread::sleep(limits::LINK_RETRY_MAX + Duration::from_millis(500));
        listener.accept().is_err()
    });
    commit_without_the_first(&mut nodes);
}

#[test]
fn two_meta_nodes_move_without_knowing_of_each_other() {
    let mut cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    nodes[1..].iter_mut().for_each(Rollcall::kill_now);

    let old = change_address(&mut cluster, 1);
    nodes[1] = cluster.start(1);
    let moved = std::mem::replace(&mut cluster.peer_addresses[1], old);
    change_address(&mut cluster, 2);
    nodes[2] = cluster.start(2);
    cluster.peer_addresses[1] = moved;

    wait_until_whole(&cluster, &nodes);
    commit_without_the_first(&mut nodes);
}

#[test]
fn all_meta_nodes_move_at_once() {
    let mut cluster = Cluster::new();
    let nodes = cluster.start_all();
    nodes[0].put_config("kept", 1, "yes");
    drop(nodes);

    // The first two take each other's address.
    cluster.peer_addresses.swap(0, 1);
    change_address(&mut cluster, 2);
    let nodes = cluster.start_all();

    wait_until_whole(&cluster, &nodes);
    assert!(nodes.iter().all(|node| has_value(node, "yes")));
}

#[test]
fn an_empty_node_replaces_the_dead_meta_node_with_its_address_or_its_name() {
    let mut cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    nodes[0].put_config("kept", 1, "yes");

    wipe(&cluster, &mut nodes[1], 1);
    let renamed = cluster.options(1).set("node.name", "renamed");
    nodes[1] = Rollcall::on(renamed, &cluster.data_dir(1));
    wait_until_whole(&cluster, &nodes);

    wipe(&cluster, &mut nodes[2], 2);
    eventually("the dead node is unlisted", || {
        view(&nodes[0])["nodes"].as_array().map(Vec::len) == Some(2)
    });
    change_address(&mut cluster, 2);
    nodes[2] = cluster.start(2);
    wait_until_whole(&cluster, &nodes);

    assert!(nodes.iter().all(|node| has_value(node, "yes")));
    commit_without_the_first(&mut nodes);
}

#[test]
fn an_empty_node_takes_over_the_replicas_of_a_dead_node_without_the_meta_role() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    nodes.push(Rollcall::with(cluster.non_meta_options("guest")));
    wait_until_settled(&nodes);

    nodes[3].kill();
    nodes[3] = Rollcall::with(cluster.non_meta_options("guest"));

    wait_until_whole(&cluster, &nodes);
}

#[test]
fn an_empty_node_with_the_name_of_a_running_meta_node_does_not_displace_it() {
    let mut cluster = Cluster::new();
    let mut nodes = cluster.start_all();

    let address = free_port(own_ip(6));
    cluster.peer_addresses.push(address);
    nodes.push(Rollcall::with(cluster.options(3).set("node.name", "n2")));

    wait_until_whole(&cluster, &nodes);
}

#[test]
fn a_meta_node_that_lost_only_its_raft_files_does_not_vote_with_its_old_id() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let id = view(&nodes[2])["node"].clone();

    nodes[2].kill();
    for file in ["raft.redb", "raft-owner"] {
        std::fs::remove_file(cluster.data_dir(2).join(file)).expect("a file of a meta node");
    }
    nodes[2].restart();

    assert_ne!(view(&nodes[2])["node"], id);
    wait_until_whole(&cluster, &nodes);
}

/// The election timeout is long, so that the empty nodes ask to join while the leader still has its lease.
#[test]
fn two_wiped_meta_nodes_wait_and_log_the_remedy_and_join_after_it() {
    let cluster = Cluster::new().set("meta.election_timeout_ms", 3000);
    let mut nodes = cluster.start_all();
    nodes[0].put_config("kept", 1, "yes");
    let (id, leader) = (view(&nodes[0])["id"].take(), view(&nodes[0])["leader"].take());
    let survivor = nodes.iter().position(|node| view(node)["node"] == leader);
    let survivor = survivor.unwrap_or_default();
    eventually("the survivor has the value", || has_value(&nodes[survivor], "yes"));
    let wiped = [(survivor + 1) % 3, (survivor + 2) % 3];
    for index in wiped {
        wipe(&cluster, &mut nodes[index], index);
    }

    for index in wiped {
        nodes[index] =
            Rollcall::start_unjoined_on(cluster.options(index), &cluster.data_dir(index));
    }

    for node in wiped.map(|index| &nodes[index]) {
        eventually("the remedy is logged", || {
            let has_remedy =
                |line: &String| line.contains(NO_LEADER) && line.contains("meta recover");
            node.log().iter().any(has_remedy)
        });
        assert!(node.logged("bootstrapping a new cluster").is_empty());
    }
    eventually("the survivor knows no leader", || view(&nodes[survivor])["leader"].is_null());
    assert!(succeeds(&nodes[survivor], &["meta", "recover", "--yes"]));
    for node in wiped.map(|index| &nodes[index]) {
        eventually("the node is ready", || !node.logged("ready").is_empty());
    }
    wait_until_whole(&cluster, &nodes);
    let ids: BTreeSet<_> = nodes.iter().map(|it| view(it)["id"].to_string()).collect();
    assert_eq!(ids, BTreeSet::from([id.to_string()]));
    assert!(nodes.iter().all(|node| has_value(node, "yes")));
}
