//! A small HTTP/1.1 server: hyper on the executor's streams, for health, discovery, admin and
//! metrics.
//!
//! It runs on the control executor, away from the data path. Connections per port, and the size and
//! duration of a request, are limited, so slow clients cannot occupy a port: a new connection
//! evicts the one that has waited longest. Large responses are produced while they are sent.

mod body;
mod connection;
mod handoff;
mod permits;
mod streaming;
mod transport;

use std::cell::Cell;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use bytes::Bytes;
use rollcall_core::limits;
use socket2::SockRef;

use crate::executor::rt::{sleep, spawn};
use crate::listener::bind_exclusive;
use crate::log_limit::LogLimiter;
use crate::runtime::{self, TcpStream};
use crate::stream::{canonical, shut_down};
use crate::tls::PortTls;

use connection::ConnectionOrigin;
use permits::{HttpPermits, StopMode};
use transport::HttpProgress;

pub use body::{HttpBody, Interrupted, Sink};
pub use handoff::HandoffChannel;
pub use hyper::http::request::Parts as RequestHead;

/// An HTTP response.
pub type HttpResponse = hyper::Response<HttpBody>;

/// A complete request, with the addresses of its connection.
#[derive(Debug)]
pub struct HttpRequest {
    /// The method, URI and headers. If the client presented a certificate, the extensions hold an
    /// `Arc` of [`crate::tls::PeerCertificate`].
    pub head: RequestHead,
    /// The body, at most `HttpLimits::body_bytes`.
    pub body: Bytes,
    /// The client's address. An IPv4 peer of an IPv6 socket appears as IPv4.
    pub peer: SocketAddr,
    /// The local address that the client connected to, normalized like `peer`.
    pub local: SocketAddr,
    /// Whether it came through TLS.
    pub is_tls: bool,
}

/// Handles the requests of a port.
pub trait HttpService: 'static {
    /// What `admit` learned from the request's head.
    type Context;

    /// Examines a request before its body is read. Admits it, redirects it to another server, or
    /// returns a refusal.
    fn admit(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<Self::Context>, Box<HttpResponse>>;

    /// Responds to an admitted request.
    fn answer(
        &self,
        context: Self::Context,
        request: HttpRequest,
    ) -> impl Future<Output = HttpResponse>;

    /// Records a request or a connection that the server refused without asking this service.
    fn on_refused(&self, _peer: SocketAddr, _refusal: &HttpRefusal) {}

    /// Takes over a connection that speaks HTTP/2. The default closes it.
    fn take_over(&self, _connection: Http2Connection) {}
}

/// Why the server refused a request or closed a connection.
#[derive(Debug)]
pub struct HttpRefusal {
    /// The status of the response, if one can still be sent.
    pub status: hyper::StatusCode,
    /// The reason, for the client and the log.
    pub message: String,
}

/// An HTTP/2 connection, with the bytes already read from it.
#[derive(Debug)]
pub struct Http2Connection {
    pub(crate) socket: OwnedFd,
    pub(crate) unread: Bytes,
}

/// Where an admitted request is handled.
#[derive(Debug)]
pub enum Admitted<K> {
    /// This server handles it.
    Here {
        /// What was learned from its head.
        context: K,
        /// Whether the concurrency limits apply to it.
        urgency: Urgency,
    },
    /// The server at the other end of this channel handles it and keeps the connection.
    Handoff(HandoffChannel),
}

/// Whether a request counts toward the limits on concurrent requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// It is served regardless of load.
    Vital,
    /// It may be refused, because the client can retry.
    Ordinary,
}

/// The limits of one HTTP port.
#[derive(Clone, Debug)]
pub struct HttpLimits {
    /// Concurrent connections. One more evicts the longest-waiting one, or gets 503 if all are
    /// busy.
    pub connections: usize,
    /// Connections per address. One more evicts that address's longest-waiting one.
    pub connections_per_address: usize,
    /// Concurrent ordinary requests. One more gets 503.
    pub ordinary: usize,
    /// Concurrent ordinary requests per address.
    pub ordinary_per_address: usize,
    /// Longest body; a longer one is answered 413.
    pub body_bytes: usize,
    /// Longest head; a longer one is answered 431.
    pub head_bytes: usize,
    /// The timeout for receiving a head, and separately for a body.
    pub receive: Duration,
    /// How long a connection may stay without a request.
    pub idle: Duration,
    /// How long writes may block until the client has read [`limits::HTTP_PROGRESS_BYTES_MIN`] of a
    /// response.
    pub write_stall: Duration,
}

