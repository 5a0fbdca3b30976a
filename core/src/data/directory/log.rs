//! The last services that have appeared in a directory or left it.

use std::collections::VecDeque;

use rollcall_protocol::model::names::DataInfoId;

use crate::limits;

#[derive(Debug, Default)]
pub(super) struct NameLog {
    /// The number of all changes so far.
    pub(super) position: u64,
    names: VecDeque<DataInfoId>,
}

impl NameLog {
    pub(super) fn push(&mut self, id: &DataInfoId) {
        if self.names.len() >= limits::NAME_LOG_MAX {
            self.names.pop_front();
        }
        // Bounded by the check above.
        self.names.push_back(id.clone());
        self.position += 1;
    }

    /// `None` unless it has all changes after this position.
    pub(super) fn after(&self, position: u64) -> Option<impl Iterator<Item = &DataInfoId>> {
        let count = usize::try_from(self.position.checked_sub(position)?).ok()?;
        Some(self.names.range(self.names.len().checked_sub(count)?..))
    }
}
