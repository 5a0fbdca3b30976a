//! How a core sleeps and is woken: one descriptor that its ring, other cores and signals write to.
//!
//! Both ends obey one rule, so that no wake-up is lost: who brings work makes it visible first and looks for a sleeper then; who goes to
//! sleep says so first and looks for work then.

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

/// While a core works, its runtime gets to see the kernel at least so often.
const RUNTIME_VISIT_INTERVAL: Duration = Duration::from_millis(2);
/// A wake-up that was lost would be one for ever. The pulse bounds that: while a core works ...
const PULSE_BUSY: Duration = Duration::from_millis(100);
/// ... and when it does not, where each wake-up costs about 0.1 ms of CPU.
const PULSE_IDLE: Duration = Duration::from_secs(1);
const _: () = assert!(2 * PULSE_IDLE.as_millis() <= limits::STOOD_STILL_MIN.as_millis());

/// The sleeping end: belongs to the one task of an executor that works in turns.
pub struct Bell {
    ringer: Ringer,
    /// The eventfd, as the runtime waits for it.
    rung: Readable,
    /// None on epoll, where the reactor must run for an alarm to ring, and sleeping in it is cheap.
    dozing: Option<Dozing>,
    turns: Rc<Cell<u64>>,
    /// Of the first turn since the runtime has seen the kernel.
    working_since: Option<Instant>,
    shares_cpu: bool,
}

impl Bell {
    /// The bell of the executor this is called on.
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

    /// Whether another core of the node works on the same CPU, so that it works when this one passes or sleeps.
    pub fn shares_cpu(&self) -> bool {
        self.shares_cpu
    }

    /// Where cores share a CPU they take it in turns: one that goes on at once would handle what comes in bit by bit, while what it said
    /// to the others waits for them to run.
    pub(super) fn sharing(self, shares_cpu: bool) -> Self {
        Self { shares_cpu, ..self }
    }

    /// Lets the other tasks of this executor run; from time to time also those that wait for the kernel. `now` is of any one clock.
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

    /// Sleeps until rung, unless `is_quiet` says that there is work. It is asked when whoever brings work already rings.
    ///
    /// May return without work: look for it.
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

    /// Sleeps briefly without the runtime, where that is possible. False if the bell was not rung.
    async fn doze(&mut self) -> bool {
        match &mut self.dozing {
            Some(dozing) => dozing.until_rung().await,
            None => false,
        }
    }

    /// Leaves the thread to the runtime until the bell is rung.
    async fn rest(&mut self) {
        self.rung.next().await;
        self.working_since = None;
    }
}

/// Rings now and then, more often while the executor takes turns.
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
