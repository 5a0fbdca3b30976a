//! All nodes serve the same lists, wherever a publisher registers and whichever node owns its slot,
//! dies or stalls.

use std::net::TcpStream;

use rollcall_tests::cluster::restart_all;
use rollcall_tests::cluster_checks::{
    assert_all_receive, publisher, services, subscribers, wait_until_settled,
};
use rollcall_tests::program::{freeze, signal};
use rollcall_tests::{Cluster, Rollcall, eventually, http};

/// Asserts that this node reports both publishers and both subscribers of each service, whichever
/// nodes they are connected to.
fn assert_digests_cover_the_cluster(node: &Rollcall) {
    for service in services() {
        let parts = format!("dataId={service}&instanceId=DEFAULT_INSTANCE_ID&group=DEFAULT_GROUP");
        let path = format!("/digest/datum/query?{parts}");
        let datum = http::get(node.addresses.data, &path).json();
        let listed = &datum["DefaultDataCenter"]["pubMap"];
        assert_eq!(listed.as_object().map(|it| it.len()), Some(2), "{datum}");

        let id = format!("{service}%23%40%23DEFAULT_INSTANCE_ID%23%40%23DEFAULT_GROUP");
        let path = format!("/digest/all/data/query?dataInfoId={id}");
        let registered = http::get(node.addresses.session, &path).json();
        for kind in ["SUB", "PUB"] {
            let listed = registered[kind].as_array().map(Vec::len);
            assert_eq!(listed, Some(2), "{registered}");
        }
    }
}

#[test]
fn a_publisher_on_any_node_is_listed_on_all_nodes() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all();
    let mut first = publisher(&nodes[0], "first");
    let second = publisher(&nodes[1], "second");
    let _third = publisher(&nodes[2], "third");
    let mut subscribers = subscribers(&nodes);
    assert_all_receive(&mut subscribers, &["first", "second", "third"]);

    first.publish_all(&services(), "first", 2, "changed");
    assert_all_receive(&mut subscribers, &["changed", "second", "third"]);

    second.close();
    for subscriber in &mut subscribers {
        subscriber.lists_until(&services(), &["changed", "third"]);
    }
    let mut late = nodes[1].client();
    late.subscribe_all(&services());
    assert_all_receive(std::slice::from_mut(&mut late), &["changed", "third"]);
}

#[test]
fn replicas_take_over_from_a_killed_owner_and_no_list_shrinks() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let mut first = publisher(&nodes[0], "first");
    let _second = publisher(&nodes[1], "second");
    let mut watching = subscribers(&nodes[..2]);
    assert_all_receive(&mut watching, &["first", "second"]);

    nodes[2].kill_now();
    first.publish_all(&services(), "first", 2, "after");

    assert_all_receive(&mut watching, &["after", "second"]);
    nodes[2].restart();
    wait_until_settled(&nodes);
    first.publish_all(&services(), "first", 3, "later");
    assert_all_receive(&mut watching, &["later", "second"]);
    let mut back = subscribers(&nodes[2..]);
    assert_all_receive(&mut back, &["later", "second"]);
}

#[test]
fn a_stalled_node_keeps_its_clients_and_catches_up() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all();
    let mut first = publisher(&nodes[0], "first");
    let mut second = publisher(&nodes[2], "second");
    let mut watching = subscribers(&nodes);
    assert_all_receive(&mut watching, &["first", "second"]);

    freeze(nodes[2].pid());
    let served = |node: &Rollcall| http::get(node.addresses.session, "/api/servers/query").body;
    let frozen = nodes[2].addresses.bolt.to_string();
    eventually("the frozen node is unlisted", || !served(&nodes[0]).contains(&frozen));
    first.publish_all(&services(), "first", 2, "meanwhile");
    assert_all_receive(&mut watching[..2], &["meanwhile", "second"]);
    signal(nodes[2].pid(), "CONT");

    assert_all_receive(&mut watching[2..], &["meanwhile", "second"]);
    wait_until_settled(&nodes);
    second.publish_all(&services(), "second", 2, "again");
    assert_all_receive(&mut watching, &["meanwhile", "again"]);
}

#[test]
fn no_list_shrinks_after_all_nodes_are_killed_and_restart_in_any_order() {
    for order in [[0, 1, 2], [2, 0, 1]] {
        let cluster = Cluster::new();
        let mut nodes = cluster.start_all();
        let all = ["first", "second", "third"];
        let publishers = nodes.iter().zip(all);
        let publishers: Vec<_> = publishers.map(|(node, it)| publisher(node, it)).collect();
        let mut watching = subscribers(&nodes);
        assert_all_receive(&mut watching, &all);

        nodes.iter().for_each(Rollcall::wait_for_journal);
        nodes.iter_mut().for_each(Rollcall::kill_now);
        drop((publishers, watching));
        let (first, last) = (order[0].min(order[1]), order[0].max(order[1]));
        let (before, behind) = nodes.split_at_mut(last);
        restart_all([&mut before[first], &mut behind[0]]);

        let back = [&nodes[order[0]], &nodes[order[1]]];
        for node in back {
            let mut early = node.client();
            early.subscribe_all(&services());
            assert_all_receive(std::slice::from_mut(&mut early), &all);
        }
        nodes[order[2]].restart();
        let _second = publisher(&nodes[order[2]], "second");
        let mut late = subscribers(&nodes);
        assert_all_receive(&mut late, &all);
    }
}

/// For services that have not changed, a restarted node receives snapshots of the very versions
/// that it already has.
#[test]
fn lists_that_a_replica_received_twice_survive_the_kill_of_all_nodes() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let quiet = publisher(&nodes[0], "quiet");
    nodes[2].kill_now();
    nodes[2].restart();
    wait_until_settled(&nodes);
    drop(nodes.remove(1));
    wait_until_settled(&nodes);
    assert_all_receive(&mut subscribers(&nodes), &["quiet"]);

    nodes.iter().for_each(Rollcall::wait_for_journal);
    nodes.iter_mut().for_each(Rollcall::kill_now);
    drop(quiet);
    restart_all(&mut nodes);

    assert_all_receive(&mut subscribers(&nodes), &["quiet"]);
}

#[test]
fn single_role_nodes_serve_the_same_lists() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_single_role_nodes(3, 2);
    for node in &nodes[..6] {
        let refused = TcpStream::connect(node.addresses.bolt);
        assert!(refused.is_err(), "the Bolt port must be closed");
    }
    let mut first = publisher(&nodes[6], "first");
    let _second = publisher(&nodes[7], "second");
    let mut watching = subscribers(&nodes[6..]);
    assert_all_receive(&mut watching, &["first", "second"]);
    nodes.iter().for_each(assert_digests_cover_the_cluster);

    drop(nodes.remove(3));
    first.publish_all(&services(), "first", 2, "after");
    assert_all_receive(&mut watching, &["after", "second"]);

    // A change of the slot table cannot finish without the meta nodes.
    wait_until_settled(&nodes);
    nodes[..3].iter_mut().for_each(Rollcall::kill_now);
    first.publish_all(&services(), "first", 3, "without meta");
    assert_all_receive(&mut watching, &["without meta", "second"]);
    let names = http::get(nodes[5].addresses.session, "/v1/services");
    assert_eq!(names.status, 200);
    let names = names.json().to_string();
    assert!(services().iter().all(|service| names.contains(service)), "{names}");
}
