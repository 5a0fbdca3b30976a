//! The settings, data and identity that a cluster is founded with.

use std::process::Output;

use rollcall_tests::cluster_checks::{
    assert_all_receive, publisher, subscribers, wait_until_settled,
};
use rollcall_tests::{Cli, Cluster, Options, Rollcall, eventually, http};
use serde_json::Value as Json;

fn cluster_of(node: &Rollcall) -> Json {
    http::get(node.addresses.session, "/api/cluster").json()
}

fn status(node: &Rollcall) -> Output {
    Cli::line("status").at(node.addresses.data).output()
}

/// Waits until `rollcall status` at a node fails with this text.
fn wait_for_fault(node: &Rollcall, text: &str) {
    eventually(text, || {
        let status = status(node);
        !status.status.success() && String::from_utf8_lossy(&status.stderr).contains(text)
    });
}

fn restart_with_copies(cluster: &Cluster, nodes: &mut [Rollcall], index: usize, copies: u8) {
    nodes[index].kill();
    let options = cluster.options(index).set("cluster.copies", copies);
    nodes[index] = Rollcall::on(options, &cluster.data_dir(index));
}

#[test]
fn an_empty_cluster_is_replicated_within_20_epochs_and_before_it_is_ready() {
    let cluster = Cluster::new().full_size();

    let nodes = cluster.start_unsettled(|_, options| options);

    for status in nodes.iter().map(cluster_of) {
        for unsettled in ["moving", "incomplete", "notLevel", "short"] {
            assert_eq!(status["slots"][unsettled], 0, "{status}");
        }
        assert!(status["epoch"].as_u64().is_some_and(|it| it <= 20), "{status}");
    }
}

#[test]
fn a_cluster_that_has_just_become_ready_accepts_registrations_without_any_one_node() {
    for lost in 0..3 {
        let cluster = Cluster::new();
        let mut nodes = cluster.start_unsettled(|_, options| options);

        nodes.remove(lost).kill_now();

        let _provider = publisher(&nodes[0], "provider");
        assert_all_receive(&mut subscribers(&nodes), &["provider"]);
    }
}

#[test]
fn the_lists_of_a_standalone_node_seed_the_cluster_that_it_founds() {
    // Without a rule, the first data node is decided by a race that the leader tends to win.
    for index in 0..3 {
        let cluster = Cluster::new().set("data.return_grace_ms", 600_000);
        let mut alone = Rollcall::on(Options::cores(1), &cluster.data_dir(index));
        let _provider = publisher(&alone, "provider");
        assert_all_receive(&mut subscribers(std::slice::from_ref(&alone)), &["provider"]);
        alone.stop();

        let nodes = cluster.start_unsettled(|_, options| options);

        assert_all_receive(&mut subscribers(&nodes), &["provider"]);
        wait_until_settled(&nodes);
        assert_all_receive(&mut subscribers(&nodes), &["provider"]);
    }
}

#[test]
fn a_leader_with_another_replica_count_keeps_that_of_the_cluster_and_reports_it() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let leads = |node: &Rollcall| node.metric("rollcall_raft_leads") == 1;

    restart_with_copies(&cluster, &mut nodes, 0, 1);
    restart_with_copies(&cluster, &mut nodes, 1, 1);
    // Either of the two may win the election.
    if leads(&nodes[2]) {
        nodes[2].kill();
        eventually("another node leads", || nodes[..2].iter().any(leads));
        nodes[2].restart();
    }

    wait_for_fault(&nodes[2], "[cluster] copies is 1 on this node, but the cluster uses 3");
    wait_until_settled(&nodes);
    for node in &nodes {
        assert_eq!(cluster_of(node)["slots"]["copies"], 3);
    }

    restart_with_copies(&cluster, &mut nodes, 2, 1);
    for node in &nodes {
        eventually("the value of all nodes applies", || {
            cluster_of(node)["slots"]["copies"] == 1 && status(node).status.success()
        });
    }
}

#[test]
fn a_node_whose_meta_nodes_founded_another_cluster_is_unready_until_it_is_restarted() {
    let cluster = Cluster::new();
    let start_metas = || -> Vec<_> {
        let options = |index| cluster.options(index).set("node.roles", "meta");
        (0..3).map(|index| Rollcall::start_unjoined(options(index))).collect()
    };
    let metas = start_metas();
    let mut nodes = ["d", "e"].map(|name| Rollcall::with(cluster.non_meta_options(name)));
    let old_id = cluster_of(&nodes[0])["id"].clone();

    drop(metas);
    let _metas = start_metas();

    for node in &nodes {
        wait_for_fault(node, "restart this node to join that cluster");
        assert_eq!(http::get(node.addresses.session, "/readyz").status, 503);
        assert_eq!(cluster_of(node)["leader"], Json::Null);
    }
    for node in &mut nodes {
        node.kill();
        node.restart();
    }
    assert_ne!(cluster_of(&nodes[0])["id"], old_id);
    let _provider = publisher(&nodes[0], "provider");
    assert_all_receive(&mut subscribers(&nodes), &["provider"]);
}
