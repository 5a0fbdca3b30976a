//! Signals as events for a task. The first SIGTERM or SIGINT requests a graceful stop, and the next
//! an immediate one. SIGHUP requests a reload of the log filter.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use signal_hook::SigId;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::low_level::{register, unregister};

use crate::wake_handle::WakeHandle;

/// The kind of stop that a signal requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopRequest {
    /// The first signal: hand off work, then exit.
    Graceful,
    /// A later signal: exit at once.
    Immediate,
}

/// Counts the signals received since its creation. Dropping it removes the handlers.
pub struct Signals {
    received: Arc<AtomicU32>,
    handled: u32,
    hangups: Arc<AtomicU32>,
    hangups_handled: u32,
    registered: Vec<SigId>,
}

impl Signals {
    /// Installs handlers for SIGTERM, SIGINT and SIGHUP. Each signal wakes the given executor.
    #[expect(
        unsafe_code,
        reason = "the caller must guarantee that a signal handler is async-signal-safe"
    )]
    pub fn catch(wake_handle: &WakeHandle) -> io::Result<Self> {
        let received = Arc::new(AtomicU32::new(0));
        let hangups = Arc::new(AtomicU32::new(0));
        let mut registered = Vec::new();
        for (signal, count) in [(SIGTERM, &received), (SIGINT, &received), (SIGHUP, &hangups)] {
            let (count, wake_handle) = (Arc::clone(count), wake_handle.clone());
            let on_signal = move || {
                count.fetch_add(1, Ordering::SeqCst);
                wake_handle.wake();
            };
            // SAFETY: the handler only does an atomic addition and a write to a descriptor, which
            // are both async-signal-safe.
            registered.push(unsafe { register(signal, on_signal)? });
        }
        Ok(Self { received, handled: 0, hangups, hangups_handled: 0, registered })
    }

    /// The stop requested since the last call. Call it after each wake-up.
    pub fn take(&mut self) -> Option<StopRequest> {
        let received = self.received.load(Ordering::SeqCst);
        if received == self.handled {
            return None;
        }
        let is_first = std::mem::replace(&mut self.handled, received) == 0 && received == 1;
        Some(if is_first { StopRequest::Graceful } else { StopRequest::Immediate })
    }

    /// Whether an immediate stop was ever requested, also if [`Self::take`] has reported it.
    pub fn is_hurried(&self) -> bool {
        self.received.load(Ordering::SeqCst) > 1
    }

    /// Whether SIGHUP arrived since the last call.
    pub fn take_hangup(&mut self) -> bool {
        let hangups = self.hangups.load(Ordering::SeqCst);
        std::mem::replace(&mut self.hangups_handled, hangups) != hangups
    }
}

impl Drop for Signals {
    fn drop(&mut self) {
        for id in self.registered.drain(..) {
            unregister(id);
        }
    }
}

/// Calls `act` on each SIGINT or SIGTERM, instead of terminating the command.
pub fn on_stop(act: impl Fn() + Send + 'static) -> io::Result<()> {
    let mut signals = signal_hook::iterator::Signals::new([SIGINT, SIGTERM])?;
    std::thread::spawn(move || signals.forever().for_each(|_| act()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use signal_hook::low_level::raise;

    use super::*;
    use crate::executor::run_control;

    #[test]
    fn a_hangup_stops_nothing_and_is_reported_once() {
        let wake_handle = WakeHandle::new().expect("a descriptor");
        let mut signals = Signals::catch(&wake_handle).expect("handlers");

        raise(SIGHUP).expect("a signal to ourselves");

        assert!(signals.take_hangup());
        assert!(!signals.take_hangup());
    }

    #[test]
    fn the_second_signal_asks_for_an_immediate_stop() {
        let wake_handle = WakeHandle::new().expect("a descriptor");
        let mut signals = Signals::catch(&wake_handle).expect("handlers");
        assert_eq!(signals.take(), None);

        let stops = run_control(&wake_handle, |mut wakeup| async move {
            let mut stops = Vec::new();
            for _ in 0..2 {
                raise(SIGTERM).expect("a signal to ourselves");
                loop {
                    wakeup.wait(|| true).await;
                    if let Some(stop) = signals.take() {
                        stops.push(stop);
                        break;
                    }
                }
            }
            stops
        });

        assert_eq!(stops.expect("an executor"), [StopRequest::Graceful, StopRequest::Immediate]);
    }
}
