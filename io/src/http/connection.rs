//! One HTTP connection: hyper's state machine, its timeouts, and a close that loses no response.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_io::AsyncRead;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::{Body as _, Bytes, Frame, Incoming, SizeHint};
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{StatusCode, http};
use rollcall_core::limits::{HTTP_HEAD_BYTES_MAX, HTTP_HEADERS_MAX};

use super::body::{Body, Interrupted};
use super::passage::{Moving, Passage, written};
use super::places::{Place, Stop};
use super::telling;
use super::wire::{Phase, Progress, Stream, Wire};
use super::{Admitted, Http2, HttpLimits, Request, Response, Service};
use crate::runtime::{TcpStream, Timer};
use crate::stream::{another_handle, shut_down};
use crate::tls::{FIRST_BYTE, PortTls, Shown};

/// The addresses and TLS state of a connection.
#[derive(Clone)]
pub(super) struct Origin {
    pub(super) peer: SocketAddr,
    pub(super) local: SocketAddr,
    /// The port's TLS settings, if this connection uses TLS.
    pub(super) tls: Option<PortTls>,
    /// The client's certificate, if it presented one.
    pub(super) shown: Option<Arc<Shown>>,
}

/// Serves one accepted connection until it ends.
pub(super) async fn serve<S: Service>(
    stream: TcpStream,
    tls: Option<PortTls>,
    place: Place,
    progress: Rc<Progress>,
    mut origin: Origin,
    service: Rc<S>,
) {
    let peer = origin.peer;
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(target: "rollcall_io::http::connection", %error, %peer, "cannot set TCP_NODELAY");
    }
    let stream = match &tls {
        None => Stream::Plain(stream),
        Some(tls) => match Box::pin(meet(stream, tls, &place)).await {
            Ok(stream) => stream,
            Err(reason) => {
                return tracing::debug!(target: "rollcall_io::http::connection", %peer, reason, "HTTP connection refused");
            }
        },
    };
    if let Stream::Tls(stream) = &stream {
        origin.tls = tls;
        origin.shown = Shown::of(stream.get_ref().1.peer_certificates()).map(Arc::new);
    }
    go_on(stream, Bytes::new(), place, progress, origin, service).await;
}

/// Serves a connection that another server handed off.
pub(super) async fn resume<S: Service>(
    moving: Moving,
    place: Place,
    progress: Rc<Progress>,
    service: Rc<S>,
) {
    match moving.arrive().await {
        Ok((stream, unread, origin)) => {
            go_on(stream, unread, place, progress, origin, service).await
        }
        Err(error) => {
            tracing::debug!(target: "rollcall_io::http::connection", %error, "HTTP connection lost while moving to another core")
        }
    }
}

/// Serves a connection, starting with the bytes in `unread`.
async fn go_on<S: Service>(
    stream: Stream,
    unread: Bytes,
    place: Place,
    progress: Rc<Progress>,
    origin: Origin,
    service: Rc<S>,
) {
    let peer = origin.peer;
    let wire = Wire {
        stream: Rc::new(stream.into()),
        unread: Rc::new(unread.into()),
        progress,
    };
    let end = converse(&wire, &place, &origin, &*service).await;
    match end {
        End::Http2(unread) => {
            drop(place);
            // The runtime closes its own descriptor, but the duplicate keeps the socket open.
            // HTTP/2 over TLS has a separate port.
            if let Stream::Plain(stream) = &*wire.stream.borrow()
                && let Ok(socket) = another_handle(stream)
            {
                service.take_over(Http2 { socket, unread });
            }
            return;
        }
        End::Elsewhere(passage, unread) => {
            drop(place);
            let stream = Rc::into_inner(wire.stream).expect("hyper has let go of it");
            if let Err(reason) = passage.give(stream.into_inner(), unread, origin) {
                tracing::debug!(target: "rollcall_io::http::connection", %peer, %reason, "closing HTTP connection");
            }
            return;
        }
        End::Endless(response) => match telling::tell(&wire, &place, *response).await {
            Ok(()) => {}
            Err(reason) => {
                tracing::debug!(target: "rollcall_io::http::connection", %peer, reason, "closing HTTP connection")
            }
        },
        End::Over => {
            wire.progress.enter(Phase::Over);
            Box::pin(linger(&wire, &place)).await;
        }
        End::Cut(reason) => {
            tracing::debug!(target: "rollcall_io::http::connection", %peer, reason, "closing HTTP connection")
        }
    }
    shut_down(wire.stream.borrow().socket(), Shutdown::Both);
}

