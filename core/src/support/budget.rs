//! The node-wide memory budget for client registrations, from which each core reserves chunks.
//!
//! A core uses its reserved chunks without synchronization, so the shared counters are rarely
//! touched. Any one core may still use the whole budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::limits;

/// A node's memory budget for client registrations.
#[derive(Debug)]
pub struct MemoryBudget {
    limit: usize,
    /// The bytes reserved by all cores.
    reserved: AtomicUsize,
    /// The size of the restored publishers that still await their clients. No core has reserved it.
    awaited: AtomicUsize,
    /// The initial size of the restored publishers, while any are awaited. All of them may return,
    /// even if the limit has been lowered since.
    replayed: AtomicUsize,
}

/// One core's part of the budget.
#[derive(Debug)]
pub struct BudgetShare {
    node: Arc<MemoryBudget>,
    reserved: usize,
    used: usize,
}

impl MemoryBudget {
    /// Creates a budget of `limit` bytes for all cores.
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            reserved: AtomicUsize::new(0),
            awaited: AtomicUsize::new(0),
            replayed: AtomicUsize::new(0),
        })
    }

    /// Returns the limit for all cores together.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Creates an empty share.
    pub fn share(self: &Arc<Self>) -> BudgetShare {
        BudgetShare {
            node: Arc::clone(self),
            reserved: 0,
            used: 0,
        }
    }

    /// Records restored publishers of this size that await their clients.
    pub(crate) fn add_restored(&self, bytes: usize) {
        self.awaited.fetch_add(bytes, Relaxed);
        self.replayed.fetch_add(bytes, Relaxed);
    }

    /// Records that restored publishers of this size have returned or expired.
    pub(crate) fn remove_restored(&self, bytes: usize) {
        self.awaited.fetch_sub(bytes, Relaxed);
    }

    /// Ends the wait for restored publishers that initially had this size.
    pub(crate) fn end_restore(&self, bytes: usize) {
        self.replayed.fetch_sub(bytes, Relaxed);
    }

    /// Returns whether a new registration would use memory needed by an awaited publisher.
    pub(crate) fn is_reserved_for_restored(&self) -> bool {
        let awaited = self.awaited.load(Relaxed);
        awaited > 0 && self.reserved.load(Relaxed) + awaited > self.limit
    }

    fn reserve(&self, bytes: usize) -> bool {
        // Allow twice the restored size: their services use memory too, and some return with longer
        // names.
        let limit = self.limit.max(2 * self.replayed.load(Relaxed));
        let more = |reserved: usize| reserved.checked_add(bytes).filter(|&sum| sum <= limit);
        self.reserved.fetch_update(Relaxed, Relaxed, more).is_ok()
    }
}

impl Default for BudgetShare {
    fn default() -> Self {
        MemoryBudget::new(usize::MAX).share()
    }
}

impl BudgetShare {
    /// Returns the node's limit.
    pub fn limit(&self) -> usize {
        self.node.limit
    }

    /// Returns the bytes that this core uses.
    pub fn used(&self) -> usize {
        self.used
    }

    /// Returns whether `bytes` more may be used, reserving them from the node if necessary.
    pub fn has_room(&mut self, bytes: usize) -> bool {
        let missing = (self.used + bytes).saturating_sub(self.reserved);
        if missing == 0 {
            return true;
        }
        // Other cores hold little unused memory. Near the limit, reserve only the bytes needed.
        let chunks = missing.next_multiple_of(limits::BUDGET_CHUNK_BYTES);
        let reserved = [chunks, missing]
            .into_iter()
            .find(|&bytes| self.node.reserve(bytes));
        self.reserved += reserved.unwrap_or(0);
        reserved.is_some()
    }

    /// Accounts for `bytes` replacing `former`. It never fails: the caller has checked for room, or
    /// cannot refuse the change.
    pub fn replace(&mut self, former: usize, bytes: usize) {
        self.used = self.used + bytes - former;
        if self.used > self.reserved {
            let missing = self.used - self.reserved;
            self.node.reserved.fetch_add(missing, Relaxed);
            self.reserved = self.used;
        }
        // Retain one chunk, so that small fluctuations do not touch the shared counter.
        let spare = self.reserved - self.used;
        if spare >= 2 * limits::BUDGET_CHUNK_BYTES {
            let returned = spare - limits::BUDGET_CHUNK_BYTES;
            self.node.reserved.fetch_sub(returned, Relaxed);
            self.reserved -= returned;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: usize = limits::BUDGET_CHUNK_BYTES;

    #[test]
    fn one_core_may_use_nearly_all_and_release_it_to_others() {
        let node = MemoryBudget::new(10 * CHUNK);
        let (mut one, mut other) = (node.share(), node.share());
        assert!(other.has_room(1));
        other.replace(0, 1);

        assert!(one.has_room(9 * CHUNK));
        one.replace(0, 9 * CHUNK);
        assert!(!one.has_room(1) && !other.has_room(CHUNK));
        one.replace(9 * CHUNK, 0);

        assert!(other.has_room(8 * CHUNK));
    }

    #[test]
    fn the_last_bytes_are_reserved_exactly() {
        let mut share = MemoryBudget::new(100).share();

        assert!(share.has_room(60));
        share.replace(0, 60);

        assert!(!share.has_room(41));
        assert!(share.has_room(40));
    }

    #[test]
    fn only_restored_publishers_may_exceed_a_lowered_limit() {
        let node = MemoryBudget::new(100);
        node.add_restored(300);
        let mut share = node.share();

        assert!(node.is_reserved_for_restored());
        assert!(share.has_room(300));
        share.replace(0, 300);
        node.remove_restored(300);
        node.end_restore(300);

        assert!(!share.has_room(1));
    }
}
