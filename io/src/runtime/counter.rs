//! Waiting for a kernel counter: an eventfd or a timerfd.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::AsFd;
use std::time::Duration;

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::source::{Direction, Source};
use super::{RuntimeBackend, Timer};
use crate::sys;

/// A counter that tasks of the current executor can wait for.
pub(crate) enum Readable {
    IoUring(Source<File>),
    Epoll(AsyncFd<File>),
}

impl Readable {
    /// Takes over a counter. No other executor may read it.
    pub(crate) fn new(counter: File) -> io::Result<Self> {
        match RuntimeBackend::current() {
            RuntimeBackend::IoUring(_) => Source::new(counter).map(Self::IoUring),
            RuntimeBackend::Epoll => {
                sys::set_nonblocking(counter.as_fd())?;
                watch(counter).map(Self::Epoll)
            }
        }
    }

    /// Waits until the counter is not zero, and resets it. The reactor runs at least once meanwhile.
    pub(crate) async fn next(&self) {
        let read = match self {
            Self::IoUring(file) => {
                file.expect_blocking(Direction::Read);
                file.when(Direction::Read, |mut it| it.read(&mut [0; 8])).await.map(drop)
            }
            Self::Epoll(file) => read_when_ready(file).await,
        };
        if let Err(error) = read {
            // No cause is known. The pause prevents a busy loop.
            tracing::warn!(target: "rollcall_io::runtime::counter", %error, "cannot read a wake-up descriptor");
            Timer::new(Duration::from_millis(100)).await;
        }
    }
}

/// Has the epoll reactor report when a descriptor is readable.
#[expect(unsafe_code, reason = "tokio cannot check who owns the descriptor")]
pub(super) fn watch(file: File) -> io::Result<AsyncFd<File>> {
    // SAFETY: a `File` keeps its one descriptor open, and no caller takes it out of the `AsyncFd` or replaces it.
    Ok(unsafe { AsyncFd::register_with_interest(file, Interest::READABLE) }?)
}

async fn read_when_ready(file: &AsyncFd<File>) -> io::Result<()> {
    loop {
        // One read empties the counter, so readiness is over whatever the read returns.
        file.readable().await?.clear_ready();
        match file.get_ref().read(&mut [0; 8]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            read => return read.map(drop),
        }
    }
}
