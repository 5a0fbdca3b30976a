//! Prometheus service discovery on one node.

use std::io::Read;

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::program::{freeze, signal};
use rollcall_tests::{Options, Registration, Rollcall, eventually, http};
use serde_json::json;

use super::{Tool, column, items, node};

#[test]
fn the_targets_are_the_instances_of_every_protocol_with_their_overrides() {
    // Prometheus sees all protocols, even if their clients do not see each other.
    let options = Options::cores(2).with_nacos();
    let node = Rollcall::with(options.set("nacos.shares_services", false));
    let tool = Tool::new(&node);
    let mut bolt = node.client();
    let values = ["bolt://10.0.0.1:12200?app.name=a".into(), "no address".into()];
    bolt.register_ok(&Registration::new("com.example.Echo:1.0", "one").publish(Some(&values)));
    let mut grpc = NacosGrpcClient::connect(node.nacos_grpc());
    let metadata = json!({"a.b-c": "1", "2 d": "2"});
    grpc.register("shop", &json!({"ip": "2001:db8::1", "port": 80, "metadata": metadata}));
    let lease = "/v1/services/web/10.0.0.3:80?ttl=3600&instanceId=dev";
    assert_eq!(http::request(node.nacos(), "PUT", lease, None).status, 200);
    tool.wait_for_targets(3);
    let change = r#"{"enabled":false,"metadata":{"gray":"on"}}"#;
    let path = "/v1/services/web/10.0.0.3:80/override?instanceId=dev";
    assert_eq!(http::request(node.nacos(), "PUT", path, Some(change)).status, 200);
    let targets = |path: &str| column(&tool.get(&format!("prometheus{path}")), "targets");

    let reply = tool.ok("GET", "prometheus");
    assert_eq!(reply.header("content-type"), Some("application/json"));
    let labels = column(&reply.json(), "labels");
    let of_shop = json!({
        "a_b_c": "1", "_2_d": "2", "__meta_clusterName": "DEFAULT", "__meta_namespaceId": "public",
        "__meta_groupName": "DEFAULT_GROUP", "__meta_serviceName": "shop",
        "__meta_healthy": "true", "__meta_enabled": "true",
    });
    assert_eq!((&labels[0]["app_name"], &labels[1]), (&json!("a"), &of_shop));
    assert_eq!(json!([labels[2]["gray"], labels[2]["__meta_enabled"]]), json!(["on", "false"]));
    assert_eq!(targets("/namespaceId/public"), json!([["10.0.0.1:12200"], ["[2001:db8::1]:80"]]));
    assert_eq!(targets("/namespaceId/dev"), json!([["10.0.0.3:80"]]));
    assert_eq!(
        targets("/namespaceId/public/service/com.example.Echo%3A1.0"),
        json!([["10.0.0.1:12200"]])
    );
    assert_eq!(targets("/namespaceId/dev/service/shop"), json!([]));
    assert_eq!(tool.send("GET", "prometheus/namespaceId/%FF").status, 400);
}

#[test]
fn a_registry_that_needs_many_pages_is_listed_whole() {
    let node = node();
    let tool = Tool::new(&node);
    let mut services: Vec<_> = (0..1_000).map(|number| format!("s{number:04}")).collect();
    let mut client = node.client();
    let padding = "x".repeat(1_000);
    client.publish_all(&services, "a", 1, &format!("10.0.0.1:80?padding={padding}"));
    // The publishers of this one fill several slices of a core.
    services.push("wide".to_owned());
    for port in 1..=600 {
        let (name, value) = (format!("p{port}"), format!("10.0.0.2:{port}"));
        client.publish_all(&services[1_000..], &name, 1, &value);
    }

    tool.wait_for_targets(1_600);

    let page = tool.get("v1/ns/catalog/services?pageNo=1&pageSize=2147483647");
    assert_eq!(column(&page["serviceList"], "name"), json!(services));
    let counts = column(&page["serviceList"], "ipCount");
    assert!(items(&counts)[..1_000].iter().all(|count| *count == 1));
    assert_eq!(counts[1_000], 600);
}

#[test]
fn slow_readers_stay_within_the_budget_and_keep_no_other_reader_out() {
    let options = Options::cores(1).with_nacos();
    let node = Rollcall::with(options.set("session.published_bytes_max", 128 << 20));
    let services: Vec<_> = (0..1_000).map(|number| format!("s{number}")).collect();
    let mut client = node.client();
    let padding = "x".repeat(10_000);
    client.publish_all(&services, "a", 1, &format!("10.0.0.1:80?padding={padding}"));
    let tool = Tool::new(&node);
    tool.wait_for_targets(1_000);
    let request = b"GET /nacos/prometheus HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n";

    // The node has 28 MiB for these responses of 10 MB each.
    let stalled = [(); 2].map(|()| {
        let stream = http::begin(node.nacos(), request);
        eventually("the response begins", || http::peek_status(&stream) == Some(200));
        stream
    });
    assert_eq!(items(&tool.get("prometheus")).len(), 1_000);

    let complete = stalled.iter().filter(|&(mut stream)| {
        let mut response = Vec::new();
        stream.read_to_end(&mut response).is_ok() && response.ends_with(b"\r\n0\r\n\r\n")
    });
    assert_eq!(complete.count(), 1);

    // Requests that arrive together share a response, so there is room for all.
    freeze(node.pid());
    let together = [(); 8].map(|()| http::begin(node.nacos(), request));
    signal(node.pid(), "CONT");
    for stream in &together {
        eventually("the response begins", || http::peek_status(stream).is_some());
        assert_eq!(http::peek_status(stream), Some(200));
    }
}
