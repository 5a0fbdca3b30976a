//! The operator's view of a cluster whose session, data and meta roles are separate processes.

use std::net::SocketAddr;

use rollcall_tests::addresses::own_ip;
use rollcall_tests::health::{status, wait_for_fault};
use rollcall_tests::{Cli, Cluster, Options, Rollcall, eventually, http};
use serde_json::{Value as Json, json};

const HERE: &str = "DefaultDataCenter";

/// The peer IP address of a node: hosts 2 to 4 are the meta nodes, and the others share host 5.
fn ip(host: u8) -> String {
    own_ip(host).to_string()
}

fn ips(hosts: &[u8]) -> String {
    Vec::from_iter(hosts.iter().copied().map(ip)).join(",")
}

/// The key and the state of each node in the list of a role in one data center.
fn states(node: &Rollcall, role: &str, center: &str) -> Vec<(String, String)> {
    let list = http::get(node.addresses.meta, &format!("/digest/{role}/node/query")).json();
    let entries = list[center].as_object().into_iter().flatten();
    let state =
        |entry: &Json| format!("{} {}", entry["nodeStatus"], entry["state"]).replace('"', "");
    entries.map(|(key, entry)| (key.clone(), state(entry))).collect()
}

fn server_list(port: SocketAddr, role: &str) -> Json {
    http::get(port, &format!("/digest/{role}/serverList/query")).json()
}

fn peers(node: &Rollcall) -> Json {
    http::get(node.addresses.meta, "/manage/queryPeer").json()
}

/// The number of Raft members, including learners.
fn raft_members(meta: &Rollcall) -> usize {
    let cluster = http::get(meta.addresses.meta, "/api/cluster").json();
    cluster["raft"]["addresses"].as_object().map_or(0, |it| it.len())
}

fn manage(node: &Rollcall, action: &str, addresses: &str) -> Json {
    let (path, form) = (format!("/manage/{action}"), format!("ipAddressList={addresses}"));
    http::post_form(node.addresses.meta, &path, &form).json()
}

fn remove_peers(node: &Rollcall, named: &Json) -> Json {
    http::post(node.addresses.meta, "/manage/removePeer", &named.to_string()).json()
}

fn assert_refused(response: &Json, reason: &str) {
    let message = response["message"].as_str().unwrap_or_default();
    assert!(response["success"] == false && message.contains(reason), "{response}");
}

fn add_center(node: &Rollcall, name: &str, server: &str) {
    let path = format!("/api/centers/add?name={name}&servers={server}");
    assert_eq!(http::post(node.addresses.meta, &path, "").json()["success"], true);
}

fn assert_lists_and_health(node: &Rollcall, own_role: &str) {
    for (role, count) in [("meta", 3), ("DATA", 3), ("session", 2)] {
        eventually("every node of the role is listed as ready", || {
            let listed = states(node, role, HERE);
            let hosts = server_list(node.addresses.session, role);
            listed.len() == count
                && listed.iter().all(|(_, state)| state == "WORKING ready")
                && hosts.as_array().map(Vec::len) == Some(count)
        });
    }
    let others = if own_role == "data" { 2 } else { 3 };
    eventually("the data port lists the other data nodes", || {
        server_list(node.addresses.data, "data")[HERE] == json!(vec![ip(5); others])
    });
    let at = node.addresses;
    for (role, port) in [("meta", at.meta), ("data", at.data), ("session", at.session)] {
        let expected = if role == own_role { 200 } else { 404 };
        eventually("health is reported for the node's own role only", || {
            let reply = http::get(port, "/health/check");
            reply.status == expected && reply.json()["success"] == (role == own_role)
        });
    }
    eventually("status shows the voters", || status(node).text.matches(" voter ").count() == 2);
}

