//! A node changes no file of an older release until a cluster of this release can form, and says what to do.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime};

use rollcall_tests::recordings::{GRACE, HISTORY_DAYS, assert_is_whole, install};
use rollcall_tests::releases::PROBES;
use rollcall_tests::secrets::{KeyFiles, files_in};
use rollcall_tests::{Cli, Cluster, Rollcall, eventually, http};

use super::older_cluster::{OLDER, dial_as_old_node, listen_as_old_node, without_secret};

const ADVICE: &str = "stop all nodes and then start";

/// The killed nodes of 0.14.0, whose files any start would repair.
fn recording() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/releases/ced25df/cluster-killed")
}

fn recorded_cluster() -> Cluster {
    let cluster = Cluster::new().set(GRACE.0, GRACE.1).set(PROBES.0, PROBES.1);
    (0..3).for_each(|index| install(&recording(), index, &cluster.data_dir(index)));
    cluster.set(HISTORY_DAYS.0, HISTORY_DAYS.1)
}

/// The files of the first two nodes, with the times of their last changes.
fn files(cluster: &Cluster) -> Vec<(PathBuf, Vec<u8>, SystemTime)> {
    let files = [0, 1].into_iter().flat_map(|index| files_in(&cluster.data_dir(index)));
    let modified = |path: &Path| fs::metadata(path).and_then(|it| it.modified()).expect("a file");
    files.map(|(path, bytes)| (path.clone(), bytes, modified(&path))).collect()
}

fn wait_for_obstacle(node: &Rollcall, obstacle: &str) {
    eventually(&format!("the node reports that {obstacle}"), || {
        let reply = http::get(node.addresses.session, "/readyz");
        reply.status == 503 && reply.body.contains(obstacle) && reply.body.contains(ADVICE)
    });
}

fn wait_until_ready(node: &Rollcall) {
    eventually("the node is ready", || !node.logged("ready").is_empty());
}

#[test]
fn a_node_that_is_upgraded_alone_changes_no_file_and_says_what_to_do() {
    let (cluster, keys) = (recorded_cluster(), KeyFiles::default());
    let before = files(&cluster);
    let mut options = cluster.options(0).with_nacos();
    // A start with a first key would rewrite the databases.
    keys.set(&mut options, Some(1), None);

    let mut node = Rollcall::start_before_upgrade(options, &cluster.data_dir(0));

    wait_for_obstacle(&node, "1 of 3 meta nodes are ready");
    assert!(node.log().iter().any(|line| line.contains(ADVICE)));
    for command in ["status", "status --wait 1", "ready"] {
        let error = Cli::line(command).at(node.addresses.meta).result().expect_err("it waits");
        assert!(error.contains(ADVICE), "{command}: {error}");
    }
    assert_eq!(http::get(node.addresses.session, "/livez").status, 200);
    assert_eq!(http::get(node.addresses.session, "/readyz/replicated").status, 503);
    for port in [node.addresses.bolt, node.nacos(), node.nacos_grpc()] {
        assert!(TcpStream::connect(port).is_err(), "{port} takes clients");
    }
    assert!(node.stop().success());
    assert!(files(&cluster) == before, "a file has changed");
}

#[test]
fn a_waiting_node_starts_with_the_majority_and_never_waits_again() {
    let cluster = recorded_cluster();
    let options = |index| cluster.options(index).with_nacos();
    let mut first = Rollcall::start_before_upgrade(options(0), &cluster.data_dir(0));

    let mut second = Rollcall::on(options(1), &cluster.data_dir(1));
    wait_until_ready(&first);
    let mut third = Rollcall::on(options(2), &cluster.data_dir(2));

    assert_is_whole(&first, &recording());
    [&mut first, &mut second, &mut third].into_iter().for_each(Rollcall::kill_now);
    let alone = Rollcall::start_unjoined_on(options(0), &cluster.data_dir(0));
    assert_eq!(http::get(alone.addresses.meta, "/api/cluster").status, 200);
}

#[test]
fn a_majority_waits_until_the_last_older_meta_node_has_stopped() {
    let cluster = recorded_cluster();
    let (before, older) = (files(&cluster), cluster.peer_addresses[2]);
    let old_node = listen_as_old_node(older, OLDER[2]);

    let nodes = [0, 1].map(|index| {
        Rollcall::start_before_upgrade(
            without_secret(cluster.options(index)),
            &cluster.data_dir(index),
        )
    });

    nodes.iter().for_each(|it| wait_for_obstacle(it, &format!("an older release runs at {older}")));
    assert!(files(&cluster) == before, "a file has changed");
    drop(old_node);
    nodes.iter().for_each(wait_until_ready);
}

#[test]
fn a_majority_waits_while_an_older_session_node_dials_one_of_its_nodes() {
    let cluster = recorded_cluster();
    let (before, addresses) = (files(&cluster), cluster.peer_addresses.clone());
    let start = |index| {
        Rollcall::start_before_upgrade(
            without_secret(cluster.options(index)),
            &cluster.data_dir(index),
        )
    };
    let first = start(0);
    let old_node = Arc::new(());
    let observed = Arc::downgrade(&old_node);
    thread::spawn(move || {
        while observed.strong_count() > 0 {
            dial_as_old_node(addresses[2], addresses[0], OLDER[2]);
            thread::sleep(Duration::from_millis(200));
        }
    });
    wait_for_obstacle(&first, "an older release runs at 127.");

    let second = start(1);

    wait_for_obstacle(&second, "1 of 3 meta nodes are ready");
    assert!(files(&cluster) == before, "a file has changed");
    drop(old_node);
    [&first, &second].into_iter().for_each(wait_until_ready);
}
