//! The history of changes, with its causes on every protocol, and the acknowledgements of
//! subscribers.

use std::cell::RefCell;
use std::net::{SocketAddr, TcpListener};
use std::process::Output;

use rollcall_tests::access::{Key, run_access_ok};
use rollcall_tests::addresses::own_ip;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::health::wait_until_healthy;
use rollcall_tests::heartbeats::Heartbeats;
use rollcall_tests::{
    Cli, Cluster, Options, RawClient, Registration, Rollcall, Text, eventually, http,
};
use serde_json::{Value as Json, json};

fn publish(node: &Rollcall, service: &str, value: &str) -> RawClient {
    let mut client = node.client();
    client.register_ok(&Registration::new(service, value).publish(Some(&[Text::from(value)])));
    client
}

fn entries(node: &Rollcall, query: &str) -> Vec<Json> {
    let reply = http::get(node.addresses.meta, &format!("/api/history?{query}"));
    let entries = (reply.status == 200).then(|| reply.json()["entries"].take());
    serde_json::from_value(entries.unwrap_or_default()).unwrap_or_default()
}

fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}

/// Waits until the query gives exactly these changes, and returns their entries.
#[track_caller]
fn wait_for(node: &Rollcall, query: &str, expected: &[&str]) -> Vec<Json> {
    let found = RefCell::new(Vec::new());
    eventually(&format!("{query} gives {expected:?}"), || {
        found.replace(entries(node, query));
        found.borrow().len() >= expected.len()
    });
    let found = found.into_inner();
    let line = |it: &Json| format!("{}: {}", text(&it["change"]), text(&it["cause"]));
    assert_eq!(found.iter().map(line).collect::<Vec<_>>(), expected, "{query}");
    found
}

fn run(at: SocketAddr, line: &str, key: Option<&Key>) -> Output {
    Cli::line(line).at(at).key(key).output()
}

