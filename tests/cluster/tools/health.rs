//! A node is ready only while it can serve, every node reports the unhealthy ones, and a healthy
//! cluster raises no alarm.

use std::net::{TcpListener, TcpStream};

use rollcall_tests::addresses::{free_port, own_ip};
use rollcall_tests::cluster_checks::{
    assert_all_receive, publisher, services, subscribers, wait_until_settled,
};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::health::{
    assert_unready, is_ready, named_servers, status, wait_for_fault, wait_until_healthy,
};
use rollcall_tests::preload::build_library;
use rollcall_tests::stall::StalledCore;
use rollcall_tests::{
    CLOSE_TIMEOUT, Cli, Cluster, Options, Registration, Rollcall, Text, cpu, eventually, http,
};

const READINESS: &str = "/nacos/v1/console/health/readiness";
/// Puts the wall clock 30 s ahead while a file exists.
const CLOCK_LIBRARY: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t id, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, id, now);
    if (id == CLOCK_REALTIME && access(getenv("CLOCK_AHEAD_FLAG"), F_OK) == 0) {
        now->tv_sec += 30;
    }
    return result;
}
"#;

fn assert_no_alarm(nodes: &[Rollcall], when: &str) {
    for node in nodes {
        let status = status(node);
        assert_eq!(status.code, Some(0), "{when}: {}", status.text);
        assert!(is_ready(node), "{when}");
    }
}

#[test]
fn a_node_with_a_stalled_core_leaves_the_cluster_until_the_core_resumes() {
    let cluster = Cluster::new().set("session.grace_ms", 600_000);
    let nodes = cluster.start_all_with_nacos();
    let mut first = publisher(&nodes[0], "first");
    let _second = publisher(&nodes[1], "second");
    let mut watching = subscribers(&nodes[..2]);
    assert_all_receive(&mut watching, &["first", "second"]);
    let label = format!("n2 ({})", cluster.peer_addresses[2]);
    let bolt = nodes[2].addresses.bolt.to_string();

    let stalled = StalledCore::of(&nodes[2], 0);
    cpu::release();

    for node in &nodes {
        wait_for_fault(node, &[&label, "is unready", "core"]);
    }
    assert_unready(&nodes[2], "core");
    assert_eq!(named_servers(&nodes[2]).last(), Some(&bolt));
    wait_until_settled(&nodes[..2]);
    for node in &nodes[..2] {
        assert!(is_ready(node) && !named_servers(node).contains(&bolt));
        let for_nacos = http::get(node.nacos(), "/nacos/serverlist").body;
        assert_eq!(for_nacos.lines().count(), 2, "{for_nacos}");
        // A new leader knows the reason only after the node's next report.
        eventually("one node is unready, and none is down", || {
            let unready = node.metric("rollcall_cluster_unhealthy_nodes{state=\"unready\"}");
            let text = status(node).text;
            unready == 1 && text.contains(&label) && !text.contains("is down")
        });
    }
    first.publish_all(&services(), "first", 2, "meanwhile");
    assert_all_receive(&mut watching, &["meanwhile", "second"]);

    drop(stalled);

    wait_until_settled(&nodes);
    wait_until_healthy(&nodes);
    first.publish_all(&services(), "first", 3, "afterwards");
    assert_all_receive(&mut watching, &["afterwards", "second"]);
    assert_all_receive(&mut subscribers(&nodes[2..]), &["afterwards", "second"]);
}

#[test]
fn every_node_names_the_one_whose_clock_has_jumped_until_it_is_corrected() {
    let (cluster, folder) = (Cluster::new(), tempfile::tempdir().expect("a temporary folder"));
    let (library, flag) =
        (build_library(folder.path(), CLOCK_LIBRARY), folder.path().join("ahead"));
    let nodes = cluster.start_all_with(|index, options| match index {
        2 => options
            .with_nacos()
            .variable("LD_PRELOAD", library.display())
            .variable("CLOCK_AHEAD_FLAG", flag.display()),
        _ => options,
    });
    let skew_s = |node: &Rollcall| {
        let metrics = http::get(node.addresses.session, "/metrics").body;
        let value =
            metrics.lines().find_map(|it| it.strip_prefix("rollcall_cluster_clock_skew_seconds "));
        format!("{:.0}", value.expect("the metric").parse::<f64>().expect("a number"))
    };

    wait_until_settled(&nodes);
    let mut client = NacosGrpcClient::connect(nodes[2].nacos_grpc());
    client.register("shop", &serde_json::json!({"ip": "10.0.0.7", "port": 80}));

    std::fs::write(&flag, "").expect("a flag file");

    for node in &nodes {
        wait_for_fault(node, &["node n2 (", "is degraded: its clock is", "s ahead of"]);
    }
    eventually("only that node has a skew", || nodes.iter().map(skew_s).eq(["0", "0", "30"]));
    let dated_ms = client.subscribe("shop")["serviceInfo"]["lastRefTime"].as_u64().expect("a time");
    let now = std::time::UNIX_EPOCH.elapsed().expect("a set clock");
    assert!(
        dated_ms / 1_000 < now.as_secs() + 15,
        "a new subscriber gets the time of the other nodes"
    );
    assert!(nodes.iter().all(is_ready));

    std::fs::remove_file(&flag).expect("a flag file");

    wait_until_healthy(&nodes);
    assert_eq!(skew_s(&nodes[2]), "0");
}

