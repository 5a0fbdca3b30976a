//! One HTTP connection: TLS, hyper's state machine, and a close that loses no response.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::net::Shutdown;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_io::AsyncRead;
use hyper::StatusCode;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use rollcall_cluster::limits::{ADMISSION_WAIT_MAX, HTTP_HEAD_BYTES_MAX};
use rollcall_protocol::proxy::{ProxyHeaderError, ProxyHeaderReader};

use super::exchange::{Departure, Exchanges};
use super::handoff::{Handoff, TransferredConnection};
use super::long_target::LongTarget;
use super::permits::{HttpPermit, StopMode};
use super::refusal::Cutoff;
use super::timeouts::{Ending, TimeoutWatch};
use super::transport::{
    ConnectionOrigin, HttpPhase, HttpStream, HttpTransport, PeerKind, is_abandoned,
};
use super::{
    Http2Connection, HttpLimits, HttpRefusal, HttpResponse, HttpService, proxied, streaming,
};
use crate::net::exchange_keys;
use crate::runtime::{TcpStream, Timer};
use crate::sockets::stream::{duplicate_socket, shut_down};
use crate::tls::{FIRST_BYTE, PeerCertificate, PortTls, TrustWatch};

const LINGER: Duration = Duration::from_millis(500);
/// Enough to discard an ordinary request body.
const LINGER_READS: usize = 512;

/// Serves one accepted connection until it ends.
pub(super) async fn serve<S: HttpService>(
    stream: TcpStream,
    tls: Option<PortTls>,
    permit: HttpPermit,
    mut origin: ConnectionOrigin,
    service: Rc<S>,
) {
    let peer = origin.peer;
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(target: "rollcall_io::http::connection", %error, %peer, "cannot set TCP_NODELAY");
    }
    let (stream, unread) = if tls.is_none() && !origin.is_proxy() {
        (HttpStream::Plain(stream), Bytes::new())
    } else {
        match Box::pin(negotiate(stream, tls.as_ref(), &mut origin, &permit)).await {
            Ok(negotiated) => negotiated,
            Err(Some(refusal)) => return service.on_refused(origin.peer, &refusal),
            Err(None) => return,
        }
    };
    if let HttpStream::Tls(stream) = &stream {
        origin.tls = tls;
        origin.certificate =
            PeerCertificate::of(stream.get_ref().1.peer_certificates()).map(Arc::new);
    }
    serve_stream(stream, unread, permit, origin, service).await;
}

