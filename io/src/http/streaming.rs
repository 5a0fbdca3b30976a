//! Sends an endless response for as long as the client listens. An idle stream holds no buffer.

use std::fmt::Write as _;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use hyper::body::Body as _;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::rt::Write as _;

use super::HttpResponse;
use super::body::HttpBody;
use super::connection::TimeoutWatch;
use super::permits::{HttpPermit, StopMode};
use super::transport::{HttpPhase, HttpTransport};

/// Streams the response until it ends or the client disconnects. An error is the reason for closing
/// earlier.
pub(super) async fn stream_response(
    transport: &HttpTransport,
    permit: &HttpPermit,
    response: HttpResponse,
) -> Result<(), &'static str> {
    transport.progress.enter(HttpPhase::Streaming);
    let (unsent, body) = serialize_head(response);
    let mut stream = ResponseStream {
        transport: transport.clone(),
        body,
        unsent,
        is_readable: true,
    };
    let permits = permit.permits();
    let mut watch = TimeoutWatch::new(&permits.limits);
    poll_fn(|context| {
        permit.register_waker(context.waker());
        if stream.poll(context).is_ready() {
            return Poll::Ready(Ok(()));
        }
        if permit.is_evicted() {
            return Poll::Ready(Err("evicted for a new connection"));
        }
        // The client then reconnects to another node.
        if permits.stopping() != StopMode::Running {
            return Poll::Ready(Err("stopping"));
        }
        watch.poll(context, &transport.progress).map(Err)
    })
    .await
}

/// Serializes the head. The body ends when the connection closes.
fn serialize_head(mut response: HttpResponse) -> (Bytes, HttpBody) {
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    let mut head = format!("HTTP/1.1 {}\r\n", response.status());
    for (name, value) in response.headers() {
        let value = value.to_str().unwrap_or_default();
        write!(head, "{name}: {value}\r\n").expect("writing to memory cannot fail");
    }
    head.push_str("\r\n");
    (head.into(), response.into_body())
}

struct ResponseStream {
    transport: HttpTransport,
    body: HttpBody,
    /// The unsent rest of the current piece.
    unsent: Bytes,
    /// Whether the client's write side is still open.
    is_readable: bool,
}

impl ResponseStream {
    /// Ready when the stream has ended.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.is_readable
            && let Poll::Ready(read) = self.transport.poll_next(context, &mut [0])
        {
            // A client that half-closes may still be listening. One that sends another request is
            // not.
            self.is_readable = false;
            if !matches!(read, Ok(0)) {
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
                        let _ = Pin::new(&mut self.transport).poll_flush(context);
                        return Poll::Pending;
                    }
                }
            }
            match Pin::new(&mut self.transport).poll_write(context, &self.unsent) {
                Poll::Ready(Ok(sent @ 1..)) => self.unsent.advance(sent),
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => return Poll::Pending,
            }
        }
    }
}
