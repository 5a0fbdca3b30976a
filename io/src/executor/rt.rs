//! Tasks, timers and blocking work on the current executor, whichever runtime it has.

use std::cell::Cell;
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

thread_local! {
    static OTHERS_RAN: Cell<bool> = const { Cell::new(false) };
}

/// Runs a task on this executor, beside the caller.
///
/// It is scheduled, not run inside the caller's stack: a borrow that the caller holds cannot meet it.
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
    drop(runtime::spawn(future));
}

/// Runs blocking work on a thread of its own; a panic there is the result, not a caller that waits for ever.
pub async fn spawn_blocking<R: Send + 'static>(
    work: impl FnOnce() -> R + Send + 'static,
) -> thread::Result<R> {
    runtime::spawn_blocking(work).await
}

/// Runs work that may block for long on a thread made for it, so that what goes to [`spawn_blocking`] need not wait for it. Nothing if
/// there is no thread, or the work has panicked.
pub async fn on_thread<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> Option<R> {
    let done = sys::eventfd().ok()?;
    let mut rung = done.try_clone().ok()?;
    let done = Readable::new(done).ok()?;
    let thread = thread::Builder::new().spawn(move || {
        let result = catch_unwind(AssertUnwindSafe(work));
        // It fails only when the counter is full.
        let _ = rung.write(&1_u64.to_ne_bytes());
        result
    });
    let thread = thread.ok()?;
    done.next().await;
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
        Pin::new(&mut timer).poll(context).map(|()| None)
    })
    .await
}

/// Waits. At most a few such timers per executor: one task may hold no more than 32,767 wakers.
pub async fn sleep(duration: Duration) {
    Timer::new(duration).await;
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
    runtime::yield_now().await;
}
