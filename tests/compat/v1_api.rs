//! The `/v1` HTTP API, with `curl` and third-party clients.

pub(crate) mod proxies;

use std::net::SocketAddr;
use std::process::Command;

use rollcall_tests::events::{SseStream, values};
use rollcall_tests::{Certificates, ClientKind, Options, Rollcall, SimClient, eventually, http};

const SHOP: &str = "/v1/services/shop";

fn put(node: SocketAddr, provider: &str, more: &str) -> http::Reply {
    http::request(node, "PUT", &format!("{SHOP}/{provider}?{more}"), None)
}

fn http_clients_and_a_java_client_see_each_others_changes(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).with_nacos());
    let (at, too) = (node.nacos(), node.addresses.session);
    let mut client = SimClient::connected_to(ClientKind::Java("6.5.6"), &node);
    client.subscribe("sees", "shop", "dataCenter");
    let mut stream = SseStream::subscribe(too, SHOP);
    assert_eq!(stream.next(), [""; 0]);

    assert_eq!(put(at, "10.0.0.1:80", "").status, 200);
    client.lists_until_strings("sees", &["10.0.0.1:80"]);
    assert_eq!(stream.next(), ["10.0.0.1:80"]);
    client.publish("serves", "shop", &["10.0.0.2:80?version=1".into()]);

    assert_eq!(stream.next(), ["10.0.0.1:80", "10.0.0.2:80?version=1"]);
    let list = http::get(at, SHOP).json();
    assert_eq!(values(&list["providers"]), stream.values);
    assert_eq!(list["version"], *stream.version);
    let names = http::get(at, "/v1/services").json();
    assert_eq!(names, serde_json::json!(["shop"]));

    // A long poll with the current version returns the next version, or 304 if there is none.
    let version = list["version"].as_str().expect("a text");
    let next = |wait| http::get(at, &format!("{SHOP}?after={version}&wait={wait}"));
    assert_eq!(next(0).status, 304);
    let waiting = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| next(30).json());
        let gone = http::request(too, "DELETE", &format!("{SHOP}/10.0.0.1:80"), None);
        assert_eq!(gone.status, 200);
        waiting.join().expect("an answer")
    });
    assert_eq!(values(&waiting["providers"]), ["10.0.0.2:80?version=1"]);
    assert_eq!(stream.next(), ["10.0.0.2:80?version=1"]);
    client.lists_until_strings("sees", &["10.0.0.2:80?version=1"]);

    // A resumed stream receives only the changes that it has not seen.
    let (version, known) = (stream.version.clone(), stream.values.clone());
    let mut again = SseStream::resume(at, SHOP, &version, known);
    assert_eq!(put(at, "10.0.0.3:80", "").status, 200);
    assert_eq!(again.next(), ["10.0.0.2:80?version=1", "10.0.0.3:80"]);
}
on_one_and_two_cores!(http_clients_and_a_java_client_see_each_others_changes);

/// The Nacos port is off here, so the session port serves both APIs, from different executors.
fn one_connection_asks_for_services_and_for_servers_in_turn(cores: usize) {
    let certificates = Certificates::new();
    let node = Rollcall::with(certificates.with_client_tls(Options::cores(cores)));
    let at = node.addresses.session;
    assert_eq!(put(at, "10.0.0.1:80", "").status, 200);
    let paths =
        [SHOP, "/livez", "/api/servers/query", "/v1/services", "/v1/openapi.json", "/livez", SHOP];

    for scheme in ["http", "https"] {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--write-out", "%{stderr}%{http_code} %{num_connects},"]);
        curl.arg("--cacert").arg(certificates.file("nodes-ca.pem"));
        curl.arg("--cert").arg(certificates.file("client.pem"));
        curl.arg("--key").arg(certificates.file("client.key"));
        curl.args(paths.map(|path| format!("{scheme}://{at}{path}")));
        let asked = curl.output().expect("curl runs");

        let answers = String::from_utf8_lossy(&asked.stderr).into_owned();
        assert_eq!(answers, "200 1,200 0,200 0,200 0,200 0,200 0,200 0,", "{scheme}");
        let said = String::from_utf8_lossy(&asked.stdout).into_owned();
        assert_eq!(said.matches("10.0.0.1:80").count(), 2, "{said}");
    }
}
on_one_and_two_cores!(one_connection_asks_for_services_and_for_servers_in_turn);

/// Registers over both APIs, revalidates a compressed list, and changes a setting.
const FETCH_SCRIPT: &str = r#"
const [v1, nacos, meta] = process.argv.slice(1).map((address) => `http://${address}`);
const shop = `${v1}/v1/services/shop`;
const put = await fetch(`${shop}/a?ttl=600`, { method: "PUT", body: "10.0.0.1:80?" + "a".repeat(2000) });
if (!put.ok) throw new Error(await put.text());
const form = new URLSearchParams({ serviceName: "pay", ip: "10.0.0.2", port: "80" });
const post = await fetch(`${nacos}/nacos/v1/ns/instance`, { method: "POST", body: form });
let list;
do {
  list = await fetch(shop);
} while ((await list.json()).providers.length === 0);
const same = await fetch(shop, { headers: { "If-None-Match": list.headers.get("etag") } });
const change = await fetch(`${meta}/stopPushDataSwitch/close`);
const gone = await fetch(`${shop}/a`, { method: "DELETE" });
console.log(put.status, post.status, list.headers.has("content-encoding"), same.status, change.status, gone.status);
process.exit();
"#;

#[test]
fn the_fetch_function_of_node_is_served_like_any_program() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let ports = [node.addresses.session, node.nacos(), node.addresses.meta];

    let mut fetch = Command::new("node");
    fetch.args(["--input-type=module", "--eval", FETCH_SCRIPT]);
    let output = fetch.args(ports.map(|it| it.to_string())).output();

    let output = output.expect("node runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(printed, "200 200 true 304 200 200\n", "{output:?}");
}

#[test]
fn curl_sends_a_value_with_its_default_type_and_after_100_continue() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let value = "10.0.0.1:80?a=1&group=blue&ttl=0";
    let headers = ["Expect: 100-continue", "Transfer-Encoding: chunked"];

    for (port, header) in [node.addresses.session, node.nacos()]
        .iter()
        .flat_map(|it| headers.map(|header| (it, header)))
    {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--expect100-timeout", "150", "--request", "PUT"]);
        curl.args(["--header", header, "--data", value]);
        let output = curl.arg(format!("{port}{SHOP}/a?ttl=600")).output();

        let answer = output.expect("curl runs").stdout;
        let answer = String::from_utf8_lossy(&answer);
        assert_eq!(answer, r#"{"success":true,"ttl":600}"#, "{port} {header}");
    }
    eventually("the value is listed", || {
        values(&http::get(node.nacos(), SHOP).json()["providers"]) == [value]
    });
}
