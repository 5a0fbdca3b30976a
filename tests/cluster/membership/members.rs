//! Operator settings are replicated: every node returns the same ones, they survive node failures,
//! and a standalone node brings its own into a cluster.

use std::collections::BTreeSet;
use std::process::Output;
use std::time::{Duration, Instant};

use rollcall_tests::cluster::{leader, restart_all};
use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::preload::FaultyDisk;
use rollcall_tests::program::{freeze, signal};
use rollcall_tests::{
    CLOSE_TIMEOUT, Cli, Cluster, Options, Registration, Rollcall, Text, eventually, http, timing,
};
use serde_json::Value as Json;

const STOPPED: &str = r#"{"pushSwitch":"closed","stopPush":"true"}"#;

fn cluster_of(node: &Rollcall) -> Json {
    http::get(node.addresses.session, "/api/cluster").json()
}

fn push_switch(node: &Rollcall) -> String {
    http::get(node.addresses.meta, "/digest/pushSwitch").body
}

fn value(node: &Rollcall, data_id: &str) -> Json {
    let path = format!(
        "/persistentData/query?dataInfoId={data_id}%23%40%23DEFAULT_INSTANCE_ID%23%40%23DEFAULT_GROUP"
    );
    http::get(node.addresses.meta, &path).json()["data"]["data"].clone()
}

/// The client addresses of all nodes, as this node lists them.
fn servers(node: &Rollcall) -> BTreeSet<String> {
    let told = cluster_of(node);
    let listed = told["nodes"].as_array().into_iter().flatten();
    let served_at = listed.filter_map(|listed| listed["clientsAt"].as_str());
    served_at.map(str::to_owned).collect()
}

fn addresses<'a>(nodes: impl IntoIterator<Item = &'a Rollcall>) -> BTreeSet<String> {
    let nodes = nodes.into_iter();
    nodes.map(|node| node.addresses.bolt.to_string()).collect()
}

fn wait_until_all_joined(nodes: &[Rollcall]) {
    for node in nodes {
        eventually("all nodes are members", || {
            let told = cluster_of(node);
            let listed = told["nodes"].as_array().map(Vec::len);
            told["inStep"] == true && listed == Some(nodes.len())
        });
    }
}

fn status(node: &Rollcall, more: &[&str]) -> Output {
    Cli::line("status").at(node.addresses.data).args(more).output()
}

/// Waits until `rollcall status` succeeds. Right after a start, a busy node that reports its client
/// counts late shows up as a fault.
fn wait_until_status_is_ok(node: &Rollcall) {
    eventually("status reports a healthy cluster", || status(node, &[]).status.success());
}

/// Waits until the settings file has all changes that the node has applied. A cluster node saves in
/// the background, one write at a time, so the second marker shows that the first write has ended.
fn wait_until_saved(node: &Rollcall) {
    let file = node.data_dir().join("operators.redb");
    for marker in ["first-marker", "second-marker"] {
        node.put_config(marker, 1, marker);
        eventually("the marker is in the file", || {
            let bytes = std::fs::read(&file).expect("the settings file");
            String::from_utf8_lossy(&bytes).contains(marker)
        });
    }
}

#[test]
fn admin_settings_from_one_node_apply_on_all_nodes() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    // This node is not in the meta list, so it follows the replicated state and forwards commands.
    nodes.push(Rollcall::with(cluster.non_meta_options("guest")));
    wait_until_settled(&nodes);
    let service = Registration::new("service", "pub");
    let wanted = Registration::new("service", "sub");
    let (mut publisher, mut subscriber) = (nodes[2].client(), nodes[2].client());
    let mut configured = nodes[1].client();
    configured.register_ok(&Registration::new("limits", "conf").configure());
    configured.config();
    publisher.register_ok(&service.publish(Some(&[Text::from("one")])));
    subscriber.register_ok(&wanted.subscribe("dataCenter"));
    subscriber.list_of(&["one"]);

    nodes[3].put_config("limits", 7, "500");
    assert_eq!(configured.config().value, Some(Text::from("500")));
    nodes[3].stop_pushes(true);

    for node in &nodes {
        eventually("no node pushes", || push_switch(node) == STOPPED);
        assert_eq!(value(node, "limits"), "500");
    }
    // The cores answer after they have applied the switch.
    nodes[2].counts();
    publisher.register_ok(&service.version(2).publish(Some(&[Text::from("two")])));
    subscriber.heartbeat();
    assert!(subscriber.take_received_lists().is_empty(), "pushes are stopped");
    nodes[0].stop_pushes(false);
    subscriber.list_of(&["two"]);
    let off =
        http::post_form(nodes[1].addresses.meta, "/api/clientManager/clientOff", "ips=127.0.0.1");
    assert_eq!(off.json()["success"], true, "{off:?}");
    eventually("the clients are disabled", || nodes[2].counts().contains("Publisher count: 0"));
    let open =
        http::post_form(nodes[2].addresses.meta, "/api/clientManager/clientOpen", "ips=127.0.0.1");
    assert_eq!(open.json()["success"], true, "{open:?}");
    subscriber.until_closed(CLOSE_TIMEOUT);
}