/// Detects TLS from the first byte and completes the handshake, within the timeout for a request
/// head.
async fn meet(stream: TcpStream, tls: &PortTls, place: &Place) -> Result<Stream, String> {
    let meeting = async {
        let mut first = [0];
        let came = stream.peek(&mut first).await;
        came.map_err(|error| error.to_string())?;
        if first[0] != FIRST_BYTE {
            return if tls.is_required {
                Err("the client sent plaintext where TLS is required".to_owned())
            } else {
                Ok(Stream::Plain(stream))
            };
        }
        let met = tls.acceptor().accept(stream).await;
        let met = met.map_err(|error| error.to_string())?;
        Ok(Stream::Tls(Box::new(met)))
    };
    let mut meeting = pin!(meeting);
    let places = place.places();
    let mut timer = Timer::new(places.limits.receive);
    poll_fn(|context| {
        place.remember(context.waker());
        if let Poll::Ready(met) = meeting.as_mut().poll(context) {
            return Poll::Ready(met);
        }
        let is_late = Pin::new(&mut timer).poll(context).is_ready();
        if is_late || place.is_leaving() || places.is_stopping() {
            Poll::Ready(Err(
                "timed out waiting for the first byte or the TLS handshake".to_owned(),
            ))
        } else {
            Poll::Pending
        }
    })
    .await
}

/// Why hyper stopped serving a connection.
enum End {
    /// hyper has sent its last response, which may be an error for a bad request.
    Over,
    /// The client speaks HTTP/2. These bytes were already read.
    Http2(Bytes),
    /// The other server handles the next request, starting with these bytes.
    Elsewhere(Passage, Bytes),
    /// This response is an endless stream.
    Endless(Box<Response>),
    /// The connection timed out or was evicted, or the server is stopping.
    Cut(&'static str),
}

/// Set by a request handler to continue the connection without hyper, which keeps two 8 KiB buffers
/// per connection.
type Going = Cell<Option<End>>;

async fn converse<S: Service>(wire: &Wire, place: &Place, origin: &Origin, service: &S) -> End {
    let places = place.places();
    let limits = &places.limits;
    let going = Going::default();
    // hyper reserves space for the response future for the connection's lifetime. Boxed, it takes
    // memory only during a request.
    let respond = service_fn(|request| {
        let origin = origin.clone();
        Box::pin(respond(
            request,
            origin,
            &wire.progress,
            place,
            &going,
            service,
        ))
    });
    let mut connection = http1::Builder::new()
        .header_read_timeout(None)
        .max_buf_size(limits.head_bytes.max(HTTP_HEAD_BYTES_MAX))
        .max_header_size(limits.head_bytes)
        .max_headers(HTTP_HEADERS_MAX)
        // A client that has closed its write side still awaits the response, and its request must
        // run to completion.
        .half_close(true)
        .serve_connection(wire.clone(), respond);
    let mut watch = Watch::over(limits);
    let mut told_to_stop = false;
    let end = poll_fn(|context| {
        place.remember(context.waker());
        if places.is_stopping() && !told_to_stop {
            told_to_stop = true;
            Pin::new(&mut connection).graceful_shutdown();
        }
        match Pin::new(&mut connection).poll(context) {
            Poll::Ready(Err(error)) if error.is_parse_version_h2() => {
                return Poll::Ready(End::Http2(Bytes::new()));
            }
            Poll::Ready(_) => return Poll::Ready(End::Over),
            Poll::Pending => {}
        }
        if let Some(end) = going.take() {
            // Flush earlier responses first.
            if wire.owes_nothing(context) {
                return Poll::Ready(end);
            }
            going.set(Some(end));
        }
        if place.is_leaving() {
            return Poll::Ready(End::Cut("evicted for a new connection"));
        }
        match places.stopping() {
            Stop::AtOnce => return Poll::Ready(End::Cut("stopping")),
            Stop::Orderly if wire.progress.phase() == Phase::Opened => {
                return Poll::Ready(End::Cut("stopping"));
            }
            _ => (),
        }
        let cut = watch.poll(context, &wire.progress);
        cut.map(End::Cut)
    });
    match end.await {
        End::Http2(_) => End::Http2(connection.into_parts().read_buf),
        End::Elsewhere(passage, first) => {
            let behind = connection.into_parts().read_buf;
            End::Elsewhere(passage, [first, behind].concat().into())
        }
        end => end,
    }
}

/// Checks a connection's timeouts periodically.
pub(super) struct Watch<'a> {
    limits: &'a HttpLimits,
    tick: Duration,
    timer: Timer,
}

impl<'a> Watch<'a> {
    pub(super) fn over(limits: &'a HttpLimits) -> Self {
        let shortest = limits.receive.min(limits.idle).min(limits.write_stall);
        let tick = (shortest / 4).clamp(Duration::from_millis(10), Duration::from_secs(1));
        let timer = Timer::new(tick);
        Self {
            limits,
            tick,
            timer,
        }
    }

