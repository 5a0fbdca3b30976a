//! Responses that are decided later.

use std::sync::Arc;

use super::scripted::{EchoScript, Scripted};
use super::*;

/// `/wait` is never decided, and `/soon` is. Each wait holds a clone of the `Arc`.
struct Waiter(Arc<()>);

impl EchoScript for Waiter {
    async fn answer(&self, request: HttpRequest) -> HttpResponse {
        let text = |text: &'static str| HttpResponse::new(HttpBody::whole(text));
        let held = Arc::clone(&self.0);
        match request.head.uri.path() {
            "/wait" => HttpBody::deferred(text("fallback"), async move {
                let _held = held;
                std::future::pending().await
            }),
            "/soon" => HttpBody::deferred(text("fallback"), async move {
                sleep(Duration::from_millis(100)).await;
                Some(text("decided"))
            }),
            _ => echo(request).await,
        }
    }
}

const WAIT: &[u8] = b"GET /wait HTTP/1.1\r\n\r\n";
const LAST: &[u8] = b"GET /last HTTP/1.1\r\nconnection: close\r\n\r\n";

/// Returns the server, and a function that blocks until a number of requests wait.
fn start(limits: HttpLimits) -> (TestHttpServer, impl Fn(usize)) {
    let waits = Arc::new(());
    let counter = Arc::downgrade(&waits);
    let server = Scripted(Waiter(waits)).start(limits);
    let wait_for = move |count: usize| {
        let deadline = Instant::now() + Duration::from_secs(60);
        while counter.strong_count() != count + 1 {
            assert!(Instant::now() < deadline, "{count} requests wait");
            std::thread::sleep(Duration::from_millis(2));
        }
    };
    (server, wait_for)
}

#[test]
fn a_wait_leaves_room_for_other_requests_and_ends_with_its_connection_or_the_server() {
    let (server, wait_for) = start(HttpLimits { ordinary: 1, ..HttpLimits::default() });
    let [closed, mut kept] = [1, 2].map(|count| {
        let mut stream = server.connect();
        stream.write_all(WAIT).expect("room in the socket");
        wait_for(count);
        stream
    });

    assert!(server.exchange(LAST).contains("GET /last"));
    drop(closed);
    wait_for(1);
    server.stop();

    assert!(read_all(&mut kept).ends_with("fallback"));
}

#[test]
fn a_waiting_connection_makes_room_for_a_new_one() {
    let (server, wait_for) = start(HttpLimits { connections: 1, ..HttpLimits::default() });
    let mut waiting = server.connect();
    waiting.write_all(WAIT).expect("room in the socket");
    wait_for(1);

    assert!(server.exchange(LAST).contains("GET /last"));
    wait_for(0);
}

#[test]
fn a_request_that_arrives_during_a_wait_is_answered_after_it() {
    let (server, _) = start(HttpLimits::default());
    let mut stream = server.connect();

    for request in [b"GET /soon HTTP/1.1\r\n\r\n", LAST] {
        stream.write_all(request).expect("room in the socket");
        std::thread::sleep(Duration::from_millis(30));
    }

    let text = read_all(&mut stream);
    let (_, rest) = text.split_once("decided").expect("the first response");
    assert!(rest.contains("GET /last"), "{text}");
}
