//! Sends an endless response for as long as the client listens. An idle stream holds no buffer.

use std::fmt::Write as _;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use hyper::body::Body as _;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::rt::Write as _;

use super::Response;
use super::body::Body;
use super::connection::Watch;
use super::places::{Place, Stop};
use super::wire::{Phase, Wire};

/// Streams the response until it ends or the client disconnects. An error is the reason for closing
/// earlier.
pub(super) async fn tell(
    wire: &Wire,
    place: &Place,
    response: Response,
) -> Result<(), &'static str> {
    wire.progress.enter(Phase::Telling);
    let (unsent, body) = begin(response);
    let mut telling = Telling {
        wire: wire.clone(),
        body,
        unsent,
        is_heard: true,
    };
    let places = place.places();
    let mut watch = Watch::over(&places.limits);
    poll_fn(|context| {
        place.remember(context.waker());
        if telling.poll(context).is_ready() {
            return Poll::Ready(Ok(()));
        }
        if place.is_leaving() {
            return Poll::Ready(Err("evicted for a new connection"));
        }
        // The client then reconnects to another node.
        if places.stopping() != Stop::No {
            return Poll::Ready(Err("stopping"));
        }
        watch.poll(context, &wire.progress).map(Err)
    })
    .await
}

/// Serializes the head. The body ends when the connection closes.
fn begin(mut response: Response) -> (Bytes, Body) {
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    let mut head = format!("HTTP/1.1 {}\r\n", response.status());
    for (name, value) in response.headers() {
        let value = value.to_str().unwrap_or_default();
        write!(head, "{name}: {value}\r\n").expect("a text has room");
    }
    head.push_str("\r\n");
    (head.into(), response.into_body())
}

struct Telling {
    wire: Wire,
    body: Body,
    /// The unsent rest of the current piece.
    unsent: Bytes,
    /// Whether the client's write side is still open.
    is_heard: bool,
}

impl Telling {
    /// Ready when the stream has ended.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.is_heard
            && let Poll::Ready(said) = self.wire.poll_next(context, &mut [0])
        {
            // A client that half-closes may still be listening. One that sends another request is
            // not.
            self.is_heard = false;
            if !matches!(said, Ok(0)) {
                return Poll::Ready(());
            }
        }
        loop {
            while self.unsent.is_empty() {
                match Pin::new(&mut self.body).poll_frame(context) {
                    Poll::Ready(Some(Ok(piece))) => {
                        self.unsent = piece.into_data().unwrap_or_default();
                    }
                    Poll::Ready(_) => return Poll::Ready(()),
                    Poll::Pending => {
                        // A failure here recurs with the next piece.
                        let _ = Pin::new(&mut self.wire).poll_flush(context);
                        return Poll::Pending;
                    }
                }
            }
            match Pin::new(&mut self.wire).poll_write(context, &self.unsent) {
                Poll::Ready(Ok(sent @ 1..)) => self.unsent.advance(sent),
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => return Poll::Pending,
            }
        }
    }
}
