//! A marked password is in no file, no packet between nodes, no log line and no backup.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rollcall_tests::access::Key;
use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::program::Addresses;
use rollcall_tests::recordings::{GRACE, HISTORY_DAYS, assert_is_whole, install};
use rollcall_tests::releases::{node_options, releases_with};
use rollcall_tests::secrets::{KeyFiles, MARKER, Wiretap, contains, files_in, traces, use_marker};
use rollcall_tests::{Cluster, Options, Rollcall, eventually, http};
use serde_json::Value as Json;

use super::command;

const TOKEN: &str = "a-token-of-sixteen-characters";
const NO_TRACE: [&str; 0] = [];

fn with_key(keys: &KeyFiles, digit: usize, mut options: Options) -> Options {
    keys.set(&mut options, Some(digit), None);
    options
}

fn assert_has_marker(node: &Rollcall) {
    let read = |line| command(node, line).token(Some(TOKEN)).result().unwrap_or_default();
    eventually("the node has the entry and its history", || {
        read("config get kept.yaml") == format!("password:{MARKER}2")
            && read("config diff deleted.yaml").contains(&format!("-password:{MARKER}5"))
    });
}

fn key_ids(node: &Rollcall) -> Vec<Json> {
    let status: Json =
        serde_json::from_slice(&command(node, "status --json").token(Some(TOKEN)).output().stdout)
            .expect("JSON");
    status["nodes"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|it| it["encryptionKey"].clone())
        .collect()
}

