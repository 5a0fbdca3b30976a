//! What a client registers comes back as it was sent, for as long as its connection lasts.

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Options, Rollcall, eventually};
use serde_json::{Value as Json, json};

use super::client::HttpClient;
use super::node;
use super::raw_grpc::RawGrpc;

fn column(client: &HttpClient, field: &str) -> Json {
    client.hosts().iter().map(|it| it[field].clone()).collect()
}

#[test]
fn ids_addresses_and_every_instance_of_a_batch_come_back() {
    let node = node(2);
    let client = HttpClient::new(&node);
    let mut grpc = NacosGrpcClient::connect(node.nacos_grpc());
    let instances = json!([
        {"ip": "10.0.0.7", "port": "80", "instanceId": "mine"},
        {"ip": "10.0.0.7", "port": 80, "metadata": {"a": "b"}},
        {"ip": "10.0.0.7", "port": 80, "metadata": {"a": "b"}},
        {"ip": "10.0.0.7", "port": 80, "clusterName": "EAST"},
        {"ip": "[fd00::1]", "port": 80},
        {"ip": "fd00::2", "port": 80},
    ]);

    let batch = json!({"serviceName": "shop", "instances": instances});
    assert_eq!(grpc.call("BatchInstanceRequest", &batch)["success"], true);
    client.ok("POST", "instance", "ip=%5Bfd00::3%5D&port=80");

    let ips = json!(["10.0.0.7", "10.0.0.7", "10.0.0.7", "[fd00::1]", "fd00::2", "[fd00::3]"]);
    eventually("all instances are listed", || column(&client, "ip") == ips);
    assert_eq!(column(&client, "metadata"), json!([{}, {"a": "b"}, {}, {}, {}, {}]));
    let ids = column(&client, "instanceId");
    assert_eq!(ids[0], "mine");
    assert_eq!(ids[3], "[fd00::1]#80#DEFAULT#DEFAULT_GROUP@@shop");
    let found = client.ok("GET", "instance", "ip=fd00::1&port=80").json();
    assert_eq!((&found["ip"], &found["instanceId"]), (&ips[3], &ids[3]));
    for path in ["v1/ns/instance/statuses", "v2/ns/instance/statuses/public%23%23shop"] {
        let statuses = client.send("GET", path, "key=DEFAULT_GROUP@@shop");
        assert!(statuses.body.contains("\"[fd00::1]:80_true\""), "{statuses:?}");
    }

    grpc.subscribe("shop");
    let end = json!({"serviceName": "shop", "subscribe": false});
    let last = grpc.call("SubscribeServiceRequest", &end)["serviceInfo"].take();
    assert_eq!(last["hosts"].as_array().map(Vec::len), Some(6), "{last}");

    grpc.deregister("shop", &instances[0]);
    client.ok("DELETE", "instance", "ip=fd00::3&port=80");
    eventually("the list is empty", || client.ports().is_empty());
}

/// With this grace period, a removal that waits for it does not happen within the test.
#[test]
fn a_registration_ends_with_the_last_stream_also_right_after_the_start() {
    let options = Options::cores(1).with_nacos();
    let node = Rollcall::with(options.set("session.grace_ms", 600_000));
    let client = HttpClient::new(&node);
    let mut grpc = RawGrpc::connect(&node);
    let [first, second] = [grpc.open_stream(), grpc.open_stream()];
    grpc.register(&[80], &[]);
    eventually("the instance is listed", || client.ports() == [80]);

    grpc.reset(first);
    grpc.register(&[80, 81], &[]);
    eventually("the connection still works", || client.ports() == [80, 81]);

    grpc.reset(second);
    eventually("the list is empty", || client.ports().is_empty());
}
