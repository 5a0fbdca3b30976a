//! Sends an endless response for as long as the client listens. An idle stream holds no buffer.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use hyper::body::Body as _;
use hyper::rt::Write as _;

use super::body::HttpBody;
use super::permits::HttpPermit;
use super::timeouts::{Ending, TimeoutWatch};
use super::transport::{HttpPhase, HttpTransport};
use super::{HttpResponse, head};
use crate::tls::{PeerTrust, TrustWatch};

/// Streams the response until it ends or the client disconnects. An error is the reason for closing
/// earlier.
pub(super) async fn stream_response(
    transport: &HttpTransport,
    permit: &HttpPermit,
    trust: Option<&PeerTrust>,
    mut response: HttpResponse,
) -> Result<(), Ending> {
    let progress = &transport.progress;
    progress.enter(HttpPhase::Streaming);
    // The body ends when the connection closes.
    head::close_after(&mut response);
    let serialized = head::serialize_response(&response);
    progress.buffers.hold_response(serialized.into());
    let mut stream = ResponseStream {
        transport: transport.clone(),
        body: response.into_body(),
        is_readable: true,
    };
    let (mut watch, mut trust) = (TimeoutWatch::new(permit), TrustWatch::new(trust));
    poll_fn(|context| {
        if let Some(cutoff) = transport.check_trust(&mut trust, context) {
            return Poll::Ready(Err(Ending::Refused(cutoff)));
        }
        ready!(permit.poll_turn(context));
        if let Some(cutoff) = progress.cutoff() {
            return Poll::Ready(Err(Ending::Refused(cutoff)));
        }
        if stream.poll(context).is_ready() {
            return Poll::Ready(Ok(()));
        }
        // The client then reconnects to another node.
        if permit.permits().is_stopping() {
            return Poll::Ready(Err(Ending::Quiet("stopping")));
        }
        watch.poll(context).map(Err)
    })
    .await
}

struct ResponseStream {
    transport: HttpTransport,
    body: HttpBody,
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
            while self.transport.progress.buffers.unsent_bytes() == 0 {
                match Pin::new(&mut self.body).poll_frame(context) {
                    Poll::Ready(Some(Ok(piece))) => {
                        let piece = piece.into_data().unwrap_or_default();
                        self.transport.progress.buffers.hold_response(piece);
                    }
                    Poll::Ready(_) => return Poll::Ready(()),
                    Poll::Pending => {
                        // A failure here recurs with the next piece.
                        let _ = Pin::new(&mut self.transport).poll_flush(context);
                        return Poll::Pending;
                    }
                }
            }
            let unsent = self.transport.progress.buffers.unsent();
            match Pin::new(&mut self.transport).poll_write(context, &unsent) {
                Poll::Ready(Ok(sent @ 1..)) => self.transport.progress.buffers.on_sent(sent),
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => return Poll::Pending,
            }
        }
    }
}
