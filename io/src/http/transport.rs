//! Adapts a stream to hyper's I/O traits, and records when bytes move.
//!
//! hyper's own timers must be `Send`. These records let the connection's task detect a slow client
//! without them.

use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::net::Shutdown;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_io::{AsyncRead, AsyncWrite};
use futures_rustls::server::TlsStream;
use hyper::rt::{Read, ReadBufCursor, Write};
use rollcall_core::limits;

use super::Urgency;
use super::permits::ConnectionCounts;
use crate::runtime::TcpStream;
use crate::stream::shut_down;

/// The most bytes per read.
const READ_BYTES: usize = 8 << 10;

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
    /// An endless response is being streamed.
    Streaming,
    /// The last response was sent, and the client may close.
    Finished,
}

/// The state that a connection's timeouts are checked against.
pub(super) struct HttpProgress {
    phase: Cell<HttpPhase>,
    since: Cell<Instant>,
    /// Since when a write has been blocked.
    stalled: Cell<Option<Instant>>,
    /// How long earlier writes were blocked for the bytes counted below.
    waited: Cell<Duration>,
    /// The bytes written since the client last reached the minimum progress.
    written_bytes: Cell<usize>,
    /// The counts of ordinary requests for the port and for the address.
    counters: OnceCell<[Rc<ConnectionCounts>; 2]>,
}

impl HttpProgress {
    pub(super) fn new() -> Self {
        Self {
            phase: Cell::new(HttpPhase::Opened),
            since: Cell::new(Instant::now()),
            stalled: Cell::new(None),
            waited: Cell::default(),
            written_bytes: Cell::default(),
            counters: OnceCell::new(),
        }
    }

    /// Counts this connection's ordinary requests in the given counters.
    pub(super) fn count_in(&self, counters: [Rc<ConnectionCounts>; 2]) {
        // A connection has one permit, so this is set once.
        let _ = self.counters.set(counters);
    }

    pub(super) fn enter(&self, phase: HttpPhase) {
        let ordinary = HttpPhase::Answering(Urgency::Ordinary);
        let previous = self.phase.replace(phase);
        for counts in self.counters.get().into_iter().flatten() {
            match (previous == ordinary, phase == ordinary) {
                (false, true) => counts.begin(),
                (true, false) => counts.end(),
                _ => {}
            }
        }
        self.since.set(Instant::now());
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
    /// TLS.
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
}

impl HttpTransport {
    /// Whether all output so far has reached the kernel.
    pub(super) fn is_flushed(&self, context: &mut Context<'_>) -> bool {
        let flushed = Pin::new(&mut *self.stream.borrow_mut()).poll_flush(context);
        self.progress.stalled_since().is_none() && flushed.is_ready()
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
        scratch[..piece.len()].copy_from_slice(&piece);
        Poll::Ready(Ok(piece.len()))
    }
}

impl Read for HttpTransport {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut into: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        // On the stack, so that an idle connection holds no buffer of ours.
        let mut scratch = [0; READ_BYTES];
        let room = into.remaining().min(READ_BYTES);
        let read = ready!(self.poll_next(context, &mut scratch[..room]))?;
        into.put_slice(&scratch[..read]);
        if read > 0 && matches!(self.progress.phase(), HttpPhase::Opened | HttpPhase::Idle) {
            self.progress.enter(HttpPhase::Head);
        }
        Poll::Ready(Ok(()))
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
