//! Adapts a stream to hyper's I/O traits, and records when bytes move.
//!
//! hyper's own timers must be `Send`. These records let the connection's task detect a slow client
//! without them.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsFd, AsRawFd};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_io::{AsyncRead, AsyncWrite};
use futures_rustls::server::TlsStream;
use hyper::rt::{Read, ReadBufCursor, Write};
use rollcall_cluster::admission::connections::{Admission, AppPermit, ConnectionPermit};
use rollcall_cluster::limits;
use rustls::ServerConnection;

use super::buffers::ConnectionBuffers;
use super::capacity::RequestCounts;
use super::long_target::LongTarget;
use super::refusal::Cutoff;
use super::{ClientSocket, HttpLimits, Urgency, traffic};
use crate::runtime::TcpStream;
use crate::sockets::stream::shut_down;
use crate::sys;
use crate::tls::{PeerCertificate, PeerTrust, PortTls, TrustWatch};

/// The most bytes per read.
const READ_BYTES: usize = 8 << 10;

thread_local! {
    /// Shared, so that an idle connection holds no buffer of ours, and a read need not zero one.
    static READ_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// What a connection keeps when it moves to another server.
pub(super) struct ConnectionOrigin {
    pub(super) peer: SocketAddr,
    pub(super) kind: PeerKind,
    pub(super) local: SocketAddr,
    /// The port's TLS settings, if this connection uses TLS.
    pub(super) tls: Option<PortTls>,
    /// The client's certificate, if it presented one.
    pub(super) certificate: Option<Arc<PeerCertificate>>,
    /// Ends the connection when that certificate loses trust.
    pub(super) trust: Option<PeerTrust>,
    /// Counts the connection toward the configured limit of its address.
    pub(super) _admitted: Option<ConnectionPermit>,
}

impl ConnectionOrigin {
    pub(super) fn is_proxy(&self) -> bool {
        matches!(self.kind, PeerKind::Proxy(_))
    }
}

/// Whose address [`ConnectionOrigin::peer`] is.
pub(super) enum PeerKind {
    /// A client that has connected by itself.
    Client,
    /// A trusted proxy, whose requests may come from many clients.
    Proxy(Arc<Admission>),
    /// The client of a PROXY protocol header.
    Forwarded { _admitted: AppPermit },
}

/// The phase of a connection, which selects its timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HttpPhase {
    /// No byte has arrived.
    Opened,
    /// Between requests.
    Idle,
    /// Part of a head has arrived.
    Head,
    /// The head has arrived, but not the whole body.
    Body,
    /// The response is being produced and sent.
    Answering(Urgency),
    /// A deferred response is awaited or sent.
    Waiting,
    /// An endless response is being streamed.
    Streaming,
    /// The last response was sent, and the client may close.
    Finished,
}

/// The state that a connection's limits are checked against.
pub(super) struct HttpProgress {
    phase: Cell<HttpPhase>,
    since: Cell<Instant>,
    /// Since when a write has been blocked.
    stalled: Cell<Option<Instant>>,
    /// How long earlier writes were blocked for the bytes counted below.
    waited: Cell<Duration>,
    /// The bytes written since the client last reached the minimum progress.
    written_bytes: Cell<usize>,
    /// How long the current request has waited for this executor.
    pub(super) unread_for: Cell<Duration>,
    /// Whether the first line of the current head has ended.
    has_request_line: Cell<bool>,
    /// The limit that ends the connection.
    cutoff: Cell<Option<Cutoff>>,
    pub(super) requests: RefCell<RequestCounts>,
    pub(super) buffers: ConnectionBuffers,
}

impl HttpProgress {
    pub(super) fn new(requests: RequestCounts, buffers: ConnectionBuffers) -> Self {
        Self {
            phase: Cell::new(HttpPhase::Opened),
            since: Cell::new(Instant::now()),
            stalled: Cell::new(None),
            waited: Cell::default(),
            written_bytes: Cell::default(),
            unread_for: Cell::default(),
            has_request_line: Cell::default(),
            cutoff: Cell::default(),
            requests: requests.into(),
            buffers,
        }
    }

    pub(super) fn enter(&self, phase: HttpPhase) {
        let ordinary = HttpPhase::Answering(Urgency::Ordinary);
        match (self.phase.replace(phase) == ordinary, phase == ordinary) {
            (false, true) => self.requests.borrow().begin(),
            (true, false) => self.requests.borrow().end(),
            _ => {}
        }
        self.since.set(Instant::now());
    }

    /// Gives the current phase its full time again.
    pub(super) fn restart_timer(&self) {
        self.since.set(Instant::now());
    }