impl Default for HttpLimits {
    fn default() -> Self {
        Self {
            connections: limits::HTTP_CONNECTIONS_MAX,
            connections_per_address: limits::HTTP_CONNECTIONS_PER_ADDRESS_MAX,
            ordinary: limits::HTTP_ORDINARY_MAX,
            ordinary_per_address: limits::HTTP_ORDINARY_PER_ADDRESS_MAX,
            body_bytes: limits::HTTP_BODY_BYTES_MAX,
            head_bytes: limits::HTTP_HEAD_BYTES_MAX,
            receive: limits::HTTP_RECEIVE_TIMEOUT,
            idle: limits::HTTP_IDLE_CLOSE,
            write_stall: limits::HTTP_WRITE_STALL_MAX,
        }
    }
}

impl HttpLimits {
    /// Scales the concurrency limits to a port with `connections` connections.
    #[must_use]
    pub fn with_connections(self, connections: usize) -> Self {
        let part = |of_usual: usize| (of_usual * connections / self.connections).max(1);
        Self {
            connections,
            connections_per_address: part(self.connections_per_address),
            ordinary: part(self.ordinary),
            ordinary_per_address: part(self.ordinary_per_address),
            ..self
        }
    }
}

/// A bound port that is not served yet. Bind all ports before serving the first.
#[derive(Debug)]
pub struct HttpListener {
    socket: TcpListener,
    address: SocketAddr,
    tls: Option<PortTls>,
}

impl HttpListener {
    /// Binds the port. Unlike the Bolt ports it is not shared, so a port in use is an error.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let backlog = i32::try_from(limits::HTTP_CONNECTIONS_MAX).unwrap_or(i32::MAX);
        let socket = bind_exclusive(address, backlog)?;
        // Accepted sockets inherit this limit. It keeps kernel buffering from counting as progress
        // of a client that reads nothing.
        SockRef::from(&socket).set_send_buffer_size(limits::HTTP_SEND_BUFFER_BYTES)?;
        let address = socket.local_addr()?;
        Ok(Self {
            socket,
            address,
            tls: None,
        })
    }

    /// Allows or requires TLS on this port.
    #[must_use]
    pub fn with_tls(self, tls: Option<PortTls>) -> Self {
        Self { tls, ..self }
    }

    /// The bound address, with the actual port if the system chose it.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

/// A running HTTP server on the executor that started it. Only [`Self::stop`] ends it; dropping it
/// does not.
pub struct HttpServer {
    /// A second handle of each listening socket: shutting it down ends the pending accept, which must never be dropped.
    listeners: Vec<HttpListener>,
    shared: Rc<HttpServerState>,
}

/// State shared by the accept tasks and the server's owner.
struct HttpServerState {
    permits: Rc<HttpPermits>,
    /// The number of running accept tasks.
    accepting: Cell<usize>,
}

impl HttpServer {
    /// Starts serving `service` on this executor. The listeners are the addresses of one port and
    /// share its limits.
    pub fn start(
        listeners: Vec<HttpListener>,
        limits: HttpLimits,
        service: impl HttpService,
    ) -> io::Result<Self> {
        let ports = listeners.iter().map(|listener| {
            let socket = runtime::TcpListener::from_std(listener.socket.try_clone()?)?;
            Ok((socket, listener.tls.clone()))
        });
        let ports: Vec<_> = ports.collect::<io::Result<_>>()?;
        let shared = Rc::new(HttpServerState {
            permits: HttpPermits::new(limits),
            accepting: Cell::new(ports.len()),
        });
        let service = Rc::new(service);
        for (accepting, tls) in ports {
            spawn(accept_all(
                accepting,
                tls,
                Rc::clone(&shared),
                Rc::clone(&service),
            ));
        }
        Ok(Self { listeners, shared })
    }

    /// Serves connections that another server hands off, with `service`. They count toward this
    /// server's limits.
    pub fn accept_handoffs(&self, handoff: HandoffChannel, service: impl HttpService) {
        let shared = Rc::clone(&self.shared);
        spawn(receive_handoffs(handoff, shared, Rc::new(service)));
    }

