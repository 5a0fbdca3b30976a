//! A counting limit on concurrent requests of one core.

use std::cell::Cell;

/// One unit of a concurrency limit. It is released on drop, because a client may disconnect while
/// its request waits.
pub(crate) struct RequestPermit<'a>(&'a Cell<usize>);

impl<'a> RequestPermit<'a> {
    /// Returns a permit, unless `limit` permits are in use.
    pub(crate) fn take(taken: &'a Cell<usize>, limit: usize) -> Option<Self> {
        let is_free = taken.get() < limit;
        is_free.then(|| {
            taken.set(taken.get() + 1);
            Self(taken)
        })
    }
}

impl Drop for RequestPermit<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}
