//! The fields of responses, for the clients that fail on a missing or an unknown one.
//!
//! In each list of fields, those before the `+` are the ones that Nacos 2.5.1 or 3.0.3 sends.

use std::collections::BTreeSet;

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{eventually, http};
use serde_json::{Value as Json, json};

use super::client::HttpClient;
use super::node;

const HYPERF: &str = "Nacos-Hyperf-Client:v3.1";
const LIST: &str = "name groupName clusters cacheMillis hosts lastRefTime checksum allIPs \
    reachProtectionThreshold valid";
const HOST: &str = "instanceId ip port weight healthy enabled ephemeral clusterName serviceName metadata \
    instanceHeartBeatInterval instanceHeartBeatTimeOut ipDeleteTimeout instanceIdGenerator";
const INSTANCE: &str = "ip port clusterName weight healthy instanceId metadata + enabled ephemeral";
const CONFIG_V1: &str = "id dataId group content md5 encryptedDataKey tenant appName type createTime \
    modifyTime createUser createIp desc use effect schema configTags + lastModified";
const CONFIG_V3: &str = "resultCode errorCode success message requestId content contentType md5 \
    lastModified encryptedDataKey tag beta";

#[track_caller]
fn assert_fields(object: &Json, expected: &str) {
    let fields = object.as_object().expect("an object").keys();
    let fields: BTreeSet<_> = fields.map(String::as_str).collect();
    assert_eq!(fields, expected.split(' ').filter(|it| *it != "+").collect());
}

#[test]
fn http_responses_have_the_fields_of_nacos() {
    let node = node(1);
    let client = HttpClient::new(&node);
    let (instance, entry) = ("ip=provider.invalid&port=80", "dataId=d&group=G&groupName=G");
    let get = |path, query: &str| client.send("GET", path, query).json();
    let list = format!("{LIST} + allIps");

    let unknown = get("v1/ns/instance/list", "");
    assert_fields(&unknown, &list);
    assert_eq!(unknown["lastRefTime"], 1, "nginx does not start with 0");

    client.ok("POST", "instance", instance);
    client.send("POST", "v1/cs/configs", &format!("{entry}&content=a"));
    for (path, pointer, fields) in [
        ("v1/ns/instance/list", "", list.as_str()),
        ("v1/ns/instance/list", "/hosts/0", HOST),
        ("v2/ns/instance/list", "", "code message data"),
        ("v2/ns/instance/list", "/data", &list),
        ("v3/client/ns/instance/list", "/data/0", HOST),
        ("v1/ns/instance", "", &format!("service {INSTANCE}")),
        ("v2/ns/instance", "/data", &format!("serviceName {INSTANCE}")),
        ("v2/ns/service", "/data/clusterMap/DEFAULT", "clusterName healthChecker metadata hosts"),
        ("v1/ns/service/list", "", "count doms"),
        ("v2/ns/service/list", "/data", "count services"),
    ] {
        assert_fields(get(path, instance).pointer(pointer).expect(path), fields);
    }
    let heartbeat = client.ok("PUT", "instance/beat", instance).json();
    assert_fields(&heartbeat, "clientBeatInterval code lightBeatEnabled");
    assert_fields(&get("v1/cs/configs", &format!("{entry}&show=all")), CONFIG_V1);
    assert_fields(&get("v3/client/cs/config", entry)["data"], CONFIG_V3);
}

#[test]
fn hyperf_gets_no_unknown_field_and_has_one_id_in_all_client_views() {
    let node = node(1);
    let mut client = NacosGrpcClient::connect_with_sdk(node.nacos_grpc(), HYPERF);
    client.register("shop", &json!({"ip": "provider.invalid", "port": 80}));

    assert_fields(&client.subscribe("shop")["serviceInfo"], LIST);
    assert_fields(&client.next_push().expect("a push"), LIST);

    let first_of = |view: &str| {
        let path = format!("/nacos/v2/ns/client/{view}?serviceName=shop");
        http::request(node.addresses.session, "GET", &path, None).json()["data"][0].take()
    };
    let [id, publisher, subscriber] =
        ["list", "service/publisher/list", "service/subscriber/list"].map(first_of);
    assert_eq!([&publisher["clientId"], &subscriber["clientId"]], [&id; 2]);
    assert_eq!(publisher["cluster"], "DEFAULT");
    assert_eq!(subscriber["agent"], HYPERF);
}

#[test]
fn the_empty_list_of_a_blocked_subscriber_has_the_requested_name_and_clusters() {
    let node = node(1);
    let poller = HttpClient::new(&node);
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());
    client.register("shop", &json!({"ip": "provider.invalid", "port": 80}));
    let blacklist = r#"{"FORBIDDEN_SUB_BY_PREFIX":{"IP_FULL":["127.0.0.1"]}}"#;
    http::request(node.addresses.meta, "POST", "/blacklist/update", Some(blacklist));
    eventually("the address is blocked", || poller.hosts().is_empty());

    let polled = poller.ok("GET", "instance/list", "clusters=A").json();
    assert_eq!([&polled["name"], &polled["clusters"]], ["DEFAULT_GROUP@@shop", "A"]);
    let calls = ["A", "B"].map(|clusters| {
        let body = json!({"serviceName": "shop", "subscribe": true, "clusters": clusters});
        ("SubscribeServiceRequest", body)
    });
    let responses = client.call_at_once(&calls);
    assert_eq!([0, 1].map(|at| &responses[at]["serviceInfo"]["clusters"]), ["A", "B"]);
    let mut unpushed = vec!["A", "B"];
    while !unpushed.is_empty() {
        let push = client.next_push().expect("a push");
        unpushed.retain(|it| push["clusters"] != *it);
    }
}

#[test]
fn powershell_gets_no_keys_that_differ_only_in_case() {
    const AGENT: &str = "User-Agent: Mozilla/5.0 (Windows NT 10.0; en-US) PowerShell/7.4.0\r\n";
    let node = node(1);
    let mut provider = NacosGrpcClient::connect(node.nacos_grpc());
    let metadata = json!({"Zone": "a", "zone": "b"});
    provider.register("shop", &json!({"ip": "10.0.0.7", "port": 80, "metadata": metadata}));
    let get = |path: &str, agent| {
        let path =
            format!("/nacos/{path}?serviceName=shop&pageNo=1&pageSize=9&clusterName=DEFAULT");
        http::request_with(node.nacos(), "GET", &path, agent).json()
    };

    assert_fields(&get("v1/ns/instance/list", AGENT), LIST);
    assert_fields(&get("v2/ns/instance/list", AGENT)["data"], LIST);
    for (path, field) in [("v1/ns/instance/list", "hosts"), ("v1/ns/catalog/instances", "list")] {
        assert_eq!(get(path, AGENT)[field][0]["metadata"], json!({"Zone": "a", "zone~2": "b"}));
        assert_eq!(get(path, "")[field][0]["metadata"], metadata);
    }
}
