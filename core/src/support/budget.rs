//! What the cores of a node may keep together of what clients register: one number for the node, from which each core draws in pieces.
//!
//! A core that has drawn asks nobody, so what they share is touched seldom; and any one of them may have all of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::limits;

/// The memory that a node has for what clients register.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    /// What all cores have drawn.
    drawn: AtomicUsize,
    /// What publishers from before a restart take that await their clients. Nobody has drawn it.
    awaited: AtomicUsize,
    /// What they took at first, while some are awaited: all of them may come back, though the limit may be lower by now.
    replayed: AtomicUsize,
}

/// What one core has of it.
#[derive(Debug)]
pub struct Share {
    node: Arc<Budget>,
    drawn: usize,
    used: usize,
}

impl Budget {
    /// So many bytes for all cores.
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            drawn: AtomicUsize::new(0),
            awaited: AtomicUsize::new(0),
            replayed: AtomicUsize::new(0),
        })
    }

    /// What all cores may have together.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// A share with nothing in it.
    pub fn share(self: &Arc<Self>) -> Share {
        Share {
            node: Arc::clone(self),
            drawn: 0,
            used: 0,
        }
    }

    /// Publishers from before a restart await their clients, and take so much.
    pub(crate) fn await_back(&self, bytes: usize) {
        self.awaited.fetch_add(bytes, Relaxed);
        self.replayed.fetch_add(bytes, Relaxed);
    }

    /// So much of it is back, or gone.
    pub(crate) fn settle(&self, bytes: usize) {
        self.awaited.fetch_sub(bytes, Relaxed);
    }

    /// Nothing is awaited any more of what took so much at first.
    pub(crate) fn end_return(&self, bytes: usize) {
        self.replayed.fetch_sub(bytes, Relaxed);
    }

    /// Whether who is new would take the place of somebody who is awaited.
    pub(crate) fn is_kept_for_others(&self) -> bool {
        let awaited = self.awaited.load(Relaxed);
        awaited > 0 && self.drawn.load(Relaxed) + awaited > self.limit
    }

    fn draw(&self, bytes: usize) -> bool {
        // Twice what they took: their services weigh too, and some come back under longer names.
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
    /// What the node may have.
    pub fn limit(&self) -> usize {
        self.node.limit
    }

    /// What this core has used.
    pub fn used(&self) -> usize {
        self.used
    }

    /// Whether so much more may be used.
    pub fn has_room(&mut self, bytes: usize) -> bool {
        let missing = (self.used + bytes).saturating_sub(self.drawn);
        if missing == 0 {
            return true;
        }
        // What the other cores have drawn and not used is little; the last bytes are drawn as they are needed.
        let pieces = missing.next_multiple_of(limits::BUDGET_PIECE_BYTES);
        let drawn = [pieces, missing]
            .into_iter()
            .find(|&bytes| self.node.draw(bytes));
        self.drawn += drawn.unwrap_or(0);
        drawn.is_some()
    }

    /// So much is used from here on in the place of so much. There was room for it, or it cannot be helped.
    pub fn replace(&mut self, former: usize, bytes: usize) {
        self.used = self.used + bytes - former;
        if self.used > self.drawn {
            let missing = self.used - self.drawn;
            self.node.drawn.fetch_add(missing, Relaxed);
            self.drawn = self.used;
        }
        // One piece stays, so that what comes and goes touches nothing that others use.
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
