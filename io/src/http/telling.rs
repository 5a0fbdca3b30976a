//! An answer that has no end: whoever asked is told what there is for as long as it listens. An idle listener holds no buffer.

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

/// Tells it all, until there is no more, or nobody listens. An error says why it ended before.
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
        // Whoever listens asks another node then.
        if places.stopping() != Stop::No {
            return Poll::Ready(Err("stopping"));
        }
        watch.poll(context, &wire.progress).map(Err)
    })
    .await
}

/// The head as it is sent: the end of the connection is the end of the answer.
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
    /// The rest of a piece.
    unsent: Bytes,
    /// Whether the peer can say something yet.
    is_heard: bool,
}

impl Telling {
    /// Ready when it is over.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.is_heard
            && let Poll::Ready(said) = self.wire.poll_next(context, &mut [0])
        {
            // Whoever says no more may still listen; whoever asks for something else does not.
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
                        // What fails now fails again with the next piece.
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
