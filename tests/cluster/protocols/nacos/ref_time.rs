//! `lastRefTime` is a time that never goes back, unless the registry is on the legacy scale.

use std::cell::Cell;
use std::time::{SystemTime, UNIX_EPOCH};

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Cluster, Options, Rollcall, eventually, http};
use serde_json::{Value as Json, json};

use super::client::HttpClient;
use super::node;

const SCALE: &str = "/api/nacos/last-ref-time";
/// How far a restart may put the time ahead, with room for a second one.
const AHEAD_MS_MAX: u64 = 15_000;

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since.expect("a set clock").as_millis()).expect("a recent time")
}

fn time_of(list: &Json) -> u64 {
    list["lastRefTime"].as_u64().unwrap_or_default()
}

/// The list of `shop`, or null while it is not available.
fn list(node: &Rollcall) -> Json {
    let reply = HttpClient::new(node).send("GET", "v1/ns/instance/list", "");
    serde_json::from_str(&reply.body).unwrap_or_default()
}

/// Registers a persistent instance, and returns the time of a list that has it.
fn add(node: &Rollcall, port: u16) -> u64 {
    let client = HttpClient::new(node);
    let instance = format!("ip=provider.invalid&port={port}&ephemeral=false");
    eventually("the instance is stored", || client.status("POST", "instance", &instance) == 200);
    eventually("the instance is listed", || client.ports().contains(&port.into()));
    let time = Cell::new(0);
    eventually("the list is available", || {
        time.set(time_of(&list(node)));
        time.get() > 0
    });
    time.get()
}

fn is_legacy(time: u64) -> bool {
    time > 100 * now_ms()
}

fn switch(node: &Rollcall, scale: &str) {
    let path = format!("{SCALE}?scale={scale}");
    let reply = http::request(node.addresses.meta, "POST", &path, None);
    assert_eq!(reply.json(), json!({"scale": scale}));
}

/// Changes a list as fast as the node answers, and checks every push until the last list.
fn assert_pushes_have_distinct_times(node: &Rollcall, service: &str) -> u64 {
    const CHANGES: u16 = 300;
    let [mut subscriber, mut provider] =
        [(); 2].map(|()| NacosGrpcClient::connect(node.nacos_grpc()));
    subscriber.subscribe(service);
    for weight in 1..=CHANGES {
        provider.register(service, &json!({"ip": "a", "port": 80, "weight": weight}));
    }
    let mut last = Json::Null;
    while last["hosts"][0]["weight"] != f64::from(CHANGES) {
        let push = subscriber.next_push().expect("a push");
        let is_later = last.is_null() || time_of(&push) > time_of(&last);
        assert!(is_later || push == last, "{last} {push}");
        last = push;
    }
    time_of(&last)
}

#[test]
fn a_new_node_gives_each_list_its_own_real_time_also_after_restarts() {
    let (started_ms, mut node) = (now_ms(), node(1));

    let mut previous = add(&node, 1);

    assert!((started_ms..=now_ms() + 1).contains(&previous), "{previous}");
    assert!(assert_pushes_have_distinct_times(&node, "a") < now_ms() + 1_000);
    for port in [2, 3] {
        node.kill_now();
        node.restart();
        let time = add(&node, port);
        assert!(previous < time && time < now_ms() + AHEAD_MS_MAX, "{time}");
        previous = time;
    }
    assert!(assert_pushes_have_distinct_times(&node, "b") < now_ms() + AHEAD_MS_MAX);
}

#[test]
fn a_used_data_directory_keeps_the_legacy_scale_until_an_operator_switches() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    std::fs::write(folder.path().join("lock"), "").expect("a writable folder");
    let mut node = Rollcall::on(Options::cores(2).with_nacos(), folder.path());
    let has_notice = |node: &Rollcall| {
        let status = http::get(node.addresses.meta, "/api/cluster").json();
        status["warnings"].to_string().contains("last-ref-time")
    };
    assert!(is_legacy(add(&node, 1)) && has_notice(&node));
    assert_eq!(http::get(node.addresses.meta, SCALE).json()["scale"], "legacy");

    let register_odd_name = |node: &Rollcall| {
        let path = "/nacos/v1/ns/instance?serviceName=other&ip=a&port=80&clusterName=zone_a";
        http::request(node.nacos(), "POST", path, None).status
    };
    assert_eq!(register_odd_name(&node), 200);

    switch(&node, "milliseconds");

    assert_eq!(register_odd_name(&node), 400);
    eventually("the unchanged list has a time", || !is_legacy(time_of(&list(&node))));
    node.kill_now();
    node.restart();
    assert!(!is_legacy(add(&node, 2)) && !has_notice(&node));
    switch(&node, "legacy");
    eventually("the list is on the legacy scale", || is_legacy(time_of(&list(&node))));
}

#[test]
fn all_nodes_of_a_new_cluster_give_the_same_list_and_time_through_a_failover() {
    let cluster = Cluster::new();
    let started_ms = now_ms();
    let mut nodes = cluster.start_all_with_nacos();
    let mut previous = started_ms;

    for port in [1, 2] {
        let time = add(&nodes[0], port);
        assert!(previous <= time && time < now_ms() + AHEAD_MS_MAX, "{time}");
        eventually("all nodes agree", || {
            let first = list(&nodes[0]);
            first["hosts"].as_array().map(Vec::len) == Some(port.into())
                && nodes.iter().all(|node| list(node) == first)
        });
        previous = time + 1;
        nodes.pop().expect("a node").kill_now();
    }
}

#[test]
fn a_new_subscriber_outranks_a_list_that_another_registry_sent_after_the_last_change() {
    let node = node(1);
    let held_ms = add(&node, 1) + 2;
    eventually("the clock has advanced", || now_ms() > held_ms);
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());

    let answered = client.subscribe("shop")["serviceInfo"].take();

    assert!(time_of(&answered) > held_ms, "{answered}");
    assert_eq!(client.next_push(), Some(answered));
}