#[test]
fn a_standalone_node_is_unready_while_a_core_is_stalled() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let get = |path| http::get_from_running_core(node.nacos(), path);
    let server_status = || get("/nacos/v1/ns/operator/metrics").json();
    assert_eq!(get(READINESS).body, "OK");

    let stalled = StalledCore::of(&node, 1);
    cpu::release();

    wait_for_fault(&node, &["core 1"]);
    assert_unready(&node, "core 1");
    assert_eq!(get(READINESS).status, 503);
    assert_eq!(server_status()["status"], "DOWN");
    let liveness = get("/nacos/v1/console/health/liveness");
    assert_eq!(liveness.status, 200);
    assert_eq!(named_servers(&node), [node.addresses.bolt.to_string()]);

    drop(stalled);

    wait_until_healthy(std::slice::from_ref(&node));
    assert_eq!(server_status()["status"], "UP");
}

#[test]
fn an_unreachable_node_is_never_ready_and_does_not_affect_its_peers() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all();
    let mut first = publisher(&nodes[0], "first");
    let mut watching = subscribers(&nodes);
    assert_all_receive(&mut watching, &["first"]);
    let nowhere = free_port(own_ip(6));
    let options = cluster.non_meta_options("astray");

    let astray = Rollcall::launch(options.set("cluster.advertise", nowhere));
    cpu::release();

    eventually("the node listens", || TcpStream::connect(astray.addresses.session).is_ok());
    let label = format!("astray ({nowhere}) is unready");
    eventually("a peer reports the unready node", || {
        assert!(!is_ready(&astray), "no peer can reach it");
        status(&nodes[0]).text.contains(&label)
    });
    first.publish_all(&services(), "first", 2, "changed");
    assert_all_receive(&mut watching, &["changed"]);
    assert!(!is_ready(&astray));
    for node in &nodes {
        assert!(is_ready(node));
        eventually("the node is unlisted", || named_servers(node).len() == 3);
    }
}

#[test]
fn a_healthy_cluster_raises_no_alarm() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    assert_no_alarm(&nodes, "just formed");

    let mut client = nodes[0].client();
    let strings = vec![Text::from("x".repeat(64 << 10)); 100];
    client.register_ok(&Registration::new("large", "one").publish(Some(&strings)));
    assert_no_alarm(&nodes, "after a large write");

    nodes.push(Rollcall::with(cluster.non_meta_options("added")));
    assert_no_alarm(&nodes, "while slots move");
    wait_until_settled(&nodes);
    assert_no_alarm(&nodes, "after slots have moved");

    // Without a drain, the cluster would wait for the node's replicas to return.
    Cli::line("drain added").at(nodes[0].addresses.meta).ok();
    assert!(nodes.remove(3).stop().success());
    wait_until_settled(&nodes);
    assert_no_alarm(&nodes, "after an orderly removal");
}

#[test]
fn moving_clients_leaves_registrations_without_a_connection_alone() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let send = |method, path: &str| http::request(node.nacos(), method, path, None);
    let lease = "/v1/services/shop/10.0.0.1:80?ttl=3600";
    let instance = "serviceName=shop&ip=10.0.0.2&port=80";
    assert_eq!(send("PUT", lease).status, 200);
    let registered = send("POST", &format!("/nacos/v1/ns/instance?{instance}"));
    assert_eq!(registered.body, "ok");
    // The newest client moves last.
    let mut newest = node.client();
    newest.heartbeat();

    let path = "/nacos/v2/core/loader/reloadCurrent?count=0";
    assert_eq!(http::get(node.addresses.session, path).body, "success");
    newest.until_closed(CLOSE_TIMEOUT);

    let beat = send("PUT", &format!("/nacos/v1/ns/instance/beat?{instance}"));
    assert_eq!(beat.json()["code"], 10_200);
    assert_eq!(send("DELETE", lease).status, 200);
}

#[test]
fn the_last_node_serves_http_clients_and_checks_persistent_instances() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all_with_nacos();
    let nacos = nodes[0].nacos();
    let send = |method, path: &str| http::request(nacos, method, path, None);
    let healthy = |service: &str| {
        let path = format!("/nacos/v1/ns/instance/list?serviceName={service}&healthyOnly=true");
        let reply = send("GET", &path);
        let hosts = (reply.status == 200).then(|| reply.json()["hosts"].take());
        hosts.and_then(|hosts| hosts.as_array().map(Vec::len))
    };
    let ip = own_ip(1);
    let listen = |_| TcpListener::bind((ip, 0)).expect("a free port");
    let mut backends: Vec<_> = (0..12).map(listen).collect();
    for backend in &backends {
        let port = backend.local_addr().expect("a bound socket").port();
        let instance = format!("serviceName=stored&ip={ip}&port={port}&ephemeral=false");
        eventually("the instance is stored", || {
            send("POST", &format!("/nacos/v1/ns/instance?{instance}")).body == "ok"
        });
    }
    eventually("all instances are listed", || healthy("stored") == Some(12));

    nodes[1..].iter_mut().for_each(Rollcall::kill_now);
    backends.truncate(1);
    cpu::release();

    wait_for_fault(&nodes[0], &["n0 (", "is unready", "isolated"]);
    assert!(status(&nodes[0]).text.contains("Degraded mode on n0"));
    assert_eq!(nodes[0].metric("rollcall_degraded_mode"), 1);
    assert_eq!(send("GET", READINESS).status, 503);
    for port in 1..=12 {
        let instance = format!("serviceName=fresh&ip=10.0.0.1&port={port}");
        let registered = send("POST", &format!("/nacos/v1/ns/instance?{instance}"));
        assert_eq!(registered.body, "ok");
        let beat = send("PUT", &format!("/nacos/v1/ns/instance/beat?{instance}"));
        assert_eq!(beat.json()["code"], 10_200);
    }
    eventually("the new instances are listed", || healthy("fresh") == Some(12));
    let names = send("GET", "/v1/services").json();
    assert_eq!(names, serde_json::json!(["fresh", "stored"]));
    eventually("the closed ports are unhealthy", || healthy("stored") == Some(1));
}
