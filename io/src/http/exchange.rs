//! One request and its response: checks the head, reads the body, and calls the service.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::TRANSFER_ENCODING;
use hyper::{Method, StatusCode};
use rollcall_cluster::limits::{self, HTTP_CHUNK_BYTES, HTTP_SHORT_BODY_BYTES};
use rollcall_protocol::support::transfer_memory::{TransferKind, TransferMemory};

use super::handoff::{Handoff, HandoffChannel};
use super::permits::HttpPermit;
use super::refusal::Cutoff;
use super::transport::{ConnectionOrigin, HttpPhase, HttpProgress, HttpTransport};
use super::{
    Admitted, ClientPresence, HttpBody, HttpRefusal, HttpRequest, HttpResponse, HttpService,
    Interrupted, LongQuery, RequestHead, head, long_target, proxied,
};
use crate::buffer_budget::reserve_transfer;

/// How a connection continues without hyper, which keeps two 8 KiB buffers per connection.
pub(super) enum Departure {
    /// Another server handles this request and keeps the connection.
    Handoff(Box<Handoff>),
    /// This response is an endless stream.
    Endless(Box<HttpResponse>),
}

/// What the requests of one connection share.
pub(super) struct Exchanges<'a, S> {
    pub(super) origin: &'a ConnectionOrigin,
    pub(super) permit: &'a HttpPermit,
    pub(super) transport: &'a HttpTransport,
    pub(super) service: &'a S,
    /// Set by a request that hyper must not answer.
    pub(super) departure: Cell<Option<Departure>>,
}