    /// The listening addresses.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.listeners.iter().map(HttpListener::local_addr)
    }

    /// The number of open connections.
    pub fn connections(&self) -> usize {
        self.shared.permits.len()
    }

    /// Stops gracefully: accepts no more connections, closes idle ones, and lets requests in
    /// progress finish until the timeout. Then it closes the remaining connections and returns
    /// their number.
    pub async fn stop(self, timeout: Duration) -> usize {
        self.shared.permits.stop(StopMode::Graceful);
        // The kernel wakes a pending accept with an error; dropping it would lose a connection and its descriptor.
        for HttpListener {
            socket, address, ..
        } in &self.listeners
        {
            if let Err(error) = SockRef::from(socket).shutdown(std::net::Shutdown::Both) {
                tracing::warn!(target: "rollcall_io::http", %error, %address, "cannot shut the HTTP listener down");
            }
        }
        let deadline = Instant::now() + timeout;
        while self.is_busy() && Instant::now() < deadline {
            sleep(Duration::from_millis(5)).await;
        }
        let cut = self.connections();
        self.shared.permits.stop(StopMode::Immediate);
        while self.connections() > 0 {
            runtime::yield_to_io().await;
        }
        cut
    }

    fn is_busy(&self) -> bool {
        self.connections() > 0 || self.shared.accepting.get() > 0
    }
}

impl fmt::Debug for HttpServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpServer")
            .field("listeners", &self.listeners)
            .finish_non_exhaustive()
    }
}

/// Accepts until the server stops. There is one such task per listener and its pending accept is never dropped.
async fn accept_all<S: HttpService>(
    listener: runtime::TcpListener,
    tls: Option<PortTls>,
    shared: Rc<HttpServerState>,
    service: Rc<S>,
) {
    let permits = &shared.permits;
    let refusals = LogLimiter::new(1, REFUSAL_LOG_INTERVAL);
    let mut has_failed = false;
    while !permits.is_stopping() {
        let stream = match listener.accept().await {
            Ok(stream) => stream,
            Err(_) if permits.is_stopping() => break,
            Err(error) => {
                // The usual cause is a lack of descriptors. Wait for others to close instead of
                // spinning.
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!(target: "rollcall_io::http", %error, "cannot accept HTTP connections");
                }
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        has_failed = false;
        // Both fail only if the client has already disconnected.
        let (Ok(peer), Ok(local)) = (stream.peer_addr(), stream.local_addr()) else {
            continue;
        };
        let origin = ConnectionOrigin {
            peer: canonical(peer),
            local: canonical(local),
            tls: None,
            certificate: None,
        };
        let progress = Rc::new(HttpProgress::new());
        let Some(permit) = permits.acquire(origin.peer.ip(), &progress) else {
            if let Some(suppressed) = refusals.allow() {
                tracing::warn!(target: "rollcall_io::http", %peer, %local, unsaid = suppressed, "HTTP connection refused: connection limit reached");
            }
            refuse(stream);
            continue;
        };
        spawn(connection::serve(
            stream,
            tls.clone(),
            permit,
            progress,
            origin,
            Rc::clone(&service),
        ));
        // Let an evicted connection release its permit and descriptor before accepting the next.
        runtime::yield_to_io().await;
    }
    shared.accepting.set(shared.accepting.get() - 1);
}

/// Receives handed-off connections for as long as this executor runs. After the server has stopped,
/// they are closed at once.
async fn receive_handoffs<S: HttpService>(
    handoff: HandoffChannel,
    shared: Rc<HttpServerState>,
    service: Rc<S>,
) {
    loop {
        for transferred in handoff.next().await {
            let progress = Rc::new(HttpProgress::new());
            match shared.permits.acquire(transferred.peer(), &progress) {
                Some(permit) => {
                    let service = Rc::clone(&service);
                    spawn(connection::resume(transferred, permit, progress, service));
                }
                None => transferred.refuse(REFUSAL),
            }
        }
    }
}

const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(60);

const REFUSAL: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/json\r\ncontent-length: 62\r\n\
x-content-type-options: nosniff\r\nconnection: close\r\n\r\n\
{\"success\":false,\"message\":\"too many HTTP connections, retry\"}";

/// Sends a 503 without blocking, and closes the connection.
fn refuse(stream: TcpStream) {
    // A new socket has room for this. If not, the client just sees the close.
    let _ =
        SockRef::from(&stream).send_with_flags(REFUSAL, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL);
    shut_down(&stream, std::net::Shutdown::Both);
}

#[cfg(test)]
mod tests;