    /// Leaves a wait for this executor out of the client's timeouts.
    pub(super) fn excuse(&self, wait: Duration) {
        self.unread_for.update(|sum| sum + wait);
        self.since.update(|since| since + wait);
        self.stalled.update(|stalled| stalled.map(|since| since + wait));
    }

    /// Whether the last response is sent, and no byte of the next request has been read.
    pub(super) fn is_idle(&self) -> bool {
        self.phase() == HttpPhase::Idle && self.stalled.get().is_none()
    }

    /// Starts handling a request. Returns false if too many of its kind are in progress.
    pub(super) fn begin_request(&self, urgency: Urgency, limits: &HttpLimits) -> bool {
        let has_room = urgency == Urgency::Vital || self.requests.borrow().has_room(limits);
        if has_room {
            self.enter(HttpPhase::Answering(urgency));
        }
        has_room
    }

    /// Frees the buffers. The connection ends when its task runs next.
    pub(super) fn cut_off(&self, cutoff: Cutoff) {
        self.cutoff.set(self.cutoff.get().or(Some(cutoff)));
        self.buffers.take_request();
        self.buffers.release_response();
    }

    pub(super) fn cutoff(&self) -> Option<Cutoff> {
        self.cutoff.get()
    }

    /// Counts the bytes of a head. hyper answers 431 whichever part of a head is too long, so a long
    /// target is detected here.
    fn on_read(&self, bytes: &[u8], head_bytes_max: usize) {
        if !bytes.is_empty() && matches!(self.phase(), HttpPhase::Opened | HttpPhase::Idle) {
            self.enter(HttpPhase::Head);
            self.has_request_line.set(false);
        }
        if self.phase() != HttpPhase::Head {
            return;
        }
        if !self.has_request_line.get() {
            let room = head_bytes_max.saturating_sub(self.buffers.unfinished_bytes());
            let has_ended = bytes[..room.min(bytes.len())].contains(&b'\n');
            self.has_request_line.set(has_ended);
            if !has_ended && bytes.len() >= room {
                return self.cut_off(Cutoff::LongTarget);
            }
        }
        self.buffers.add_unfinished(bytes.len());
    }

    pub(super) fn phase(&self) -> HttpPhase {
        self.phase.get()
    }

    /// When the phase began, or response bytes were last written.
    pub(super) fn since(&self) -> Instant {
        self.since.get()
    }

    /// Since when a write has been blocked, if one is.
    pub(super) fn stalled_since(&self) -> Option<Instant> {
        self.stalled.get()
    }

    /// How long writes have been blocked since the client last reached the minimum progress.
    pub(super) fn waited(&self, now: Instant) -> Duration {
        let waiting = self.stalled.get().map(|since| now.duration_since(since));
        self.waited.get() + waiting.unwrap_or_default()
    }

    fn on_blocked(&self) {
        if self.stalled.get().is_none() {
            self.stalled.set(Some(Instant::now()));
        }
    }

    /// Records a write. The blocked time resets only after many bytes, so a client cannot stay
    /// alive by reading a trickle.
    fn on_written(&self, bytes: usize) {
        traffic::count_sent(bytes);
        let now = Instant::now();
        self.waited.set(self.waited(now));
        self.written_bytes.set(self.written_bytes.get() + bytes);
        if self.written_bytes.get() >= limits::HTTP_PROGRESS_BYTES_MIN {
            self.waited.set(Duration::ZERO);
            self.written_bytes.set(0);
        }
        self.stalled.set(None);
        // A connection that is sending a response is not idle.
        self.since.set(now);
    }
}

/// A connection's byte stream.
pub(super) enum HttpStream {
    /// Plaintext.
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl HttpStream {
    /// The underlying socket.
    pub(super) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }

    /// Closes this descriptor of the socket, and returns the TLS session if there is one.
    pub(super) fn into_tls_session(self) -> Option<Box<ServerConnection>> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(stream) => Some(Box::new(stream.into_inner().1)),
        }
    }
}

impl AsyncRead for HttpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, into),
            Self::Tls(stream) => Pin::new(stream).poll_read(context, into),
        }
    }
}

impl AsyncWrite for HttpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(context),
            Self::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    /// Closes the write side.
    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => {
                shut_down(stream, Shutdown::Write);
                Poll::Ready(Ok(()))
            }
            Self::Tls(stream) => Pin::new(stream).poll_close(context),
        }
    }
}

/// The stream as hyper uses it. It is shared with the connection's task, which closes it.
#[derive(Clone)]
pub(super) struct HttpTransport {
    pub(super) stream: Rc<RefCell<HttpStream>>,
    /// Bytes that another server already read from it.
    pub(super) unread: Rc<RefCell<Bytes>>,
    pub(super) progress: Rc<HttpProgress>,
    pub(super) head_bytes_max: usize,
    pub(super) long_target: Option<Rc<LongTarget>>,
}

