//! Connection limits and balancing, with the Java client.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Instant;

use rollcall_tests::addresses::free_port;
use rollcall_tests::cluster::form;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::health::wait_until_healthy;
use rollcall_tests::{
    ClientKind, Cluster, Options, Rollcall, SimClient, WAIT_TIMEOUT, eventually, http,
};
use serde_json::json;

use super::{gather_clients, server_list};

const JAVA: ClientKind = ClientKind::Nacos("2.5.1");

#[test]
fn a_client_over_its_application_limit_fails_until_there_is_room() {
    let options = Options::cores(1).with_nacos();
    let node = Rollcall::with(options.set("session.connections_per_app_max", 1));
    let mut first = NacosGrpcClient::connect_as(node.nacos_grpc(), "shop");
    assert_eq!(first.call("HealthCheckRequest", &json!({}))["success"], true);
    // The client waits this long for the answer to each refused setup.
    let timeout = "nacos.remote.client.grpc.channel.capability.negotiation.timeout=500";
    let options = format!("-Dproject.name=shop -D{timeout}");
    let mut second = SimClient::start_with_env(JAVA, [("JAVA_TOOL_OPTIONS".into(), options)]);
    second.command("connect", json!({"servers": node.nacos()}));
    let instance = json!({"name": "serves", "dataId": "shop", "values": ["10.0.0.1:80"]});

    assert!(second.try_command("publish", instance.clone()).is_err());
    assert!(node.counts().contains("Publisher count: 0"));

    drop(first);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while let Err(error) = second.try_command("publish", instance.clone()) {
        assert!(Instant::now() < deadline, "{error}");
    }
    assert!(node.counts().contains("Publisher count: 1"));
}

#[test]
fn smart_reload_spreads_java_clients_over_the_cluster() {
    let cluster = Cluster::new().default_timers();
    // The client identifies the target of a redirect by its IP address alone.
    let start = |index: u8| {
        let http = free_port(Ipv4Addr::new(127, 0, 0, 2 + index));
        let grpc = SocketAddr::new(http.ip(), http.port() + 1_000);
        let options = cluster.options(index.into()).set("nacos.http", http);
        Rollcall::with(options.set("nacos.grpc", grpc))
    };
    let nodes = form(0..3, start);
    wait_until_healthy(&nodes);
    let mut process = SimClient::start(JAVA);
    for _ in 0..9 {
        process.command("connect", json!({"servers": server_list(&nodes)}));
    }
    let counts = || [0, 1, 2].map(|index| nodes[index].metric("rollcall_connections"));
    gather_clients(&nodes);
    eventually("one node has all clients", || counts() == [9, 0, 0]);

    let path = "/nacos/v2/core/loader/smartReloadCluster";
    assert_eq!(http::get(nodes[2].addresses.session, path).body, "Ok");

    eventually("the load is even", || counts() == [3, 3, 3]);
}
