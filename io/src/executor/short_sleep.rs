//! A short sleep that bypasses the runtime, for a core that expects work soon, such as a write
//! completion or an acknowledgement.
//!
//! Sleeping in the runtime costs more than a push, because it sets and cancels timers in three
//! rings. A short sleep blocks the executor's other tasks, so it is used only while they are idle.

use std::io;
use std::time::Duration;

use rollcall_core::machine::Instant;

use super::{WakeHandle, rt};
use crate::sys::{self, Epoll};

/// The longest short sleep. It exceeds one kernel tick at 250 Hz: a timeout before the next tick
/// reprograms the CPU's timer twice, which on a virtual machine is a tenth of the cost of a change
/// with one subscriber.
const SHORT_SLEEP_MAX: Duration = Duration::from_millis(5);
/// Other tasks count as idle when none has run for this long.
const ALONE_AFTER: Duration = Duration::from_millis(50);

/// Decides when a core may take a short sleep, and holds the epoll instance it waits on.
pub(super) struct ShortSleep {
    wake_handle: WakeHandle,
    epoll: Epoll,
    alone_since: Instant,
    /// The time of the last busy turn, cleared by the next attempt to sleep. One short sleep is
    /// allowed per busy turn, because those turns give the runtime its time.
    worked_at: Option<Instant>,
}

impl ShortSleep {
    pub(super) fn new(wake_handle: &WakeHandle) -> io::Result<Self> {
        let epoll = Epoll::new()?;
        epoll.add(wake_handle.descriptor(), libc::EPOLLIN as u32, 0)?;
        Ok(Self {
            wake_handle: wake_handle.clone(),
            epoll,
            alone_since: Instant::default(),
            worked_at: None,
        })
    }

    /// Records a busy turn.
    pub(super) fn on_work(&mut self, now: Instant) {
        self.worked_at = Some(now);
    }

    /// Takes a short sleep if allowed. Returns whether the core was woken.
    pub(super) async fn wait(&mut self) -> bool {
        let Some(now) = self.worked_at.take().filter(|&now| self.is_alone(now)) else {
            return false;
        };
        // Tasks that the last turn woke run here.
        rt::yield_now().await;
        if !self.is_alone(now) {
            return false;
        }
        self.epoll.wait(SHORT_SLEEP_MAX);
        sys::take_count(self.wake_handle.descriptor())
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
    fn a_core_sleeps_briefly_once_after_work_unless_other_tasks_are_busy() {
        let wake_handle = WakeHandle::new().expect("a descriptor");
        let mut short_sleep = ShortSleep::new(&wake_handle).expect("a descriptor");
        let at = |spans| Instant::default() + ALONE_AFTER * spans;

        let ran = run_control(&WakeHandle::new().expect("a descriptor"), |_| async move {
            wake_handle.wake();
            short_sleep.on_work(at(1));
            assert!(short_sleep.wait().await);
            wake_handle.wake();
            assert!(!short_sleep.wait().await, "no work since");

            short_sleep.on_work(at(2));
            rt::spawn(async {});
            assert!(!short_sleep.wait().await, "another task is to run");
            short_sleep.on_work(at(2));
            assert!(!short_sleep.wait().await, "it has just run");

            short_sleep.on_work(at(3));
            assert!(short_sleep.wait().await, "the ring was kept");
            short_sleep.on_work(at(3));
            assert!(!short_sleep.wait().await, "nobody has rung");
        });

        ran.expect("an executor");
    }
}
