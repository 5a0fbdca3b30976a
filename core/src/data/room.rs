//! The capacity of an owner: the size limit of a list, and the node's memory budget.

use std::sync::Arc;

use crate::cluster::exchange::Bound;
use crate::support::budget::Budget;

/// The limits of an owner. By default there are none. They apply only to additions, so data loaded
/// at startup is never refused.
#[derive(Debug)]
pub(super) struct Room {
    /// The maximum size of one service's list in a push.
    pub(super) list_bytes_max: usize,
    memory: Arc<Budget>,
    /// The bytes of all publishers awaited since the restart, and of those still awaited.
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

    /// Reserves memory for a publisher that awaits its client.
    pub(super) fn await_back(&mut self, bytes: usize) {
        self.replayed += bytes;
        self.awaited += bytes;
        self.memory.await_back(bytes);
    }

    /// Releases the reservation of a publisher that is not awaited any more.
    pub(super) fn settle(&mut self, bytes: usize) {
        self.awaited -= bytes;
        self.memory.settle(bytes);
        if self.awaited == 0 {
            self.memory.end_return(std::mem::take(&mut self.replayed));
        }
    }

    /// Whether a new publisher would take memory that is reserved for awaited ones.
    pub(super) fn is_kept_for_others(&self) -> bool {
        self.memory.is_kept_for_others()
    }

    pub(super) fn no_memory(&self) -> Bound {
        let limit = self.memory.limit();
        Bound::Memory { limit }
    }
}