#[test]
fn every_role_lists_all_nodes_and_reports_only_its_own_health() {
    let cluster = Cluster::new().set("session.drain_ms", 600_000);
    let mut nodes = cluster.start_single_role_nodes(3, 2);
    let west = Rollcall::with(Options::cores(1).set("node.data_center", "west"));
    let asked = [(0, "meta"), (3, "data"), (6, "session")];

    for (index, role) in asked {
        assert_lists_and_health(&nodes[index], role);
    }

    add_center(&nodes[0], "west", &format!("http://{}", west.addresses.session));
    add_center(&nodes[0], "direct", &west.addresses.bolt.to_string());
    let one = |state: &str| [("127.0.0.1".to_owned(), state.to_owned())];
    for (index, _) in asked {
        let node = &nodes[index];
        eventually("the nodes of other data centers are listed", || {
            states(node, "data", "west") == one("WORKING ready")
                && states(node, "session", "direct") == one("INIT unknown")
                && server_list(node.addresses.data, "meta")["west"] == json!(["127.0.0.1"])
        });
    }
    drop(west);
    assert_eq!(states(&nodes[0], "session", "west"), one("INIT unknown"));

    // The client keeps its node in the drain.
    let mut client = nodes[7].client();
    client.heartbeat();
    nodes[7].terminate();
    nodes[5].kill();

    let stopping = (nodes[7].addresses.bolt.to_string(), "INIT stopping".to_owned());
    eventually("the lists show the change", || {
        states(&nodes[0], "session", HERE).contains(&stopping)
            && server_list(nodes[6].addresses.session, "session") == json!(["127.0.0.1"])
            && states(&nodes[6], "data", HERE).len() == 2
    });
}

/// Each of these requests is refused with its reason, and none adds or removes a Raft member.
fn assert_impossible_changes_change_nothing(node: &Rollcall, meta: &Rollcall, data: &str) {
    let replace = format!("{},{data}", ips(&[2, 3]));
    for (action, addresses, reason) in [
        ("changePeer", &*replace, "stop the node first"),
        ("changePeer", &format!("{replace},{}", ips(&[4, 9])), "no node has the address"),
        ("changePeer", &ips(&[2, 3, 4, 5]), "several nodes"),
        ("resetPeer", &ips(&[2, 3]), "must be only"),
    ] {
        assert_refused(&manage(node, action, addresses), reason);
    }
    assert_refused(&remove_peers(node, &json!({ ip(4): HERE })), "stop the node first");
    assert_refused(&remove_peers(node, &json!({ ip(4): "west" })), "data center");
    let command = Cli::line("meta replace n2 data-0").at(node.addresses.meta);
    assert_eq!(command.output().status.code(), Some(1));
    assert_eq!(peers(node), json!([ip(2), ip(3), ip(4)]));
    assert_eq!(raft_members(meta), 3);
}

#[test]
fn voters_that_have_no_other_role_change_completely_or_not_at_all() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_single_role_nodes(1, 1);
    for meta in &nodes[..3] {
        assert_eq!(raft_members(meta), 3, "the Raft status is up to date");
    }
    let listed = http::get(nodes[0].addresses.meta, "/digest/data/node/query").json();
    let data = listed[HERE][ip(5)]["address"].as_str().expect("the data node");
    assert_impossible_changes_change_nothing(&nodes[4], &nodes[0], data);

    nodes[2].stop();

    wait_for_fault(&nodes[4], &[&ip(4), "is down"]);
    let unknown = json!({ ip(4): HERE, ip(9): HERE });
    assert_refused(&remove_peers(&nodes[0], &unknown), &ip(9));
    assert_eq!(peers(&nodes[0]), json!([ip(2), ip(3), ip(4)]));
    // An election on a busy machine can fail a request, which may then be repeated.
    eventually("the stopped voter is replaced", || {
        manage(&nodes[4], "changePeer", &format!("{},{data}", ips(&[2, 3])))["success"] == true
    });
    eventually("no other Raft member is left", || {
        peers(&nodes[0]) == json!([ip(2), ip(3), ip(5)]) && raft_members(&nodes[0]) == 3
    });

    nodes[1].kill();

    eventually("the killed voter is removed", || {
        remove_peers(&nodes[0], &json!({ ip(3): HERE }));
        peers(&nodes[0]) == json!([ip(2), ip(5)])
    });

    nodes[3].kill();

    eventually("the last meta node continues alone", || {
        manage(&nodes[0], "resetPeer", &ip(2))["success"] == true
    });
    eventually("one voter is left", || peers(&nodes[0]) == json!([ip(2)]));
}
