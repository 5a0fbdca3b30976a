//! Tasks and timers of the current executor.

use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use super::reactor::Sleep;
use super::{RuntimeBackend, driver};

/// The result of a task, or `None` if its executor stopped first. The task keeps running when the handle is dropped.
pub(crate) enum TaskHandle<T> {
    IoUring(glommio::task::JoinHandle<T>),
    Epoll(tokio::task::JoinHandle<T>),
}

impl<T> Future for TaskHandle<T> {
    type Output = Option<T>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        match self.get_mut() {
            Self::IoUring(task) => Pin::new(task).poll(context),
            Self::Epoll(task) => Pin::new(task).poll(context).map(Result::ok),
        }
    }
}

/// Schedules a task. It never starts inside the caller's stack, as it would with glommio's `spawn_local`, so the caller may hold borrows.
///
/// The task code of both runtimes is compiled for each `T`, so generic callers pass a boxed `dyn Future`.
pub(crate) fn spawn<T: Future + 'static>(future: T) -> TaskHandle<T::Output> {
    match RuntimeBackend::current() {
        RuntimeBackend::IoUring(_) => TaskHandle::IoUring(driver::spawn(future)),
        RuntimeBackend::Epoll => TaskHandle::Epoll(tokio::task::spawn_local(future)),
    }
}

/// Runs `work` on the executor's thread for blocking work. A panic there is the result.
pub(crate) async fn spawn_blocking<R: Send + 'static>(
    work: impl FnOnce() -> R + Send + 'static,
) -> thread::Result<R> {
    let work = move || catch_unwind(AssertUnwindSafe(work));
    match RuntimeBackend::current() {
        RuntimeBackend::IoUring(_) => {
            let (sender, result) = futures_channel::oneshot::channel();
            driver::submit_blocking(Box::new(move || drop(sender.send(work())))).await;
            result.await.unwrap_or_else(|cancelled| Err(Box::new(cancelled)))
        }
        RuntimeBackend::Epoll => {
            let ended = tokio::task::spawn_blocking(work).await;
            ended.unwrap_or_else(|cancelled| Err(Box::new(cancelled)))
        }
    }
}

/// Lets the tasks run that are ready, without a system call.
pub(crate) async fn yield_now() {
    // tokio's own `yield_now` calls `epoll_wait` each time.
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Lets the other tasks run, and the reactor look for I/O.
pub(crate) async fn yield_to_io() {
    match RuntimeBackend::current() {
        RuntimeBackend::IoUring(_) => yield_now().await,
        RuntimeBackend::Epoll => tokio::task::yield_now().await,
    }
}

/// A future that is ready after a duration, never before.
pub(crate) enum Timer {
    IoUring(Sleep),
    Epoll(Pin<Box<tokio::time::Sleep>>),
}

impl Timer {
    /// Longer durations are cut to this one, so that no deadline overflows.
    pub(super) const DURATION_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

    pub(crate) fn new(duration: Duration) -> Self {
        let duration = duration.min(Self::DURATION_MAX);
        match RuntimeBackend::current() {
            RuntimeBackend::IoUring(_) => Self::IoUring(Sleep::new(duration)),
            RuntimeBackend::Epoll => Self::Epoll(Box::pin(tokio::time::sleep(duration))),
        }
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        match self.get_mut() {
            Self::IoUring(timer) => timer.poll(context),
            Self::Epoll(timer) => timer.as_mut().poll(context),
        }
    }
}