#[test]
fn a_killed_leader_is_replaced_and_admin_commands_still_succeed() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    nodes[0].put_config("kept", 1, "before");
    let before = leader(&nodes);
    wait_until_status_is_ok(&nodes[0]);

    let killed_at = Instant::now();
    nodes[before].kill_now();
    let dead = nodes.remove(before);
    nodes[0].put_config("kept", 2, "after");
    let took = killed_at.elapsed();

    for node in &nodes {
        eventually("the dead node is unlisted", || servers(node) == addresses(&nodes));
    }
    timing::report(
        "a command is answered after the leader was killed",
        took,
        Duration::from_secs(10),
    );
    eventually("the other node has the value", || value(&nodes[1], "kept") == "after");
    let unwell = status(&nodes[0], &[]);
    assert_eq!(unwell.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&unwell.stderr).contains("is down"), "{unwell:?}");
    let mut dead = dead;
    dead.restart();
    nodes.push(dead);
    wait_until_all_joined(&nodes);
    assert_eq!(value(&nodes[2], "kept"), "after");
    wait_until_status_is_ok(&nodes[1]);
    let well = status(&nodes[1], &["--json"]);
    let told: Json = serde_json::from_slice(&well.stdout).expect("JSON");
    assert_eq!(told["nodes"].as_array().map(Vec::len), Some(3));
}

#[test]
fn status_wait_returns_once_a_restarted_node_has_all_its_slots() {
    let cluster = Cluster::new().full_size();
    let mut nodes = cluster.start_all();
    nodes[2].kill_now();
    let impatient = status(&nodes[0], &["--wait", "1"]);

    nodes[2].restart();
    let patient = status(&nodes[2], &["--wait", "300", "--json"]);

    assert_eq!(impatient.status.code(), Some(1), "{impatient:?}");
    assert!(patient.status.success(), "{patient:?}");
    let told: Json = serde_json::from_slice(&patient.stdout).expect("JSON");
    for node in 0..3 {
        let held = ["owned", "copied"].map(|how| told["nodes"][node]["slots"][how].as_u64());
        let held: Option<u64> = held.into_iter().sum();
        assert_eq!(held, Some(16_384), "{told}");
    }
}

#[test]
fn admin_settings_survive_the_kill_of_all_nodes_and_a_stopped_node_is_unlisted() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    nodes[1].put_config("kept", 1, "yes");
    nodes[2].stop_pushes(true);

    nodes.iter_mut().for_each(Rollcall::kill_now);
    restart_all(&mut nodes);

    for node in &nodes {
        assert_eq!((value(node, "kept"), push_switch(node)), ("yes".into(), STOPPED.to_owned()));
    }
    wait_until_all_joined(&nodes);
    nodes[2].stop_pushes(false);
    let stopped = leader(&nodes);
    let mut leaving = nodes.remove(stopped);
    let status = leaving.stop();
    assert!(status.success(), "{status}");
    for node in &nodes {
        eventually("the stopped node is unlisted", || servers(node) == addresses(&nodes));
    }
    nodes[0].put_config("kept", 2, "still");
    assert_eq!(value(&nodes[0], "kept"), "still");
}