    /// Ready with the reason when the client has timed out.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
        progress: &Progress,
    ) -> Poll<&'static str> {
        while Pin::new(&mut self.timer).poll(context).is_ready() {
            if let Some(reason) = self.overdue(progress) {
                return Poll::Ready(reason);
            }
            self.timer = Timer::new(self.tick);
        }
        Poll::Pending
    }

    fn overdue(&self, progress: &Progress) -> Option<&'static str> {
        let now = Instant::now();
        let has_lasted = |since: Instant, limit: Duration| now.duration_since(since) >= limit;
        if progress.waited(now) >= self.limits.write_stall {
            return Some("reads the response too slowly");
        }
        let since = progress.since();
        match progress.phase() {
            Phase::Opened => has_lasted(since, self.limits.receive).then_some("sent nothing"),
            Phase::Head => {
                has_lasted(since, self.limits.receive).then_some("request headers timed out")
            }
            Phase::Body => {
                has_lasted(since, self.limits.receive).then_some("request body timed out")
            }
            Phase::Idle => has_lasted(since, self.limits.idle).then_some("idle"),
            Phase::Answering(_) | Phase::Telling | Phase::Over => None,
        }
    }
}

async fn respond<S: Service>(
    request: hyper::Request<Incoming>,
    origin: Origin,
    progress: &Rc<Progress>,
    place: &Place,
    going: &Going,
    service: &S,
) -> Result<hyper::Response<Sent>, Infallible> {
    progress.enter(Phase::Body);
    let mut response = answer(request, origin, place, going, service).await;
    let headers = response.headers_mut();
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if response.body().is_endless() {
        going.set(Some(End::Endless(response.into())));
        return pending().await;
    }
    Ok(response.map(|body| Sent {
        body,
        progress: Rc::clone(progress),
    }))
}

/// Admits on the head alone, so that a refused client sends no body and holds no memory.
async fn answer<S: Service>(
    request: hyper::Request<Incoming>,
    Origin {
        peer,
        local,
        tls,
        shown,
    }: Origin,
    place: &Place,
    going: &Going,
    service: &S,
) -> Response {
    let (mut head, body) = request.into_parts();
    if let Some(shown) = shown {
        head.extensions.insert(shown);
    }
    let admitted = match service.admit(&head, peer) {
        Ok(admitted) => admitted,
        Err(mut refusal) => {
            if !body.is_end_stream() {
                close_after(&mut refusal);
            }
            return *refusal;
        }
    };
    let body = match receive(body, place.places().limits.body_bytes).await {
        Ok(body) => body,
        Err(refusal) => return refusal,
    };
    let (known, urgency) = match admitted {
        Admitted::Here { known, urgency } => (known, urgency),
        Admitted::There(passage) => {
            let first = written(&head, &body).into();
            going.set(Some(End::Elsewhere(passage, first)));
            // The connection is handed off, so this server sends no response.
            return pending().await;
        }
    };
    if !place.begin_answer(urgency) {
        let text = "{\"success\":false,\"message\":\"too many HTTP requests at a time, retry\"}";
        return refusal(StatusCode::SERVICE_UNAVAILABLE, text.into());
    }
    let request = Request {
        head,
        body,
        peer,
        local,
        is_sealed: tls.is_some(),
    };
    service.answer(known, request).await
}

/// A response body being sent. Dropping it marks the connection idle.
struct Sent {
    body: Body,
    progress: Rc<Progress>,
}

impl hyper::body::Body for Sent {
    type Data = Bytes;
    type Error = Interrupted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Interrupted>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        self.progress.enter(Phase::Idle);
    }
}

/// Reads the whole body, or returns the error response.
async fn receive(body: Incoming, limit: usize) -> Result<Bytes, Response> {
    let too_long = || {
        let text =
            format!("{{\"success\":false,\"message\":\"the body is longer than {limit} bytes\"}}");
        refusal(StatusCode::PAYLOAD_TOO_LARGE, text)
    };
    if body.size_hint().lower() > limit as u64 {
        return Err(too_long());
    }
    match Limited::new(body, limit).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(too_long()),
        Err(_) => Err(refusal(
            StatusCode::BAD_REQUEST,
            "{\"success\":false,\"message\":\"the body is incomplete\"}".into(),
        )),
    }
}

fn refusal(status: StatusCode, text: String) -> Response {
    let mut response = http::Response::new(Body::whole(text));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    close_after(&mut response);
    response
}

/// Closes the connection after the response, because an unread body could not be told apart from
/// the next request.
fn close_after(response: &mut Response) {
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
}

const LINGER: Duration = Duration::from_millis(500);
const LINGER_READS: usize = 64;

/// Briefly discards input after the last response. Closing with unread bytes sends a reset, which
/// destroys a response that the client has not read yet. A stopping server does not wait.
async fn linger(wire: &Wire, place: &Place) {
    shut_down(wire.stream.borrow().socket(), Shutdown::Write);
    let mut timer = Timer::new(LINGER);
    let mut scratch = [0; 4 << 10];
    for _ in 0..LINGER_READS {
        let read = poll_fn(|context| {
            place.remember(context.waker());
            let is_over = place.places().is_stopping() || place.is_leaving();
            if is_over || Pin::new(&mut timer).poll(context).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            Pin::new(&mut *wire.stream.borrow_mut()).poll_read(context, &mut scratch)
        });
        if !matches!(read.await, Ok(1..)) {
            return;
        }
    }
}
