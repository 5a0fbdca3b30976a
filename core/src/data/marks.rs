//! The datums that have changed since an index was last updated. Marking one is cheap, so
//! queries pay for their indexes, and registrations do not.

use crate::limits;

/// A set of datum indexes that is drained in slices.
#[derive(Debug, Default)]
pub(super) struct DatumMarks {
    /// The indexes of the changed datums, each once.
    changed: Vec<usize>,
    is_changed: Vec<bool>,
    /// The slices in a row that have not caught up.
    rounds: usize,
}

impl DatumMarks {
    /// Marks the first `datums` indexes.
    pub(super) fn new(datums: usize) -> Self {
        Self { changed: (0..datums).collect(), is_changed: vec![true; datums], rounds: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changed.is_empty()
    }

    pub(super) fn insert(&mut self, index: usize) {
        self.is_changed.resize(self.is_changed.len().max(index + 1), false);
        if !std::mem::replace(&mut self.is_changed[index], true) {
            self.changed.push(index);
        }
    }

    /// The number of entries to visit in the next slice. The slices grow, so that they overtake any rate of changes.
    pub(super) fn begin_slice(&mut self) -> usize {
        self.rounds += 1;
        limits::QUERY_SCAN_ENTRIES_MAX / 64 * (31 + self.rounds)
    }

    pub(super) fn pop(&mut self) -> Option<usize> {
        if self.changed.len() <= 1 {
            self.rounds = 0;
        }
        self.changed.pop().inspect(|&index| self.is_changed[index] = false)
    }
}
