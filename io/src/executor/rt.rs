//! Tasks, timers and blocking work on the current executor, whichever runtime it has.

use std::future::{Future, poll_fn};
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::task::Poll;
use std::thread;
use std::time::Duration;

use crate::clock::Clock;
use crate::runtime::{self, Readable, Timer};
use crate::sys;

/// Spawns a task on this executor.
///
/// The task is scheduled, never run on the caller's stack, so it cannot conflict with a borrow that
/// the caller holds.
pub fn spawn(future: impl Future<Output = ()> + 'static) {
    spawn_boxed(Box::pin(future));
}

/// Not generic, so that the task code of both runtimes is compiled once for all tasks.
fn spawn_boxed(future: Pin<Box<dyn Future<Output = ()>>>) {
    drop(runtime::spawn(future));
}

/// Runs blocking work on the executor's blocking thread. A panic is returned as an error, so the
/// caller never hangs.
pub async fn spawn_blocking<R: Send + 'static>(
    work: impl FnOnce() -> R + Send + 'static,
) -> thread::Result<R> {
    runtime::spawn_blocking(work).await
}

/// Runs long blocking work on a new thread, so that it does not delay [`spawn_blocking`]. Returns
/// `None` if the thread cannot start or the work panics.
pub async fn on_thread<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> Option<R> {
    on_thread_with(thread::Builder::new(), work).await
}

/// Like [`on_thread`], on a thread with these settings.
pub async fn on_thread_with<R: Send + 'static>(
    builder: thread::Builder,
    work: impl FnOnce() -> R + Send + 'static,
) -> Option<R> {
    let done = sys::eventfd().ok()?;
    let mut notifier = done.try_clone().ok()?;
    let done = Readable::new(done).ok()?;
    let thread = builder.spawn(move || {
        let result = catch_unwind(AssertUnwindSafe(work));
        // A write to an eventfd fails only when its counter is full.
        let _ = notifier.write(&1_u64.to_ne_bytes());
        result
    });
    let thread = thread.ok()?;
    done.next().await;
    thread.join().ok()?.ok()
}

/// The future's output, or `None` on timeout.
pub async fn timeout<T>(duration: Duration, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    let mut timer = Timer::new(duration);
    poll_fn(|context| {
        if let Poll::Ready(output) = future.as_mut().poll(context) {
            return Poll::Ready(Some(output));
        }
        Pin::new(&mut timer).poll(context).map(|()| None)
    })
    .await
}

pub async fn sleep(duration: Duration) {
    Timer::new(duration).await;
}

/// Sleeps until the wall clock reaches the next multiple of `period`. Aligned timers wake the
/// thread once, and the periodic messages of other nodes arrive together.
pub async fn sleep_aligned(period: Duration) {
    let period = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
    let past = Clock::now().wall_ms % period;
    sleep(Duration::from_millis(period - past)).await;
}

/// Lets the other tasks of this executor run.
pub async fn yield_now() {
    runtime::yield_now().await;
}