#[track_caller]
fn printed(at: SocketAddr, line: &str, key: Option<&Key>) -> String {
    let output = run(at, line, key);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[track_caller]
fn send(node: &Rollcall, method: &str, path: &str) {
    let reply = http::request(node.nacos(), method, path, None);
    assert_eq!(reply.status, 200, "{path}: {reply:?}");
}

const ADDED: &str = "added: registered";
const CLOSED: [&str; 2] = [ADDED, "removed: connection closed"];

#[test]
fn every_protocol_gives_its_causes_and_they_survive_a_restart() {
    let options = Options::cores(2).with_nacos().set("data.protect_ms", 100);
    let options = options.set("data.history_log", true).set("node.name", "solo");
    let mut node = Rollcall::with(options.set("data.return_grace_ms", 0));
    let instance = "/nacos/v1/ns/instance?serviceName=beats&ip=10.0.0.3&port=80";
    let timers = "preserved.heart.beat.interval%3D100%2Cpreserved.heart.beat.timeout%3D500%2Cpreserved.ip.delete.timeout%3D4000";
    send(&node, "POST", &format!("{instance}&metadata={timers}"));
    send(&node, "PUT", "/v1/services/ttl/10.0.0.4:80?ttl=1");
    send(&node, "PUT", "/v1/services/ended/10.0.0.5:80");
    send(&node, "DELETE", "/v1/services/ended/10.0.0.5:80");
    let ip = own_ip(1);
    let closed_port = TcpListener::bind((ip, 0)).and_then(|it| it.local_addr());
    let closed_port = closed_port.expect("a free port").port();
    let probed = format!(
        "/nacos/v1/ns/instance?serviceName=probed&ip={ip}&port={closed_port}&ephemeral=false"
    );
    send(&node, "POST", &probed);
    drop(publish(&node, "bolt", "bolt://10.0.0.1:12200?weight=5"));
    let mut grpc = NacosGrpcClient::connect_as(node.nacos_grpc(), "till");
    let at = json!({"ip": "10.0.0.2", "port": 80});
    grpc.register("grpc", &at);
    grpc.deregister("grpc", &at);

    let bolt = wait_for(&node, "service=bolt", &CLOSED);
    wait_for(&node, "app=till", &[ADDED, "removed: deregistered"]);
    wait_for(&node, "address=10.0.0.5", &[ADDED, "removed: deregistered"]);
    wait_for(&node, "address=10.0.0.4:80", &[ADDED, "removed: heartbeat timeout"]);
    wait_for(&node, "service=probed", &[ADDED, "unhealthy: probe failed"]);
    let silent = [ADDED, "unhealthy: heartbeat timeout", "removed: heartbeat timeout"];
    wait_for(&node, "service=beats", &silent);
    assert_eq!([&bolt[1]["address"], &bolt[1]["node"]], ["10.0.0.1:12200", "solo"]);
    assert!(bolt[0]["version"].as_i64() < bolt[1]["version"].as_i64());
    eventually("the removal is logged", || {
        let lines = node.logged("instance changed");
        lines.iter().any(|it| it.to_string().contains("connection closed"))
    });
    check_operators(&node);
    check_command(&node, &bolt);

    let _restored = publish(&node, "restored", "10.0.0.8:80");
    wait_for(&node, "service=restored", &[ADDED]);
    node.stop();
    node.restart();
    wait_for(&node, "service=restored", &[ADDED, "removed: grace expired"]);
    node.kill_now();
    node.restart();
    assert_eq!(wait_for(&node, "service=bolt", &CLOSED), bolt);
    check_permissions(&node);
}

fn check_operators(node: &Rollcall) {
    let meta = node.addresses.meta;
    let _provider = publish(node, "operated", "10.0.0.7:80");
    printed(meta, "instance offline operated 10.0.0.7:80", None);
    wait_for(node, "service=operated", &[ADDED, "offline: operator"]);
    http::post_form(meta, "/api/clientManager/clientOff", "ips=127.0.0.1");

    let expected = [ADDED, "offline: operator", "removed: operator"];
    for entry in &wait_for(node, "service=operated", &expected)[1..] {
        assert_eq!(entry["by"], "loopback from 127.0.0.1", "{entry}");
    }
    http::post_form(meta, "/api/clientManager/clientOpen", "ips=127.0.0.1");
}

fn check_command(node: &Rollcall, bolt: &[Json]) {
    let at = node.addresses.session;
    let table = printed(at, "history bolt --since 10m", None);
    let last = table.lines().nth(2).unwrap_or_default();
    let cells = [text(&bolt[1]["time"]), "10.0.0.1:12200", "solo", "connection closed"];
    assert!(cells.iter().all(|cell| last.contains(cell)), "{table}");
    let json = printed(at, "history --address 10.0.0.1 --json", None);
    assert_eq!(serde_json::from_str::<Json>(&json).expect("JSON")["entries"], json!(bolt));
    assert_eq!(printed(at, "history bolt --until 1h", None), "No changes found\n");
    assert_eq!(run(at, "history bolt --since soon", None).status.code(), Some(64));
    assert_eq!(http::get(at, "/api/history?limit=0").status, 400);
}

fn check_permissions(node: &Rollcall) {
    let key = Key::add(node, "reader", &["--subscribe", "bolt", "--publish", "mine", "--anyway"]);
    let request = |method, path| http::request_with(node.nacos(), method, path, &key.bearer());

    let own = request("GET", "/v1/history/bolt").json();
    assert_eq!(own["entries"][1]["cause"], "connection closed", "{own}");
    assert_eq!(own["entries"][1]["client"], Json::Null);
    assert_eq!(request("GET", "/v1/history/grpc").status, 403);
    assert_eq!(http::get(node.nacos(), "/v1/history/bolt").status, 403);
    assert!(printed(node.nacos(), "history bolt", Some(&key)).contains("connection closed"));

    assert_eq!(request("PUT", "/v1/services/mine/10.0.0.9:80?ttl=600").status, 200);
    run_access_ok(node, &["add-key", "reader", "--subscribe", "bolt"]);
    let revoked = wait_for(node, "service=mine", &[ADDED, "removed: access revoked"]);
    assert_eq!(revoked[1]["detail"], "/api/access/add");
}

#[test]
fn the_history_outlives_an_owner_and_any_node_shows_acknowledgements() {
    let cluster = Cluster::new().set("data.protect_ms", 0);
    let mut nodes = cluster.start_all_with_nacos();
    wait_until_healthy(&nodes);
    // With this many, each node owns some.
    let services: Vec<_> = (0..12).map(|number| format!("s{number}")).collect();
    for service in &services {
        drop(publish(&nodes[0], service, "10.0.0.1:80"));
        send(&nodes[1], "PUT", &format!("/v1/services/{service}/10.0.0.2:80?ttl=1"));
    }
    let check = |node: &Rollcall| {
        for service in &services {
            let closed = wait_for(node, &format!("service={service}&address=10.0.0.1"), &CLOSED);
            assert_eq!(closed[1]["node"], "n0");
            let expired = [ADDED, "removed: heartbeat timeout"];
            wait_for(node, &format!("service={service}&address=10.0.0.2"), &expired);
        }
    };
    check(&nodes[2]);

    check_acknowledgements(&nodes);

    nodes[0].kill_now();
    eventually("the dead node is no longer queried", || {
        let reply = http::get(nodes[1].addresses.meta, "/api/history?limit=1");
        reply.status == 200 && reply.json()["unanswered"] == json!([])
    });
    check(&nodes[1]);
    let kept = entries(&nodes[1], "service=shop");
    assert_eq!([&kept[1]["by"], &kept[1]["node"]], ["loopback from 127.0.0.1", "n0"]);
}

/// Also leaves an override of `shop` that the first node took.
fn check_acknowledgements(nodes: &[Rollcall]) {
    let provider = publish(&nodes[0], "shop", "10.0.0.3:80");
    let mut consumer = nodes[1].client();
    consumer.register_ok(&Registration::new("shop", "sees").subscribe("global"));
    consumer.list_of(&["10.0.0.3:80"]);
    let _alive = [&provider, &consumer].map(Heartbeats::start);
    let subscriber = || {
        let reply = http::get(nodes[2].addresses.data, "/api/subscribers?service=shop");
        reply.json()["subscribers"][0].take()
    };
    eventually("the acknowledgement shows", || subscriber()["isCurrent"] == true);
    let before = subscriber();
    assert!(before["node"] == "n1" && before["acknowledgedAtMs"].is_u64(), "{before}");
    // The consumer reads no further push.
    printed(nodes[0].addresses.meta, "instance offline shop 10.0.0.3:80", None);
    eventually("the subscriber lags", || subscriber()["isCurrent"] == false);
    assert_eq!(subscriber()["acknowledgedVersion"], before["acknowledgedVersion"]);
    wait_for(&nodes[2], "service=shop", &[ADDED, "offline: operator"]);
    let shown = printed(nodes[2].addresses.session, "show shop", None);
    assert!(shown.contains(&before["acknowledgedVersion"].to_string()), "{shown}");
}
