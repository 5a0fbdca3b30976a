//! Tests of requests to a scripted server.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::{env, thread};

use super::*;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}";
const CHUNKED: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\n[\r\n1\r\n]\r\n";

/// The result of a request to a server that accepts one connection, and what that server received.
fn exchange(token: &str, response: &str) -> (Result<String, String>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let mut client = AdminClient::anonymous(address, None);
    client.token = Some(MaskedString::new(token.to_owned()));
    let request = thread::spawn(move || client.request("PUT", "/api/a?b=1", "[7]"));
    let (mut stream, mut received) = (listener.accept().expect("a connection").0, Vec::new());
    let mut byte = [0];
    while !received.ends_with(b"[7]") && stream.read_exact(&mut byte).is_ok() {
        received.push(byte[0]);
    }
    stream.write_all(response.as_bytes()).expect("an open connection");
    drop(stream);
    let result = request.join().expect("no panic").map_err(|error| error.to_string());
    (result, String::from_utf8(received).expect("text"))
}

#[test]
fn a_credential_may_have_any_letters_but_no_line_break() {
    let (result, request) = exchange("运维:密 码", OK);

    assert_eq!(result.as_deref(), Ok("{}"));
    let start = "PUT /api/a?b=1 HTTP/1.1\r\nAuthorization: Bearer 运维:密 码\r\n";
    assert!(request.starts_with(start) && request.ends_with("\r\n\r\n[7]"), "{request}");
    let (result, request) = exchange("a\r\nb: c", "");
    assert!(result.is_err_and(|it| it.starts_with("cannot send")) && request.is_empty());
}

#[test]
fn a_streamed_response_counts_only_with_its_last_chunk() {
    assert_eq!(exchange("a", &format!("{CHUNKED}0\r\n\r\n")).0.as_deref(), Ok("[]"));
    for cut in [CHUNKED, &CHUNKED[..CHUNKED.len() - 3], &CHUNKED[..20]] {
        let error = exchange("a", cut).0.expect_err(cut);
        assert!(error.contains("incomplete response"), "{error}");
    }
}

#[test]
fn a_redirect_is_not_followed() {
    let response = "HTTP/1.1 307 Moved\r\nlocation: /other\r\ncontent-length: 0\r\n\r\n";

    let error = exchange("a", response).0.expect_err("a redirect");

    assert!(error.contains("redirects are not followed"), "{error}");
}

#[test]
fn a_silent_server_is_a_timeout() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let mut client = AdminClient::anonymous(address, None);
    client.timeout = Some(Duration::from_millis(100));

    let error = client.check_responsive().expect_err("no response");

    assert!(error.is_transient() && error.to_string().contains("timed out"), "{error}");
}

#[test]
fn a_proxy_in_the_environment_is_not_used() {
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a free port");
    proxy.set_nonblocking(true).expect("a socket");
    let url = format!("http://{}", proxy.local_addr().expect("it is bound"));

    let child = Command::new(env::current_exe().expect("this test"))
        .args([
            "--exact",
            "admin_client::tests::a_credential_may_have_any_letters_but_no_line_break",
        ])
        .env_clear()
        .envs(["ALL_PROXY", "HTTP_PROXY", "http_proxy"].map(|name| (name, &url)))
        .output()
        .expect("a child process");

    assert!(String::from_utf8_lossy(&child.stdout).contains("ok. 1 passed;"), "{child:?}");
    assert!(proxy.accept().is_err());
}
