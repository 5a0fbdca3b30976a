//! Trusted proxies, played by raw clients on loopback. The `compat` tier has real ones.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr};
use std::time::Duration;

use rollcall_tests::hessian::Value;
use rollcall_tests::messages::cancel_addresses;
use rollcall_tests::{Options, RawClient, Rollcall, eventually, grpc, http};

const LOCAL: &str = "\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
const ADMIN_CHANGE: &str = "GET /stopPushDataSwitch/close";
const CLOSE: &str = "Connection: close\r\n";

fn options(trusted: &str) -> Options {
    Options::cores(1)
        .with_nacos()
        .set("access.trusted_proxies", trusted)
        .set("access.open", "bolt,nacos")
}

fn header(client: &str) -> String {
    format!("PROXY TCP4 {client} 127.0.0.1 7 80\r\n")
}

fn forwarded(entries: &str) -> String {
    format!("X-Forwarded-For: {entries}\r\n")
}

fn request(line: &str, headers: &str) -> String {
    format!("{line} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n")
}

fn send(server: SocketAddr, header: &str, line: &str, headers: &str) -> http::Reply {
    http::exchange(server, &(header.to_owned() + &request(line, &format!("{CLOSE}{headers}"))))
}

/// Sends the first bytes one at a time, and returns the first `N` of the response.
fn trickle<const N: usize>(server: SocketAddr, bytes: &[u8]) -> [u8; N] {
    let mut stream = http::begin(server, b"");
    stream.set_nodelay(true).expect("a socket");
    for piece in bytes[..20].chunks(1).chain([&bytes[20..]]) {
        stream.write_all(piece).expect("an open connection");
        std::thread::sleep(Duration::from_millis(2));
    }
    let mut response = [0; N];
    stream.read_exact(&mut response).expect("a response");
    response
}

fn assert_registered_by(node: &Rollcall, service: &str, ip: &str) {
    let path = format!("/api/history?service={service}");
    let client = || http::get(node.addresses.session, &path).json()["entries"][0]["client"].clone();
    eventually("the history has the change", || client().is_string());
    assert_eq!(client().as_str().and_then(|it| it.split(':').next()), Some(ip), "{service}");
}

fn check_addresses(node: &Rollcall) {
    let put = |service: &str| format!("PUT /v1/services/{service}/a.invalid:80");
    let two_lines = forwarded("192.0.2.9") + &forwarded("192.0.2.2, 127.0.0.1");
    let kept_alive = [
        request(&put("first"), &forwarded("192.0.2.9, 192.0.2.1")),
        request(&put("second"), &two_lines),
        request(&put("own"), CLOSE),
    ];
    let mut responses = String::new();
    let mut stream = http::begin(node.nacos(), kept_alive.concat().as_bytes());
    stream.read_to_string(&mut responses).expect("responses");
    assert_eq!(responses.matches("HTTP/1.1 200").count(), 3, "{responses}");
    let both = header("192.0.2.3") + &request(&put("both"), &forwarded("192.0.2.9"));
    assert_eq!(&trickle(node.addresses.session, both.as_bytes()), b"HTTP/1.1 200");
    let slow = request(&put("slow"), &forwarded("192.0.2.4"));
    assert_eq!(&trickle(node.nacos(), slow.as_bytes()), b"HTTP/1.1 200");

    for (number, service) in (1..).zip(["first", "second", "both", "slow"]) {
        assert_registered_by(node, service, &format!("192.0.2.{number}"));
    }
    assert_registered_by(node, "own", "127.0.0.1");
    for header in ["", LOCAL, &header("192.0.2.5")] {
        let [.., kind] =
            trickle::<4>(node.nacos_grpc(), &[header.as_bytes(), grpc::PREFACE].concat());
        assert_eq!(kind, grpc::SETTINGS);
    }
}

fn check_trust(node: &Rollcall) {
    let meta = node.addresses.meta;
    for header in ["", LOCAL, &header("127.0.0.1")] {
        let mut client = node.client();
        client.send_bytes(header.as_bytes());
        let id = client.send(&cancel_addresses(&["127.0.0.1:1"]));
        let result = Value::decode(&client.response(id).content);
        assert_eq!(*result.field("success"), Value::Bool(header.is_empty()));
        assert_eq!(send(meta, header, "GET /livez", "").status, 200);
        let expected = if header.is_empty() { 200 } else { 403 };
        assert_eq!(send(meta, header, ADMIN_CHANGE, "").status, expected);
    }
    for entry in ["127.0.0.1", "unknown"] {
        assert_eq!(send(meta, "", ADMIN_CHANGE, &forwarded(entry)).status, 403);
    }
}

