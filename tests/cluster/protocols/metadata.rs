//! Client-supplied text stays text over every API, and no client-supplied value crashes a node.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use rollcall_core::limits;
use rollcall_tests::addresses::free_port;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::http::{self, Reply};
use rollcall_tests::{Cluster, Options, Rollcall, WAIT_TIMEOUT, eventually};
use serde_json::{Value as Json, json};

/// Object keys to which optional features of serde_json give a meaning, and text that looks like the JSON around it.
const KEYS: [&str; 3] =
    ["$serde_json::private::RawValue", "$serde_json::private::Number", "\",\"hosts\":[]}"];
/// A host name without an address, so that the node does not run health checks against persistent instances.
const HOST: &str = "provider.invalid";
/// The naming APIs of Nacos 1, 2 and 3.
const APIS: [&str; 3] = ["/nacos/v1/ns", "/nacos/v2/ns", "/nacos/v3/client/ns"];

type Parameters<'a> = [(&'a str, &'a str)];

fn start() -> Rollcall {
    Rollcall::with(Options::cores(1).with_nacos())
}

fn escaped(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

/// Sends a request about the instance at `HOST:80`.
fn call(at: SocketAddr, method: &str, path: &str, service: &str, more: &Parameters<'_>) -> Reply {
    let more: Vec<_> =
        more.iter().map(|(name, value)| format!("&{name}={}", escaped(value))).collect();
    let (service, more) = (escaped(service), more.concat());
    let path = format!("{path}?serviceName={service}{more}&ip={HOST}&port=80");
    http::request(at, method, &path, None)
}

#[track_caller]
fn succeeds(reply: &Reply) {
    assert_eq!(reply.status, 200, "{reply:?}");
}

/// The payload of a response, without the envelope of the later APIs.
#[track_caller]
fn data(api: &str, reply: &Reply) -> Json {
    succeeds(reply);
    match api == APIS[0] {
        true => reply.json(),
        false => reply.json()["data"].take(),
    }
}

/// Checks that every API returns the one instance of a service with exactly this metadata.
fn assert_served(at: SocketAddr, service: &str, metadata: &Json) {
    let get = |api: &str, path: &str| call(at, "GET", &format!("{api}{path}"), service, &[]);
    eventually("the instance is listed", || get(APIS[0], "/instance").status == 200);
    for api in APIS {
        assert_eq!(data(api, &get(api, "/instance"))["metadata"], *metadata);
        let list = data(api, &get(api, "/instance/list"));
        let hosts = if api == APIS[2] { &list } else { &list["hosts"] };
        assert_eq!(hosts.as_array().map(Vec::len), Some(1), "{list}");
        assert_eq!(hosts[0]["metadata"], *metadata);
        succeeds(&get(api, "/service"));
        let deleted = call(at, "DELETE", &format!("{api}/service"), service, &[]);
        assert_eq!(deleted.status, 400, "the service has an instance");
    }
    let query = json!({"serviceName": service});
    let list = NacosGrpcClient::connect(at).call("ServiceQueryRequest", &query);
    assert_eq!(list["serviceInfo"]["hosts"][0]["metadata"], *metadata);
}

/// Metadata as a client sends it, with the key at the top and in a nested object, and as the node returns it.
fn nested(key: &str) -> (Json, Json) {
    let inner = json!({key: "1"});
    let returned = json!({key: "x", "nested": inner.to_string()});
    (json!({key: "x", "nested": inner}), returned)
}

#[test]
fn any_metadata_key_round_trips_over_every_http_api() {
    let node = start();
    let at = node.nacos();
    for (api, key) in APIS.into_iter().flat_map(|api| KEYS.map(|key| (api, key))) {
        let (sent, returned) = nested(key);
        let (service, path) = (format!("{api}{key}"), format!("{api}/instance"));

        succeeds(&call(at, "POST", &path, &service, &[("metadata", &sent.to_string())]));

        assert_served(at, &service, &returned);
    }
    let (path, pair) = (format!("{}/instance", APIS[0]), format!("{}=x", KEYS[0]));
    succeeds(&call(at, "POST", &path, "updated", &[]));
    succeeds(&call(at, "PUT", &path, "updated", &[("metadata", &pair)]));
    eventually("the update is visible", || {
        call(at, "GET", &path, "updated", &[]).body.contains(KEYS[0])
    });
    assert_served(at, "updated", &json!({KEYS[0]: "x"}));
}

#[test]
fn any_metadata_key_round_trips_in_heartbeats_and_over_grpc() {
    let node = start();
    let at = node.nacos();
    let mut grpc = NacosGrpcClient::connect(at);
    for key in KEYS {
        let (sent, returned) = nested(key);
        let instance = json!({"ip": HOST, "port": 80, "metadata": sent});
        let [beating, connected] = ["beat", "grpc"].map(|way| format!("{way}{key}"));

        let beat = [("beat", &*instance.to_string())];
        succeeds(&call(at, "PUT", "/nacos/v1/ns/instance/beat", &beating, &beat));
        let request =
            json!({"serviceName": connected, "type": "registerInstance", "instance": instance});
        assert_eq!(grpc.call("InstanceRequest", &request)["success"], true);

        assert_served(at, &beating, &returned);
        assert_served(at, &connected, &returned);
    }
}

#[test]
fn stored_metadata_survives_a_crash_and_a_backup() {
    let mut node = start();
    let at = node.nacos();
    for key in KEYS {
        let metadata = nested(key).0.to_string();
        let more = [("metadata", &*metadata), ("ephemeral", "false")];
        succeeds(&call(at, "POST", "/nacos/v1/ns/instance", key, &more));
        succeeds(&call(at, "PUT", "/nacos/v1/ns/service", key, &more));
    }

    node.kill_now();
    node.restart();
    let restored = start();
    let backup = http::get(node.addresses.meta, "/api/operators").body;
    let reply = http::post(restored.addresses.meta, "/api/operators", &backup);

    assert_eq!(reply.json()["success"], true, "{reply:?}");
    for (at, key) in [at, restored.nacos()].into_iter().flat_map(|at| KEYS.map(|key| (at, key))) {
        let returned = nested(key).1;
        assert_served(at, key, &returned);
        let service = call(at, "GET", "/nacos/v1/ns/service", key, &[]);
        assert_eq!(service.json()["metadata"], returned);
    }
}

#[test]
fn any_metadata_key_round_trips_between_nodes() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    // One node owns the service, so the other two forward its requests.
    for (node, api) in nodes.iter().zip(APIS) {
        let (sent, returned) = nested(KEYS[0]);
        let path = format!("{api}/instance");

        succeeds(&call(node.nacos(), "POST", &path, api, &[("metadata", &sent.to_string())]));

        for node in &nodes {
            assert_served(node.nacos(), api, &returned);
        }
    }
}

