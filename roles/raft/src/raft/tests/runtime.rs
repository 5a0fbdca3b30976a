//! Raft's runtime in unit tests: the real executor, or the simulation if one runs on this thread.

use std::future::Future;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Duration;

use openraft::async_runtime::AsyncOneshotSendExt;
use openraft::{AsyncRuntime, TokioInstant, TokioRuntime};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rollcall_io::executor::raft_runtime::{Cancelled, Elapsed, ExecutorRuntime, Timeout};
use rollcall_io::host;

use super::simulation::executor::Executor;

/// Dispatches to the runtime of the calling thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Runtime;

/// A time on the clock of this thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instant(Duration);

/// The clock origin of threads without a simulation.
static ORIGIN: LazyLock<TokioInstant> = LazyLock::new(TokioInstant::now);

impl Instant {
    pub(crate) fn now() -> Self {
        Self(Executor::running().map_or_else(|| ORIGIN.elapsed(), |executor| executor.now()))
    }

    pub(crate) fn elapsed(self) -> Duration {
        Self::now().saturating_duration_since(self)
    }

    pub(crate) fn saturating_duration_since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl openraft::Instant for Instant {
    fn now() -> Self {
        Self::now()
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, later: Duration) -> Self {
        Self(self.0 + later)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, later: Duration) {
        self.0 += later;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, earlier: Duration) -> Self {
        Self(self.0.saturating_sub(earlier))
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, earlier: Duration) {
        *self = *self - earlier;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.saturating_duration_since(earlier)
    }
}

/// The handle of a task. Dropping it does not cancel the task.
pub(crate) struct JoinHandle<T>(Pin<Box<dyn Future<Output = Result<T, Cancelled>>>>);

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, Cancelled>;

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Self::Output> {
        self.0.as_mut().poll(cx)
    }
}

type Sleep = Pin<Box<dyn Future<Output = ()>>>;

impl AsyncRuntime for Runtime {
    type JoinError = Cancelled;
    type JoinHandle<T: 'static> = JoinHandle<T>;
    type Sleep = Sleep;
    type Instant = Instant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R>> = Timeout<T, Sleep>;
    type ThreadLocalRng = StdRng;
    type OneshotSender<T> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiver<T> = <TokioRuntime as AsyncRuntime>::OneshotReceiver<T>;
    type OneshotReceiverError = <TokioRuntime as AsyncRuntime>::OneshotReceiverError;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + 'static,
        T::Output: 'static,
    {
        let Some(executor) = Executor::running() else {
            return JoinHandle(Box::pin(ExecutorRuntime::spawn(future)));
        };
        let (ended, result) = Self::oneshot();
        executor.spawn(async move {
            // The handle may have been dropped.
            let _ = ended.send(future.await);
        });
        JoinHandle(Box::pin(async { result.await.map_err(|_| Cancelled) }))
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        match Executor::running() {
            Some(executor) => Box::pin(Rc::clone(&executor).sleep(duration)),
            None => Box::pin(ExecutorRuntime::sleep(duration)),
        }
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Self::sleep(deadline - Instant::now())
    }

    fn timeout<R, F: Future<Output = R>>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        Timeout::new(future, Self::sleep(duration))
    }

    fn timeout_at<R, F: Future<Output = R>>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Timeout::new(future, Self::sleep_until(deadline))
    }

    fn is_panic(_: &Self::JoinError) -> bool {
        false
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        let seed = Executor::running().map_or_else(host::random, |executor| executor.random());
        StdRng::seed_from_u64(seed)
    }

    fn oneshot<T>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        TokioRuntime::oneshot()
    }
}
