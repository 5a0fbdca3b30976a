//! The node-wide memory budget for client registrations, from which each core reserves chunks.
//!
//! A core uses its reserved chunks without synchronization, so the shared counters are rarely
//! touched. Any one core may still use the whole budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::limits;

/// A node's memory budget for client registrations.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    /// The bytes reserved by all cores.
    drawn: AtomicUsize,
    /// The size of the restored publishers that still await their clients. No core has reserved it.
    awaited: AtomicUsize,
    /// The initial size of the restored publishers, while any are awaited. All of them may return,
    /// even if the limit has been lowered since.
    replayed: AtomicUsize,
}

/// One core's part of the budget.
#[derive(Debug)]
pub struct Share {
    node: Arc<Budget>,
    drawn: usize,
    used: usize,
}

impl Budget {
    /// Creates a budget of `limit` bytes for all cores.
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            drawn: AtomicUsize::new(0),
            awaited: AtomicUsize::new(0),
            replayed: AtomicUsize::new(0),
        })
    }

    /// Returns the limit for all cores together.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Creates an empty share.
    pub fn share(self: &Arc<Self>) -> Share {
        Share {
            node: Arc::clone(self),
            drawn: 0,
            used: 0,
        }
    }

    /// Records restored publishers of this size that await their clients.
    pub(crate) fn await_back(&self, bytes: usize) {
        self.awaited.fetch_add(bytes, Relaxed);
        self.replayed.fetch_add(bytes, Relaxed);
    }

    /// Records that restored publishers of this size have returned or expired.
    pub(crate) fn settle(&self, bytes: usize) {
        self.awaited.fetch_sub(bytes, Relaxed);
    }

    /// Ends the wait for restored publishers that initially had this size.
    pub(crate) fn end_return(&self, bytes: usize) {
        self.replayed.fetch_sub(bytes, Relaxed);
    }

    /// Returns whether a new registration would use memory needed by an awaited publisher.
    pub(crate) fn is_kept_for_others(&self) -> bool {
        let awaited = self.awaited.load(Relaxed);
        awaited > 0 && self.drawn.load(Relaxed) + awaited > self.limit
    }

    fn draw(&self, bytes: usize) -> bool {
        // Allow twice the restored size: their services use memory too, and some return with longer
        // names.
        let limit = self.limit.max(2 * self.replayed.load(Relaxed));
        let more = |drawn: usize| drawn.checked_add(bytes).filter(|&sum| sum <= limit);
        self.drawn.fetch_update(Relaxed, Relaxed, more).is_ok()
    }
}

impl Default for Share {
    fn default() -> Self {
        Budget::new(usize::MAX).share()
    }
}

impl Share {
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
        let missing = (self.used + bytes).saturating_sub(self.drawn);
        if missing == 0 {
            return true;
        }
        // Other cores hold little unused memory. Near the limit, reserve only the bytes needed.
        let pieces = missing.next_multiple_of(limits::BUDGET_PIECE_BYTES);
        let drawn = [pieces, missing]
            .into_iter()
            .find(|&bytes| self.node.draw(bytes));
        self.drawn += drawn.unwrap_or(0);
        drawn.is_some()
    }

    /// Accounts for `bytes` replacing `former`. It never fails: the caller has checked for room, or
    /// cannot refuse the change.
    pub fn replace(&mut self, former: usize, bytes: usize) {
        self.used = self.used + bytes - former;
        if self.used > self.drawn {
            let missing = self.used - self.drawn;
            self.node.drawn.fetch_add(missing, Relaxed);
            self.drawn = self.used;
        }
        // Retain one chunk, so that small fluctuations do not touch the shared counter.
        let spare = self.drawn - self.used;
        if spare >= 2 * limits::BUDGET_PIECE_BYTES {
            let returned = spare - limits::BUDGET_PIECE_BYTES;
            self.node.drawn.fetch_sub(returned, Relaxed);
            self.drawn -= returned;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE: usize = limits::BUDGET_PIECE_BYTES;

    #[test]
    fn any_core_may_have_nearly_all_and_what_it_gives_back_is_for_others() {
        let node = Budget::new(10 * PIECE);
        let (mut one, mut other) = (node.share(), node.share());
        assert!(other.has_room(1));
        other.replace(0, 1);

        assert!(one.has_room(9 * PIECE));
        one.replace(0, 9 * PIECE);
        assert!(!one.has_room(1) && !other.has_room(PIECE));
        one.replace(9 * PIECE, 0);

        assert!(other.has_room(8 * PIECE));
    }

    #[test]
    fn the_last_bytes_are_drawn_as_they_are_needed() {
        let mut share = Budget::new(100).share();

        assert!(share.has_room(60));
        share.replace(0, 60);

        assert!(!share.has_room(41));
        assert!(share.has_room(40));
    }

    #[test]
    fn all_who_are_awaited_may_come_back_above_a_lower_limit_and_nobody_else() {
        let node = Budget::new(100);
        node.await_back(300);
        let mut share = node.share();

        assert!(node.is_kept_for_others());
        assert!(share.has_room(300));
        share.replace(0, 300);
        node.settle(300);
        node.end_return(300);

        assert!(!share.has_room(1));
    }
}
