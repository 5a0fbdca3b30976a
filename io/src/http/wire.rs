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
use super::places::Tally;
use crate::runtime::TcpStream;
use crate::stream::shut_down;

/// The most bytes per read.
const READ_BYTES: usize = 8 << 10;

/// The phase of a connection, which selects its timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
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
    Telling,
    /// The last response was sent, and the client may close.
    Over,
}

/// The state that a connection's timeouts are checked against.
pub(super) struct Progress {
    phase: Cell<Phase>,
    since: Cell<Instant>,
    /// Since when a write has been blocked.
    stalled: Cell<Option<Instant>>,
    /// How long earlier writes were blocked for the bytes counted below.
    waited: Cell<Duration>,
    /// The bytes written since the client last reached the minimum progress.
    taken: Cell<usize>,
    /// The counts of ordinary requests for the port and for the address.
    tallies: OnceCell<[Rc<Tally>; 2]>,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self {
            phase: Cell::new(Phase::Opened),
            since: Cell::new(Instant::now()),
            stalled: Cell::new(None),
            waited: Cell::default(),
            taken: Cell::default(),
            tallies: OnceCell::new(),
        }
    }

    /// Counts this connection's ordinary requests in the given counters.
    pub(super) fn count_in(&self, tallies: [Rc<Tally>; 2]) {
        // A connection has one permit, so this is set once.
        let _ = self.tallies.set(tallies);
    }

    pub(super) fn enter(&self, phase: Phase) {
        let ordinary = Phase::Answering(Urgency::Ordinary);
        let former = self.phase.replace(phase);
        for tally in self.tallies.get().into_iter().flatten() {
            match (former == ordinary, phase == ordinary) {
                (false, true) => tally.begin(),
                (true, false) => tally.end(),
                _ => {}
            }
        }
        self.since.set(Instant::now());
    }

    pub(super) fn phase(&self) -> Phase {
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

    fn wait(&self) {
        if self.stalled.get().is_none() {
            self.stalled.set(Some(Instant::now()));
        }
    }

    /// Records a write. The blocked time resets only after many bytes, so a client cannot stay
    /// alive by reading a trickle.
    fn take(&self, bytes: usize) {
        let now = Instant::now();
        self.waited.set(self.waited(now));
        self.taken.set(self.taken.get() + bytes);
        if self.taken.get() >= limits::HTTP_PROGRESS_BYTES_MIN {
            self.waited.set(Duration::ZERO);
            self.taken.set(0);
        }
        self.stalled.set(None);
        // A connection that is sending a response is not idle.
        self.since.set(now);
    }
}

/// A connection's byte stream.
pub(super) enum Stream {
    /// Plaintext.
    Plain(TcpStream),
    /// TLS.
    Tls(Box<TlsStream<TcpStream>>),
}

impl Stream {
    /// The underlying socket.
    pub(super) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }
}

impl AsyncRead for Stream {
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

impl AsyncWrite for Stream {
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
pub(super) struct Wire {
    pub(super) stream: Rc<RefCell<Stream>>,
    /// Bytes that another server already read from it.
    pub(super) unread: Rc<RefCell<Bytes>>,
    pub(super) progress: Rc<Progress>,
}

impl Wire {
    /// Whether all output so far has reached the kernel.
    pub(super) fn owes_nothing(&self, context: &mut Context<'_>) -> bool {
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

impl Read for Wire {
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
        if read > 0 && matches!(self.progress.phase(), Phase::Opened | Phase::Idle) {
            self.progress.enter(Phase::Head);
        }
        Poll::Ready(Ok(()))
    }
}

impl Write for Wire {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut stream = self.stream.borrow_mut();
        let written = Pin::new(&mut *stream).poll_write(context, bytes);
        match &written {
            Poll::Pending => self.progress.wait(),
            Poll::Ready(Ok(bytes)) => self.progress.take(*bytes),
            Poll::Ready(Err(_)) => self.progress.take(0),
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
