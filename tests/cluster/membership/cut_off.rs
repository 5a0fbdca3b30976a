//! A node whose peers are silent, and may be serving without it.

use rollcall_tests::config_store::{self, LongPoll, poll_form};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::health::is_ready;
use rollcall_tests::program::freeze;
use rollcall_tests::{Cli, Cluster, Rollcall, eventually, http};
use serde_json::json;

fn isolate_first(nodes: &mut [Rollcall], fault: impl FnMut(&mut Rollcall)) {
    nodes[1..].iter_mut().for_each(fault);
    eventually("the node is isolated", || !is_ready(&nodes[0]));
}

#[test]
fn listeners_and_backups_get_nothing_from_a_node_without_a_leader() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all_with_nacos();
    config_store::publish(&nodes[0], "entry", "saved content");
    isolate_first(&mut nodes, Rollcall::kill_now);

    // These clients may have seen the entry's removal.
    let mut client = NacosGrpcClient::connect(nodes[0].nacos_grpc());
    assert_eq!(config_store::listen(&mut client, &["entry"])["changedConfigs"], json!([]));
    let poll = LongPoll::begin(nodes[0].nacos(), &poll_form(&["entry"]));
    eventually("the poll waits", || nodes[0].metric("rollcall_config_long_polls") == 1);
    assert_eq!(config_store::get(&nodes[0], "entry").body, "saved content");
    let backup = |line| Cli::line(line).at(nodes[0].addresses.meta).result();
    assert!(backup("backup").expect_err("it may be stale").contains("--allow-stale"));
    assert!(backup("backup --allow-stale").expect("a backup").contains("saved content"));

    nodes[1].restart();
    assert!(poll.finish().1.starts_with("entry"));
}

#[test]
fn heartbeats_are_sent_on_for_as_long_as_other_nodes_may_be_up() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all_with_nacos();
    let nacos = nodes[0].nacos();
    let send = |method, suffix, port| {
        let path =
            format!("/nacos/v1/ns/instance{suffix}?serviceName=shop&ip=10.0.0.8&port={port}");
        http::request(nacos, method, &path, None).status
    };
    isolate_first(&mut nodes, |node| freeze(node.pid()));
    eventually("all clients are asked to move", || send("PUT", "/beat", 81) == 503);
    eventually("a registration is accepted", || send("POST", "", 80) == 200);

    // The unknown instance may have been registered and disabled behind the partition.
    assert_eq!([80, 81].map(|port| send("PUT", "/beat", port)), [503; 2]);

    nodes[1..].iter_mut().for_each(Rollcall::kill_now);
    eventually("the last node serves", || send("PUT", "/beat", 80) == 200);
    eventually("an unknown instance may register", || send("PUT", "/beat", 81) == 200);
}