fn check_bad_headers(node: &Rollcall) {
    for bad in ["PROXY TCP4 nowhere\r\n", "PROXY TC"] {
        let responses = [node.nacos(), node.nacos_grpc(), node.addresses.bolt].map(|port| {
            let (mut stream, mut response) = (http::begin(port, bad.as_bytes()), String::new());
            // Both fail after a reset.
            let _ = stream.shutdown(Shutdown::Write);
            let _ = stream.read_to_string(&mut response);
            response
        });
        assert!(responses[0].contains("invalid PROXY protocol header"), "{responses:?}");
    }
    assert_eq!(node.metric(r#"rollcall_connections_refused_total{reason="proxy_header"}"#), 4);
}

#[test]
fn a_trusted_proxy_names_its_clients_and_none_of_them_is_local() {
    for runtime in ["auto", "epoll"] {
        let node = Rollcall::with(options("127.0.0.1").set("node.runtime", runtime));
        check_addresses(&node);
        check_trust(&node);
        check_bad_headers(&node);
    }
}

#[test]
fn limits_apply_to_each_forwarded_address() {
    let options = options("127.0.0.0/24").set("session.connections_per_ip_max", 1);
    let node = Rollcall::with(options.set("admin.token", "a-token-of-16-characters"));
    let put = |name: &str, headers: &str| {
        send(node.nacos(), "", &format!("PUT /v1/services/shop/{name}?ttl=600"), headers)
    };
    for client in ["192.0.2.1", "192.0.2.2", "127.0.0.9"] {
        assert_eq!(put(&format!("{client}:1"), &forwarded(client)).status, 200);
        let refused = put(&format!("{client}:2"), &forwarded(client));
        assert!(
            refused.body.contains(client) && refused.body.contains("trusted_proxies"),
            "{refused:?}"
        );
    }
    let (placeholder, full) = ("nacos-placeholder@a", forwarded("192.0.2.1"));
    assert!(put(placeholder, &full).body.contains("the limit"));
    let of_admin = full + "Authorization: Bearer a-token-of-16-characters\r\n";
    assert_eq!(put(placeholder, &of_admin).status, 200);

    let connect = |client: &str| {
        let mut bolt = node.client();
        bolt.send_bytes(header(client).as_bytes());
        bolt
    };
    let mut held = ["127.0.0.7", "127.0.0.8"].map(connect);
    for client in &mut held {
        client.heartbeat();
    }
    assert!(connect("127.0.0.7").next_frame().is_none());
    assert_eq!(node.metric(r#"rollcall_connections_refused_total{reason="per_ip_limit"}"#), 1);

    let guess = |client: &str, number: u32| {
        let headers = format!("{}Authorization: Bearer wrong-{number}\r\n", forwarded(client));
        send(node.addresses.meta, "", ADMIN_CHANGE, &headers).status
    };
    assert!((0..100).any(|number| guess("192.0.2.8", number) == 429));
    assert_eq!(guess("192.0.2.9", 0), 401);
    assert_eq!(send(node.addresses.meta, "", ADMIN_CHANGE, &of_admin).status, 200);
    eventually("the audit log has the client", || {
        node.logged("admin change").iter().any(|it| it.to_string().contains("192.0.2.1"))
    });
}

#[test]
fn the_headers_of_other_peers_change_nothing() {
    let node = Rollcall::with(options("127.0.0.2"));
    let put = "PUT /v1/services/shop/a.invalid:80";

    assert_eq!(send(node.nacos(), &header("192.0.2.1"), put, "").status, 400);
    assert_eq!(send(node.nacos(), "", put, &forwarded("192.0.2.1")).status, 200);
    assert_registered_by(&node, "shop", "127.0.0.1");
    let mut client = RawClient::connect_from(Ipv4Addr::LOCALHOST.into(), node.addresses.bolt);
    client.send_bytes(header("192.0.2.1").as_bytes());
    assert!(client.next_frame().is_none());
}
