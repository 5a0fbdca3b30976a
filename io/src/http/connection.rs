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

use super::body::{HttpBody, Interrupted};
use super::handoff::{HandoffChannel, TransferredConnection, serialize_request};
use super::permits::{HttpPermit, StopMode};
use super::streaming;
use super::transport::{HttpPhase, HttpProgress, HttpStream, HttpTransport};
use super::{Admitted, Http2Connection, HttpLimits, HttpRequest, HttpResponse, HttpService};
use crate::runtime::{TcpStream, Timer};
use crate::stream::{duplicate_socket, shut_down};
use crate::tls::{FIRST_BYTE, PeerCertificate, PortTls};

/// The addresses and TLS state of a connection.
#[derive(Clone)]
pub(super) struct ConnectionOrigin {
    pub(super) peer: SocketAddr,
    pub(super) local: SocketAddr,
    /// The port's TLS settings, if this connection uses TLS.
    pub(super) tls: Option<PortTls>,
    /// The client's certificate, if it presented one.
    pub(super) certificate: Option<Arc<PeerCertificate>>,
}

/// Serves one accepted connection until it ends.
pub(super) async fn serve<S: HttpService>(
    stream: TcpStream,
    tls: Option<PortTls>,
    permit: HttpPermit,
    progress: Rc<HttpProgress>,
    mut origin: ConnectionOrigin,
    service: Rc<S>,
) {
    let peer = origin.peer;
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(target: "rollcall_io::http::connection", %error, %peer, "cannot set TCP_NODELAY");
    }
    let stream = match &tls {
        None => HttpStream::Plain(stream),
        Some(tls) => match Box::pin(negotiate_tls(stream, tls, &permit)).await {
            Ok(stream) => stream,
            Err(reason) => {
                return tracing::debug!(target: "rollcall_io::http::connection", %peer, reason, "HTTP connection refused");
            }
        },
    };
    if let HttpStream::Tls(stream) = &stream {
        origin.tls = tls;
        origin.certificate =
            PeerCertificate::of(stream.get_ref().1.peer_certificates()).map(Arc::new);
    }
    serve_stream(stream, Bytes::new(), permit, progress, origin, service).await;
}

/// Serves a connection that another server handed off.
pub(super) async fn resume<S: HttpService>(
    transferred: TransferredConnection,
    permit: HttpPermit,
    progress: Rc<HttpProgress>,
    service: Rc<S>,
) {
    match transferred.attach().await {
        Ok((stream, unread, origin)) => {
            serve_stream(stream, unread, permit, progress, origin, service).await
        }
        Err(error) => {
            tracing::debug!(target: "rollcall_io::http::connection", %error, "HTTP connection lost while moving to another core")
        }
    }
}

/// Serves a connection, starting with the bytes in `unread`.
async fn serve_stream<S: HttpService>(
    stream: HttpStream,
    unread: Bytes,
    permit: HttpPermit,
    progress: Rc<HttpProgress>,
    origin: ConnectionOrigin,
    service: Rc<S>,
) {
    let peer = origin.peer;
    let transport = HttpTransport {
        stream: Rc::new(stream.into()),
        unread: Rc::new(unread.into()),
        progress,
    };
    let end = run_hyper(&transport, &permit, &origin, &*service).await;
    match end {
        ConnectionOutcome::Http2(unread) => {
            drop(permit);
            // The runtime closes its own descriptor, but the duplicate keeps the socket open.
            // HTTP/2 over TLS has a separate port.
            if let HttpStream::Plain(stream) = &*transport.stream.borrow()
                && let Ok(socket) = duplicate_socket(stream)
            {
                service.take_over(Http2Connection { socket, unread });
            }
            return;
        }
        ConnectionOutcome::Handoff(handoff, unread) => {
            drop(permit);
            let stream = Rc::into_inner(transport.stream)
                .expect("hyper has dropped its reference to the stream");
            if let Err(reason) = handoff.send(stream.into_inner(), unread, origin) {
                tracing::debug!(target: "rollcall_io::http::connection", %peer, %reason, "closing HTTP connection");
            }
            return;
        }
        ConnectionOutcome::Endless(response) => {
            match streaming::stream_response(&transport, &permit, *response).await {
                Ok(()) => {}
                Err(reason) => {
                    tracing::debug!(target: "rollcall_io::http::connection", %peer, reason, "closing HTTP connection")
                }
            }
        }
        ConnectionOutcome::Finished => {
            transport.progress.enter(HttpPhase::Finished);
            Box::pin(linger(&transport, &permit)).await;
        }
        ConnectionOutcome::Aborted(reason) => {
            tracing::debug!(target: "rollcall_io::http::connection", %peer, reason, "closing HTTP connection")
        }
    }
    shut_down(transport.stream.borrow().socket(), Shutdown::Both);
}

