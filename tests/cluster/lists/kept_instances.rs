//! Nacos 1.x instances keep their state and weight through the loss of the node that serves them.

use std::ops::Range;

use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::{Cluster, Options, Rollcall, eventually, http};
use serde_json::Value as Json;

/// Those with an odd port are disabled, and a script changes the weight of the others.
const PORTS: Range<u16> = 1..25;

fn send(node: &Rollcall, method: &str, suffix: &str, port: u16, more: &str) -> http::Reply {
    let path =
        format!("/nacos/v1/ns/instance{suffix}?serviceName=shop&ip=10.0.0.2&port={port}&{more}");
    http::request(node.nacos(), method, &path, None)
}

fn register(node: &Rollcall) {
    for port in PORTS {
        let change = if port % 2 == 1 { "enabled=false" } else { "weight=5" };
        // No heartbeat names the cluster.
        let cluster = if port % 3 == 0 { "EAST" } else { "DEFAULT" };
        for more in ["", change] {
            let more = format!("clusterName={cluster}&{more}");
            assert_eq!(send(node, "POST", "", port, &more).body, "ok");
        }
    }
}

/// Sends heartbeats as the Java SDK 1.4 does, which has one switch for all instances, until they are light again.
fn beat(node: &Rollcall) {
    let mut is_light = true;
    eventually("no full heartbeat is due", || {
        let mut are_all_light = true;
        for port in PORTS {
            let beat = if is_light { "" } else { "beat=%7B%22weight%22:1.0%7D" };
            let reply = send(node, "PUT", "/beat", port, beat);
            if reply.status == 200 {
                assert_eq!(reply.json()["code"], 10_200, "port {port}");
                is_light = reply.json()["lightBeatEnabled"] == true;
            }
            are_all_light &= is_light && reply.status == 200;
        }
        are_all_light
    });
}

fn assert_kept(node: &Rollcall) {
    let mut list = Json::Null;
    eventually("the list is served", || {
        let reply = http::get(node.nacos(), "/nacos/v1/ns/instance/list?serviceName=shop");
        (reply.status == 200).then(|| list = reply.json()).is_some()
    });
    let hosts = list["hosts"].as_array().expect("a list").iter();
    let mut found = Vec::from_iter(hosts.map(|it| (it["port"].as_u64(), it["weight"] == 5.0)));
    found.sort_unstable();
    let enabled = PORTS.filter(|port| port % 2 == 0);
    assert_eq!(found, Vec::from_iter(enabled.map(|port| (Some(port.into()), true))));
}

#[test]
fn instances_keep_their_state_when_a_single_node_restarts() {
    let mut node = Rollcall::with(Options::cores(2).with_nacos());
    register(&node);
    assert!(node.stop().success());

    node.restart();
    beat(&node);

    assert_kept(&node);
}

#[test]
fn instances_keep_their_state_when_a_node_dies_and_returns() {
    // With two copies, one of the remaining nodes has no replica of the list.
    for copies in [2, 3] {
        let cluster = Cluster::new().set("cluster.copies", copies);
        let mut nodes = cluster.start_all_with_nacos();
        register(&nodes[0]);
        let owner = nodes.iter().position(|it| it.metric("rollcall_publishers") > 0);
        nodes.swap(owner.expect("a node serves the instances"), 2);

        nodes[2].kill_now();
        beat(&nodes[0]);
        assert_kept(&nodes[1]);

        nodes[2].restart();
        wait_until_settled(&nodes);
        beat(&nodes[0]);
        assert_kept(&nodes[0]);
    }
}
