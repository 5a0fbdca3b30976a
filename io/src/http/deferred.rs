//! A response that is decided later, such as that of a long poll.
//!
//! While it waits, its request holds no memory and does not count toward the limits on concurrent
//! requests. The wait ends early when the client closes the connection or the server stops.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;

use super::HttpResponse;
use super::permits::HttpPermit;
use super::transport::{HttpPhase, HttpTransport};

/// The future that decides a response, and the response for when it does not.
pub(super) struct DeferredResponse {
    pub(super) wait: Pin<Box<dyn Future<Output = Option<HttpResponse>>>>,
    pub(super) fallback: HttpResponse,
}

impl DeferredResponse {
    pub(super) async fn resolve(
        mut self,
        transport: &HttpTransport,
        permit: &HttpPermit,
    ) -> HttpResponse {
        permit.progress.enter(HttpPhase::Waiting);
        // The connection's task polls this future, and is woken when the server stops.
        let decided = poll_fn(|context| match self.wait.as_mut().poll(context) {
            Poll::Pending if permit.permits().is_stopping() || has_closed(transport, context) => {
                Poll::Ready(None)
            }
            polled => polled,
        });
        decided.await.unwrap_or(self.fallback)
    }
}

/// Whether the client has closed its write side. The first byte of another request is kept for
/// hyper, and a close behind it goes unnoticed until the wait ends.
fn has_closed(transport: &HttpTransport, context: &mut Context<'_>) -> bool {
    if !transport.unread.borrow().is_empty() {
        return false;
    }
    let mut byte = [0];
    match transport.poll_next(context, &mut byte) {
        Poll::Ready(Ok(0) | Err(_)) => true,
        Poll::Ready(Ok(_)) => {
            transport.unread.replace(Bytes::copy_from_slice(&byte));
            false
        }
        Poll::Pending => false,
    }
}
