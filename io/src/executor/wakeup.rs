//! How a core sleeps and is woken: one eventfd that other cores and signal handlers
//! write to.
//!
//! No wake-up is lost if both sides keep this order. A producer publishes its work, then checks for
//! a sleeper. The core marks itself asleep, then checks for work.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{Ordering, fence};
use std::task::Poll;
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_protocol::machine::Instant;

use super::rt;
use crate::runtime::{self, Readable, ReadinessAlarm, RuntimeBackend};
use crate::sys::TimerFd;
use crate::wake_handle::WakeHandle;

/// A busy core lets its runtime poll the kernel at least this often.
const RUNTIME_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The interval of the periodic wake-up on a busy core. It bounds the delay of a lost wake-up.
const WAKE_INTERVAL_BUSY: Duration = Duration::from_millis(100);
/// The same for an idle core, where each wake-up costs about 0.1 ms of CPU.
const WAKE_INTERVAL_IDLE: Duration = Duration::from_secs(1);
/// After this many wake-ups by the executor's own tasks, the next one uses the eventfd. Tasks that
/// keep waking each other therefore cannot starve the reactor.
const LOCAL_WAKES_MAX: u32 = 4;
const _: () = assert!(2 * WAKE_INTERVAL_IDLE.as_millis() <= limits::STALL_THRESHOLD.as_millis());

/// The sleeping end of a wake-up. It belongs to the task that runs the executor's event loop.
pub struct Wakeup {
    wake_handle: WakeHandle,
    /// The eventfd, registered with the runtime.
    eventfd: Rc<Readable>,
    /// A read of the eventfd that outlived its sleep. It is never cancelled, because it could
    /// consume a later wake-up before the cancellation takes effect.
    read: Option<Pin<Box<dyn Future<Output = ()>>>>,
    /// The sleeps that have ended since that read or an alarm showed that the reactor runs.
    local_wakes: u32,
    /// The reactor runs only when no task is ready, as on epoll. On io_uring it runs between all turns.
    reactor_needs_sleep: bool,
    turns: Rc<Cell<u64>>,
    /// The time of the first turn since the runtime last polled the kernel.
    working_since: Option<Instant>,
    shares_cpu: bool,
}

impl Wakeup {
    /// Creates the sleeping end on the current executor.
    pub fn new(wake_handle: &WakeHandle) -> io::Result<Self> {
        let (timer, turns) = (TimerFd::new()?, Rc::default());
        let fired = Readable::new(timer.file().try_clone()?)?;
        runtime::set_event_loop(wake_handle);
        rt::spawn(wake_periodically(timer, fired, Rc::clone(&turns), wake_handle.clone()));
        let eventfd = wake_handle.descriptor().try_clone_to_owned()?;
        Ok(Self {
            wake_handle: wake_handle.clone(),
            eventfd: Rc::new(Readable::new(eventfd.into())?),
            read: None,
            local_wakes: 0,
            reactor_needs_sleep: RuntimeBackend::current() == RuntimeBackend::Epoll,
            turns,
            working_since: None,
            shares_cpu: false,
        })
    }

    /// Whether another core of this node uses the same CPU, and so runs when this one yields or
    /// sleeps.
    pub fn shares_cpu(&self) -> bool {
        self.shares_cpu
    }

    /// Makes the core yield its CPU after each turn if the CPU is shared. Otherwise it would handle
    /// input in tiny batches while its messages to the other cores wait for them to run.
    pub(super) fn with_shared_cpu(self, shares_cpu: bool) -> Self {
        Self { shares_cpu, ..self }
    }

    /// Ends a busy turn: yields to the executor's other tasks, and periodically lets the runtime
    /// poll the kernel. `now` may come from any clock, but always the same one.
    ///
    /// Returns whether the core may have been woken meanwhile. It must then take a turn before it sleeps.
    pub async fn yield_turn(&mut self, now: Instant) -> bool {
        self.turns.update(|turns| turns + 1);
        if self.shares_cpu {
            std::thread::yield_now();
        }
        let since = *self.working_since.get_or_insert(now);
        if self.reactor_needs_sleep && now.since(since) >= RUNTIME_POLL_INTERVAL {
            self.wake_handle.wake();
            self.sleep_in_runtime(false).await;
            return true;
        }
        WakeHandle::take_local_request();
        rt::yield_now().await;
        WakeHandle::take_local_request()
    }

    /// Sleeps until woken, unless `is_quiet` reports work. `is_quiet` is called after the core is
    /// marked asleep, so later work wakes it.
    ///
    /// May return spuriously.
    pub async fn wait(&mut self, is_quiet: impl FnOnce() -> bool) {
        self.turns.update(|turns| turns + 1);
        self.wake_handle.set_asleep(true);
        fence(Ordering::SeqCst);
        if !is_quiet() {
            rt::yield_now().await;
        } else {
            self.sleep_in_runtime(!self.reactor_needs_sleep || self.local_wakes < LOCAL_WAKES_MAX)
                .await;
        }
        self.wake_handle.set_asleep(false);
    }

