//! Charges a connection table's buffers to the budget of its core, and closes connections when the
//! budget requires it.

use std::time::Duration;

use super::{Deadline, Framing, Net};
use crate::buffer_budget::{BufferKind, BufferUse};

impl<F: Framing> Net<F> {
    /// Applies the table's own limit on unsent bytes, and then the core's budget.
    pub(super) fn limit_buffers(&mut self) {
        let mut used = BufferUse { unsent: self.pool.unsent_bytes(), partial: self.partial_bytes };
        let bytes_max = self.settings.unsent_bytes_per_core_max;
        if used.unsent > bytes_max {
            used.unsent = self.close_slow_readers(bytes_max, Duration::ZERO);
            // The review waits, because the aborted sends are freed only in a later turn.
            self.account.charge(used);
        } else if self.account.charge(used) {
            self.review_buffers();
        }
    }

    #[cold]
    fn review_buffers(&mut self) {
        let mut unsent = self.pool.unsent_bytes();
        for (kind, deadline) in
            [(BufferKind::Unsent, Deadline::Write), (BufferKind::Partial, Deadline::Frame)]
        {
            if !self.account.is_review_due(kind) {
                continue;
            }
            let stall = self.longest_stall(deadline);
            match (kind, self.account.review(kind, self.now, stall)) {
                (BufferKind::Unsent, Some(it)) => {
                    unsent = self.close_slow_readers(it.keep_bytes, it.stall_min)
                }
                (BufferKind::Partial, Some(it)) => {
                    self.close_slow_senders(it.keep_bytes, it.stall_min)
                }
                (_, None) => {}
            }
        }
        let partial = self.partial_bytes;
        self.account.charge(BufferUse { unsent, partial });
    }
}
