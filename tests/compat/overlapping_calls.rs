//! Nacos calls that overlap on one connection, and the push that repairs a client's cache.

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Cluster, Options, Rollcall};
use serde_json::{Value as Json, json};

fn instance(port: u16) -> Json {
    json!({"ip": "127.0.0.7", "port": port})
}

fn subscription(service: &str, subscribes: bool) -> (&'static str, Json) {
    let body = json!({"serviceName": service, "subscribe": subscribes, "clusters": ""});
    ("SubscribeServiceRequest", body)
}

fn query(service: &str) -> (&'static str, Json) {
    ("ServiceQueryRequest", json!({"serviceName": service}))
}

/// Registers one instance for each of the services, which are named after its port.
fn provider_of(node: &Rollcall, ports: &[u16]) -> NacosGrpcClient {
    let mut provider = NacosGrpcClient::connect(node.nacos_grpc());
    for &port in ports {
        let service = port.to_string();
        provider.register(&service, &instance(port));
        provider.subscribe(&service);
        while provider.next_push().expect("a push")["hosts"][0]["port"] != port {}
    }
    provider
}

#[test]
fn every_overlapping_call_succeeds_and_is_about_its_own_service() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let ports = Vec::from_iter(1..=16);
    let _provider = provider_of(&nodes[0], &ports);
    let mut client = NacosGrpcClient::connect(nodes[1].nacos_grpc());
    let mut calls = Vec::new();
    for port in ports {
        let service = port.to_string();
        // Every order of subscribing and unsubscribing.
        calls.extend((0..4).map(|bit| subscription(&service, port >> bit & 1 == 1)));
        calls.extend([query(&service), query(&service)]);
    }

    for ((_, call), response) in calls.iter().zip(client.call_at_once(&calls)) {
        let list = &response["serviceInfo"];
        assert_eq!(response["resultCode"], 200, "{call}: {response}");
        assert_eq!(list["name"], call["serviceName"], "{response}");
        assert_eq!(list["hosts"][0]["port"].to_string(), call["serviceName"]);
    }

    let writes = (0..90).map(|number| {
        let kind = ["registerInstance", "registerInstance", "deregisterInstance"][number % 3];
        let service = format!("written-{}", number / 9);
        ("InstanceRequest", json!({"serviceName": service, "type": kind, "instance": instance(80)}))
    });
    for response in client.call_at_once(&Vec::from_iter(writes)) {
        assert_eq!(response["resultCode"], 200, "{response}");
    }
}

#[test]
fn a_change_right_after_the_subscribe_response_is_pushed_again() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());
    client.subscribe("shop");
    assert_eq!(client.next_push().expect("a push")["hosts"], json!([]));

    // Both calls are in one write, so the change closely follows a response on a slow host too.
    let body = json!({"serviceName": "shop", "type": "registerInstance", "instance": instance(80)});
    client.call_at_once(&[subscription("shop", true), ("InstanceRequest", body)]);

    let mut changed =
        std::iter::from_fn(|| client.next_push()).filter(|it| it["hosts"] != json!([]));
    let mut first = changed.next().expect("the change");
    assert_eq!(first["hosts"][0]["port"], 80);
    let mut repeat = changed.next().expect("the repeat");
    assert!(repeat["lastRefTime"].take().as_u64() >= first["lastRefTime"].take().as_u64());
    assert_eq!(repeat, first);
}