impl<S: HttpService> Exchanges<'_, S> {
    pub(super) async fn respond(
        &self,
        request: hyper::Request<Incoming>,
    ) -> Result<hyper::Response<TrackedBody>, Infallible> {
        let progress = &self.permit.progress;
        progress.enter(HttpPhase::Body);
        let wants_body = request.method() != Method::HEAD;
        let ((mut head, body), mut peer) = (request.into_parts(), self.origin.peer);
        let (answered, _admitted) =
            match proxied::admit_request(&mut head, &mut peer, self.origin, self.permit) {
                Ok(admitted) => (self.answer(head, body, peer).await, admitted),
                Err(refusal) => (Err(refusal), None),
            };
        let mut response = answered.unwrap_or_else(|refusal| {
            self.service.on_refused(peer, &refusal);
            refusal.response()
        });
        progress.buffers.release_request();
        if let Some(deferred) = response.body_mut().take_deferred() {
            response = deferred.resolve(self.transport, self.permit).await;
        }
        head::complete_response(&mut response);
        if wants_body && response.body().is_endless() {
            return self.depart(Departure::Endless(response.into())).await;
        }
        Ok(response.map(|body| TrackedBody::new(body, Rc::clone(progress))))
    }

    /// Admits on the head alone, so that a refused client sends no body and holds no memory.
    async fn answer(
        &self,
        mut head: RequestHead,
        body: Incoming,
        peer: SocketAddr,
    ) -> Result<HttpResponse, HttpRefusal> {
        self.restore_target(&mut head)?;
        head::check_request(&mut head)?;
        if let Some(certificate) = self.origin.certificate.clone() {
            head.extensions.insert(certificate);
        }
        let is_tls = self.origin.tls.is_some();
        if is_tls {
            head.extensions.insert(super::OverTls);
        }
        let admitted = if head::is_server_options(&head) {
            let mut response = HttpResponse::new(HttpBody::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            Err(Box::new(response))
        } else {
            if let Some(preparation) = self.service.prepare(&head, peer) {
                preparation.await;
            }
            self.service.admit(&head, peer)
        };
        let (context, urgency) = match admitted {
            Ok(Admitted::Here { context, urgency }) => (context, urgency),
            Ok(Admitted::Handoff(channel)) => return self.hand_off(channel, &head, body).await,
            Err(mut response) => {
                // An unread body could not be told apart from the next request.
                if !body.is_end_stream() {
                    head::close_after(&mut response);
                }
                return Ok(*response);
            }
        };
        let body = self.receive(&head, body).await?;
        let progress = &self.permit.progress;
        if !progress.begin_request(urgency, self.permit.limits()) {
            return Err(HttpRefusal::busy("too many HTTP requests at a time, retry"));
        }
        let unread_for = progress.unread_for.take();
        if !unread_for.is_zero() {
            head.extensions.insert(super::UnreadFor(unread_for));
        }
        let (local, client) = (self.origin.local, self.transport.client_socket(is_tls));
        let mut request = HttpRequest { head, body, peer, local, is_tls, client };
        let has_waited = match self.service.queue(&context, &request) {
            Some(queued) => match queued.await {
                Ok(()) => true,
                Err(refusal) => return Ok(*refusal),
            },
            None => false,
        };
        // The client may have repeated a change at another node, and made later ones that it would undo.
        if (has_waited || !request.head.method.is_safe()) && client.has_given_up() {
            let reason = "the client closed the connection while its request was waiting";
            return Err(HttpRefusal::new(StatusCode::REQUEST_TIMEOUT, reason));
        }
        if self.service.watches_client(&context) {
            let presence = ClientPresence::default();
            request.head.extensions.insert(presence.clone());
            let response = self.service.answer(context, request);
            return Ok(Box::pin(presence.watch(self.transport, response)).await);
        }
        Ok(self.service.answer(context, request).await)
    }

    fn restore_target(&self, head: &mut RequestHead) -> Result<(), Cutoff> {
        if !self.transport.long_target.as_ref().is_some_and(|it| it.end()) {
            return Ok(());
        }
        let (buffers, limits) = (&self.permit.progress.buffers, self.permit.limits());
        let diverted = buffers.take_request();
        long_target::restore(head, &diverted, limits.head_bytes).ok_or(Cutoff::LongTarget)?;
        if head.extensions.get::<LongQuery>().is_none() {
            buffers.add_unfinished(diverted.len());
        } else if !self.service.takes_long_query(head) {
            return Err(Cutoff::LongTarget);
        } else if !buffers.keep_body(diverted.len(), limits.partial_bytes) {
            return Err(Cutoff::RequestMemory);
        }
        Ok(())
    }

    /// Leaves the body to the other server, which may refuse the head. A chunked body is read first,
    /// because the state of its decoder cannot move.
    async fn hand_off(
        &self,
        channel: HandoffChannel,
        head: &RequestHead,
        body: Incoming,
    ) -> Result<HttpResponse, HttpRefusal> {
        let handoff = if head.headers.contains_key(TRANSFER_ENCODING) {
            Handoff::after_body(channel, head, &self.receive(head, body).await?)
        } else {
            Handoff::before_body(channel, head, body)
        };
        self.depart(Departure::Handoff(handoff.into())).await
    }

    /// Never returns: the connection drops hyper, and this future with it.
    async fn depart<T>(&self, departure: Departure) -> T {
        self.departure.set(Some(departure));
        pending().await
    }

    /// Reads the whole body.
    async fn receive(&self, head: &RequestHead, mut body: Incoming) -> Result<Bytes, HttpRefusal> {
        let (buffers, limits) = (&self.permit.progress.buffers, self.permit.limits());
        let limit = self.service.body_bytes_max(head).unwrap_or(limits.body_bytes);
        // A declared length costs the client nothing, so it reserves no memory by itself.
        let (bytes_max, unreserved_bytes) = match body.size_hint().exact() {
            Some(declared) if declared > limit as u64 => return Err(too_long(limit)),
            Some(declared) => (declared as usize, limits::TRANSFER_COUNTED_BYTES_MIN),
            None => (limit, limits.body_bytes),
        };
        let memory = self.service.transfer_memory().filter(|_| bytes_max > limits.body_bytes);
        while let Some(piece) = next_piece(&mut body).await? {
            if !buffers.append_body(&piece, bytes_max) {
                return Err(too_long(limit));
            }
            if let Some(memory) = memory.filter(|_| buffers.unfinished_bytes() > unreserved_bytes) {
                return Box::pin(self.receive_large(memory, body, bytes_max)).await;
            }
        }
        let body = buffers.take_request();
        let is_long = body.len() > HTTP_SHORT_BODY_BYTES;
        if is_long && !buffers.keep_body(body.len(), limits.partial_bytes) {
            return Err(Cutoff::RequestMemory.into());
        }
        Ok(body)
    }

    /// Reads the rest of a body once the node has memory for it, at the minimum rate of a large frame.
    /// A refused body is read too, because most clients see no response before they have sent it.
    async fn receive_large(
        &self,
        memory: &Arc<TransferMemory>,
        mut body: Incoming,
        bytes_max: usize,
    ) -> Result<Bytes, HttpRefusal> {
        let progress = &self.permit.progress;
        progress.restart_timer();
        let reserved =
            reserve_transfer(memory, TransferKind::Body, limits::TRANSFER_COPIES * bytes_max).await;
        progress.restart_timer();
        let mut bytes = Vec::from(progress.buffers.take_request());
        let (mut received, mut timed_from) = (bytes.len(), 0);
        match reserved {
            Some(_) => bytes.reserve_exact(bytes_max - received),
            None => bytes = Vec::new(),
        }
        let step =
            limits::FRAME_BYTES_PER_SECOND_MIN * self.permit.limits().receive.as_secs() as usize;
        while let Some(piece) = next_piece(&mut body).await? {
            received += piece.len();
            if received > bytes_max {
                return Err(too_long(bytes_max));
            }
            if received >= timed_from + step {
                timed_from = received;
                progress.restart_timer();
            }
            if reserved.is_some() {
                bytes.extend_from_slice(&piece);
            }
        }
        Ok(Bytes::from_owner(reserved.ok_or(Cutoff::RequestMemory)?.attach(bytes)))
    }
}