#[test]
fn a_value_that_looks_like_json_stays_text_over_plain_http_and_dns() {
    let dns = free_port(Ipv4Addr::LOCALHOST);
    let node = Rollcall::with(Options::cores(1).with_nacos().set("dns.listen", dns));
    let at = node.nacos();
    let value = json!({KEYS[0]: "x"}).to_string();

    succeeds(&http::request(at, "PUT", "/v1/services/shop/one?ttl=3600", Some(&value)));

    eventually("the value is listed", || {
        http::get(at, "/v1/services/shop").json()["providers"][0]["value"] == *value
    });
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    let txt_query = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x04shop\x08rollcall\0\0\x10\0\x01";
    socket.send_to(txt_query, dns).expect("a datagram");
    let mut answer = [0; 512];
    let length = socket.recv(&mut answer).expect("an answer");
    assert!(answer[..length].ends_with(value.as_bytes()), "{answer:?}");
}

#[test]
fn an_update_with_too_much_metadata_is_refused() {
    let node = start();
    let (at, path) = (node.nacos(), "/nacos/v1/ns/instance");
    let day = [("metadata", "preserved.ip.delete.timeout=86400000")];
    succeeds(&call(at, "POST", path, "shop", &day));
    let value = "x".repeat(limits::OVERRIDE_METADATA_BYTES_MAX);
    let query = format!("{path}?serviceName=shop&ip={HOST}&port=80&metadata=key%3D{value}");

    let refused = http::request(at, "PUT", &query, None);

    assert_eq!(refused.status, 413, "{refused:?}");
    let beat = call(at, "PUT", &format!("{path}/beat"), "shop", &[]);
    assert_eq!(beat.json()["code"], 10_200, "the instance stays registered");
}

