//! How a core sleeps and is woken: one eventfd that its io_uring, other cores and signal handlers
//! write to.
//!
//! No wake-up is lost if both sides keep this order. A producer publishes its work, then checks for
//! a sleeper. The core marks itself asleep, then checks for work.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::sync::atomic::{Ordering, fence};
use std::time::Duration;

use rollcall_core::limits;
use rollcall_core::machine::Instant;

use super::dozing::Dozing;
use super::rt;
use crate::runtime::{Readable, Runtime};
use crate::sys::TimerFd;
use crate::wake_handle::Ringer;

/// A busy core lets its runtime poll the kernel at least this often.
const RUNTIME_VISIT_INTERVAL: Duration = Duration::from_millis(2);
/// The interval of the periodic wake-up on a busy core. It bounds the delay of a lost wake-up.
const PULSE_BUSY: Duration = Duration::from_millis(100);
/// The same for an idle core, where each wake-up costs about 0.1 ms of CPU.
const PULSE_IDLE: Duration = Duration::from_secs(1);
const _: () = assert!(2 * PULSE_IDLE.as_millis() <= limits::STOOD_STILL_MIN.as_millis());

/// The sleeping end of a wake-up. It belongs to the task that runs the executor's event loop.
pub struct Bell {
    ringer: Ringer,
    /// The eventfd, registered with the runtime.
    rung: Readable,
    /// `None` on epoll, where readiness alarms need the reactor to run, and sleeping in the reactor
    /// is cheap.
    dozing: Option<Dozing>,
    turns: Rc<Cell<u64>>,
    /// The time of the first turn since the runtime last polled the kernel.
    working_since: Option<Instant>,
    shares_cpu: bool,
}

impl Bell {
    /// Creates the sleeping end on the current executor.
    pub fn new(ringer: &Ringer) -> io::Result<Self> {
        let (timer, turns) = (TimerFd::new()?, Rc::default());
        let fired = Readable::new(timer.file().try_clone()?)?;
        rt::spawn_unnoticed(pulse(timer, fired, Rc::clone(&turns), ringer.clone()));
        Ok(Self {
            ringer: ringer.clone(),
            rung: Readable::new(ringer.descriptor().try_clone_to_owned()?.into())?,
            dozing: match Runtime::current() {
                Runtime::IoUring(_) => Some(Dozing::new(ringer)?),
                Runtime::Epoll => None,
            },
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
    pub(super) fn sharing(self, shares_cpu: bool) -> Self {
        Self { shares_cpu, ..self }
    }

    /// Ends a busy turn: yields to the executor's other tasks, and periodically lets the runtime
    /// poll the kernel. `now` may come from any clock, but always the same one.
    pub async fn pass(&mut self, now: Instant) {
        self.turns.update(|turns| turns + 1);
        if let Some(dozing) = &mut self.dozing {
            dozing.on_work(now);
        }
        if self.shares_cpu {
            std::thread::yield_now();
        }
        let since = *self.working_since.get_or_insert(now);
        if now.since(since) >= RUNTIME_VISIT_INTERVAL {
            self.ringer.ring();
            self.rest().await;
        } else {
            rt::yield_now().await;
        }
    }

    /// Sleeps until woken, unless `is_quiet` reports work. `is_quiet` is called after the core is
    /// marked asleep, so later work wakes it.
    ///
    /// May return spuriously.
    pub async fn wait(&mut self, is_quiet: impl FnOnce() -> bool) {
        self.turns.update(|turns| turns + 1);
        self.ringer.set_asleep(true);
        fence(Ordering::SeqCst);
        if !is_quiet() {
            rt::yield_now().await;
        } else if !self.doze().await {
            self.rest().await;
        }
        self.ringer.set_asleep(false);
    }

    /// Sleeps briefly without the runtime, if possible. Returns whether the core was woken.
    async fn doze(&mut self) -> bool {
        match &mut self.dozing {
            Some(dozing) => dozing.until_rung().await,
            None => false,
        }
    }

    /// Leaves the thread to the runtime until the core is woken.
    async fn rest(&mut self) {
        self.rung.next().await;
        self.working_since = None;
    }
}

/// Wakes the core periodically, more often while it is busy.
async fn pulse(timer: TimerFd, fired: Readable, turns: Rc<Cell<u64>>, ringer: Ringer) {
    let mut interval = Duration::ZERO;
    loop {
        // The turn that a pulse causes does not count as work.
        let worked = turns.take() > 1;
        let next = if worked { PULSE_BUSY } else { PULSE_IDLE };
        if std::mem::replace(&mut interval, next) != next {
            let set = timer.set(next, next);
            set.expect("a valid time for our own timer");
        }
        fired.next().await;
        ringer.ring();
    }
}