impl HttpTransport {
    /// Removes the end of a long target from `bytes`, and returns the length of the rest.
    fn divert(&self, bytes: &mut [u8]) -> usize {
        let Some(target) = &self.long_target else {
            return bytes.len();
        };
        if matches!(self.progress.phase(), HttpPhase::Opened | HttpPhase::Idle) {
            target.begin();
        }
        let rest = target.divert(bytes, &self.progress.buffers);
        match rest {
            None => self.progress.cut_off(Cutoff::LongTarget),
            // The limit for other request lines no longer applies.
            Some(rest) if rest < bytes.len() => self.progress.has_request_line.set(true),
            Some(_) => {}
        }
        rest.unwrap_or_default()
    }

    /// Whether the client has closed the connection while its request waited for a stalled or busy server.
    pub(super) fn is_abandoned(&self) -> bool {
        is_abandoned(self.stream.borrow().socket())
    }

    pub(super) fn client_socket(&self, is_tls: bool) -> ClientSocket {
        ClientSocket::new(self.stream.borrow().socket().as_fd(), is_tls)
    }

    /// Closes the socket if the client's certificate has lost trust. Returns the cutoff once no request is
    /// being carried out, so that no change stops halfway.
    #[inline]
    pub(super) fn check_trust(
        &self,
        watch: &mut TrustWatch<'_>,
        context: &Context<'_>,
    ) -> Option<Cutoff> {
        watch.poll(context).is_ready().then(|| self.close_distrusted())?
    }

    #[cold]
    fn close_distrusted(&self) -> Option<Cutoff> {
        shut_down(self.stream.borrow().socket(), Shutdown::Both);
        (!matches!(self.progress.phase(), HttpPhase::Answering(_))).then_some(Cutoff::Certificate)
    }

    /// Whether all output so far has reached the kernel.
    pub(super) fn is_flushed(&self, context: &mut Context<'_>) -> bool {
        let flushed = Pin::new(&mut *self.stream.borrow_mut()).poll_flush(context);
        self.progress.stalled_since().is_none() && flushed.is_ready()
    }

    /// Sends a short last response, as far as that needs no wait.
    pub(super) async fn write_if_ready(&self, bytes: &[u8]) {
        poll_fn(|context| {
            let mut stream = self.stream.borrow_mut();
            // If this fails, the client just sees the close.
            let _ = Pin::new(&mut *stream).poll_write(context, bytes);
            let _ = Pin::new(&mut *stream).poll_close(context);
            Poll::Ready(())
        })
        .await;
    }

    /// Reads the next bytes into `scratch`, starting with `unread`.
    pub(super) fn poll_next(
        &self,
        context: &mut Context<'_>,
        scratch: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut unread = self.unread.borrow_mut();
        if unread.is_empty() {
            return Pin::new(&mut *self.stream.borrow_mut()).poll_read(context, scratch);
        }
        let len = unread.len().min(scratch.len());
        let piece = unread.split_to(len);
        if unread.is_empty() {
            // An empty slice would keep the whole buffer alive.
            *unread = Bytes::new();
        }
        scratch[..piece.len()].copy_from_slice(&piece);
        Poll::Ready(Ok(piece.len()))
    }
}

/// Whether a client has given up. One that has just closed its write side still awaits its response.
pub(super) fn is_abandoned(socket: &TcpStream) -> bool {
    let closed = sys::closed_peer(socket.as_fd().as_raw_fd());
    closed.is_some_and(|it| it.silence >= limits::STALL_THRESHOLD)
}

impl Read for HttpTransport {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut into: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        READ_BUFFER.with_borrow_mut(|scratch| {
            let room = into.remaining().min(READ_BYTES);
            let received = ready!(self.poll_next(context, &mut scratch[..room]))?;
            traffic::count_received(received);
            let read = self.divert(&mut scratch[..received]);
            self.progress.on_read(&scratch[..read], self.head_bytes_max);
            if self.progress.cutoff().is_some() {
                // The connection's task sees the cutoff when hyper returns.
                return Poll::Pending;
            }
            if read == 0 && received > 0 {
                // hyper would take an empty read for the end of the stream.
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            into.put_slice(&scratch[..read]);
            Poll::Ready(Ok(()))
        })
    }
}

impl Write for HttpTransport {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut stream = self.stream.borrow_mut();
        let written = Pin::new(&mut *stream).poll_write(context, bytes);
        match &written {
            Poll::Pending => self.progress.on_blocked(),
            Poll::Ready(Ok(bytes)) => self.progress.on_written(*bytes),
            Poll::Ready(Err(_)) => self.progress.on_written(0),
        }
        written
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.borrow_mut()).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.borrow_mut()).poll_close(context)
    }
}
