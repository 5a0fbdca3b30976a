//! Runs a glommio executor that sleeps in the ring of its [`Reactor`].
//!
//! glommio's own sleep enters three rings, and calls `membarrier`, which interrupts every other core. So the root task
//! is always ready. When no other task is ready, it sleeps for the whole executor.
//! glommio would not notice a wake-up from another thread then, so each task gets a waker that signals the ring.
//!
//! The root task polls the main task itself, and returns to glommio only when a spawned task is ready. A wake-up of
//! the event loop would otherwise take five passes through glommio's scheduler.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::future::{Future, poll_fn};
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{self, SyncSender, TrySendError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::Duration;

use glommio::{LocalExecutorBuilder, Placement, PoolPlacement};
use rollcall_cluster::limits;

use super::reactor::{Reactor, SharedReactor, Sleep};
use super::source::{Direction, Source};
use super::{MainFactory, MainTask};
use crate::locked_memory::{REGISTERED_BYTES, RingSizes, SCHEDULER_ENTRIES};
use crate::sys;

type Job = Box<dyn FnOnce() + Send>;

/// If glommio's preemption timer expires before the next task runs, as it can on an overloaded host, glommio
/// sleeps in its own rings, where nothing wakes it. No task needs that timer, so it never expires.
const PREEMPT_AFTER: Duration = Duration::from_secs(50 * 365 * 86_400);
/// glommio returns only when no task is ready, so tasks stop after this many polls once the main one has ended.
const FINAL_POLLS_MAX: u32 = 10_000;

thread_local! {
    /// The main task was woken since its last poll began.
    static IS_MAIN_READY: Cell<bool> = const { Cell::new(false) };
    /// A task was spawned or woken since the root task queued itself behind all ready tasks.
    static HAS_READY_TASK: Cell<bool> = const { Cell::new(false) };
    /// Set when the main task has ended.
    static POLLS_LEFT: Cell<Option<u32>> = const { Cell::new(None) };
    static CURRENT: RefCell<Option<(Arc<RemoteWakes>, SyncSender<Job>)>> = const { RefCell::new(None) };
}

/// The tasks that other threads have woken, each once.
struct RemoteWakes {
    tasks: Mutex<Vec<Arc<TaskWaker>>>,
    /// The wakers that other threads have dropped. glommio would free their tasks only after a preemption.
    dropped: Mutex<Vec<Waker>>,
    eventfd: File,
}

struct TaskWaker {
    /// glommio's waker, or `None` for the main task.
    task: Option<Waker>,
    executor: Arc<RemoteWakes>,
    is_queued: AtomicBool,
}

impl RemoteWakes {
    fn lock(&self) -> MutexGuard<'_, Vec<Arc<TaskWaker>>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn dropped(&self) -> MutexGuard<'_, Vec<Waker>> {
        self.dropped.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_current(self: &Arc<Self>) -> bool {
        let is_same = CURRENT
            .try_with(|it| it.borrow().as_ref().is_some_and(|(it, _)| Arc::ptr_eq(it, self)));
        is_same == Ok(true)
    }

    fn signal(&self) {
        // The write fails only when the counter is full, and then the executor wakes anyway.
        let _ = (&self.eventfd).write(&1_u64.to_ne_bytes());
    }

    async fn deliver(self: Arc<Self>, eventfd: Source<File>) {
        loop {
            eventfd.expect_blocking(Direction::Read);
            // A readable eventfd has no errors.
            let _ = eventfd.when(Direction::Read, |mut it| it.read(&mut [0; 8])).await;
            for waker in self.lock().drain(..) {
                waker.is_queued.store(false, SeqCst);
                waker.schedule();
            }
            let dropped = std::mem::take(&mut *self.dropped());
            drop(dropped);
        }
    }
}

impl TaskWaker {
    fn waker_of(task: Option<Waker>) -> Waker {
        Waker::from(Arc::new(Self {
            task,
            executor: current().0,
            is_queued: AtomicBool::new(false),
        }))
    }

    /// Must be called on the executor's thread.
    fn schedule(&self) {
        match &self.task {
            Some(task) => {
                HAS_READY_TASK.set(true);
                task.wake_by_ref();
            }
            None => IS_MAIN_READY.set(true),
        }
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.executor.is_current() {
            self.schedule();
        } else if !self.is_queued.swap(true, SeqCst) {
            self.executor.lock().push(Arc::clone(self));
            self.executor.signal();
        }
    }
}

impl Drop for TaskWaker {
    fn drop(&mut self) {
        if !self.executor.is_current()
            && let Some(task) = self.task.take()
        {
            self.executor.dropped().push(task);
            self.executor.signal();
        }
    }
}

pub(super) fn run(
    name: &str,
    cpu: Option<usize>,
    sizes: RingSizes,
    main: MainFactory<'_>,
) -> io::Result<()> {
    // The thread starts before this one is pinned, and ends with its channel.
    let (jobs, queued) = mpsc::sync_channel::<Job>(limits::BLOCKING_JOBS_MAX);
    thread::Builder::new()
        .name(format!("{name}-io"))
        .spawn(|| queued.into_iter().for_each(|job| job()))?;
    let executor = LocalExecutorBuilder::new(cpu.map_or(Placement::Unbound, Placement::Fixed))
        .name(name)
        .preempt_timer(PREEMPT_AFTER)
        .io_memory(REGISTERED_BYTES)
        .ring_depth(SCHEDULER_ENTRIES as usize)
        .blocking_thread_pool_placement(PoolPlacement::Unbound(1))
        .make()?;
    let remote = Arc::new(RemoteWakes {
        tasks: Mutex::default(),
        dropped: Mutex::default(),
        eventfd: sys::eventfd()?,
    });
    Reactor::install(sizes)?;
    let eventfd = Source::new(remote.eventfd.try_clone()?)?;
    POLLS_LEFT.set(None);
    CURRENT.set(Some((Arc::clone(&remote), jobs)));
    executor.run(async {
        drop(spawn(remote.deliver(eventfd)));
        let (mut main, waker, reactor) = (main(), TaskWaker::waker_of(None), Reactor::current());
        IS_MAIN_READY.set(true);
        // The tasks that were spawned before the main one start before it.
        super::yield_now().await;
        poll_fn(|root| poll_root(root, &reactor, &mut main, &waker)).await;
        POLLS_LEFT.set(Some(FINAL_POLLS_MAX));
    });
    CURRENT.take();
    Reactor::uninstall();
    Ok(())
}

/// Alternates between the main task and the reactor, until the former ends or another task is ready.
fn poll_root(
    root: &Context<'_>,
    reactor: &SharedReactor,
    main: &mut MainTask,
    main_waker: &Waker,
) -> Poll<()> {
    let mut context = Context::from_waker(main_waker);
    loop {
        if IS_MAIN_READY.take() && main.as_mut().poll(&mut context).is_ready() {
            return Poll::Ready(());
        }
        reactor.borrow_mut().turn(!IS_MAIN_READY.get() && !HAS_READY_TASK.get());
        if HAS_READY_TASK.take() {
            root.waker().wake_by_ref();
            return Poll::Pending;
        }
    }
}

pub(super) fn spawn<T: Future + 'static>(future: T) -> glommio::task::JoinHandle<T::Output> {
    let (mut future, mut waker) = (Box::pin(future), None);
    let tracked = poll_fn(move |context| {
        match POLLS_LEFT.get() {
            Some(0) => return Poll::Pending,
            Some(left) => POLLS_LEFT.set(Some(left - 1)),
            None => {}
        }
        let waker = waker.get_or_insert_with(|| TaskWaker::waker_of(Some(context.waker().clone())));
        future.as_mut().poll(&mut Context::from_waker(waker))
    });
    HAS_READY_TASK.set(true);
    let task = glommio::spawn_local_into(tracked, glommio::executor().current_task_queue());
    task.expect("the queue of the running task exists").detach()
}

/// Queues a job for the blocking thread.
pub(super) async fn submit_blocking(mut job: Job) {
    while let Err(TrySendError::Full(returned)) = current().1.try_send(job) {
        job = returned;
        let mut pause = Sleep::new(Duration::from_millis(10));
        poll_fn(|context| pause.poll(context)).await;
    }
}

fn current() -> (Arc<RemoteWakes>, SyncSender<Job>) {
    CURRENT.with_borrow(Clone::clone).expect("tasks run on an executor")
}

#[cfg(test)]
mod tests {
    mod process_tier {
        use super::super::*;

        #[test]
        #[ignore = "process tier: needs io_uring"]
        fn an_executor_is_never_preempted_and_ends_beside_a_busy_task() {
            let is_preempted = crate::probe::selected().run("test", None, || async {
                drop(spawn(poll_fn(|context| {
                    context.waker().wake_by_ref();
                    Poll::<()>::Pending
                })));
                // Longer than glommio's default.
                thread::sleep(Duration::from_millis(150));
                glommio::executor().need_preempt()
            });

            assert!(!is_preempted.expect("an executor"));
        }

        /// No periodic timer runs here, so nothing makes up for a lost wake-up.
        #[test]
        #[ignore = "process tier: needs io_uring"]
        fn nested_tasks_and_other_threads_wake_the_main_task() {
            use crate::runtime::{spawn_blocking, yield_now};

            let results = crate::probe::selected().run("test", None, || async {
                let outer = spawn(async {
                    yield_now().await;
                    spawn(spawn_blocking(|| 1_u8)).await.and_then(Result::ok)
                });
                (outer.await.flatten(), spawn_blocking(|| 2_u8).await.ok())
            });

            assert_eq!(results.expect("an executor"), (Some(1), Some(2)));
        }
    }
}
