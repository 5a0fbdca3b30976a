//! Nacos requests that are wrong, too large or too many.

use std::sync::Barrier;

use rollcall_core::limits;
use rollcall_tests::eventually;
use rollcall_tests::grpc::NacosGrpcClient;
use serde_json::json;

use super::client::HttpClient;
use super::node;

#[test]
fn a_wrong_path_or_method_reaches_no_other_operation() {
    let node = node(1);
    let client = HttpClient::new(&node);
    let instance = "ip=provider.invalid&port=80&ephemeral=false";

    for (method, path, status) in [
        ("POST", "instance/other", 404),
        ("POST", "instances", 404),
        ("POST", "instance/beat", 405),
        ("POST", "instance/list", 405),
        ("DELETE", "cluster", 405),
        ("PATCH", "service", 405),
    ] {
        let reply = client.send(method, &format!("v1/ns/{path}"), instance);
        assert_eq!(reply.status, status, "{method} {path}");
        assert_eq!(reply.header("allow").is_some(), status == 405);
    }
    assert_eq!(client.ok("PUT", "instance/beat", instance).json()["code"], 20_404);

    client.ok("POST", "instance", "ip=provider.invalid&port=81&ephemeral=false");
    eventually("only port 81 is listed", || client.ports() == [81]);
}

#[test]
fn a_parameter_that_cannot_be_parsed_is_refused_and_counted() {
    let node = node(1);
    let client = HttpClient::new(&node);
    let at = "ip=10.0.0.7&port=80";
    let wrong = [
        ("POST", "instance", "enabled=maybe"),
        ("POST", "instance", "healthy=2"),
        ("POST", "instance", "ephemeral=flase"),
        ("PUT", "instance", "enabled=disabled"),
        ("GET", "instance/list", "healthyOnly=maybe"),
        ("GET", "instance/list", "udpPort=70000"),
        ("GET", "service/list", "pageNo=first"),
        ("PUT", "service", "protectThreshold=half"),
    ];

    for (method, path, parameter) in wrong {
        let status = client.status(method, path, &format!("{at}&{parameter}"));
        assert_eq!(status, 400, "{method} {path} {parameter}");
    }

    let refused = node.metric("rollcall_nacos_requests_refused_total");
    assert_eq!(refused, wrong.len() as u64);
    let of_python = "enable=True&healthy=False&ephemeral=&weight=None&clusterName=None";
    client.ok("POST", "instance", &format!("{at}&{of_python}"));
}

#[test]
fn a_call_without_the_stream_gets_an_error_that_makes_every_sdk_reconnect() {
    let node = node(1);
    let mut client = NacosGrpcClient::connect_without_stream(node.nacos_grpc());
    let instance = json!({"ip": "10.0.0.7", "port": 80});

    assert_eq!(client.call("ServerCheckRequest", &json!({}))["success"], true);
    assert_eq!(client.register("shop", &instance)["errorCode"], 301);
    assert_eq!(client.subscribe("shop")["errorCode"], 301);
    assert_eq!(client.call("HealthCheckRequest", &json!({}))["errorCode"], 500);
}

#[test]
fn no_call_waits_for_the_stream_once_the_client_is_told_to_reconnect() {
    let node = node(1);
    let mut client = NacosGrpcClient::connect_without_stream(node.nacos_grpc());
    client.open_stream();
    assert_eq!(client.subscribe("shop")["errorCode"], 301);

    // If the health check waited, this setup would make it succeed.
    client.start_call("HealthCheckRequest", &json!({}));
    client.set_up("shop");

    assert_eq!(client.response()["errorCode"], 500);
    assert_eq!(client.call("HealthCheckRequest", &json!({}))["success"], true);
}

#[test]
fn long_names_and_large_batches_are_refused_and_change_nothing() {
    let node = node(1);
    let client = HttpClient::new(&node);
    let mut grpc = NacosGrpcClient::connect(node.nacos_grpc());
    let registered = grpc.register("shop", &json!({"ip": "a", "port": 80}));
    assert_eq!(registered["success"], true);
    let long = "x".repeat(limits::NAME_BYTES_MAX + 1);
    let many = vec![json!({"ip": "a"}); limits::REGISTRATIONS_PER_CONNECTION_MAX + 1];

    for instances in [
        json!([{"ip": long, "port": 81}]),
        json!([{"ip": "a", "port": 81, "clusterName": long}]),
        json!(many),
    ] {
        let batch = json!({"serviceName": "shop", "instances": instances});
        assert_eq!(grpc.call("BatchInstanceRequest", &batch)["success"], false);
    }
    let reply = client.send("POST", "v1/ns/instance", &format!("ip=a&port=81&clusterName={long}"));

    assert!((400..500).contains(&reply.status), "{reply:?}");
    eventually("the first instance stays", || client.ports() == [80]);
}

#[test]
fn a_burst_of_service_lists_and_persistent_writes_is_served() {
    const CLIENTS: u16 = 64;
    let node = node(1);
    let (server, barrier) = (node.nacos_grpc(), &Barrier::new(CLIENTS.into()));

    let responses = std::thread::scope(|scope| {
        let clients = (0..CLIENTS).map(|port| {
            let mut client = NacosGrpcClient::connect(server);
            let instance = json!({"ip": "provider.invalid", "port": port});
            let write =
                json!({"serviceName": "shop", "type": "registerInstance", "instance": instance});
            scope.spawn(move || {
                barrier.wait();
                let stored = client.call("PersistentInstanceRequest", &write);
                [stored, client.call("ServiceListRequest", &json!({}))]
            })
        });
        let clients: Vec<_> = clients.collect();
        let responses = clients.into_iter().map(|it| it.join().expect("no panic"));
        responses.flatten().collect::<Vec<_>>()
    });

    for response in responses {
        assert_eq!(response["success"], true, "{response}");
    }
    let client = HttpClient::new(&node);
    eventually("all instances are listed", || client.ports().len() == usize::from(CLIENTS));
}
