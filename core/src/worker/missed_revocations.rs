//! Repeats the latest changes of the access keys for the sessions that were silent when they were made.
//!
//! A session ends its own publishers. If its node is frozen or cut off, their owner can do that only once the
//! cluster has removed that node, and a replica only once it has taken over the slot.

use std::collections::VecDeque;

use rollcall_protocol::machine::{Instant, Now};

use super::WorkerHost;
use crate::access::{Guard, KeyChange};
use crate::{data, limits};

/// One change, or several consecutive ones.
struct RecentChange {
    before: Guard,
    /// The time of the last one.
    at: Now,
}

/// The recent changes of one core, the oldest first.
#[derive(Default)]
pub(super) struct MissedRevocations {
    changes: VecDeque<RecentChange>,
    due_at: Instant,
}

impl MissedRevocations {
    /// Records that the keys `before` have just been replaced.
    pub(super) fn record(&mut self, before: Guard, now: Now) {
        self.changes.push_back(RecentChange { before, at: now });
        if self.changes.len() > limits::REVOCATIONS_REPEATED_MAX
            && let Some(second) = self.changes.remove(1)
        {
            self.changes[0].at = second.at;
        }
    }

    /// Repeats the changes if that is due.
    pub(super) fn on_probe(&mut self, host: &mut impl WorkerHost) {
        let now = host.engine().now().monotonic;
        self.changes.retain(|it| now.since(it.at.monotonic) < limits::REVOCATION_REPEATED_FOR);
        if self.changes.is_empty() || now < self.due_at {
            return;
        }
        self.due_at = now + limits::REVOCATION_REPEAT_INTERVAL;
        let after = host.table().guard().clone();
        for RecentChange { before, at } in &self.changes {
            let change = KeyChange { before: before.clone(), after: after.clone() };
            host.engine_mut().handle_data_event(data::Event::RevokeMissed(change, at.wall_ms));
        }
        host.engine_mut().route_data_effects();
    }
}