#[test]
fn the_admin_settings_of_a_standalone_node_seed_its_cluster() {
    let cluster = Cluster::new();
    let mut alone = Rollcall::on(Options::cores(1), &cluster.data_dir(1));
    alone.put_config("kept", 5, "of old");
    alone.stop_pushes(true);
    let told = status(&alone, &[]);
    assert_eq!(told.status.code(), Some(1), "{told:?}");
    assert!(told.stdout.starts_with(b"Standalone node"), "{told:?}");
    alone.stop();

    let nodes = cluster.start_all();

    for node in &nodes {
        eventually("every node has the settings", || {
            value(node, "kept") == "of old" && push_switch(node) == STOPPED
        });
    }
    nodes[2].put_config("kept", 6, "new");
    eventually("the seeding node has the value", || value(&nodes[1], "kept") == "new");
    wait_until_saved(&nodes[1]);
    drop(nodes);
    let again = Rollcall::on(Options::cores(1), &cluster.data_dir(1));
    assert_eq!(value(&again, "kept"), "new");
}

#[test]
fn a_graceful_stop_saves_the_settings_that_wait_for_a_slow_disk() {
    let (cluster, disk) = (Cluster::new(), FaultyDisk::build());
    let nodes = cluster.start_all();
    let options = cluster.non_meta_options("guest");
    let mut guest = Rollcall::with(disk.attach(options.set("node.roles", "session")));
    disk.slow_down();
    // The second change waits for the write of the first.
    for (version, text) in [(1, "first"), (2, "second")] {
        nodes[0].put_config("kept", version, text);
        eventually("the node has the change", || value(&guest, "kept") == text);
    }

    assert!(guest.stop().success());

    let standalone = Rollcall::on(Options::cores(1), guest.data_dir());
    assert_eq!(value(&standalone, "kept"), "second");
}

#[test]
fn a_frozen_disk_delays_a_stop_only_until_the_timeout_or_a_second_signal() {
    let (cluster, disk) = (Cluster::new(), FaultyDisk::build());
    let nodes = cluster.start_all();
    let [mut hurried, mut patient] = ["hurried", "patient"].map(|name| {
        let options = cluster.non_meta_options(name).set("node.roles", "session");
        Rollcall::with(disk.attach(options.set("session.drain_ms", 600_000)))
    });
    // This client keeps the node draining until the second signal.
    let mut client = hurried.client();
    client.heartbeat();
    disk.freeze();
    nodes[0].put_config("kept", 1, "unsaved");
    for node in [&hurried, &patient] {
        eventually("the node has the change", || value(node, "kept") == "unsaved");
    }
    hurried.terminate();
    eventually("the node drains", || !hurried.logged("draining").is_empty());

    for (node, reason) in [(&mut hurried, "second signal"), (&mut patient, "timeout")] {
        assert!(node.stop().success());

        let unsaved = "stopping before the operator settings are saved; a restart without the cluster would use older ones";
        eventually("the node logs it", || !node.logged(unsaved).is_empty());
        assert_eq!(node.logged(unsaved)[0]["reason"], reason);
    }
}

#[test]
fn a_frozen_leader_is_replaced_and_rejoins_when_it_resumes() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all();
    let frozen = leader(&nodes);
    let others: Vec<_> = (0..3).filter(|node| *node != frozen).collect();

    freeze(nodes[frozen].pid());
    nodes[others[0]].put_config("kept", 1, "meanwhile");
    eventually("the frozen node is unlisted", || servers(&nodes[others[1]]).len() == 2);
    signal(nodes[frozen].pid(), "CONT");

    wait_until_all_joined(&nodes);
    eventually("the resumed node has the value", || value(&nodes[frozen], "kept") == "meanwhile");
    nodes[frozen].put_config("kept", 2, "later");
    eventually("the other nodes have the value", || value(&nodes[others[1]], "kept") == "later");
}

#[test]
fn a_wiped_node_replaces_its_old_id_as_a_voter_and_catches_up() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    nodes[0].put_config("kept", 1, "yes");
    let before = cluster_of(&nodes[2])["node"].clone();

    nodes[2].kill_now();
    std::fs::remove_dir_all(cluster.data_dir(2)).expect("a writable folder");
    nodes[2].restart();

    wait_until_all_joined(&nodes);
    assert_ne!(cluster_of(&nodes[2])["node"], before);
    assert_eq!(value(&nodes[2], "kept"), "yes");
    for node in &nodes {
        eventually("the new id replaces the old one as a voter", || {
            let told = cluster_of(node);
            let voters = told["raft"]["voters"].as_array().expect("a list");
            voters.len() == 3 && !voters.contains(&before)
        });
    }
    // Kill an original voter, so that the majority must include the wiped node.
    nodes[0].kill_now();
    nodes[2].put_config("kept", 2, "still");
    assert_eq!(value(&nodes[2], "kept"), "still");
}
