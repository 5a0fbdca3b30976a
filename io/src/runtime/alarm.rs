//! Wakes a sleeping core when one of its epoll instances has events.
//!
//! A core sleeps only on its [`WakeHandle`], so readiness of the plain transport and of the DNS sockets
//! must signal that handle.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Wake, Waker};

use io_uring::{IoUring, opcode, types};
use tokio::io::unix::AsyncFd;

use super::{RuntimeBackend, counter};
use crate::sys::{self, Epoll};
use crate::wake_handle::WakeHandle;

thread_local! {
    static HAS_ANY_FIRED: Cell<bool> = const { Cell::new(false) };
}

/// Wakes the core once per [`ReadinessAlarm::arm`].
pub(crate) struct ReadinessAlarm {
    watcher: AlarmBackend,
    is_armed: bool,
}

enum AlarmBackend {
    /// A tiny ring, which also works on a thread without an executor.
    IoUring {
        ring: Box<IoUring>,
        epoll: OwnedFd,
    },
    Epoll {
        epoll: AsyncFd<File>,
        signal: Arc<AlarmWaker>,
    },
}

/// The waker that the reactor calls.
struct AlarmWaker {
    wake_handle: WakeHandle,
    has_fired: AtomicBool,
}

impl Wake for AlarmWaker {
    fn wake(self: Arc<Self>) {
        self.has_fired.store(true, Relaxed);
        HAS_ANY_FIRED.set(true);
        // A core that is awake checks its alarms before it sleeps.
        self.wake_handle.wake_if_asleep();
    }
}

impl ReadinessAlarm {
    pub(crate) fn new(epoll: &Epoll, wake_handle: &WakeHandle) -> io::Result<Self> {
        let epoll = epoll.as_fd().try_clone_to_owned()?;
        let watcher = match RuntimeBackend::current() {
            RuntimeBackend::IoUring(_) => {
                let ring = Box::new(IoUring::new(2)?);
                let eventfd = wake_handle.descriptor().as_raw_fd();
                ring.submitter().register_eventfd(eventfd)?;
                AlarmBackend::IoUring { ring, epoll }
            }
            RuntimeBackend::Epoll => AlarmBackend::Epoll {
                epoll: counter::watch(epoll.into())?,
                signal: Arc::new(AlarmWaker {
                    wake_handle: wake_handle.clone(),
                    has_fired: AtomicBool::new(false),
                }),
            },
        };
        Ok(Self { watcher, is_armed: false })
    }

    /// Whether this thread's epoll reactor has fired an alarm since the last call.
    pub(crate) fn take_any_fired() -> bool {
        HAS_ANY_FIRED.take()
    }

    /// Disarms the alarm if it has fired.
    pub(crate) fn acknowledge(&mut self) {
        let has_fired = match &mut self.watcher {
            AlarmBackend::IoUring { ring, .. } => ring.completion().next().is_some(),
            AlarmBackend::Epoll { signal, .. } => signal.has_fired.swap(false, Relaxed),
        };
        self.is_armed &= !has_fired;
    }

    /// Whether the next event will wake the core. While it is true, no event has been seen.
    pub(crate) fn is_armed(&self) -> bool {
        self.is_armed
    }

    /// Makes events wake the core, including pending ones. If it returns false, the caller must
    /// poll instead of sleeping.
    pub(crate) fn arm(&mut self) -> bool {
        self.acknowledge();
        self.is_armed = self.is_armed
            || match &mut self.watcher {
                AlarmBackend::IoUring { ring, epoll } => poll_in_ring(ring, epoll),
                AlarmBackend::Epoll { epoll, signal } => poll_in_reactor(epoll, signal),
            };
        self.is_armed
    }
}

#[expect(unsafe_code, reason = "the entry refers to a descriptor that must stay open")]
fn poll_in_ring(ring: &mut IoUring, epoll: &OwnedFd) -> bool {
    let entry = opcode::PollAdd::new(types::Fd(epoll.as_raw_fd()), libc::EPOLLIN as u32).build();
    // SAFETY: the descriptor is closed together with this ring, and the entry points to no memory.
    let pushed = unsafe { ring.submission().push(&entry).is_ok() };
    // If events are pending, the poll completes at once.
    pushed && ring.submit().is_ok() && ring.completion().next().is_none()
}

fn poll_in_reactor(epoll: &AsyncFd<File>, signal: &Arc<AlarmWaker>) -> bool {
    let waker = Waker::from(Arc::clone(signal));
    loop {
        match epoll.poll_read_ready(&mut Context::from_waker(&waker)) {
            Poll::Pending => return true,
            // The reactor is edge-triggered and would not report leftover events again, so ask the kernel before clearing.
            Poll::Ready(Ok(mut ready)) if !sys::is_readable(epoll.as_fd()) => ready.clear_ready(),
            Poll::Ready(_) => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;

    use super::*;
    use crate::runtime::Readable;

    #[test]
    fn on_epoll_new_events_wake_the_core_and_leftover_events_prevent_sleep() {
        let ran = RuntimeBackend::Epoll.run("test", None, || async {
            let (mut near, mut far) = UnixStream::pair()?;
            let (wake_handle, epoll) = (WakeHandle::new()?, Epoll::new()?);
            let eventfd = Readable::new(wake_handle.descriptor().try_clone_to_owned()?.into())?;
            epoll.add(near.as_fd(), libc::EPOLLIN as u32, 0)?;
            let mut alarm = ReadinessAlarm::new(&epoll, &wake_handle)?;
            for _ in 0..2 {
                assert!(alarm.arm());
                wake_handle.set_asleep(true);
                far.write_all(b"ab")?;
                eventfd.next().await;
                assert!(ReadinessAlarm::take_any_fired() && !wake_handle.is_asleep());
                near.read_exact(&mut [0])?;
                assert!(!alarm.arm(), "one byte is left");
                near.read_exact(&mut [0])?;
            }
            io::Result::Ok(())
        });

        ran.expect("an executor").expect("descriptors");
    }
}
