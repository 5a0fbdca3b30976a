//! A counting limit on concurrent requests of one core.

use std::cell::Cell;

/// One of a few places, free again however whoever has it ends: clients may leave while they wait.
pub(crate) struct RequestPermit<'a>(&'a Cell<usize>);

impl<'a> RequestPermit<'a> {
    /// One more, if there may be.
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