/// Serves a connection that another server handed off.
pub(super) async fn resume<S: HttpService>(
    transferred: TransferredConnection,
    permit: HttpPermit,
    service: Rc<S>,
) {
    match transferred.attach().await {
        Ok((stream, unread, origin)) => serve_stream(stream, unread, permit, origin, service).await,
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
    origin: ConnectionOrigin,
    service: Rc<S>,
) {
    let peer = origin.peer;
    let transport = HttpTransport {
        stream: Rc::new(stream.into()),
        unread: Rc::new(unread.into()),
        progress: Rc::clone(&permit.progress),
        head_bytes_max: permit.limits().head_bytes,
        long_target: permit.limits().long_target_bytes.map(|it| Rc::new(LongTarget::new(it))),
    };
    let ended = match run_hyper(&transport, &permit, &origin, &*service).await {
        ConnectionOutcome::Http2(unread) => {
            drop(permit);
            return pass_http2(&transport.stream.borrow(), unread, &origin, &*service);
        }
        ConnectionOutcome::Handoff(handoff) => {
            drop(permit);
            // A long body stays counted here until another server has taken it.
            transport.progress.buffers.take_request();
            let stream = Rc::into_inner(transport.stream)
                .expect("hyper has dropped its reference to the stream");
            if let Err(refusal) = Box::pin(handoff.send(stream.into_inner(), origin)).await {
                service.on_refused(peer, &refusal);
            }
            return;
        }
        ConnectionOutcome::Endless(response) => {
            let trust = origin.trust.as_ref();
            streaming::stream_response(&transport, &permit, trust, *response).await
        }
        ConnectionOutcome::Finished => {
            Box::pin(linger(&transport, &permit)).await;
            Ok(())
        }
        ConnectionOutcome::Unanswered(cutoff) => {
            let refusal = HttpRefusal::from(cutoff);
            service.on_refused(peer, &refusal);
            transport.write_if_ready(&refusal.serialize()).await;
            Box::pin(linger(&transport, &permit)).await;
            Ok(())
        }
        ConnectionOutcome::Aborted(ending) => Err(ending),
    };
    match ended {
        Ok(()) => {}
        Err(Ending::Refused(cutoff)) => service.on_refused(peer, &cutoff.into()),
        Err(Ending::Quiet(reason)) => {
            tracing::debug!(target: "rollcall_io::http::connection", %peer, reason, "closing HTTP connection")
        }
    }
    shut_down(transport.stream.borrow().socket(), Shutdown::Both);
}

/// Gives the service a connection that speaks HTTP/2. HTTP/2 over TLS has a separate port.
fn pass_http2(
    stream: &HttpStream,
    unread: Bytes,
    origin: &ConnectionOrigin,
    service: &impl HttpService,
) {
    // The runtime closes its own descriptor, but the duplicate keeps the socket open.
    if let HttpStream::Plain(stream) = stream
        && let Ok(socket) = duplicate_socket(stream)
    {
        let forwarded = matches!(origin.kind, PeerKind::Forwarded { .. }).then_some(origin.peer);
        service.take_over(Http2Connection { socket, unread, forwarded });
    }
}

/// Reads what may precede HTTP: a PROXY protocol header, then a TLS handshake. Also returns the bytes
/// of HTTP that it has read. The error is `None` if the client has asked for nothing, as a TCP health
/// check does.
async fn negotiate(
    mut stream: TcpStream,
    tls: Option<&PortTls>,
    origin: &mut ConnectionOrigin,
    permit: &HttpPermit,
) -> Result<(HttpStream, Bytes), Option<HttpRefusal>> {
    let mut reader = ProxyHeaderReader::default();
    let header = proxied::read_header(&mut stream, &mut reader, origin, permit);
    let unread = match within_head_timeout(header, permit).await {
        Ok(unread) => unread,
        Err(None) if reader.held().is_empty() => return Err(None),
        Err(refusal) => {
            let refusal = refusal.unwrap_or_else(|| ProxyHeaderError::INCOMPLETE.into());
            refusal.send_and_shut_down(&stream);
            return Err(Some(refusal));
        }
    };
    let stream = match tls {
        Some(tls) => {
            let trust = tls.trust_check();
            let handshake = negotiate_tls(stream, tls, &unread, permit);
            let stream = within_head_timeout(handshake, permit).await?;
            if let HttpStream::Tls(stream) = &stream {
                origin.trust = trust.of_peer(stream.get_ref().1.peer_certificates());
            }
            stream
        }
        None => HttpStream::Plain(stream),
    };
    Ok((stream, unread))
}

/// Detects TLS from the first byte and completes the handshake. `unread` is never the start of one.
async fn negotiate_tls(
    stream: TcpStream,
    tls: &PortTls,
    unread: &[u8],
    permit: &HttpPermit,
) -> Result<HttpStream, Option<HttpRefusal>> {
    let denied = |message: String| Some(HttpRefusal::new(StatusCode::FORBIDDEN, message));
    let mut first = [0];
    if unread.is_empty() && !matches!(stream.peek(&mut first).await, Ok(1..)) {
        return Err(None);
    }
    if first[0] != FIRST_BYTE {
        return if tls.is_required {
            Err(denied("the client sent plaintext where TLS is required".into()))
        } else {
            Ok(HttpStream::Plain(stream))
        };
    }
    if is_abandoned(&stream) {
        permit.permits().pacer.on_abandoned();
        return Err(None);
    }
    let mut handshake = pin!(tls.acceptor().accept(stream));
    let accepted = poll_fn(|context| exchange_keys(|| handshake.as_mut().poll(context))).await;
    let accepted = accepted.map_err(|it| denied(format!("the TLS handshake failed: {it}")))?;
    Ok(HttpStream::Tls(Box::new(accepted)))
}

/// Runs a handshake until the timeout for a request head, an eviction or a stop.
async fn within_head_timeout<T>(
    handshake: impl Future<Output = Result<T, Option<HttpRefusal>>>,
    permit: &HttpPermit,
) -> Result<T, Option<HttpRefusal>> {
    let mut handshake = pin!(handshake);
    let (started, mut allowed) = (Instant::now(), permit.limits().receive);
    let mut timer = Timer::new(allowed);
    poll_fn(|context| {
        allowed += ready!(permit.poll_turn(context));
        if let Poll::Ready(accepted) = handshake.as_mut().poll(context) {
            return Poll::Ready(accepted);
        }
        let mut is_late = false;
        while !is_late && Pin::new(&mut timer).poll(context).is_ready() {
            let left = allowed.saturating_sub(started.elapsed());
            (is_late, timer) = (left.is_zero(), Timer::new(left));
        }
        let cutoff = permit.progress.cutoff();
        if is_late || cutoff.is_some() || permit.permits().is_stopping() {
            Poll::Ready(Err(cutoff.map(HttpRefusal::from)))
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
    /// Another server handles the next request.
    Handoff(Box<Handoff>),
    /// This response is an endless stream.
    Endless(Box<HttpResponse>),
    /// An unfinished request has exceeded a limit, and the client can be told so.
    Unanswered(Cutoff),
    /// The connection ends without another response.
    Aborted(Ending),
}

impl ConnectionOutcome {
    fn of_ending(ending: Ending, transport: &HttpTransport) -> Self {
        let progress = &transport.progress;
        let is_receiving = matches!(progress.phase(), HttpPhase::Head | HttpPhase::Body);
        match ending {
            Ending::Refused(cutoff) if is_receiving && progress.stalled_since().is_none() => {
                Self::Unanswered(cutoff)
            }
            _ => Self::Aborted(ending),
        }
    }
}

/// `HTTP_HEADERS_MAX` is hyper's default. Setting it would make hyper fill two arrays for each request.
fn http1_builder(limits: &HttpLimits) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .header_read_timeout(None)
        .max_buf_size(limits.head_bytes.max(HTTP_HEAD_BYTES_MAX))
        .max_header_size(limits.head_bytes)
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
    let (permits, progress) = (permit.permits(), &permit.progress);
    let exchanges = Exchanges { origin, permit, transport, service, departure: Cell::default() };
    // hyper reserves space for the response future for the connection's lifetime. Boxed, it takes
    // memory only during a request.
    let respond = service_fn(|request| Box::pin(exchanges.respond(request)));
    let mut connection =
        http1_builder(permit.limits()).serve_connection(transport.clone(), respond);
    let mut watch = TimeoutWatch::new(permit);
    let mut trust = TrustWatch::new(origin.trust.as_ref());
    let mut is_shutting_down = false;
    let ended = |ending| ConnectionOutcome::of_ending(ending, transport);
    let end = poll_fn(|context| {
        if let Some(cutoff) = transport.check_trust(&mut trust, context) {
            return Poll::Ready(ConnectionOutcome::Aborted(Ending::Refused(cutoff)));
        }
        let waited = ready!(permit.poll_turn(context));
        if let Some(ending) = ending_before_turn(transport, permit, waited) {
            return Poll::Ready(ended(ending));
        }
        if permits.is_stopping() && !is_shutting_down {
            is_shutting_down = true;
            Pin::new(&mut connection).graceful_shutdown();
        }
        if let Poll::Ready(result) = Pin::new(&mut connection).poll(context) {
            if result.as_ref().is_err_and(hyper::Error::is_parse_version_h2) {
                return Poll::Ready(ConnectionOutcome::Http2(Bytes::new()));
            }
            if let Some(refusal) = result.err().as_ref().and_then(refusal_by_hyper) {
                service.on_refused(origin.peer, &refusal);
            }
            return Poll::Ready(ConnectionOutcome::Finished);
        }
        if progress.is_idle() || progress.phase() == HttpPhase::Opened {
            // No request was waiting, or it has its response.
            progress.unread_for.take();
        }
        // Flush earlier responses first.
        match exchanges.departure.take() {
            Some(next) if !transport.is_flushed(context) => exchanges.departure.set(Some(next)),
            Some(Departure::Handoff(it)) => return Poll::Ready(ConnectionOutcome::Handoff(it)),
            Some(Departure::Endless(it)) => return Poll::Ready(ConnectionOutcome::Endless(it)),
            None => {}
        }
        match (permits.stopping(), progress.phase()) {
            (StopMode::Immediate, _) | (StopMode::Graceful, HttpPhase::Opened) => {
                Poll::Ready(ended(Ending::Quiet("stopping")))
            }
            _ => watch.poll(context).map(ended),
        }
    });
    match end.await {
        ConnectionOutcome::Http2(_) => ConnectionOutcome::Http2(connection.into_parts().read_buf),
        ConnectionOutcome::Handoff(mut handoff) => {
            handoff.append_decoded_body();
            handoff.append(&connection.into_parts().read_buf);
            handoff.append(&transport.unread.take());
            ConnectionOutcome::Handoff(handoff)
        }
        end => end,
    }
}

/// Why hyper must not continue with a connection that has waited this long for its turn.
fn ending_before_turn(
    transport: &HttpTransport,
    permit: &HttpPermit,
    waited: Duration,
) -> Option<Ending> {
    let progress = &permit.progress;
    // The buffers of such a connection are gone.
    if let Some(cutoff) = progress.cutoff() {
        return Some(Ending::Refused(cutoff));
    }
    let is_unread = || progress.is_idle() || progress.phase() == HttpPhase::Opened;
    if waited >= ADMISSION_WAIT_MAX && is_unread() && transport.is_abandoned() {
        permit.permits().pacer.on_abandoned();
        return Some(Ending::Quiet("closed by the client while it waited"));
    }
    None
}

/// The refusal that hyper has sent for a head that it cannot parse.
fn refusal_by_hyper(error: &hyper::Error) -> Option<HttpRefusal> {
    let status = if error.is_parse_too_large() {
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE
    } else {
        StatusCode::BAD_REQUEST
    };
    let refusal = || HttpRefusal::new(status, format!("invalid request head: {error}"));
    error.is_parse().then(refusal)
}

/// Briefly discards input after the last response. Closing with unread bytes sends a reset, which
/// destroys a response that the client has not read yet. A stopping server does not wait.
async fn linger(transport: &HttpTransport, permit: &HttpPermit) {
    transport.progress.enter(HttpPhase::Finished);
    transport.progress.buffers.release_request();
    shut_down(transport.stream.borrow().socket(), Shutdown::Write);
    let mut timer = Timer::new(LINGER);
    for _ in 0..LINGER_READS {
        let read = poll_fn(|context| {
            permit.register_waker(context.waker());
            let is_over = permit.permits().is_stopping() || permit.is_evicted();
            if is_over || Pin::new(&mut timer).poll(context).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            let mut scratch = [0; 4 << 10];
            Pin::new(&mut *transport.stream.borrow_mut()).poll_read(context, &mut scratch)
        });
        if !matches!(read.await, Ok(1..)) {
            return;
        }
    }
}
