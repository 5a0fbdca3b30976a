//! A counting limit on concurrent requests of one core.

use std::cell::Cell;

/// One unit of a concurrency limit. It is released on drop, because a client may disconnect while
/// its request waits.
pub(crate) struct RequestPermit<'a>(&'a Cell<usize>);

impl<'a> RequestPermit<'a> {
    /// Returns a permit, unless `limit` permits are in use.
    pub(crate) fn acquire(in_use: &'a Cell<usize>, limit: usize) -> Option<Self> {
        let is_free = in_use.get() < limit;
        is_free.then(|| {
            in_use.set(in_use.get() + 1);
            Self(in_use)
        })
    }
}

impl Drop for RequestPermit<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}
