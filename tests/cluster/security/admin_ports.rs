//! The admin HTTP ports: access control, availability under many open connections, and the audit
//! log.

mod local_token;
mod lost_settings;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use rollcall_tests::hessian::Value;
use rollcall_tests::http::{self, Reply, get, post};
use rollcall_tests::messages::cancel_addresses;
use rollcall_tests::{Options, RawClient, Registration, Rollcall, eventually};
use serde_json::Value as Json;

const TOKEN: &str = "a-token-nobody-guesses";
/// More than a port's connection limit.
const HELD: usize = 300;

/// Sends a GET request with custom headers.
fn get_with(server: SocketAddr, path: &str, headers: &str) -> Reply {
    http::exchange(server, &format!("GET {path} HTTP/1.1\r\nConnection: close\r\n{headers}\r\n"))
}

/// Opens a connection that stays idle, either after one request or without sending anything.
fn hold(server: SocketAddr, is_mute: bool) -> TcpStream {
    let mut stream = TcpStream::connect(server).expect("an open port");
    if !is_mute {
        let asked = b"GET /api/servers/alive HTTP/1.1\r\nHost: localhost\r\n\r\n";
        stream.write_all(asked).expect("an open connection");
        let mut begun = [0; 15];
        stream.read_exact(&mut begun).expect("an answer");
        assert_eq!(&begun, b"HTTP/1.1 200 OK");
    }
    stream
}

/// Whether the node accepts a `CancelAddressRequest` from this Bolt client.
fn cancels(client: &mut RawClient) -> bool {
    let id = client.send(&cancel_addresses(&["127.0.0.1:1"]));
    let result = Value::decode(&client.response(id).content);
    *result.field("success") == Value::Bool(true)
}

/// Waits for the audit log line of the `number`th admin change and returns it.
fn change(node: &Rollcall, number: usize) -> Json {
    let lines = || node.logged("admin change");
    eventually("the change is audited", || lines().len() >= number);
    lines().remove(number - 1)
}

fn new_requests_are_served_while_many_connections_are_held_open(cores: usize) {
    let node = Rollcall::start(cores);
    let session = node.addresses.session;

    let _held: Vec<_> = (0..HELD).map(|number| hold(session, number % 2 == 0)).collect();

    for path in [
        "/livez",
        "/readyz",
        "/metrics",
        "/health/check",
        "/api/servers/query?zone=DEFAULT_ZONE",
        "/digest/pushSwitch",
    ] {
        assert_eq!(get(session, path).status, 200, "{path}");
    }
}
on_one_and_two_cores!(new_requests_are_served_while_many_connections_are_held_open);

fn a_token_is_required_on_loopback_too(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).set("admin.token", TOKEN));
    let (meta, path) = (node.addresses.meta, "/stopPushDataSwitch/open");

    let without = get(meta, path);
    assert_eq!(
        (without.status, without.header("www-authenticate")),
        (401, Some("Bearer")),
        "{without:?}"
    );
    assert_eq!(get(meta, "/digest/pushSwitch").json()["pushSwitch"], "open");
    assert!(!cancels(&mut node.client()), "Bolt needs the token too");
    assert_eq!(get_with(meta, path, &format!("Authorization: Bearer {TOKEN}\r\n")).status, 200);
    assert_eq!(get(meta, "/digest/pushSwitch").json()["pushSwitch"], "closed");
}
on_one_and_two_cores!(a_token_is_required_on_loopback_too);

fn trust_loopback_exempts_local_requests_from_the_token(cores: usize) {
    let node = Rollcall::with(
        Options::cores(cores).set("admin.token", TOKEN).set("admin.trust_loopback", true),
    );

    assert_eq!(get(node.addresses.meta, "/stopPushDataSwitch/open").status, 200);
    assert!(cancels(&mut node.client()));
}
on_one_and_two_cores!(trust_loopback_exempts_local_requests_from_the_token);

fn a_web_page_can_neither_read_nor_change_settings(cores: usize) {
    let node = Rollcall::start(cores);
    let meta = node.addresses.meta;

    let rebound = get_with(meta, "/digest/pushSwitch", "Host: evil.example:9615\r\n");
    let page = get_with(
        meta,
        "/stopPushDataSwitch/open",
        "Host: localhost\r\nReferer: http://localhost:9615/\r\n",
    );
    let person = get_with(
        meta,
        "/stopPushDataSwitch/open",
        "Host: localhost\r\nUser-Agent: Mozilla/5.0\r\n",
    );

    assert_eq!(
        (rebound.status, page.status, person.status),
        (421, 403, 403),
        "{rebound:?} {page:?} {person:?}"
    );
    assert_eq!(get(meta, "/digest/pushSwitch").json()["pushSwitch"], "open");
    for reply in [rebound, page, get(meta, "/livez")] {
        assert_eq!(reply.header("x-content-type-options"), Some("nosniff"), "{reply:?}");
    }
    eventually("each refusal is logged", || node.logged("HTTP request refused").len() >= 3);
    let whys: Vec<_> =
        node.logged("HTTP request refused").iter().map(|line| line["why"].clone()).collect();
    assert!(whys[0] != whys[1] && whys[1] == whys[2], "{whys:?}");
}
on_one_and_two_cores!(a_web_page_can_neither_read_nor_change_settings);

fn an_admin_change_is_audited_with_its_outcome_and_match_count(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    client.register_ok(&Registration::new("audited", "p").publish(Some(&["value".into()])));
    let asked = format!(r#"{{"connectIds":["{}"]}}"#, client.address());

    assert_eq!(post(node.addresses.session, "/api/clients/off", &asked).status, 200);
    let line = change(&node, 1);
    assert_eq!(
        (&line["met"], &line["applied"], &line["right"]),
        (&1.into(), &true.into(), &"loopback".into()),
        "{line}"
    );
    assert!(
        line["asked"].as_str().is_some_and(|told| told.contains(&client.address().to_string())),
        "{line}"
    );

    node.put_config("audited", 2, "what-nobody-should-read");
    let line = change(&node, 2).to_string();
    assert!(line.contains("audited") && !line.contains("nobody-should-read"), "{line}");

    let older = r#"{"dataId":"audited","group":"DEFAULT_GROUP","instanceId":"DEFAULT_INSTANCE_ID","version":1,"data":"x"}"#;
    assert_eq!(post(node.addresses.meta, "/persistentData/put", older).json()["success"], false);
    let line = change(&node, 3);
    assert_eq!(line["applied"], false, "{line}");
    assert!(line["why"].is_string(), "{line}");
}
on_one_and_two_cores!(an_admin_change_is_audited_with_its_outcome_and_match_count);
