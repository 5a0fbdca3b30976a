//! A short sleep that bypasses the runtime, for a core that expects work soon, such as a write
//! completion or an acknowledgement.
//!
//! Sleeping in the runtime costs more than a push, because it sets and cancels timers in three
//! rings. A short sleep blocks the executor's other tasks, so it is used only while they are idle.

use std::io;
use std::time::Duration;

use rollcall_core::machine::Instant;

use super::{Ringer, rt};
use crate::sys::{self, Epoll};

/// The longest short sleep. It exceeds one kernel tick at 250 Hz: a timeout before the next tick
/// reprograms the CPU's timer twice, which on a virtual machine is a tenth of the cost of a change
/// with one subscriber.
const DOZE_MAX: Duration = Duration::from_millis(5);
/// Other tasks count as idle when none has run for this long.
const ALONE_AFTER: Duration = Duration::from_millis(50);

/// Decides when a core may take a short sleep, and holds the epoll instance it waits on.
pub(super) struct Dozing {
    ringer: Ringer,
    queue: Epoll,
    alone_since: Instant,
    /// The time of the last busy turn, cleared by the next attempt to sleep. One short sleep is
    /// allowed per busy turn, because those turns give the runtime its time.
    worked_at: Option<Instant>,
}

impl Dozing {
    pub(super) fn new(ringer: &Ringer) -> io::Result<Self> {
        let queue = Epoll::new()?;
        queue.add(ringer.descriptor(), libc::EPOLLIN as u32, 0)?;
        Ok(Self {
            ringer: ringer.clone(),
            queue,
            alone_since: Instant::default(),
            worked_at: None,
        })
    }

    /// Records a busy turn.
    pub(super) fn on_work(&mut self, now: Instant) {
        self.worked_at = Some(now);
    }

    /// Takes a short sleep if allowed. Returns whether the core was woken.
    pub(super) async fn until_rung(&mut self) -> bool {
        let Some(now) = self.worked_at.take().filter(|&now| self.is_alone(now)) else {
            return false;
        };
        // Tasks that the last turn woke run here.
        rt::yield_now().await;
        if !self.is_alone(now) {
            return false;
        }
        self.queue.wait(DOZE_MAX);
        sys::take_count(self.ringer.descriptor())
    }

    fn is_alone(&mut self, now: Instant) -> bool {
        if rt::take_others_ran() {
            self.alone_since = now;
        }
        now.since(self.alone_since) >= ALONE_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::super::run_control;
    use super::*;

    #[test]
    fn a_core_dozes_once_after_work_and_not_while_other_tasks_have_some() {
        let ringer = Ringer::new().expect("a descriptor");
        let mut dozing = Dozing::new(&ringer).expect("a descriptor");
        let at = |spans| Instant::default() + ALONE_AFTER * spans;

        let ran = run_control(&Ringer::new().expect("a descriptor"), |_| async move {
            ringer.ring();
            dozing.on_work(at(1));
            assert!(dozing.until_rung().await);
            ringer.ring();
            assert!(!dozing.until_rung().await, "no work since");

            dozing.on_work(at(2));
            rt::spawn(async {});
            assert!(!dozing.until_rung().await, "another task is to run");
            dozing.on_work(at(2));
            assert!(!dozing.until_rung().await, "it has just run");

            dozing.on_work(at(3));
            assert!(dozing.until_rung().await, "the ring was kept");
            dozing.on_work(at(3));
            assert!(!dozing.until_rung().await, "nobody has rung");
        });

        ran.expect("an executor");
    }
}