    /// Leaves the thread to the runtime until the core is woken.
    async fn sleep_in_runtime(&mut self, allows_local_wake: bool) {
        let read = self.read.get_or_insert_with(|| {
            let eventfd = Rc::clone(&self.eventfd);
            Box::pin(async move { eventfd.next().await })
        });
        let (wake_handle, mut sleeper) = (&self.wake_handle, None);
        let has_read = poll_fn(|context| {
            if read.as_mut().poll(context).is_ready() {
                return Poll::Ready(true);
            }
            if sleeper.is_some() && !wake_handle.is_asleep() {
                return Poll::Ready(false);
            }
            if allows_local_wake && sleeper.is_none() {
                sleeper = Some(wake_handle.register_local(context.waker()));
            }
            Poll::Pending
        });
        if has_read.await {
            (self.read, self.local_wakes) = (None, 0);
        } else if ReadinessAlarm::take_any_fired() {
            self.local_wakes = 0;
        } else {
            self.local_wakes = self.local_wakes.saturating_add(1);
        }
        self.working_since = None;
    }
}

/// Wakes the core periodically, more often while it is busy.
async fn wake_periodically(
    timer: TimerFd,
    fired: Readable,
    turns: Rc<Cell<u64>>,
    wake_handle: WakeHandle,
) {
    let mut interval = Duration::ZERO;
    loop {
        // The turn that a pulse causes does not count as work.
        let worked = turns.take() > 1;
        let next = if worked { WAKE_INTERVAL_BUSY } else { WAKE_INTERVAL_IDLE };
        if std::mem::replace(&mut interval, next) != next {
            let set = timer.set(next, next);
            set.expect("the timer and the duration are valid");
        }
        fired.next().await;
        wake_handle.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::clock::Clock;
    use crate::executor::run_control;

    /// Sleeps until a task of this executor has woken the core.
    async fn wake_from_a_task(wakeup: &mut Wakeup) {
        let waker = wakeup.wake_handle.clone();
        rt::spawn(async move { waker.wake_if_asleep() });
        wakeup.wait(|| true).await;
    }

    #[test]
    fn a_task_wakes_its_own_core_directly_and_another_thread_still_can() {
        let wake_handle = WakeHandle::new().expect("a descriptor");
        let waker = wake_handle.clone();

        let counts = run_control(&wake_handle, |mut wakeup| async move {
            let (mut local_wakes, mut reads) = (0, 0);
            for _ in 0..100 {
                wake_from_a_task(&mut wakeup).await;
                local_wakes += wakeup.local_wakes;
                let waker = waker.clone();
                let from_a_thread = || thread::spawn(move || waker.wake_if_asleep()).join().is_ok();
                wakeup.wait(from_a_thread).await;
                reads += u32::from(wakeup.read.is_none());
            }
            (local_wakes, reads)
        });

        let (local_wakes, reads) = counts.expect("an executor");
        assert!(local_wakes > 0 && reads > 0, "{local_wakes}, {reads}");
    }

    #[test]
    fn a_yield_reports_whether_a_task_has_work_for_the_core() {
        let wake_handle = WakeHandle::new().expect("a descriptor");

        let reports = run_control(&wake_handle, |mut wakeup| async move {
            let (waker, now) = (wakeup.wake_handle.clone(), Clock::monotonic());
            waker.wake_if_asleep();
            let without_task = wakeup.yield_turn(now).await;
            rt::spawn(async move { waker.wake_if_asleep() });
            [without_task, wakeup.yield_turn(now).await]
        });

        assert_eq!(reports.expect("an executor"), [false, true]);
    }

    #[test]
    fn tasks_that_keep_waking_their_core_do_not_starve_the_reactor() {
        let wake_handle = WakeHandle::new().expect("a descriptor");

        let ended = run_control(&wake_handle, |mut wakeup| async move {
            let is_done = Rc::new(Cell::new(false));
            let (done, started) = (Rc::clone(&is_done), Clock::monotonic());
            rt::spawn(async move {
                rt::sleep(Duration::from_millis(1)).await;
                rt::on_thread(|| ()).await;
                done.set(rt::spawn_blocking(|| ()).await.is_ok());
            });
            while !is_done.get() {
                wakeup.yield_turn(Clock::monotonic()).await;
                wake_from_a_task(&mut wakeup).await;
                assert!(Clock::monotonic().since(started) < Duration::from_secs(60));
            }
        });

        assert!(ended.is_ok());
    }
}
