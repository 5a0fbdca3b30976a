//! The calls into glommio that the rest of the product needs, so that its peculiarities are met in one place.

use std::cell::Cell;
use std::fs::File;
use std::future::{Future, poll_fn};
use std::io::Write;
use std::os::fd::{FromRawFd, IntoRawFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::task::Poll;
use std::thread;
use std::time::Duration;

use glommio::io::BufferedFile;
use glommio::timer::Timer;

use crate::clock::Clock;
use crate::sys;

thread_local! {
    static OTHERS_RAN: Cell<bool> = const { Cell::new(false) };
}

/// Runs a task on this executor, beside the caller.
///
/// It is scheduled, not run inside the caller's stack as glommio's own `spawn_local` does: a borrow that the caller holds cannot meet it.
pub fn spawn(future: impl Future<Output = ()> + 'static) {
    // Pinned within an async block, it would take its room twice.
    let mut future = Box::pin(future);
    spawn_unnoticed(poll_fn(move |context| {
        OTHERS_RAN.set(true);
        future.as_mut().poll(context)
    }));
}

/// Whether a task that was spawned here has run since this was asked last.
pub(super) fn take_others_ran() -> bool {
    OTHERS_RAN.take()
}

/// Runs a task of which [`take_others_ran`] tells nothing.
pub(super) fn spawn_unnoticed(future: impl Future<Output = ()> + 'static) {
    let queue = glommio::executor().current_task_queue();
    glommio::spawn_local_into(future, queue)
        .expect("the queue of the running task exists")
        .detach();
}

/// Runs blocking work on a thread of its own; a panic there is the result, not a caller that waits for ever.
pub async fn spawn_blocking<R: Send + 'static>(
    work: impl FnOnce() -> R + Send + 'static,
) -> thread::Result<R> {
    glommio::executor()
        .spawn_blocking(move || catch_unwind(AssertUnwindSafe(work)))
        .await
}

/// Runs work that may block for long on a thread made for it, so that what goes to [`spawn_blocking`] need not wait for it. Nothing if
/// there is no thread, or the work has panicked.
pub async fn on_thread<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> Option<R> {
    let done = sys::eventfd().ok()?;
    let mut rung = done.try_clone().ok()?;
    let thread = thread::Builder::new().spawn(move || {
        let result = catch_unwind(AssertUnwindSafe(work));
        // It fails only when the counter is full.
        let _ = rung.write(&1_u64.to_ne_bytes());
        result
    });
    let thread = thread.ok()?;
    Readable::new(done).next().await;
    thread.join().ok()?.ok()
}

/// The future's output, or nothing if that takes longer.
pub async fn within<T>(patience: Duration, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    let mut timer = Timer::new(patience);
    poll_fn(|context| {
        if let Poll::Ready(output) = future.as_mut().poll(context) {
            return Poll::Ready(Some(output));
        }
        Pin::new(&mut timer).poll(context).map(|_| None)
    })
    .await
}

/// Waits. At most a few such timers per executor: one task may hold no more than 32,767 wakers.
pub async fn sleep(duration: Duration) {
    glommio::timer::sleep(duration).await;
}

/// Waits until the wall clock comes to the next multiple of the period. What beats together wakes its thread once, and what other nodes say at the
/// same beat arrives together.
pub async fn beat(period: Duration) {
    let period = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
    let past = Clock::now().wall_ms % period;
    sleep(Duration::from_millis(period - past)).await;
}

/// Lets the other tasks of this executor run.
pub async fn yield_now() {
    glommio::executor().yield_now().await;
}

/// A counter of the kernel (eventfd, timerfd) whose reads wait in the runtime's ring.
pub(crate) struct Readable(BufferedFile);

impl Readable {
    /// Takes over a counter whose reads block.
    #[expect(unsafe_code, reason = "glommio takes descriptors as numbers only")]
    pub(crate) fn new(counter: File) -> Self {
        // SAFETY: the descriptor is open and owned, and its ownership goes into the glommio file.
        Self(unsafe { BufferedFile::from_raw_fd(counter.into_raw_fd()) })
    }

    /// Waits until the counter is not zero, and takes its value.
    pub(crate) async fn next(&self) {
        if let Err(error) = self.0.read_at(0, 8).await {
            // Nothing is known to cause it; a pause keeps it from turning into a busy loop.
            tracing::warn!(%error, "wake-up descriptor not readable");
            sleep(Duration::from_millis(100)).await;
        }
    }
}
