//! `rollcall watch` misses no event across its own restart or the loss of a node.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use rollcall_tests::access::Key;
use rollcall_tests::{Cli, Cluster, Options, Rollcall, eventually, http};
use serde_json::Value as Json;

use super::command;

fn watch(nodes: &[Rollcall], subject: &str, state: &Path) -> Cli {
    let addresses = Vec::from_iter(nodes.iter().map(|it| it.addresses.meta.to_string()));
    Cli::new(["watch", subject, "--state"]).arg(state).at(addresses.join(","))
}

/// The kind of each event, and one more field.
fn events(output: &str, field: &str) -> Vec<String> {
    let lines = output.lines().map(|it| serde_json::from_str::<Json>(it).expect("a line of JSON"));
    lines
        .map(|it| ["event", field].map(|name| it[name].as_str().unwrap_or("-")).join(" "))
        .collect()
}

#[test]
fn config_changes_reach_a_command_in_order_through_a_restart_and_the_loss_of_a_node() {
    let (cluster, folder) = (Cluster::new(), tempfile::tempdir().expect("a folder"));
    let (mut nodes, [state, received]) =
        (cluster.start_all(), ["state", "received"].map(|it| folder.path().join(it)));
    let set = |node: &Rollcall, name: &str| {
        eventually("the entry is stored", || {
            command(node, "config set").args([name, "a=1"]).result().is_ok()
        });
    };
    set(&nodes[0], "before");
    assert_eq!(watch(&nodes, "configs", &state).arg("--once").ok(), "");
    set(&nodes[0], "while-stopped");
    let failing = watch(&nodes, "configs", &state).args(["--once", "--", "false"]).result();
    assert!(failing.expect_err("the command fails").contains("false failed"));

    let appending = watch(&nodes, "configs", &state).args(["--", "tee", "-a"]).arg(&received);
    let mut watcher = appending
        .command()
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("the binary runs");
    let has = |count| fs::read_to_string(&received).is_ok_and(|it| it.lines().count() >= count);
    eventually("the missed change arrives", || has(1));
    nodes[0].kill();
    set(&nodes[1], "after-loss");
    command(&nodes[2], "config delete before").ok();
    eventually("the later changes arrive", || has(3));
    watcher.kill().and_then(|()| watcher.wait()).expect("our process");

    let lines = fs::read_to_string(&received).expect("events");
    assert_eq!(
        events(&lines, "dataId"),
        ["config while-stopped", "config after-loss", "config before"]
    );
    assert!(!lines.contains("a=1") && !lines.contains("md5"), "{lines}");
    let other = watch(&nodes[1..], "drafts", &state).arg("--once").result();
    assert!(other.expect_err("the state of another watch").contains("name another file"));
}

#[test]
fn a_watcher_gets_only_what_its_key_may_read_and_learns_of_a_gap() {
    let (nodes, folder) = ([Rollcall::start(1)], tempfile::tempdir().expect("a folder"));
    let (key, state) =
        (Key::add(&nodes[0], "shop", &["--read-config", "shop*"]), folder.path().join("state"));
    let once = || watch(&nodes, "configs", &state).arg("--once").key(Some(&key)).ok();
    once();
    for name in ["payroll", "shop.yaml"] {
        command(&nodes[0], "config set").args([name, "a=1"]).ok();
    }
    assert_eq!(events(&once(), "dataId"), ["config shop.yaml"]);

    let emptied = [Rollcall::with(Options::cores(1))];
    command(&emptied[0], "config set new a=1").ok();
    let output = watch(&emptied, "configs", &state).arg("--once").ok();
    assert_eq!(events(&output, "dataId"), ["gap -", "config new"]);
}

#[test]
fn a_waiting_draft_is_an_event_once() {
    let (nodes, folder) = ([Rollcall::start(1)], tempfile::tempdir().expect("a folder"));
    let author = Key::add(&nodes[0], "author", &["--propose-config", "*"]);
    let once = || {
        events(&watch(&nodes, "drafts", &folder.path().join("state")).arg("--once").ok(), "author")
    };
    for content in ["a=1", "a=2"] {
        command(&nodes[0], "config draft propose db").arg(content).key(Some(&author)).ok();
        assert_eq!([once(), once()], [vec!["draft author".to_owned()], Vec::new()]);
    }
}

#[test]
fn a_service_that_loses_its_last_instance_is_an_event_even_if_it_has_recovered() {
    let (cluster, folder) = (Cluster::new(), tempfile::tempdir().expect("a folder"));
    let nodes = cluster.start_all();
    let send = |method, instance: &str| {
        let path = format!("/v1/services/{instance}:80?ttl=600");
        assert_eq!(http::request(nodes[0].addresses.session, method, &path, None).status, 200);
        // The history orders changes by their milliseconds.
        std::thread::sleep(std::time::Duration::from_millis(5));
    };
    let once = || {
        events(
            &watch(&nodes, "services", &folder.path().join("state")).arg("--once").ok(),
            "service",
        )
    };
    ["shrinks/a", "shrinks/b", "empties/a", "empties/b", "recovers/a"]
        .into_iter()
        .for_each(|it| send("PUT", it));
    assert_eq!(once(), [""; 0]);

    ["shrinks/a", "empties/a", "empties/b", "recovers/a"]
        .into_iter()
        .for_each(|it| send("DELETE", it));
    send("PUT", "recovers/b");

    assert_eq!(once(), ["service_empty empties", "service_empty recovers"]);
    send("PUT", "other/a");
    assert_eq!(once(), [""; 0]);
    send("DELETE", "recovers/b");
    assert_eq!(once(), ["service_empty recovers"]);
}
