//! A non-blocking descriptor whose readiness the reactor reports.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use super::reactor::{Reactor, SharedReactor, Sleep};
use crate::sys;

/// io_uring ends every poll at once after the peer has closed its side. A blocked write then retries at this interval.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy)]
pub(super) enum Direction {
    Read,
    Write,
}

#[derive(Clone, Copy)]
enum Readiness {
    /// The next operation is tried at once.
    Likely,
    /// It waits for a poll.
    Unlikely,
    /// The poll with this key is in the kernel.
    Polled(usize),
}

/// One task at a time may wait in each direction.
pub(crate) struct Source<T> {
    pub(super) inner: T,
    reactor: SharedReactor,
    readiness: [Cell<Readiness>; 2],
    write_pause: RefCell<Option<Sleep>>,
}

impl<T: AsFd> Source<T> {
    pub(super) fn new(inner: T) -> io::Result<Self> {
        sys::set_nonblocking(inner.as_fd())?;
        Ok(Self {
            inner,
            reactor: Reactor::current(),
            readiness: [Readiness::Likely; 2].map(Cell::new),
            write_pause: RefCell::default(),
        })
    }

    /// Saves the system call that would fail. A poll also reports what is ready already.
    pub(super) fn expect_blocking(&self, direction: Direction) {
        let readiness = &self.readiness[direction as usize];
        if let Readiness::Likely = readiness.get() {
            readiness.set(Readiness::Unlikely);
        }
    }

    /// Repeats an operation until it does not block.
    pub(super) fn poll<R>(
        &self,
        direction: Direction,
        context: &Context<'_>,
        mut operation: impl FnMut(&T) -> io::Result<R>,
    ) -> Poll<io::Result<R>> {
        let readiness = &self.readiness[direction as usize];
        let (is_write, mut has_polled) = (matches!(direction, Direction::Write), false);
        loop {
            if is_write {
                let mut pause = self.write_pause.borrow_mut();
                if let Some(sleep) = &mut *pause {
                    ready!(sleep.poll(context));
                    *pause = None;
                }
            }
            match readiness.get() {
                Readiness::Likely => match operation(&self.inner) {
                    Err(error)
                        if error.kind() == ErrorKind::WouldBlock && is_write && has_polled =>
                    {
                        self.write_pause.replace(Some(Sleep::new(WRITE_RETRY_INTERVAL)));
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {
                        readiness.set(Readiness::Unlikely)
                    }
                    result => return Poll::Ready(result),
                },
                Readiness::Unlikely => {
                    let fd = self.inner.as_fd().as_raw_fd();
                    let events = [libc::POLLIN, libc::POLLOUT][direction as usize];
                    let key = self.reactor.borrow_mut().begin_poll(fd, events, context.waker());
                    readiness.set(Readiness::Polled(key));
                    return Poll::Pending;
                }
                Readiness::Polled(key) => {
                    ready!(self.reactor.borrow_mut().check_poll(key, context.waker()));
                    readiness.set(Readiness::Likely);
                    has_polled = true;
                }
            }
        }
    }

    pub(super) async fn when<R>(
        &self,
        direction: Direction,
        mut operation: impl FnMut(&T) -> io::Result<R>,
    ) -> io::Result<R> {
        poll_fn(|context| self.poll(direction, context, &mut operation)).await
    }
}

impl<T> Drop for Source<T> {
    fn drop(&mut self) {
        for readiness in &self.readiness {
            if let Readiness::Polled(key) = readiness.get() {
                self.reactor.borrow_mut().cancel_poll(key);
            }
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for Source<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}
