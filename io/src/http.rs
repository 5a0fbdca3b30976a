//! A small HTTP/1.1 server: hyper on the executor's streams, for health, discovery, admin and metrics.
//!
//! It runs on the control executor, away from the data path. A port has a bound on its connections, a request a bound on its
//! size and time, so that nobody can hold the port by being slow: a newcomer takes the place of whoever waits longest. Answers
//! over many items are produced while they are sent.

mod body;
mod connection;
mod passage;
mod places;
mod telling;
mod wire;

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
use crate::listener::bind_alone;
use crate::runtime::{self, TcpStream};
use crate::seldom::Seldom;
use crate::stream::{canonical, shut_down};
use crate::tls::PortTls;

use connection::Origin;
use places::{Places, Stop};
use wire::Progress;

pub use body::{Body, Interrupted, Sink};
pub use hyper::http::request::Parts as RequestHead;
pub use passage::Passage;

/// An answer.
pub type Response = hyper::Response<Body>;

/// A whole request, with the two ends of the connection that it came on.
#[derive(Debug)]
pub struct Request {
    /// Method, address and headers; among its extensions an `Arc` of [`crate::tls::Shown`] if the client has shown a certificate.
    pub head: RequestHead,
    /// The body, at most `HttpLimits::body_bytes`.
    pub body: Bytes,
    /// Who asks. An IPv4 peer of an IPv6 socket appears as IPv4.
    pub peer: SocketAddr,
    /// The address of ours that was asked. IPv4 as for `peer`.
    pub local: SocketAddr,
    /// Whether it came through TLS.
    pub is_sealed: bool,
}

/// What answers the requests of a port.
pub trait Service: 'static {
    /// What the head of a request told.
    type Known;

    /// Looks at a request before its body is read: lets it pass, says where it is answered, or gives the answer that refuses it.
    fn admit(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<Self::Known>, Box<Response>>;

    /// The answer to a request that was let pass.
    fn answer(&self, known: Self::Known, request: Request) -> impl Future<Output = Response>;

    /// Takes a connection on which HTTP/2 is spoken. Who does not serves HTTP/1.1 alone, and it ends.
    fn take_over(&self, _connection: Http2) {}
}

/// A connection on which HTTP/2 is spoken, with what was read of it.
#[derive(Debug)]
pub struct Http2 {
    pub(crate) socket: OwnedFd,
    pub(crate) unread: Bytes,
}

/// A request that was let pass on its head alone.
#[derive(Debug)]
pub enum Admitted<K> {
    /// To be answered here.
    Here {
        /// What is known of it.
        known: K,
        /// Which places its answer may use.
        urgency: Urgency,
    },
    /// The server at the other end answers it, and goes on with its connection.
    There(Passage),
}

/// Which places of a port an answer may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// It has to be given however many others are asked for.
    Vital,
    /// It can be asked for again later.
    Ordinary,
}

/// The bounds of one HTTP port.
#[derive(Clone, Debug)]
pub struct HttpLimits {
    /// Connections at a time. For one more the longest waiting is closed; if all are at work it is answered 503.
    pub connections: usize,
    /// Connections of one address; for one more the longest waiting of them is closed.
    pub connections_per_address: usize,
    /// Ordinary requests that are answered at a time; one more is answered 503.
    pub ordinary: usize,
    /// The same of one address.
    pub ordinary_per_address: usize,
    /// Longest body; a longer one is answered 413.
    pub body_bytes: usize,
    /// Longest head; a longer one is answered 431.
    pub head_bytes: usize,
    /// How long a head may take, and a body again.
    pub receive: Duration,
    /// How long a connection may stay without a request.
    pub idle: Duration,
    /// How long a peer may make us wait until it has taken [`limits::HTTP_PROGRESS_BYTES_MIN`] of an answer.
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
            receive: limits::HTTP_RECEIVE_MAX,
            idle: limits::HTTP_IDLE_CLOSE,
            write_stall: limits::HTTP_WRITE_STALL_MAX,
        }
    }
}

impl HttpLimits {
    /// The usual ones, for a port that may have fewer connections than usual.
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

/// A bound port that does not answer yet; bind all ports before the first is served.
#[derive(Debug)]
pub struct HttpListener {
    socket: TcpListener,
    address: SocketAddr,
    tls: Option<PortTls>,
}

impl HttpListener {
    /// Takes the port. Unlike the Bolt ports it is not shared, so a port in use is an error here.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let backlog = i32::try_from(limits::HTTP_CONNECTIONS_MAX).unwrap_or(i32::MAX);
        let socket = bind_alone(address, backlog)?;
        // A bound that accepted sockets inherit: what the kernel takes for a peer that reads nothing is no progress.
        SockRef::from(&socket).set_send_buffer_size(limits::HTTP_SEND_BUFFER_BYTES)?;
        let address = socket.local_addr()?;
        Ok(Self {
            socket,
            address,
            tls: None,
        })
    }

    /// The same port, where clients may or must speak TLS.
    #[must_use]
    pub fn with_tls(self, tls: Option<PortTls>) -> Self {
        Self { tls, ..self }
    }