async fn next_piece(body: &mut Incoming) -> Result<Option<Bytes>, HttpRefusal> {
    let frame = body.frame().await.transpose();
    let frame =
        frame.map_err(|_| HttpRefusal::new(StatusCode::BAD_REQUEST, "the body is incomplete"))?;
    Ok(frame.map(|it| it.into_data().unwrap_or_default()))
}

fn too_long(limit: usize) -> HttpRefusal {
    let message = format!("the body is longer than {limit} bytes");
    HttpRefusal::new(StatusCode::PAYLOAD_TOO_LARGE, message)
}

/// A response body being sent. Dropping it marks the connection idle.
///
/// hyper copies what it is given, so it gets a long body in pieces. The readers of a list then share
/// its memory.
pub(super) struct TrackedBody {
    body: HttpBody,
    progress: Rc<HttpProgress>,
}

impl TrackedBody {
    fn new(mut body: HttpBody, progress: Rc<HttpProgress>) -> Self {
        // hyper does not poll the body while an earlier response is unread.
        if let Some(whole) = body.take_whole_if(|it| it.len() > HTTP_CHUNK_BYTES) {
            progress.buffers.hold_response(whole);
        }
        Self { body, progress }
    }
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = Interrupted;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Interrupted>>> {
        let Self { body, progress } = self.get_mut();
        let buffers = &progress.buffers;
        if buffers.unsent_bytes() == 0 {
            let is_long = |piece: &Bytes| piece.len() > HTTP_CHUNK_BYTES;
            match ready!(Pin::new(body).poll_frame(context)) {
                Some(Ok(frame)) if frame.data_ref().is_some_and(is_long) => {
                    buffers.hold_response(frame.into_data().unwrap_or_default());
                }
                other => return Poll::Ready(other),
            }
        }
        let mut piece = buffers.unsent();
        piece.truncate(HTTP_CHUNK_BYTES);
        buffers.on_sent(piece.len());
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.progress.buffers.unsent_bytes() == 0 && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let unsent = self.progress.buffers.unsent_bytes() as u64;
        let rest = self.body.size_hint().exact();
        rest.map_or_else(SizeHint::default, |it| SizeHint::with_exact(it + unsent))
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        self.progress.buffers.release_response();
        self.progress.enter(HttpPhase::Idle);
    }
}
