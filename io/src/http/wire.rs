//! A stream as hyper wants to read and write it, noting when bytes moved.
//!
//! hyper's own timers must be `Send`; the notes kept here let the connection's task see a slow peer without them.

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

/// Bytes taken from a socket at once.
const READ_BYTES: usize = 8 << 10;

/// Where a connection stands, as far as its patience goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// No byte has come.
    Opened,
    /// Between requests.
    Idle,
    /// A head was begun.
    Head,
    /// The head is there, the body is not.
    Body,
    /// Our turn: the answer is being made and sent.
    Answering(Urgency),
    /// An answer that has no end: the peer hears what there is when there is something.
    Telling,
    /// All was said; the peer may hang up.
    Over,
}

/// What the watcher of a connection needs to know about it.
pub(super) struct Progress {
    phase: Cell<Phase>,
    since: Cell<Instant>,
    /// Since when a write waits for the peer.
    stalled: Cell<Option<Instant>>,
    /// How long writes have waited before that for the bytes in `taken`.
    waited: Cell<Duration>,
    /// Bytes that the peer took since it last made good progress.
    taken: Cell<usize>,
    /// Where answers to ordinary requests are counted.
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

    /// Its answers are counted there.
    pub(super) fn count_in(&self, tallies: [Rc<Tally>; 2]) {
        // A connection has one place.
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

    /// When the phase began, or a byte of an answer was last taken.
    pub(super) fn since(&self) -> Instant {
        self.since.get()
    }

    /// Since when a write waits for the peer, if one does.
    pub(super) fn stalled_since(&self) -> Option<Instant> {
        self.stalled.get()
    }

    /// How long the peer has made us wait since it last made good progress.
    pub(super) fn waited(&self, now: Instant) -> Duration {
        let waiting = self.stalled.get().map(|since| now.duration_since(since));
        self.waited.get() + waiting.unwrap_or_default()
    }

    fn wait(&self) {
        if self.stalled.get().is_none() {
            self.stalled.set(Some(Instant::now()));
        }
    }

    /// A peer that takes a byte now and then makes no good progress: what it made us wait is forgiven for many bytes only.
    fn take(&self, bytes: usize) {
        let now = Instant::now();
        self.waited.set(self.waited(now));
        self.taken.set(self.taken.get() + bytes);
        if self.taken.get() >= limits::HTTP_PROGRESS_BYTES_MIN {
            self.waited.set(Duration::ZERO);
            self.taken.set(0);
        }
        self.stalled.set(None);
        // An answer on its way keeps its connection from being idle.
        self.since.set(now);
    }
}

/// The bytes of a connection.
pub(super) enum Stream {
    /// As the kernel has them.
    Plain(TcpStream),
    /// Behind TLS.
    Tls(Box<TlsStream<TcpStream>>),
}

impl Stream {
    /// What the kernel knows of it.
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

    /// Says that nothing follows.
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

/// The stream, shared with the connection's task, which ends it.
#[derive(Clone)]
pub(super) struct Wire {
    pub(super) stream: Rc<RefCell<Stream>>,
    /// What was read of it elsewhere.
    pub(super) unread: Rc<RefCell<Bytes>>,
    pub(super) progress: Rc<Progress>,
}

impl Wire {
    /// Whether the kernel has all that was said so far.
    pub(super) fn owes_nothing(&self, context: &mut Context<'_>) -> bool {
        let flushed = Pin::new(&mut *self.stream.borrow_mut()).poll_flush(context);
        self.progress.stalled_since().is_none() && flushed.is_ready()
    }

    /// Moves into `scratch` what comes next.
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
