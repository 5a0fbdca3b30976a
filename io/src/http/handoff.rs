//! Hands a connection to the server on another executor that handles its next request.
//!
//! ```text
//! request ──► which server has the path? ──► this one: handled here
//!                    └─► the other: it gets the socket, the TLS state and the request, and keeps them
//! ```
//!
//! One port can thus serve the paths of both servers, and neither proxies for the other. The other
//! side may have a server on every core. They take turns, and a connection that a stalled core does
//! not take is offered to the next.

use std::fmt;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONTENT_LENGTH, EXPECT, HeaderName, TRANSFER_ENCODING};
use rollcall_cluster::limits;
use rustls::ServerConnection;

use super::transport::{ConnectionOrigin, HttpStream};
use super::{HttpRefusal, RequestHead};
use crate::executor::Mailbox;
use crate::executor::rt::sleep;
use crate::runtime;
use crate::sockets::stream::duplicate_socket;

/// One end of a handoff channel. Clones refer to the same end, and one server receives from it.
#[derive(Clone, Debug)]
pub struct HandoffChannel {
    incoming: Mailbox<Offer>,
    /// The ends that this one sends to.
    outgoing: Arc<[Mailbox<Offer>]>,
    /// Selects the end that gets the next connection.
    turn: Arc<AtomicUsize>,
}

impl HandoffChannel {
    /// Creates one end, and `count` ends opposite it.
    pub fn new(count: usize) -> io::Result<(Self, Vec<Self>)> {
        let mailbox = || Mailbox::new(limits::HTTP_HANDOFFS_MAX);
        let end = |incoming, outgoing| Self { incoming, outgoing, turn: Arc::default() };
        let single = mailbox()?;
        let several: Arc<[_]> = (0..count).map(|_| mailbox()).collect::<io::Result<_>>()?;
        let opposite = several
            .iter()
            .cloned()
            .map(|incoming| end(incoming, Arc::from([single.clone()])))
            .collect();
        Ok((end(single, several), opposite))
    }

    /// Offers a connection to one end after another. Returns it if none has taken it in time.
    async fn send(&self, connection: TransferredConnection) -> Option<TransferredConnection> {
        let offer = Offer(Arc::new(Mutex::new(Some(Box::new(connection)))));
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % self.outgoing.len().max(1);
        let (before, after) = self.outgoing.split_at(first);
        let mut untried = after.iter().chain(before);
        let mut is_queued = false;
        for _ in 0..limits::HTTP_HANDOFF_ATTEMPTS {
            is_queued |= untried.any(|mailbox| mailbox.put(offer.clone()).is_ok());
            if !is_queued {
                break;
            }
            sleep(limits::HTTP_HANDOFF_INTERVAL).await;
            if offer.is_taken() {
                break;
            }
        }
        offer.take()
    }

    /// Waits for offers, and takes those that no other end has taken.
    pub(super) async fn next(&self) -> impl Iterator<Item = TransferredConnection> {
        let offers = self.incoming.next().await;
        offers.into_iter().filter_map(|offer| offer.take())
    }
}

/// A connection that belongs to the server that takes it first.
#[derive(Clone)]
struct Offer(Arc<Mutex<Option<Box<TransferredConnection>>>>);

impl Offer {
    fn take(&self) -> Option<TransferredConnection> {
        self.lock().take().map(|connection| *connection)
    }

