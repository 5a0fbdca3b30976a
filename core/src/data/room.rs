//! What an owner has room for: how long lists may become, and what the memory of its node holds.

use std::sync::Arc;

use crate::cluster::exchange::Bound;
use crate::support::budget::Budget;

/// The bounds of an owner, which has none until it is told. What is there when it starts is never too much: only what is added can be.
#[derive(Debug)]
pub(super) struct Room {
    /// Most bytes that the list of one service may come to in a push.
    pub(super) list_bytes_max: usize,
    memory: Arc<Budget>,
    /// What publishers from before the restart took that this shard awaits, and what those take that are left.
    replayed: usize,
    awaited: usize,
}

impl Default for Room {
    fn default() -> Self {
        Self::new(usize::MAX, Budget::new(usize::MAX))
    }
}

impl Room {
    pub(super) fn new(list_bytes_max: usize, memory: Arc<Budget>) -> Self {
        Self {
            list_bytes_max,
            memory,
            replayed: 0,
            awaited: 0,
        }
    }

    /// A publisher awaits its client, and takes so much.
    pub(super) fn await_back(&mut self, bytes: usize) {
        self.replayed += bytes;
        self.awaited += bytes;
        self.memory.await_back(bytes);
    }

    /// It does no more.
    pub(super) fn settle(&mut self, bytes: usize) {
        self.awaited -= bytes;
        self.memory.settle(bytes);
        if self.awaited == 0 {
            self.memory.end_return(std::mem::take(&mut self.replayed));
        }
    }

    /// Whether who is new would take the place of somebody who is awaited.
    pub(super) fn is_kept_for_others(&self) -> bool {
        self.memory.is_kept_for_others()
    }

    pub(super) fn no_memory(&self) -> Bound {
        let limit = self.memory.limit();
        Bound::Memory { limit }
    }
}
