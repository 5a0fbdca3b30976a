//! A short sleep of which the runtime knows nothing, for a core whose next work is near: the end of a write, an acknowledgement.
//!
//! To sleep in the runtime and wake again costs more than a push does: it sets and cancels timers in three rings each time. To the other tasks of the
//! executor a core that dozes is one that works, so it does that only where they have nothing to do.

use std::io;
use std::time::Duration;

use rollcall_core::machine::Instant;

use super::{Ringer, rt};
use crate::sys::{self, Epoll};

/// How long a core dozes before it goes to sleep: longer than a tick of the kernel at 250 Hz. For a time-out that ends before the next tick the
/// CPU's timer is set and set back, which on a virtual machine is a tenth of what a change for one subscriber costs.
const DOZE_MAX: Duration = Duration::from_millis(5);
/// Other tasks that have not run for so long are not about to.
const ALONE_AFTER: Duration = Duration::from_millis(50);

/// When a core may doze, and what it does so on.
pub(super) struct Dozing {
    ringer: Ringer,
    queue: Epoll,
    alone_since: Instant,
    /// Of the last turn with work, until the core has dozed. It does so once for each: those turns see to it that the runtime gets its time.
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

    /// The core has had a turn with work.
    pub(super) fn on_work(&mut self, now: Instant) {
        self.worked_at = Some(now);
    }

    /// Dozes, if the core may. False if the bell was not rung by the end of that.
    pub(super) async fn until_rung(&mut self) -> bool {
        let Some(now) = self.worked_at.take().filter(|&now| self.is_alone(now)) else {
            return false;
        };
        // Whom the last turn has woken shows here.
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
