//! The requests that wait for a scan of the registry. Equal requests share one.
//!
//! A request never joins a scan that has begun, which could miss its client's last registration.

use std::cell::RefCell;
use std::collections::BTreeMap;

use rollcall_core::limits;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

/// The waiting requests `W` of each query `K` that has a scanning task.
pub(super) struct SharedScans<K, W>(RefCell<BTreeMap<K, Vec<W>>>);

impl<K: Clone + Ord, W> SharedScans<K, W> {
    pub(super) fn new() -> Self {
        Self(RefCell::default())
    }

    /// Adds a request to the next scan. Returns whether the caller must start the task.
    pub(super) fn join(&self, query: &K, request: W) -> Result<bool, Refusal> {
        let mut scans = self.0.borrow_mut();
        let has_task = scans.contains_key(query);
        let waiting = scans.entry(query.clone()).or_default();
        if waiting.len() >= limits::QUEUED_REQUESTS_MAX {
            let message = "too many service list requests are waiting; retry";
            return Err(Refusal::new(RefusalKind::Busy, message));
        }
        waiting.push(request);
        Ok(!has_task)
    }

    /// Takes the requests of the scan that begins.
    pub(super) fn begin(&self, query: &K) -> Vec<W> {
        self.0.borrow_mut().get_mut(query).map(std::mem::take).unwrap_or_default()
    }

    /// Forgets the task unless a request waits. Returns whether it must end.
    pub(super) fn try_finish(&self, query: &K) -> bool {
        let mut scans = self.0.borrow_mut();
        let is_finished = scans.get(query).is_none_or(Vec::is_empty);
        if is_finished {
            scans.remove(query);
        }
        is_finished
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_requests_during_a_scan_share_the_next_one() {
        let scans = SharedScans::new();
        assert_eq!(scans.join(&'a', 1), Ok(true));
        assert_eq!(scans.begin(&'a'), [1]);

        assert_eq!(scans.join(&'a', 2), Ok(false));
        assert_eq!(scans.join(&'b', 3), Ok(true));
        assert_eq!(scans.join(&'a', 4), Ok(false));

        assert!(!scans.try_finish(&'a'));
        assert_eq!(scans.begin(&'a'), [2, 4]);
        assert!(scans.try_finish(&'a'));
        assert_eq!(scans.join(&'a', 5), Ok(true));
    }
}
