//! Tests of connections that move between servers.

use super::scripted::{EchoScript, Scripted};
use super::*;

/// Handles its own paths, and hands all others to the other server.
struct Half {
    name: &'static str,
    other: HandoffChannel,
}

impl EchoScript for Half {
    fn handoff(&self, path: &str) -> Option<HandoffChannel> {
        let is_there = path.starts_with("/there") || path == "/denied";
        (is_there != (self.name == "there")).then(|| self.other.clone())
    }

    async fn answer(&self, request: HttpRequest) -> HttpResponse {
        let mut response = echo(request).await;
        let name = hyper::header::HeaderValue::from_static(self.name);
        response.headers_mut().insert("server", name);
        response
    }
}

/// Two servers, of which only the first has a port. The first also hands connections to `stalled`
/// ends from which nobody receives.
fn halves(stalled: usize) -> TestHttpServer {
    TestHttpServer::with(move |port| {
        let (here, mut there) = HandoffChannel::new(stalled + 1).expect("descriptors");
        let start = |name, ports, other: HandoffChannel| {
            let half = || Scripted(Half { name, other: other.clone() });
            let server = HttpServer::start(ports, HttpLimits::default(), half()).expect("a server");
            server.accept_handoffs(other.clone(), half());
            server
        };
        vec![start("here", vec![port], here), start("there", Vec::new(), there.remove(stalled))]
    })
}

#[test]
fn a_connection_moves_to_the_server_of_its_next_request() {
    let server = halves(0);

    let text = server.exchange(
        b"GET /many HTTP/1.1\r\nhost: x\r\n\r\n\
          POST /there/a HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n\
          GET /there/b HTTP/1.1\r\nhost: x\r\n\r\n\
          PUT /c HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\nde\
          GET /there/d HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n",
    );

    let answers = [
        "server: here",
        "line 999",
        "server: there",
        "POST /there/a 3 true",
        "server: there",
        "GET /there/b 0 true",
        "server: here",
        "PUT /c 2 true",
        "server: there",
        "GET /there/d 0 true",
    ];
    let mut rest = &text[..];
    for answer in answers {
        let (_, behind) = rest.split_once(answer).unwrap_or_else(|| panic!("{answer}: {text}"));
        rest = behind;
    }
    assert_eq!(server.stop(), 0);
}

#[test]
fn a_long_body_and_the_requests_behind_it_survive_every_move() {
    let server = halves(0);
    let put = |path: &str| {
        let body = "b".repeat(100_000);
        format!("PUT {path} HTTP/1.1\r\nhost: x\r\ncontent-length: 100000\r\n\r\n{body}")
    };
    let get = "GET /there/c HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";

    let text = server.exchange([&put("/there/a"), &put("/b"), get].concat().as_bytes());

    for answer in ["PUT /there/a 100000", "PUT /b 100000", "GET /there/c 0"] {
        assert!(text.contains(answer), "{answer}: {text}");
    }
}

#[test]
fn the_other_server_refuses_a_head_before_the_body_is_sent() {
    let server = halves(0);

    let text = server.exchange(
        b"PUT /denied HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\ncontent-length: 900000\r\n\r\n",
    );

    assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
    assert!(text.ends_with("not you"), "{text}");
}

#[test]
fn a_connection_that_a_stalled_server_does_not_take_goes_to_the_next() {
    let server = halves(2);

    for _ in 0..3 {
        let text = get_from(&server, [127, 0, 0, 1], "/there/a");
        assert!(text.ends_with("GET /there/a 0 true"), "{text}");
    }
}
