//! Providers with the Java SDK 1.4, whose heartbeats carry neither their state nor a script's weight, while a node dies and returns.

use std::ops::Range;
use std::time::{Duration, Instant};

use rollcall_tests::{ClientKind, Cluster, Rollcall, SimClient, Text, eventually, http};

/// Those with an odd port are disabled, and a script changes the weight of the others.
const PORTS: Range<u16> = 1..25;
/// Outlasts the grace period of a lost node, and the expiry of a lease.
const OBSERVATION: Duration = Duration::from_secs(45);

#[test]
fn java_providers_keep_their_state_and_weight_through_the_loss_of_a_node() {
    let cluster = Cluster::new().default_timers();
    let mut nodes = cluster.start_all_with_nacos();
    let mut provider = SimClient::start(ClientKind::Nacos("1.4.8"));
    provider.connect(nodes[0].nacos(), "DEFAULT_ZONE", None);
    for port in PORTS {
        let value = format!("127.1.0.1:{port}{}", if port % 2 == 1 { "?disabled=yes" } else { "" });
        provider.publish(&port.to_string(), "shop", &[Text::from(value.as_str())]);
    }
    eventually("all providers are registered", || instances(&nodes[0]).len() == PORTS.len());
    for port in PORTS.filter(|port| port % 2 == 0) {
        let path =
            format!("/nacos/v1/ns/instance?serviceName=shop&ip=127.1.0.1&port={port}&weight=5");
        assert_eq!(http::request(nodes[1].nacos(), "POST", &path, None).body, "ok");
    }

    nodes[2].kill_now();
    observe(&nodes[1]);
    nodes[2].restart();
    observe(&nodes[1]);
}

/// The port of each instance, and whether it is enabled, healthy and heavy.
fn instances(node: &Rollcall) -> Vec<(u64, [bool; 3])> {
    let path =
        "/nacos/v1/ns/catalog/instances?serviceName=shop&clusterName=DEFAULT&pageNo=1&pageSize=100";
    let mut reply = http::get(node.nacos(), path);
    eventually("the node has a copy of the list", || {
        reply = http::get(node.nacos(), path);
        reply.status == 200
    });
    let list = reply.json()["list"].take();
    let mut found = Vec::from_iter(list.as_array().expect("a list").iter().map(|it| {
        let state = [it["enabled"] == true, it["healthy"] == true, it["weight"] == 5.0];
        (it["port"].as_u64().expect("a port"), state)
    }));
    found.sort_unstable();
    found
}

fn observe(node: &Rollcall) {
    let expected = PORTS.map(|port| (u64::from(port), [port % 2 == 0, true, port % 2 == 0]));
    let (expected, start) = (Vec::from_iter(expected), Instant::now());
    while start.elapsed() < OBSERVATION {
        std::thread::sleep(Duration::from_millis(200));
        assert_eq!(instances(node), expected, "after {:?}", start.elapsed());
    }
}
