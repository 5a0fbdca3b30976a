//! Methods, status codes and validators, as RFC 9110 defines them.

use rollcall_tests::events::values;
use rollcall_tests::http::{self, Reply};
use rollcall_tests::{Options, Rollcall, eventually};

const SHOP: &str = "/v1/services/shop";

/// A node whose service `shop` has a list that is long enough to be compressed.
fn node_with_list() -> Rollcall {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let value = format!("10.0.0.1:80?padding={}", "x".repeat(2_000));
    let put = http::send(node.nacos(), "PUT", &format!("{SHOP}/a?ttl=600"), "", &value);
    assert_eq!(put.status, 200, "{put:?}");
    eventually("the instance is listed", || {
        values(&http::get(node.nacos(), SHOP).json()["providers"]).len() == 1
    });
    node
}

fn etag(reply: &Reply) -> &str {
    reply.header("etag").expect("an entity tag")
}

#[test]
fn entity_tags_are_compared_weakly_and_differ_by_coding() {
    let node = node_with_list();
    let get = |headers: &str| http::request_with(node.nacos(), "GET", SHOP, headers);
    let (plain, packed) = (get(""), get("Accept-Encoding: gzip\r\n"));
    let tag = etag(&plain);
    assert_eq!(packed.header("content-encoding"), Some("gzip"));
    assert_eq!(etag(&packed), format!("W/{tag}"));

    for known in [
        tag,
        etag(&packed),
        &format!("\"1\", {tag}"),
        &format!("\"1\"\r\nIf-None-Match: {tag}"),
        "*",
    ] {
        let same = get(&format!("If-None-Match: {known}\r\n"));
        assert_eq!((same.status, etag(&same)), (304, tag), "{known}");
        assert_eq!(same.header("vary"), plain.header("vary"));
    }
    let same = get(&format!("If-None-Match: {tag}\r\nAccept-Encoding: gzip\r\n"));
    assert_eq!((same.status, etag(&same)), (304, etag(&packed)));
    assert_eq!(get("If-None-Match: \"1\"\r\n").status, 200);
    assert_eq!(get(&format!("If-Match: {tag}\r\n")).status, 200);
    assert_eq!(get("If-Match: \"1\"\r\n").status, 412);
}

#[test]
fn an_item_with_the_weight_zero_is_not_chosen() {
    let node = node_with_list();

    let headers = "Accept: text/event-stream;q=0, */*\r\nAccept-Encoding: zstd;Q=0, *\r\n";
    let reply = http::request_with(node.nacos(), "GET", SHOP, headers);

    assert_eq!(reply.header("content-type"), Some("application/json"));
    assert_eq!(reply.header("content-encoding"), Some("gzip"));
}

#[test]
fn every_api_answers_head_options_and_a_wrong_method() {
    let node = node_with_list();
    let (client, admin) = (node.nacos(), node.addresses.session);

    for (port, path) in [
        (client, SHOP),
        (admin, SHOP),
        (client, "/v1/services"),
        (client, "/v1/openapi.json"),
        (client, "/nacos/v1/ns/service/list"),
        (node.addresses.data, "/livez"),
    ] {
        let [get, head, options, trace] =
            ["GET", "HEAD", "OPTIONS", "TRACE"].map(|it| http::request(port, it, path, None));

        let statuses = [&get, &head, &options, &trace].map(|it| it.status);
        assert_eq!(statuses, [200, 200, 204, 405], "{path}");
        assert_eq!(head.header("content-length"), get.header("content-length"), "{path}");
        assert_eq!(head.body, "");
        for reply in [options, trace] {
            let allowed = reply.header("allow").unwrap_or_default();
            assert!(allowed.contains("GET, HEAD"), "{path}: {reply:?}");
        }
    }
}

#[test]
fn every_port_refuses_an_invalid_head_with_the_same_status() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let long = "a".repeat(20_000);
    let ports = [node.nacos(), node.addresses.session, node.addresses.meta, node.addresses.data];

    for (head, expected) in [
        ("GET / HTTP/1.1\r\nHost: localhost\r\nHost: localhost", 400),
        (&format!("GET /{long} HTTP/1.1\r\nHost: localhost"), 414),
        ("GET / HTTP/1.1\r\nHost: localhost\r\nExpect: much", 417),
        (&format!("GET / HTTP/1.1\r\nHost: localhost\r\nCookie: {long}"), 431),
        ("BREW / HTTP/1.1\r\nHost: localhost", 501),
    ] {
        for port in ports {
            let reply = http::exchange(port, &format!("{head}\r\nConnection: close\r\n\r\n"));
            assert_eq!(reply.status, expected, "{port}: {head:.60}");
        }
    }
    for port in &ports[..2] {
        let put = |headers| http::request_with(*port, "PUT", "/v1/services/shop/a", headers).status;
        assert_eq!(put("Content-Length: 1048577\r\n"), 413);
        assert_eq!(put("Content-Encoding: gzip\r\nContent-Length: 20\r\n"), 415);
        let absolute = format!(
            "GET http://localhost{SHOP} HTTP/1.1\r\nHost: ignored.example\r\nConnection: close\r\n\r\n"
        );
        assert_eq!(http::exchange(*port, &absolute).status, 200);
    }
}

#[test]
fn powershell_and_fetch_may_write_and_a_page_may_not() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let statuses = |headers: &str| {
        let instance = "/nacos/v1/ns/instance?serviceName=pay&ip=10.0.0.1&port=80";
        [
            (node.addresses.session, "PUT", "/v1/services/shop/a"),
            (node.nacos(), "POST", instance),
            (node.addresses.meta, "GET", "/stopPushDataSwitch/close"),
        ]
        .map(|(port, method, path)| http::request_with(port, method, path, headers).status)
    };
    let powershell = "User-Agent: Mozilla/5.0 (Windows NT 10.0; Microsoft Windows 10.0.19045; en-US) PowerShell/7.4.0\r\n";
    let fetch = "User-Agent: node\r\nSec-Fetch-Mode: cors\r\n";

    for program in [powershell, fetch] {
        assert_eq!(statuses(program), [200; 3], "{program}");
        assert_eq!(statuses(&format!("{program}Origin: null\r\n")), [403; 3]);
    }
    assert_eq!(statuses("User-Agent: Mozilla/5.0 Firefox/128.0\r\n"), [403, 200, 403]);
}
