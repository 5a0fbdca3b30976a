//! Lets the tasks of one executor wait for a condition on state that they share.

use std::cell::RefCell;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use slab::Slab;

/// Has one entry for each wait in progress.
#[derive(Default)]
pub(super) struct ChangeSignal(RefCell<Slab<Option<Waker>>>);

impl ChangeSignal {
    /// Makes all waiting tasks check their conditions again.
    pub(super) fn notify(&self) {
        let mut waiters = self.0.borrow_mut();
        let wakers = waiters.iter_mut().filter_map(|(_, waker)| waker.take());
        wakers.for_each(Waker::wake);
    }

    /// Waits until the condition holds. It is checked now and after each notification.
    pub(super) async fn wait_until(&self, condition: impl Fn() -> bool) {
        let key = self.0.borrow_mut().insert(None);
        let _entry = WaitEntry { signal: self, key };
        poll_fn(|context| {
            if condition() {
                return Poll::Ready(());
            }
            self.0.borrow_mut()[key] = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

/// Removes the entry of a wait that has ended or was cancelled.
struct WaitEntry<'a> {
    signal: &'a ChangeSignal,
    key: usize,
}

impl Drop for WaitEntry<'_> {
    fn drop(&mut self) {
        self.signal.0.borrow_mut().remove(self.key);
    }
}