/// Detects TLS from the first byte and completes the handshake, within the timeout for a request
/// head.
async fn negotiate_tls(
    stream: TcpStream,
    tls: &PortTls,
    permit: &HttpPermit,
) -> Result<HttpStream, String> {
    let handshake = async {
        let mut first = [0];
        let peeked = stream.peek(&mut first).await;
        peeked.map_err(|error| error.to_string())?;
        if first[0] != FIRST_BYTE {
            return if tls.is_required {
                Err("the client sent plaintext where TLS is required".to_owned())
            } else {
                Ok(HttpStream::Plain(stream))
            };
        }
        let accepted = tls.acceptor().accept(stream).await;
        let accepted = accepted.map_err(|error| error.to_string())?;
        Ok(HttpStream::Tls(Box::new(accepted)))
    };
    let mut handshake = pin!(handshake);
    let permits = permit.permits();
    let mut timer = Timer::new(permits.limits.receive);
    poll_fn(|context| {
        permit.register_waker(context.waker());
        if let Poll::Ready(accepted) = handshake.as_mut().poll(context) {
            return Poll::Ready(accepted);
        }
        let is_late = Pin::new(&mut timer).poll(context).is_ready();
        if is_late || permit.is_evicted() || permits.is_stopping() {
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
enum ConnectionOutcome {
    /// hyper has sent its last response, which may be an error for a bad request.
    Finished,
    /// The client speaks HTTP/2. These bytes were already read.
    Http2(Bytes),
    /// The other server handles the next request, starting with these bytes.
    Handoff(HandoffChannel, Bytes),
    /// This response is an endless stream.
    Endless(Box<HttpResponse>),
    /// The connection timed out or was evicted, or the server is stopping.
    Aborted(&'static str),
}

/// Set by a request handler to continue the connection without hyper, which keeps two 8 KiB buffers
/// per connection.
type OutcomeCell = Cell<Option<ConnectionOutcome>>;

fn http1_builder(limits: &HttpLimits) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .header_read_timeout(None)
        .max_buf_size(limits.head_bytes.max(HTTP_HEAD_BYTES_MAX))
        .max_header_size(limits.head_bytes)
        .max_headers(HTTP_HEADERS_MAX)
        // A client that has closed its write side still awaits the response, and its request must
        // run to completion.
        .half_close(true);
    builder
}

async fn run_hyper<S: HttpService>(
    transport: &HttpTransport,
    permit: &HttpPermit,
    origin: &ConnectionOrigin,
    service: &S,
) -> ConnectionOutcome {
    let permits = permit.permits();
    let limits = &permits.limits;
    let outcome = OutcomeCell::default();
    // hyper reserves space for the response future for the connection's lifetime. Boxed, it takes
    // memory only during a request.
    let respond = service_fn(|request| {
        let origin = origin.clone();
        Box::pin(respond(
            request,
            origin,
            &transport.progress,
            permit,
            &outcome,
            service,
        ))
    });
    let mut connection = http1_builder(limits).serve_connection(transport.clone(), respond);
    let mut watch = TimeoutWatch::new(limits);
    let mut is_shutting_down = false;
    let end = poll_fn(|context| {
        permit.register_waker(context.waker());
        if permits.is_stopping() && !is_shutting_down {
            is_shutting_down = true;
            Pin::new(&mut connection).graceful_shutdown();
        }
        match Pin::new(&mut connection).poll(context) {
            Poll::Ready(Err(error)) if error.is_parse_version_h2() => {
                return Poll::Ready(ConnectionOutcome::Http2(Bytes::new()));
            }
            Poll::Ready(_) => return Poll::Ready(ConnectionOutcome::Finished),
            Poll::Pending => {}
        }
        if let Some(end) = outcome.take() {
            // Flush earlier responses first.
            if transport.is_flushed(context) {
                return Poll::Ready(end);
            }
            outcome.set(Some(end));
        }
        if permit.is_evicted() {
            return Poll::Ready(ConnectionOutcome::Aborted("evicted for a new connection"));
        }
        match permits.stopping() {
            StopMode::Immediate => return Poll::Ready(ConnectionOutcome::Aborted("stopping")),
            StopMode::Graceful if transport.progress.phase() == HttpPhase::Opened => {
                return Poll::Ready(ConnectionOutcome::Aborted("stopping"));
            }
            _ => (),
        }
        let cut = watch.poll(context, &transport.progress);
        cut.map(ConnectionOutcome::Aborted)
    });
    match end.await {
        ConnectionOutcome::Http2(_) => ConnectionOutcome::Http2(connection.into_parts().read_buf),
        ConnectionOutcome::Handoff(handoff, first) => {
            let behind = connection.into_parts().read_buf;
            ConnectionOutcome::Handoff(handoff, [first, behind].concat().into())
        }
        end => end,
    }
}

/// Checks a connection's timeouts periodically.
pub(super) struct TimeoutWatch<'a> {
    limits: &'a HttpLimits,
    tick: Duration,
    timer: Timer,
}

impl<'a> TimeoutWatch<'a> {
    pub(super) fn new(limits: &'a HttpLimits) -> Self {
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
        progress: &HttpProgress,
    ) -> Poll<&'static str> {
        while Pin::new(&mut self.timer).poll(context).is_ready() {
            if let Some(reason) = self.overdue(progress) {
                return Poll::Ready(reason);
            }
            self.timer = Timer::new(self.tick);
        }
        Poll::Pending
    }

    fn overdue(&self, progress: &HttpProgress) -> Option<&'static str> {
        let now = Instant::now();
        let has_lasted = |since: Instant, limit: Duration| now.duration_since(since) >= limit;
        if progress.waited(now) >= self.limits.write_stall {
            return Some("reads the response too slowly");
        }
        let since = progress.since();
        match progress.phase() {
            HttpPhase::Opened => has_lasted(since, self.limits.receive).then_some("sent nothing"),
            HttpPhase::Head => {
                has_lasted(since, self.limits.receive).then_some("request headers timed out")
            }
            HttpPhase::Body => {
                has_lasted(since, self.limits.receive).then_some("request body timed out")
            }
            HttpPhase::Idle => has_lasted(since, self.limits.idle).then_some("idle"),
            HttpPhase::Answering(_) | HttpPhase::Streaming | HttpPhase::Finished => None,
        }
    }
}

async fn respond<S: HttpService>(
    request: hyper::Request<Incoming>,
    origin: ConnectionOrigin,
    progress: &Rc<HttpProgress>,
    permit: &HttpPermit,
    outcome: &OutcomeCell,
    service: &S,
) -> Result<hyper::Response<TrackedBody>, Infallible> {
    progress.enter(HttpPhase::Body);
    let mut response = answer(request, origin, permit, outcome, service).await;
    let headers = response.headers_mut();
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if response.body().is_endless() {
        outcome.set(Some(ConnectionOutcome::Endless(response.into())));
        return pending().await;
    }
    Ok(response.map(|body| TrackedBody {
        body,
        progress: Rc::clone(progress),
    }))
}

/// Admits on the head alone, so that a refused client sends no body and holds no memory.
async fn answer<S: HttpService>(
    request: hyper::Request<Incoming>,
    ConnectionOrigin {
        peer,
        local,
        tls,
        certificate,
    }: ConnectionOrigin,
    permit: &HttpPermit,
    outcome: &OutcomeCell,
    service: &S,
) -> HttpResponse {
    let (mut head, body) = request.into_parts();
    if let Some(certificate) = certificate {
        head.extensions.insert(certificate);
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
    let body = match receive(body, permit.permits().limits.body_bytes).await {
        Ok(body) => body,
        Err(refusal) => return refusal,
    };
    let (context, urgency) = match admitted {
        Admitted::Here { context, urgency } => (context, urgency),
        Admitted::Handoff(handoff) => {
            let first = serialize_request(&head, &body).into();
            outcome.set(Some(ConnectionOutcome::Handoff(handoff, first)));
            // The connection is handed off, so this server sends no response.
            return pending().await;
        }
    };
    if !permit.begin_request(urgency) {
        let text = "{\"success\":false,\"message\":\"too many HTTP requests at a time, retry\"}";
        return refusal(StatusCode::SERVICE_UNAVAILABLE, text.into());
    }
    let request = HttpRequest {
        head,
        body,
        peer,
        local,
        is_tls: tls.is_some(),
    };
    service.answer(context, request).await
}

/// A response body being sent. Dropping it marks the connection idle.
struct TrackedBody {
    body: HttpBody,
    progress: Rc<HttpProgress>,
}

impl hyper::body::Body for TrackedBody {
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

impl Drop for TrackedBody {
    fn drop(&mut self) {
        self.progress.enter(HttpPhase::Idle);
    }
}

/// Reads the whole body, or returns the error response.
async fn receive(body: Incoming, limit: usize) -> Result<Bytes, HttpResponse> {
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

fn refusal(status: StatusCode, text: String) -> HttpResponse {
    let mut response = http::Response::new(HttpBody::whole(text));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    close_after(&mut response);
    response
}

/// Closes the connection after the response, because an unread body could not be told apart from
/// the next request.
fn close_after(response: &mut HttpResponse) {
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
}

const LINGER: Duration = Duration::from_millis(500);
const LINGER_READS: usize = 64;

/// Briefly discards input after the last response. Closing with unread bytes sends a reset, which
/// destroys a response that the client has not read yet. A stopping server does not wait.
async fn linger(transport: &HttpTransport, permit: &HttpPermit) {
    shut_down(transport.stream.borrow().socket(), Shutdown::Write);
    let mut timer = Timer::new(LINGER);
    let mut scratch = [0; 4 << 10];
    for _ in 0..LINGER_READS {
        let read = poll_fn(|context| {
            permit.register_waker(context.waker());
            let is_over = permit.permits().is_stopping() || permit.is_evicted();
            if is_over || Pin::new(&mut timer).poll(context).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            Pin::new(&mut *transport.stream.borrow_mut()).poll_read(context, &mut scratch)
        });
        if !matches!(read.await, Ok(1..)) {
            return;
        }
    }
}
