//! The handle that wakes a sleeping executor: an eventfd, and a flag that is set while it sleeps.
//!
//! Transports, other cores and signal handlers hold one, so it depends on neither executor nor runtime.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::task::Waker;

use crate::sys;

thread_local! {
    /// The sleeping task of this thread's executor, if other tasks may wake it directly.
    static LOCAL_SLEEPER: RefCell<Option<(WakeHandle, Waker)>> = const { RefCell::new(None) };
    /// This thread has called [`WakeHandle::wake_if_asleep`].
    static HAS_REQUESTED_WAKE: Cell<bool> = const { Cell::new(false) };
}

/// Wakes one executor, from any thread.
#[derive(Clone, Debug)]
pub struct WakeHandle(Arc<WakeState>);

#[derive(Debug)]
struct WakeState {
    eventfd: File,
    is_asleep: AtomicBool,
}

/// While this exists, the executor's own tasks wake it without the eventfd. That saves a system
/// call and a pass through the reactor for each message from a peer.
pub(crate) struct LocalSleeper(());

impl Drop for LocalSleeper {
    fn drop(&mut self) {
        LOCAL_SLEEPER.take();
    }
}

impl WakeHandle {
    /// Creates the waking end. The sleeping end is created on the executor's own thread.
    pub fn new() -> io::Result<Self> {
        let eventfd = sys::eventfd()?;
        Ok(Self(Arc::new(WakeState { eventfd, is_asleep: AtomicBool::new(false) })))
    }

    /// Wakes the executor if it sleeps. The caller must have published the work first.
    pub fn wake_if_asleep(&self) {
        HAS_REQUESTED_WAKE.set(true);
        fence(Ordering::SeqCst);
        let is_asleep = &self.0.is_asleep;
        if is_asleep.load(Ordering::Relaxed) && is_asleep.swap(false, Ordering::SeqCst) {
            match self.take_local_waker() {
                Some(waker) => waker.wake(),
                None => self.wake(),
            }
        }
    }

    /// Whether this thread has called [`Self::wake_if_asleep`] since the last call of this function. That
    /// is how an event loop that has only yielded learns that another task has work for it.
    pub(crate) fn take_local_request() -> bool {
        HAS_REQUESTED_WAKE.take()
    }

    /// The sleeping task, if it belongs to this handle and to the calling thread.
    fn take_local_waker(&self) -> Option<Waker> {
        let is_own = |(handle, _): &mut (Self, Waker)| Arc::ptr_eq(&handle.0, &self.0);
        let sleeper = LOCAL_SLEEPER.try_with(|it| it.borrow_mut().take_if(is_own));
        sleeper.ok().flatten().map(|(_, waker)| waker)
    }

    /// Registers the task that is about to sleep on this thread.
    pub(crate) fn register_local(&self, waker: &Waker) -> LocalSleeper {
        LOCAL_SLEEPER.set(Some((self.clone(), waker.clone())));
        LocalSleeper(())
    }

    /// Whether no wake-up has been claimed since the executor was marked asleep.
    pub(crate) fn is_asleep(&self) -> bool {
        self.0.is_asleep.load(Ordering::SeqCst)
    }

    /// Wakes the executor, or makes its next sleep end at once. Safe to call from a signal handler.
    pub fn wake(&self) {
        // The write fails only when the counter is full, and then the executor wakes anyway.
        let _ = (&self.0.eventfd).write(&1_u64.to_ne_bytes());
    }

    /// Records whether the executor sleeps or is about to.
    pub(crate) fn set_asleep(&self, is_asleep: bool) {
        self.0.is_asleep.store(is_asleep, Ordering::SeqCst);
    }

    /// The eventfd that a wake-up writes to.
    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.0.eventfd.as_fd()
    }
}
