//! Tests of requests that wait for their turn.

use rollcall_cluster::limits::STALL_THRESHOLD;

use super::scripted::{EchoScript, Scripted};
use super::*;

/// Refuses `/shed`, and delays `/held` for longer than the timeout for a body.
struct Queueing;

impl EchoScript for Queueing {
    fn queue(&self, path: &str) -> Option<QueuedRequest<'static>> {
        match path {
            "/shed" => {
                Some(Box::pin(async { Err(Box::new(HttpResponse::new(HttpBody::whole("busy")))) }))
            }
            "/held" => Some(Box::pin(async {
                sleep(STALL_THRESHOLD.max(SHORT_TIMER) * 5 / 4).await;
                Ok(())
            })),
            _ => None,
        }
    }
}

#[test]
fn a_refusal_of_a_queued_request_keeps_the_connection() {
    let text = Scripted(Queueing).start(quick()).exchange(
        b"PUT /shed HTTP/1.1\r\ncontent-length: 1\r\n\r\nxGET /a HTTP/1.1\r\nconnection: close\r\n\r\n",
    );

    assert!(text.contains("busy") && text.ends_with("GET /a 0 true"), "{text}");
}

#[test]
fn a_queued_request_is_skipped_only_if_its_client_has_left() {
    let request = b"GET /held HTTP/1.1\r\nconnection: close\r\n\r\n";
    let server = Scripted(Queueing).start(quick());
    let mut leaving = server.connect();
    leaving.write_all(request).expect("room in the socket");
    leaving.shutdown(Shutdown::Write).expect("a connection");

    assert!(server.exchange(request).ends_with("GET /held 0 true"));
    assert!(read_all(&mut leaving).starts_with("HTTP/1.1 408 "));
}
