//! A response body: complete, or produced while it is sent.
//!
//! The connection polls the producer, which therefore needs no task, and resumes only when its last
//! piece was taken. A response of a million rows holds one piece in memory, and a slow reader slows
//! only its own producer.

use std::cell::RefCell;
use std::convert::Infallible;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body as _, Frame, SizeHint};
use rollcall_protocol::message::Message;

use super::HttpResponse;
use super::deferred::DeferredResponse;

/// A response body.
pub struct HttpBody(BodyKind);

enum BodyKind {
    Whole(Option<Bytes>),
    Produced {
        slot: PieceSlot,
        producer: Producer,
        is_endless: bool,
    },
    /// Stands for a whole response. It is resolved before anything is sent.
    Deferred(Box<DeferredResponse>),
}

/// The piece that waits to be sent.
type PieceSlot = Rc<RefCell<Option<Bytes>>>;
/// `None` once the producer has finished.
type Producer = Option<Pin<Box<dyn Future<Output = Result<(), Interrupted>>>>>;

/// Why a produced body ended early. The connection is closed, so that the client cannot mistake the
/// body for complete.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Interrupted(pub Message);

/// Where a producer puts its pieces.
#[derive(Debug)]
pub struct Sink(PieceSlot);

impl Sink {
    /// Waits until the previous piece was taken, then hands over this one.
    pub async fn send(&mut self, piece: Bytes) {
        if piece.is_empty() {
            return;
        }
        self.flush().await;
        *self.0.borrow_mut() = Some(piece);
    }

    /// Waits until the connection has sent the previous piece and asks for another.
    pub async fn flush(&mut self) {
        // No waker is kept: the body that takes a piece polls its producer right after.
        poll_fn(|_| if self.0.borrow().is_none() { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}

impl HttpBody {
    /// A complete body.
    pub fn whole(bytes: impl Into<Bytes>) -> Self {
        Self(BodyKind::Whole(Some(bytes.into())))
    }

    /// No body.
    pub fn empty() -> Self {
        Self::whole(Bytes::new())
    }

    /// A body that `produce` writes while it is sent. Waits for the first piece, so an earlier
    /// failure is returned here instead of closing the connection, and a body of one piece has a
    /// content length.
    pub async fn produced<P>(produce: impl FnOnce(Sink) -> P) -> Result<Self, Interrupted>
    where
        P: Future<Output = Result<(), Interrupted>> + 'static,
    {
        let slot = PieceSlot::default();
        let mut producer: Producer = Some(Box::pin(produce(Sink(Rc::clone(&slot)))));
        poll_fn(|context| poll_producer(&mut producer, &slot, context)).await?;
        if producer.is_some() {
            return Ok(Self(BodyKind::Produced { slot, producer, is_endless: false }));
        }
        let only = slot.take().unwrap_or_default();
        Ok(Self::whole(only))
    }

    /// Marks a produced body as an endless stream. The connection then serves only this response,
    /// and costs little while idle.
    #[must_use]
    pub fn endless(mut self) -> Self {
        if let BodyKind::Produced { is_endless, .. } = &mut self.0 {
            *is_endless = true;
        }
        self
    }

    /// Passes each piece of a complete or a produced body through `rewrite`.
    #[must_use]
    pub fn map_pieces(mut self, mut rewrite: impl FnMut(&[u8]) -> Bytes + 'static) -> Self {
        let is_endless = match &self.0 {
            BodyKind::Whole(bytes) => return Self(BodyKind::Whole(bytes.as_deref().map(rewrite))),
            BodyKind::Deferred(_) => return self,
            BodyKind::Produced { is_endless, .. } => *is_endless,
        };
        let slot = PieceSlot::default();
        let mut sink = Sink(Rc::clone(&slot));
        let producer: Producer = Some(Box::pin(async move {
            while let Some(frame) = poll_fn(|it| Pin::new(&mut self).poll_frame(it)).await {
                sink.send(rewrite(&frame?.into_data().unwrap_or_default())).await;
                sink.flush().await;
            }
            Ok(())
        }));
        Self(BodyKind::Produced { slot, producer, is_endless })
    }

    /// A response that `wait` decides later. `fallback` is sent if `wait` returns `None`, the client
    /// closes its write side, or the server stops.
    pub fn deferred(
        fallback: HttpResponse,
        wait: impl Future<Output = Option<HttpResponse>> + 'static,
    ) -> HttpResponse {
        let wait = Box::pin(wait);
        let deferred = DeferredResponse { wait, fallback };
        HttpResponse::new(Self(BodyKind::Deferred(Box::new(deferred))))
    }

    /// Takes the deferred response that this body stands for, if it does.
    pub(super) fn take_deferred(&mut self) -> Option<Box<DeferredResponse>> {
        match std::mem::replace(&mut self.0, BodyKind::Whole(None)) {
            BodyKind::Deferred(deferred) => Some(deferred),
            other => {
                self.0 = other;
                None
            }
        }
    }

    /// Takes the bytes of a complete body if they meet `condition`, and leaves it empty.
    pub(super) fn take_whole_if(
        &mut self,
        condition: impl FnOnce(&mut Bytes) -> bool,
    ) -> Option<Bytes> {
        match &mut self.0 {
            BodyKind::Whole(bytes) => bytes.take_if(condition),
            BodyKind::Produced { .. } | BodyKind::Deferred(_) => None,
        }
    }

    pub(super) fn is_endless(&self) -> bool {
        matches!(&self.0, BodyKind::Produced { is_endless, .. } if *is_endless)
    }
}

/// Ready when a piece is available or the producer has finished.
fn poll_producer(
    producer: &mut Producer,
    slot: &PieceSlot,
    context: &mut Context<'_>,
) -> Poll<Result<(), Interrupted>> {
    if let Some(running) = producer
        && let Poll::Ready(end) = running.as_mut().poll(context)
    {
        *producer = None;
        end?;
    }
    if producer.is_none() || slot.borrow().is_some() { Poll::Ready(Ok(())) } else { Poll::Pending }
}

impl hyper::body::Body for HttpBody {
    type Data = Bytes;
    type Error = Interrupted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Interrupted>>> {
        match &mut self.0 {
            BodyKind::Whole(bytes) => {
                Poll::Ready(bytes.take().filter(|bytes| !bytes.is_empty()).map(Frame::data).map(Ok))
            }
            BodyKind::Deferred(_) => Poll::Ready(None),
            BodyKind::Produced { slot, producer, .. } => {
                match poll_producer(producer, slot, context) {
                    Poll::Pending => Poll::Pending,
                    Poll::Ready(Err(error)) => Poll::Ready(Some(Err(error))),
                    Poll::Ready(Ok(())) => Poll::Ready(slot.take().map(Frame::data).map(Ok)),
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            BodyKind::Whole(bytes) => bytes.as_ref().is_none_or(Bytes::is_empty),
            BodyKind::Deferred(_) => true,
            BodyKind::Produced { slot, producer, .. } => {
                producer.is_none() && slot.borrow().is_none()
            }
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            BodyKind::Whole(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64))
            }
            BodyKind::Produced { .. } | BodyKind::Deferred(_) => SizeHint::default(),
        }
    }
}

impl fmt::Debug for HttpBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            BodyKind::Whole(bytes) => f.debug_tuple("Whole").field(bytes).finish(),
            BodyKind::Produced { .. } => f.write_str("Produced"),
            BodyKind::Deferred(_) => f.write_str("Deferred"),
        }
    }
}

impl From<Infallible> for Interrupted {
    fn from(never: Infallible) -> Self {
        match never {}
    }
}
