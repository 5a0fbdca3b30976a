//! openraft's async runtime on this crate's executors. Tasks and timers stay on the thread that
//! started them.
//!
//! Channels, instants and random numbers are openraft's defaults, which need no runtime.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use openraft::{AsyncRuntime, TokioInstant, TokioRuntime};

use crate::runtime::{self, Timer};

/// The runtime of the calling thread, which must be running an executor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExecutorRuntime;

/// The handle of a task. The task keeps running if it is dropped.
pub struct JoinHandle<T>(runtime::TaskHandle<T>);

/// The task was dropped with its executor.
#[derive(Debug, thiserror::Error)]
#[error("the executor of the task has ended")]
pub struct Cancelled;

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, Cancelled>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let ended = ready!(Pin::new(&mut self.0).poll(cx));
        Poll::Ready(ended.ok_or(Cancelled))
    }
}

/// A sleep that never ends early.
pub struct Sleep(Timer);

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.0).poll(cx)
    }
}

/// A future with a timeout. If it is ready when polled, it succeeds even after the deadline.
pub struct Timeout<F, S = Sleep> {
    future: Pin<Box<F>>,
    sleep: S,
}

impl<F, S> Timeout<F, S> {
    /// Times `future` out when `sleep` ends.
    pub fn new(future: F, sleep: S) -> Self {
        let future = Box::pin(future);
        Self { future, sleep }
    }
}

/// The future was not ready in time.
#[derive(Debug, thiserror::Error)]
#[error("not ready in time")]
pub struct Elapsed;

impl<F: Future, S: Future<Output = ()> + Unpin> Future for Timeout<F, S> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(output) = self.future.as_mut().poll(cx) {
            return Poll::Ready(Ok(output));
        }
        Pin::new(&mut self.sleep).poll(cx).map(|()| Err(Elapsed))
    }
}

impl AsyncRuntime for ExecutorRuntime {
    type JoinError = Cancelled;
    type JoinHandle<T: 'static> = JoinHandle<T>;
    type Sleep = Sleep;
    type Instant = TokioInstant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R>> = Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type OneshotSender<T> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiver<T> = <TokioRuntime as AsyncRuntime>::OneshotReceiver<T>;
    type OneshotReceiverError = <TokioRuntime as AsyncRuntime>::OneshotReceiverError;

    /// The task is scheduled, never run on the caller's stack, because openraft spawns while it
    /// holds borrows.
    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + 'static,
        T::Output: 'static,
    {
        let future: Pin<Box<dyn Future<Output = T::Output>>> = Box::pin(future);
        JoinHandle(runtime::spawn(future))
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Sleep(Timer::new(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Self::sleep(deadline.saturating_duration_since(TokioInstant::now()))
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

    /// Never: a panic on an executor ends the process.
    fn is_panic(_: &Self::JoinError) -> bool {
        false
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn oneshot<T>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        TokioRuntime::oneshot()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::{pending, ready};
    use std::rc::Rc;

    use openraft::async_runtime::AsyncOneshotSendExt;

    use super::*;
    use crate::executor::{WakeHandle, rt, run_control};

    fn on_an_executor<R: 'static, F: Future<Output = R> + 'static>(main: impl FnOnce() -> F) -> R {
        let wake_handle = WakeHandle::new().expect("a descriptor");
        run_control(&wake_handle, |_| main()).expect("an executor")
    }

    #[test]
    fn a_task_starts_after_its_spawner_and_outlives_its_handle() {
        let (order, answer) = on_an_executor(|| async {
            let order = Rc::new(RefCell::new(Vec::new()));
            let (sender, receiver) = ExecutorRuntime::oneshot();
            let seen = Rc::clone(&order);
            drop(ExecutorRuntime::spawn(async move {
                seen.borrow_mut().push("task");
                sender.send(7).expect("somebody waits");
            }));
            order.borrow_mut().push("spawner");
            let answer = receiver.await;
            (order.take(), answer)
        });

        assert_eq!(order, ["spawner", "task"]);
        assert_eq!(answer, Ok(7));
    }

    #[test]
    fn a_handle_gives_the_result_of_its_task() {
        let result = on_an_executor(|| ExecutorRuntime::spawn(async { "done" }));

        assert_eq!(result.expect("a task that ended"), "done");
    }

    #[test]
    fn an_answer_that_nobody_gives_is_an_error_and_one_that_nobody_awaits_comes_back() {
        let (dropped, sender) = on_an_executor(|| async {
            let (sender, receiver) = ExecutorRuntime::oneshot::<u8>();
            drop(sender);
            let dropped = receiver.await;
            (dropped, ExecutorRuntime::oneshot::<u8>().0)
        });

        assert!(dropped.is_err());
        assert_eq!(sender.send(3), Err(3));
    }

    #[test]
    fn a_sleep_never_ends_early_and_one_until_the_past_at_once() {
        let (slept, late) = on_an_executor(|| async {
            let started_at = TokioInstant::now();
            ExecutorRuntime::sleep(Duration::from_millis(20)).await;
            let slept = started_at.elapsed();
            ExecutorRuntime::sleep_until(started_at + Duration::from_millis(30)).await;
            let both = started_at.elapsed();
            ExecutorRuntime::sleep_until(started_at).await;
            (slept, both)
        });

        assert!(slept >= Duration::from_millis(20), "{slept:?}");
        assert!(late >= Duration::from_millis(30), "{late:?}");
    }

    #[test]
    fn what_is_ready_counts_even_after_its_time_and_what_is_not_ends() {
        let (ready_late, never) = on_an_executor(|| async {
            let past = TokioInstant::now();
            rt::sleep(Duration::from_millis(1)).await;
            let ready_late = ExecutorRuntime::timeout_at(past, ready(1)).await;
            let never = ExecutorRuntime::timeout(Duration::from_millis(5), pending::<()>()).await;
            (ready_late.ok(), never.is_err())
        });

        assert_eq!(ready_late, Some(1));
        assert!(never);
    }

    #[test]
    fn timers_and_tasks_beside_each_other_end_in_the_order_of_their_times() {
        let order = on_an_executor(|| async {
            let order = Rc::new(RefCell::new(Vec::new()));
            // Far apart, because the thread may be preempted between the starts of two timers.
            let tasks = [3, 1, 2].map(|after| {
                let seen = Rc::clone(&order);
                ExecutorRuntime::spawn(async move {
                    ExecutorRuntime::sleep(Duration::from_secs(after)).await;
                    seen.borrow_mut().push(after);
                })
            });
            for task in tasks {
                task.await.expect("an executor that runs");
            }
            order.take()
        });

        assert_eq!(order, [1, 2, 3]);
    }

    #[test]
    fn another_thread_may_answer() {
        let answer = on_an_executor(|| async {
            let (sender, receiver) = ExecutorRuntime::oneshot();
            let thread = std::thread::spawn(move || sender.send(5));
            let answer = receiver.await;
            thread.join().expect("a thread that ended").expect("somebody waits");
            answer
        });

        assert_eq!(answer, Ok(5));
    }
}
