//! The memory and the connections that HTTP clients can occupy.

use rollcall_tests::access::Key;
use rollcall_tests::{Options, Registration, Rollcall, eventually, http};

const MIB: usize = 1 << 20;

fn was_logged(node: &Rollcall, reason: &str) -> bool {
    node.log().iter().any(|line| line.contains(reason))
}

/// Begins `count` requests whose bodies lack their last bytes.
fn assert_unfinished_bodies_are_refused(
    port: fn(&Rollcall) -> std::net::SocketAddr,
    path: &str,
    count: usize,
) {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let head = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {MIB}\r\n\r\n");
    let request = head + &"x".repeat(MIB - 10);

    let streams: Vec<_> =
        (0..count).map(|_| http::begin(port(&node), request.as_bytes())).collect();

    eventually("a request is refused", || {
        streams.iter().any(|it| http::peek_status(it) == Some(503))
    });
    eventually("the refusal is logged", || {
        was_logged(&node, "unfinished HTTP requests use too much memory")
    });
    let put = http::send(node.addresses.session, "PUT", "/v1/services/shop/a", "", "value");
    assert_eq!(put.status, 200, "{put:?}");
}

#[test]
fn unfinished_bodies_are_limited_for_all_cores_together() {
    assert_unfinished_bodies_are_refused(Rollcall::nacos, "/nacos/v1/ns/instance", 100);
}

#[test]
fn unfinished_bodies_are_limited_on_an_admin_port() {
    assert_unfinished_bodies_are_refused(|node| node.addresses.meta, "/persistentData/put", 32);
}

#[test]
fn clients_that_do_not_read_a_list_share_its_memory() {
    const READERS: usize = 64;
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let mut provider = node.client();
    let value = "x".repeat(4 * MIB);
    provider.register_ok(&Registration::new("big", "p").publish(Some(&[value.as_str().into()])));
    let is_listed = || http::get(node.nacos(), "/v1/services/big").body.len() > value.len();
    eventually("the instance is listed", is_listed);
    let ask = |accept: &str| {
        let head =
            format!("GET /v1/services/big HTTP/1.1\r\nHost: localhost\r\nAccept: {accept}\r\n\r\n");
        let stream = http::begin(node.nacos(), head.as_bytes());
        stream.peek(&mut [0]).expect("the start of a response");
        stream
    };
    let before = node.resident_kib();

    let accepts = ["text/event-stream", "application/json"].into_iter().cycle();
    let _readers: Vec<_> = accepts.take(2 * READERS).map(ask).collect();

    let grown_mib = node.resident_kib().saturating_sub(before) >> 10;
    assert!(grown_mib < 2 * READERS as u64, "{grown_mib} MiB");
    assert!(is_listed());
}

#[test]
fn the_connection_limit_applies_to_all_cores_together() {
    let node = Rollcall::with(Options::cores(2).with_nacos().set("session.connections_max", 4));
    let request = b"GET /v1/openapi.json HTTP/1.1\r\nHost: localhost\r\n\r\n";

    let _held = [(); 5].map(|()| {
        let stream = http::begin(node.nacos(), request);
        let _ = stream.peek(&mut [0]);
        stream
    });

    eventually("the connection limit is logged", || was_logged(&node, "too many HTTP connections"));
}

#[test]
fn an_unauthorized_request_is_refused_before_its_body_is_sent() {
    let node = Rollcall::with(Options::cores(2).with_nacos().set("access.open", ""));
    let key = Key::add(&node, "reader", &["--subscribe", "shop"]);
    let begin_put = |port, headers: &str| {
        let headers = format!("{headers}Content-Length: {MIB}\r\n");
        http::request_with(port, "PUT", "/v1/services/shop/a", &headers)
    };

    for port in [node.nacos(), node.addresses.session] {
        let stranger = begin_put(port, "");
        assert_eq!(stranger.status, 403, "{stranger:?}");
        let reader = begin_put(port, &key.bearer());
        assert_eq!(reader.status, 403, "{reader:?}");
    }
}