    fn is_taken(&self) -> bool {
        self.lock().is_none()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Box<TransferredConnection>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request for another server, serialized for that server to parse.
pub(super) struct Handoff {
    channel: HandoffChannel,
    unread: Vec<u8>,
    /// The body, if this server has not read it.
    body: Option<Incoming>,
}

impl Handoff {
    /// For a request whose body, if any, has a declared length and is unread.
    pub(super) fn before_body(channel: HandoffChannel, head: &RequestHead, body: Incoming) -> Self {
        let mut handoff = Self::begin(channel, head, &[]);
        handoff.append(b"\r\n");
        handoff.body = Some(body);
        handoff
    }

    /// For a request whose body is complete. Its framing headers are replaced.
    pub(super) fn after_body(channel: HandoffChannel, head: &RequestHead, body: &[u8]) -> Self {
        let mut handoff = Self::begin(channel, head, &[CONTENT_LENGTH, TRANSFER_ENCODING, EXPECT]);
        handoff.append(format!("content-length: {}\r\n\r\n", body.len()).as_bytes());
        handoff.append(body);
        handoff
    }

    fn begin(channel: HandoffChannel, head: &RequestHead, omitted: &[HeaderName]) -> Self {
        let first = format!("{} {} {:?}\r\n", head.method, head.uri, head.version);
        let mut unread = first.into_bytes();
        for (name, value) in &head.headers {
            if !omitted.contains(name) {
                let parts: [&[u8]; 4] = [name.as_ref(), b": ", value.as_bytes(), b"\r\n"];
                parts.iter().for_each(|it| unread.extend_from_slice(it));
            }
        }
        Self { channel, unread, body: None }
    }

    /// Appends the start of the body, which hyper decodes without being asked. Call this after the
    /// last poll of hyper's connection.
    pub(super) fn append_decoded_body(&mut self) {
        let Some(mut body) = self.body.take() else {
            return;
        };
        let mut context = Context::from_waker(Waker::noop());
        while let Poll::Ready(Some(Ok(frame))) = Pin::new(&mut body).poll_frame(&mut context) {
            self.append(&frame.into_data().unwrap_or_default());
        }
    }

    /// Appends bytes that this server has read from the connection.
    pub(super) fn append(&mut self, bytes: &[u8]) {
        self.unread.extend_from_slice(bytes);
    }

    /// Hands the connection over, or refuses its request if no server takes it.
    pub(super) async fn send(
        self: Box<Self>,
        stream: HttpStream,
        origin: ConnectionOrigin,
    ) -> Result<(), HttpRefusal> {
        let socket = duplicate_socket(stream.socket())
            .map_err(|_| HttpRefusal::busy("too many open files"))?;
        let tls_session = stream.into_tls_session();
        let transferred = TransferredConnection {
            socket: socket.into(),
            tls_session,
            unread: self.unread.into(),
            origin,
        };
        let Some(untaken) = self.channel.send(transferred).await else {
            return Ok(());
        };
        let refusal = HttpRefusal::busy("this node is too busy to take the request, retry");
        untaken.refuse(&refusal);
        Err(refusal)
    }
}

/// A connection in transit between executors.
pub(super) struct TransferredConnection {
    socket: TcpStream,
    /// The TLS session, if there is one.
    tls_session: Option<Box<ServerConnection>>,
    unread: Bytes,
    pub(super) origin: ConnectionOrigin,
}

impl TransferredConnection {
    pub(super) fn peer(&self) -> SocketAddr {
        self.origin.peer
    }

    /// Registers the connection with this executor.
    pub(super) async fn attach(self) -> io::Result<(HttpStream, Bytes, ConnectionOrigin)> {
        let Self { socket, tls_session, unread, origin } = self;
        let socket = runtime::TcpStream::from_std(socket)?;
        let stream = match (tls_session, &origin.tls) {
            (Some(tls_session), Some(tls)) => {
                // Replace the new TLS session with the established one before it sends anything.
                let accepted =
                    tls.acceptor().accept_with(socket, |session| *session = *tls_session);
                HttpStream::Tls(Box::new(accepted.await?))
            }
            _ => HttpStream::Plain(socket),
        };
        Ok((stream, unread, origin))
    }

    /// Sends a refusal without blocking. If that fails, the client just sees the close.
    pub(super) fn refuse(mut self, refusal: &HttpRefusal) {
        let response = refusal.serialize();
        if self.socket.set_nonblocking(true).is_err() {
            return;
        }
        let _ = match &mut self.tls_session {
            None => self.socket.write(&response),
            Some(session) => {
                let queued = session.writer().write(&response);
                queued.and_then(|_| session.write_tls(&mut self.socket))
            }
        };
    }
}

impl fmt::Debug for TransferredConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Moving").field("peer", &self.origin.peer).finish_non_exhaustive()
    }
}