#[test]
fn a_password_is_in_no_file_packet_log_line_or_backup() {
    let (mut cluster, keys, tap) =
        (Cluster::new().set("admin.token", TOKEN), KeyFiles::default(), Wiretap::default());
    let (mut nodes, _relays) =
        tap.start(&mut cluster, |_| false, |index, it| with_key(&keys, index, it));

    use_marker(&nodes, Some(TOKEN));

    nodes.iter().for_each(assert_has_marker);
    let backup = command(&nodes[1], "backup").token(Some(TOKEN)).ok();
    assert!(backup.starts_with(r#"{"encrypted":1"#) && !backup.contains(MARKER), "{backup}");
    assert!(command(&nodes[1], "backup --plain").token(Some(TOKEN)).ok().contains(MARKER));
    let ids = key_ids(&nodes[0]);
    assert!(ids.iter().all(Json::is_string) && ids[0] != ids[1], "{ids:?}");
    nodes.iter_mut().for_each(Rollcall::kill);
    let packets = tap.take();
    assert!(
        packets.len() > 10_000 && !contains(&packets, MARKER) && !contains(&packets, "RLCLINK")
    );
    assert_eq!(traces(&nodes, MARKER), NO_TRACE);
}

#[test]
fn one_rolling_restart_turns_encryption_on_changes_the_key_or_turns_it_off() {
    let (cluster, keys) = (Cluster::new().set("admin.token", TOKEN), KeyFiles::default());
    let mut nodes = cluster.start_all();
    use_marker(&nodes, Some(TOKEN));
    assert_ne!(traces(&nodes, MARKER), NO_TRACE);

    for (current, previous) in [(Some(1), None), (Some(2), Some(1)), (None, Some(2))] {
        for node in &mut nodes {
            node.kill();
            keys.set(&mut node.options, current, previous);
            node.restart();
            assert_has_marker(node);
        }
        assert_eq!(traces(&nodes, MARKER).is_empty(), current.is_some());
        eventually("status shows the keys", || {
            let ids = key_ids(&nodes[0]);
            ids.len() == 3
                && ids.iter().all(|it| it.is_string() == current.is_some() && *it == ids[0])
        });
    }
}

#[test]
fn a_kill_at_any_moment_of_a_conversion_loses_nothing() {
    let keys = KeyFiles::default();
    let mut node = Rollcall::with(Options::cores(1).set("admin.token", TOKEN));
    use_marker(std::slice::from_ref(&node), Some(TOKEN));
    node.kill();
    let changes = [(Some(1), None), (Some(2), Some(1)), (None, Some(2))].into_iter().cycle();
    for ((current, previous), step) in changes.zip(1..=10) {
        keys.set(&mut node.options, current, previous);
        node.restart_on_and_kill(1, Duration::from_millis(8 * step));
        node.restart();
        assert_has_marker(&node);
        node.kill();
        assert_eq!(traces(std::slice::from_ref(&node), MARKER).is_empty(), current.is_some());
    }
}

#[test]
fn a_missing_or_wrong_key_or_an_altered_file_stops_the_node_and_changes_no_file() {
    let (cluster, keys) = (Cluster::of(1).set("admin.token", TOKEN), KeyFiles::default());
    let mut nodes = cluster.start_all_with(|_, it| with_key(&keys, 1, it));
    use_marker(&nodes, Some(TOKEN));
    nodes[0].kill();
    let (mut options, directory) = (nodes[0].options.clone(), nodes[0].data_dir());
    let mut assert_refused = |key, wanted: &str| {
        keys.set(&mut options, key, None);
        let before = files_in(directory);
        let output =
            options.command(&Addresses::free(), directory).output().expect("the binary runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(69) && error.contains(wanted), "{error}");
        assert!(files_in(directory) == before, "{wanted}");
    };

    assert_refused(None, "but no key is set; set [encryption] key_file");
    assert_refused(Some(2), "operators.redb is encrypted with the key");
    let mut log = fs::read(directory.join("raft.redb")).expect("a Raft file");
    log.iter_mut().skip(4096 + 100).step_by(4096).for_each(|it| *it ^= 1);
    fs::write(directory.join("raft.redb"), log).expect("a writable file");
    assert_refused(Some(1), "raft.redb: damaged");
}

#[test]
fn an_encrypted_backup_is_restored_by_its_node_or_with_the_key_file() {
    let (keys, folder) = (KeyFiles::default(), tempfile::tempdir().expect("a folder"));
    let start =
        |digit| Rollcall::with(with_key(&keys, digit, Options::cores(1).set("admin.token", TOKEN)));
    let (old, new, file) = (start(1), start(2), folder.path().join("backup.json"));
    use_marker(std::slice::from_ref(&old), Some(TOKEN));
    let run = |node, line| command(node, line).arg(&file).token(Some(TOKEN));
    run(&old, "backup").ok();
    let saved = fs::read_to_string(&file).expect("a backup");

    assert!(run(&old, "restore --dry-run").ok().contains("nothing was changed"));
    let error = run(&new, "backup").result().expect_err("the entries of the file would be lost");
    assert!(error.contains("the node has no config entries"), "{error}");
    let error = run(&new, "restore").result().expect_err("another key");
    assert!(error.contains("restore --key-file"), "{error}");
    let restore = |digit| run(&new, "restore").arg("--key-file").arg(keys.file(digit)).result();
    assert!(restore(3).expect_err("another key").contains("the backup is encrypted with the key"));
    fs::write(&file, saved.replacen("\"chunks\":[\"", "\"chunks\":[\"AAAA", 1))
        .expect("a writable file");
    assert!(restore(1).expect_err("an altered file").contains("was altered"));
    fs::write(&file, &saved).expect("a writable file");
    assert!(restore(1).expect("the right key").contains("config entries"));
    assert_eq!(
        command(&new, "config get kept.yaml").token(Some(TOKEN)).ok(),
        format!("password:{MARKER}2")
    );

    let headers = format!("Authorization: Bearer {TOKEN}\r\nContent-Type: application/json\r\n");
    assert_eq!(
        http::send(old.addresses.meta, "POST", "/api/operators", &headers, &saved).status,
        200
    );
}

#[test]
fn only_an_administrator_gets_the_key_of_a_backup() {
    let node = Rollcall::with(with_key(&KeyFiles::default(), 1, Options::cores(1)));
    let reader = Key::add(&node, "reader", &["--may", "operate", "--read-config", "*"]);
    let backup: Json = serde_json::from_str(&command(&node, "backup").ok()).expect("JSON");
    let path = format!("/api/operators/key?header={}", backup["key"].as_str().expect("a header"));
    assert_eq!(
        http::request_with(node.addresses.meta, "POST", &path, &reader.bearer()).status,
        403
    );
}

#[test]
fn the_data_of_every_release_is_encrypted_whole() {
    let keys = KeyFiles::default();
    for release in releases_with("single-killed") {
        let (recording, folder) =
            (release.join("single-killed"), tempfile::tempdir().expect("a folder"));
        install(&recording, 0, folder.path());
        let root = fs::read_to_string(folder.path().join("access.root")).expect("a root secret");
        let options = node_options(1).set("node.name", "n0").set(HISTORY_DAYS.0, HISTORY_DAYS.1);

        let node = Rollcall::on(with_key(&keys, 1, options.set(GRACE.0, GRACE.1)), folder.path());

        assert_is_whole(&node, &recording);
        for secret in [root.trim(), "password_hash"] {
            assert_eq!(traces(std::slice::from_ref(&node), secret), NO_TRACE);
        }
    }
}

#[test]
fn blocking_tls_makes_no_node_fall_back_to_plaintext() {
    let (mut cluster, tap, is_blocking) =
        (Cluster::new(), Wiretap::default(), Arc::new(AtomicBool::new(false)));
    let blocks = Arc::clone(&is_blocking);
    let blocks =
        move |bytes: &[u8]| blocks.load(Ordering::Relaxed) && bytes.starts_with(&[0x16, 3]);
    let (mut nodes, relays) = tap.start(&mut cluster, blocks, |_, it| it);
    wait_until_settled(&nodes);
    assert!(nodes[2].stop().success());

    is_blocking.store(true, Ordering::Relaxed);
    relays.iter().for_each(rollcall_tests::Relay::close_connections);
    let restarted = Rollcall::start_unjoined_on(nodes[2].options.clone(), nodes[2].data_dir());

    for node in [&nodes[0], &nodes[1], &restarted] {
        eventually("the node has tried again", || {
            node.metric_sum("rollcall_link_refusals_total") >= 4
        });
        assert_eq!(node.metric("rollcall_links_in_clear"), 0);
    }
    assert!(!contains(&tap.take(), "RLCLINK"));
}