    /// Where it listens: the real port also when the system chose it.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

/// One HTTP port at work on the executor that started it. It works until it is stopped; a drop alone does not end it.
pub struct HttpServer {
    /// A second handle of each listening socket: shutting it down ends the pending accept, which must never be dropped.
    listeners: Vec<HttpListener>,
    shared: Rc<Shared>,
}

/// What the accept tasks and the owner of a server have in common.
struct Shared {
    places: Rc<Places>,
    /// How many tasks accept.
    accepting: Cell<usize>,
}

impl HttpServer {
    /// Begins to answer on this executor: every request goes through `service`. The listeners are addresses of one port and share
    /// its places.
    pub fn start(
        listeners: Vec<HttpListener>,
        limits: HttpLimits,
        service: impl Service,
    ) -> io::Result<Self> {
        let ports = listeners.iter().map(|listener| {
            let socket = runtime::TcpListener::from_std(listener.socket.try_clone()?)?;
            Ok((socket, listener.tls.clone()))
        });
        let ports: Vec<_> = ports.collect::<io::Result<_>>()?;
        let shared = Rc::new(Shared {
            places: Places::new(limits),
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

    /// Goes on with connections that another server gives away, and has `service` answer them. They take places of this server.
    pub fn take_in(&self, passage: Passage, service: impl Service) {
        let shared = Rc::clone(&self.shared);
        spawn(take_in_all(passage, shared, Rc::new(service)));
    }

    /// Where it listens.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.listeners.iter().map(HttpListener::local_addr)
    }

    /// Connections that are open.
    pub fn connections(&self) -> usize {
        self.shared.places.len()
    }

    /// Ends in order: no new connection, requests that were begun are answered within `patience`, idle connections are closed.
    /// Says how many connections were still open when the patience ended; those are cut.
    pub async fn stop(self, patience: Duration) -> usize {
        self.shared.places.stop(Stop::Orderly);
        // The kernel wakes a pending accept with an error; dropping it would lose a connection and its descriptor.
        for HttpListener {
            socket, address, ..
        } in &self.listeners
        {
            if let Err(error) = SockRef::from(socket).shutdown(std::net::Shutdown::Both) {
                tracing::warn!(target: "rollcall_io::http", %error, %address, "cannot shut the HTTP listener down");
            }
        }
        let deadline = Instant::now() + patience;
        while self.is_busy() && Instant::now() < deadline {
            sleep(Duration::from_millis(5)).await;
        }
        let cut = self.connections();
        self.shared.places.stop(Stop::AtOnce);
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
async fn accept_all<S: Service>(
    listener: runtime::TcpListener,
    tls: Option<PortTls>,
    shared: Rc<Shared>,
    service: Rc<S>,
) {
    let places = &shared.places;
    let refusals = Seldom::new(1, REFUSALS_TOLD_EVERY);
    let mut has_failed = false;
    while !places.is_stopping() {
        let stream = match listener.accept().await {
            Ok(stream) => stream,
            Err(_) if places.is_stopping() => break,
            Err(error) => {
                // Out of descriptors, as a rule: waiting a little beats spinning, and others may close meanwhile.
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!(target: "rollcall_io::http", %error, "cannot accept HTTP connections");
                }
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        has_failed = false;
        // Both fail only for a peer that has gone again.
        let (Ok(peer), Ok(local)) = (stream.peer_addr(), stream.local_addr()) else {
            continue;
        };
        let origin = Origin {
            peer: canonical(peer),
            local: canonical(local),
            tls: None,
            shown: None,
        };
        let progress = Rc::new(Progress::new());
        let Some(place) = places.take(origin.peer.ip(), &progress) else {
            if let Some(unsaid) = refusals.pass() {
                tracing::warn!(target: "rollcall_io::http", %peer, %local, unsaid, "HTTP connection refused: connection limit reached");
            }
            refuse(stream);
            continue;
        };
        spawn(connection::serve(
            stream,
            tls.clone(),
            place,
            progress,
            origin,
            Rc::clone(&service),
        ));
        // Whoever made room gives its place and descriptor back before the next is accepted.
        runtime::yield_to_io().await;
    }
    shared.accepting.set(shared.accepting.get() - 1);
}

/// Takes connections in for as long as this executor runs: those that come when the server has stopped end at once.
async fn take_in_all<S: Service>(passage: Passage, shared: Rc<Shared>, service: Rc<S>) {
    loop {
        for moving in passage.next().await {
            let progress = Rc::new(Progress::new());
            match shared.places.take(moving.peer(), &progress) {
                Some(place) => {
                    let service = Rc::clone(&service);
                    spawn(connection::resume(moving, place, progress, service));
                }
                None => moving.refuse(REFUSAL),
            }
        }
    }
}

const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const REFUSALS_TOLD_EVERY: Duration = Duration::from_secs(60);

const REFUSAL: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/json\r\ncontent-length: 62\r\n\
x-content-type-options: nosniff\r\nconnection: close\r\n\r\n\
{\"success\":false,\"message\":\"too many HTTP connections, retry\"}";

/// Says that the port is full, as far as the socket takes it at once, and closes.
fn refuse(stream: TcpStream) {
    // A fresh socket has room for this; if not, the close alone has to say it.
    let _ =
        SockRef::from(&stream).send_with_flags(REFUSAL, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL);
    shut_down(&stream, std::net::Shutdown::Both);
}

#[cfg(test)]
mod tests;
