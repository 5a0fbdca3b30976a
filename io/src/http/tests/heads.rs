//! Tests of the rules for request heads.

use super::*;

fn status(server: &TestHttpServer, head: &str) -> u16 {
    let text = server.exchange(format!("{head}\r\nconnection: close\r\n\r\n").as_bytes());
    text[9..12].parse().expect("a status line")
}

#[test]
fn each_invalid_head_gets_the_status_of_its_fault() {
    let server = TestHttpServer::start(HttpLimits::default());
    let long_target = format!("GET /{} HTTP/1.1\r\nhost: x", "a".repeat(20_000));

    for (head, expected) in [
        ("GET /a HTTP/1.1\r\nhost: x\r\nhost: x", 400),
        ("GET /a HTTP/1.1\r\nhost: x/y", 400),
        ("GET * HTTP/1.1\r\nhost: x", 400),
        ("GET http://user@x/a HTTP/1.1\r\nhost: x", 400),
        (&long_target, 414),
        ("PUT /a HTTP/1.1\r\nhost: x\r\nexpect: miracles", 417),
        ("BREW /a HTTP/1.1\r\nhost: x", 501),
        ("CONNECT x:80 HTTP/1.1\r\nhost: x", 501),
        ("PUT /a HTTP/1.1\r\nhost: x\r\ntransfer-encoding: gzip, chunked", 501),
    ] {
        assert_eq!(status(&server, head), expected, "{head:.60}");
    }
}

#[test]
fn unusual_valid_heads_are_served() {
    let server = TestHttpServer::start(HttpLimits::default());

    for (head, expected) in [
        ("GET /a HTTP/1.0", 200),
        ("GET /a HTTP/1.1", 200),
        ("GET /a HTTP/1.1\r\nhost:", 200),
        ("GET /a HTTP/1.1\r\nhost: [::1]:80", 200),
        ("GET http://x/a HTTP/1.1\r\nhost: y", 200),
        ("GET /a HTTP/1.1\r\nhost: x\r\nexpect: 100-Continue", 200),
        ("OPTIONS * HTTP/1.1\r\nhost: x", 204),
    ] {
        assert_eq!(status(&server, head), expected, "{head}");
    }
}

#[test]
fn head_of_an_endless_response_ends_after_the_head() {
    let server = TestHttpServer::start(HttpLimits::default());

    let text = server.exchange(b"HEAD /endless HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");

    assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
    assert!(text.ends_with("\r\n\r\n"), "{text}");
}
