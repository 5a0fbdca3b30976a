//! Lets a core find out whether any core of its node has answered a write since some moment.
//!
//! A list of service names depends on every home core, so a barrier for it would have to wake them all.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

/// A counter that is odd while it is observed. Only the first write after an observation changes it, so
/// the cores rarely contend for it.
#[derive(Debug, Default)]
pub struct WriteEpoch(AtomicU64);

impl WriteEpoch {
    /// Returns a value that stays current until the next write.
    pub fn observe(&self) -> u64 {
        self.0.fetch_or(1, SeqCst) | 1
    }

    /// Whether no write has been answered since this observation.
    pub fn is_current(&self, observed: u64) -> bool {
        self.0.load(SeqCst) == observed
    }

    /// Must precede the response to a registration, a deregistration or a change of a stored service.
    #[inline]
    pub(super) fn on_write(&self) {
        let epoch = self.0.load(SeqCst);
        if epoch % 2 == 1 {
            self.0.fetch_max(epoch + 1, SeqCst);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_outdates_an_observation() {
        let writes = WriteEpoch::default();
        let first = writes.observe();
        writes.observe();
        assert!(writes.is_current(first));

        writes.on_write();
        assert!(!writes.is_current(first));

        assert!(writes.is_current(writes.observe()));
        assert!(!writes.is_current(first));
    }
}
