//! A small HTTP/1.1 server: hyper on the executor's streams.
//!
//! An admin port has one server, on the control executor. The port for clients has one on every data
//! core, and they share its [`HttpCapacity`]. Connections, the size and duration of a request, and the
//! memory held for slow clients are limited. Large responses are produced while they are sent.

mod accepting;
mod body;
mod buffers;
mod capacity;
mod client_socket;
mod connection;
mod deferred;
mod exchange;
mod handoff;
mod handshakes;
mod head;
mod long_target;
mod pacing;
mod permits;
mod presence;
mod proxied;
mod refusal;
mod streaming;
mod timeouts;
mod traffic;
mod transport;

use std::cell::{Cell, Ref};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use bytes::Bytes;
use rollcall_cluster::admission::HandshakeQueue;
use rollcall_protocol::support::transfer_memory::TransferMemory;

use crate::executor::rt::{sleep, spawn};
use crate::runtime;
use handshakes::HttpHandshakes;
use permits::{HttpPermits, StopMode};

pub use accepting::HttpListener;
pub use body::{HttpBody, Interrupted, Sink};
pub use capacity::{HttpCapacity, HttpLimits};
pub use client_socket::ClientSocket;
pub use handoff::HandoffChannel;
pub use head::http_date;
pub use hyper::http::request::Parts as RequestHead;
pub use long_target::LongQuery;
pub use presence::ClientPresence;
pub use refusal::HttpRefusal;
pub use traffic::report_traffic;

pub type HttpResponse = hyper::Response<HttpBody>;

/// A complete request, with the addresses of its connection.
#[derive(Debug)]
pub struct HttpRequest {
    /// The method, URI and headers. If the client presented a certificate, the extensions hold an
    /// `Arc` of [`crate::tls::PeerCertificate`].
    pub head: RequestHead,
    /// The body, at most `HttpLimits::body_bytes` or [`HttpService::body_bytes_max`].
    pub body: Bytes,
    /// The client's address, which a trusted proxy may have named. An IPv4 peer of an IPv6 socket appears as IPv4.
    pub peer: SocketAddr,
    /// The local address that the client connected to, normalized like `peer`.
    pub local: SocketAddr,
    /// Whether it came through TLS.
    pub is_tls: bool,
    /// Shows whether its client still waits.
    pub client: ClientSocket,
}

/// Handles the requests of a port.
pub trait HttpService: 'static {
    /// What `admit` learned from the request's head.
    type Context;

    /// Starts work whose result `admit` needs, such as the check of a password.
    fn prepare(&self, _head: &RequestHead, _peer: SocketAddr) -> Option<Preparation> {
        None
    }

    /// Examines a request before its body is read. Admits it, redirects it to another server, or
    /// returns a refusal.
    fn admit(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<Self::Context>, Box<HttpResponse>>;

    /// The longest body of this admitted request, if it is not `HttpLimits::body_bytes`. It must fit
    /// in `HttpLimits::partial_bytes`, unless there is a [`Self::transfer_memory`].
    fn body_bytes_max(&self, _head: &RequestHead) -> Option<usize> {
        None
    }

    /// The memory for bodies above `HttpLimits::body_bytes`.
    fn transfer_memory(&self) -> Option<&Arc<TransferMemory>> {
        None
    }

    /// Whether this request may have a [`LongQuery`].
    fn takes_long_query(&self, _head: &RequestHead) -> bool {
        false
    }

    /// Returns what a complete request must wait for, if it may not start at once.
    fn queue<'a>(
        &'a self,
        _context: &'a Self::Context,
        _request: &HttpRequest,
    ) -> Option<QueuedRequest<'a>> {
        None
    }

    /// Whether this request gets a [`ClientPresence`].
    fn watches_client(&self, _context: &Self::Context) -> bool {
        false
    }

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

/// What a request waits for before it is examined.
pub type Preparation = std::pin::Pin<Box<dyn Future<Output = ()>>>;

/// The wait of a request for its turn. An error is the response that refuses it.
pub type QueuedRequest<'a> =
    std::pin::Pin<Box<dyn Future<Output = Result<(), Box<HttpResponse>>> + 'a>>;

/// Marks the extensions of a head that came through TLS.
#[derive(Clone, Copy, Debug)]
pub struct OverTls;

/// Marks the extensions of a head whose client a trusted proxy has named.
#[derive(Clone, Copy, Debug)]
pub struct ViaProxy;

/// In the extensions of a head: how long the request has waited for a busy server to read it.
#[derive(Clone, Copy, Debug)]
pub struct UnreadFor(pub Duration);

/// An HTTP/2 connection, with the bytes already read from it.
#[derive(Debug)]
pub struct Http2Connection {
    pub(crate) socket: OwnedFd,
    pub(crate) unread: Bytes,
    /// The client of its PROXY protocol header.
    pub(crate) forwarded: Option<SocketAddr>,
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
    handshakes: Rc<HttpHandshakes>,
    /// The number of running accept tasks.
    accepting: Cell<usize>,
}

impl HttpServer {
    /// Starts serving `service` on this executor. The listeners are the addresses of one port and
    /// share its capacity.
    pub fn start(
        listeners: Vec<HttpListener>,
        capacity: impl Into<HttpCapacity>,
        service: impl HttpService,
    ) -> io::Result<Self> {
        let acceptors: Vec<_> =
            listeners.iter().map(HttpListener::acceptor).collect::<io::Result<_>>()?;
        let service = Rc::new(service);
        let served = Rc::clone(&service);
        let shared = Rc::new(HttpServerState {
            handshakes: HttpHandshakes::new(Box::new(move |it| {
                spawn(connection::serve(
                    it.stream,
                    it.tls,
                    it.permit,
                    it.origin,
                    Rc::clone(&served),
                ));
            })),
            permits: HttpPermits::new(capacity.into()),
            accepting: Cell::new(acceptors.len()),
        });
        for acceptor in acceptors {
            let (shared, service) = (Rc::clone(&shared), Rc::clone(&service));
            spawn(async move {
                acceptor.run(&shared, &*service).await;
                shared.accepting.update(|running| running - 1);
            });
        }
        Ok(Self { listeners, shared })
    }

    /// Serves connections that another server hands off, with `service`. They count toward this
    /// server's limits.
    pub fn accept_handoffs(&self, handoff: HandoffChannel, service: impl HttpService) {
        let permits = Rc::clone(&self.shared.permits);
        spawn(accepting::receive_handoffs(handoff, permits, Rc::new(service)));
    }

    /// The listening addresses.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.listeners.iter().map(HttpListener::local_addr)
    }

    /// The number of open connections.
    pub fn connections(&self) -> usize {
        self.shared.permits.len()
    }

    /// The new connections that wait for their TLS handshake.
    pub fn handshakes(&self) -> Ref<'_, HandshakeQueue> {
        self.shared.handshakes.queue()
    }

    /// The longest time for which a ready connection has been waiting to run.
    pub fn lag(&self) -> Duration {
        self.shared.permits.pacer.lag()
    }

    /// Stops gracefully: accepts no more connections, closes idle ones, and lets requests in
    /// progress finish until the timeout. Then it closes the remaining connections and returns
    /// their number.
    pub async fn stop(self, timeout: Duration) -> usize {
        self.shared.permits.stop(StopMode::Graceful);
        self.listeners.iter().for_each(HttpListener::shut_down);
        self.shared.handshakes.close_if(&|_, _| true);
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
        f.debug_struct("HttpServer").field("listeners", &self.listeners).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
