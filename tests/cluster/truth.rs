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
fn tells_of_the_whole_cluster(node: &Rollcall) {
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
fn what_is_published_at_any_node_is_listed_at_all() {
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
fn a_killed_owner_is_followed_by_its_copies_and_nobody_is_shown_less() {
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
fn a_node_that_stood_still_keeps_its_clients_and_shows_what_it_missed() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all();
    let mut first = publisher(&nodes[0], "first");
    let mut second = publisher(&nodes[2], "second");
    let mut watching = subscribers(&nodes);
    assert_all_receive(&mut watching, &["first", "second"]);

    freeze(nodes[2].pid());
    let served = |node: &Rollcall| http::get(node.addresses.session, "/api/servers/query").body;
    let frozen = nodes[2].addresses.bolt.to_string();
    eventually("it is missed", || !served(&nodes[0]).contains(&frozen));
    first.publish_all(&services(), "first", 2, "meanwhile");
    assert_all_receive(&mut watching[..2], &["meanwhile", "second"]);
    signal(nodes[2].pid(), "CONT");

    assert_all_receive(&mut watching[2..], &["meanwhile", "second"]);
    wait_until_settled(&nodes);
    second.publish_all(&services(), "second", 2, "again");
    assert_all_receive(&mut watching, &["meanwhile", "again"]);
}

#[test]
fn nodes_that_were_all_killed_show_nobody_less_in_whatever_order_they_are_back() {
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
fn what_a_node_was_given_twice_is_there_after_all_were_killed() {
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
fn nodes_that_have_one_role_each_show_one_truth() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_single_role_nodes(3, 2);
    for node in &nodes[..6] {
        let refused = TcpStream::connect(node.addresses.bolt);
        assert!(refused.is_err(), "it serves no clients");
    }
    let mut first = publisher(&nodes[6], "first");
    let _second = publisher(&nodes[7], "second");
    let mut watching = subscribers(&nodes[6..]);
    assert_all_receive(&mut watching, &["first", "second"]);
    nodes.iter().for_each(tells_of_the_whole_cluster);

    drop(nodes.remove(3));
    first.publish_all(&services(), "first", 2, "after");
    assert_all_receive(&mut watching, &["after", "second"]);

    // A change of the slot table cannot finish without the meta nodes.
    wait_until_settled(&nodes);
    nodes[..3].iter_mut().for_each(Rollcall::kill_now);
    first.publish_all(&services(), "first", 3, "without meta");
    assert_all_receive(&mut watching, &["without meta", "second"]);
}