#[test]
fn a_huge_cluster_name_is_refused() {
    let node = start();
    let mut grpc = NacosGrpcClient::connect(node.nacos());
    let cluster = "%".repeat(limits::GRPC_MESSAGE_BYTES_MAX - 1_000);
    let instance = json!({"ip": HOST, "port": 80, "clusterName": cluster});

    for (kind, action) in [
        ("InstanceRequest", "registerInstance"),
        ("PersistentInstanceRequest", "deregisterInstance"),
    ] {
        let request = json!({"serviceName": "shop", "type": action, "instance": instance});
        let response = grpc.call(kind, &request);

        let message = response["message"].as_str().expect("a message");
        assert!(message.contains("limit is"), "{response}");
    }
}

#[test]
fn extreme_numbers_are_clamped_or_refused() {
    let node = start();
    let (at, path) = (node.nacos(), "/nacos/v1/ns/instance");
    let max = u64::MAX.to_string();
    let timeouts = format!("preserved.ip.delete.timeout={max},preserved.heart.beat.timeout={max}");
    let more = [("weight", "10000"), ("metadata", &timeouts)];
    succeeds(&call(at, "POST", path, "inf", &more));
    for weight in ["inf", "1e999", "-inf", "NaN"] {
        let reply = call(at, "POST", path, "shop", &[("weight", weight)]);
        assert_eq!(reply.status, 400, "{weight}");
    }
    let mut grpc = NacosGrpcClient::connect(at);
    for (weight, clamped) in [("1e999", 10_000.0), ("-inf", 0.0)] {
        grpc.register(weight, &json!({"ip": HOST, "port": 80, "weight": weight}));
        eventually("the weight is clamped", || {
            let reply = call(at, "GET", path, weight, &[]);
            reply.status == 200 && reply.json()["weight"] == clamped
        });
    }

    let page = format!("/nacos/v1/ns/service/list?pageNo={0}&pageSize={0}", i64::MAX);
    assert_eq!(http::get(at, &page).json(), json!({"count": 3, "doms": []}));
    succeeds(&http::get(at, &format!("/v1/services/inf?after=0&wait={max}")));
    let lease = http::request(at, "PUT", &format!("/v1/services/shop/one?ttl={max}"), None);
    assert_eq!(lease.status, 400, "{lease:?}");
}

#[test]
fn the_nacos_port_links_to_the_console_under_a_host_name_that_it_accepts() {
    let node = start();
    let at = node.nacos();
    let location = |path: &str, headers: &str| {
        let request = format!("GET {path} HTTP/1.0\r\n{headers}\r\n");
        let reply = http::exchange(at, &request);
        assert_eq!(reply.status, 200, "{reply:?}");
        let link = reply.body.split_once("href=\"").and_then(|(_, it)| it.split('"').next());
        link.expect("a link").to_owned()
    };

    let fallback = location("/", "");

    let console = fallback.strip_prefix("http://").and_then(|it| it.strip_suffix("/console"));
    let console: SocketAddr = console.expect("a URL").parse().expect("an address");
    assert_eq!(console.ip(), at.ip());
    succeeds(&http::get(console, "/console"));
    for (path, host) in [("/", "localhost"), ("/nacos", "[::1]"), ("/nacos/", "10.0.0.1")] {
        let expected = format!("http://{host}:{}/console", console.port());
        assert_eq!(location(path, &format!("Host: {host}:8848\r\n")), expected);
    }
    assert_eq!(http::exchange(at, "GET / HTTP/1.0\r\nHost: [::1]\"><b>\r\n\r\n").status, 400);
    for host in ["nacos:8848", "project_nacos_1"] {
        assert_eq!(location("/nacos/index.html", &format!("Host: {host}\r\n")), fallback);
    }
    assert_eq!(http::exchange(console, "GET /console HTTP/1.0\r\nHost: nacos\r\n\r\n").status, 421);
}
