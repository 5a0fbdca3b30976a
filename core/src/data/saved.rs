//! The shard of a cluster node that serves its saved lists before it has joined.
//!
//! The shard is frozen: it owns nothing and changes no list. A new version would make its copy look
//! like the newest when the owner compares the journals.

use rollcall_protocol::machine::Instant;

use super::{Data, Event};
use crate::limits;

impl Data {
    /// Keeps the replayed lists as they are until [`Self::join`].
    pub(crate) fn freeze(&mut self, now: Instant) {
        self.frozen_at = Some(now);
        self.state.retention.await_cluster();
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen_at.is_some()
    }

    /// Until when a frozen shard's lists are withheld. They lack what was registered in degraded
    /// mode or just before a power loss, so those providers get the time to reconnect.
    pub(crate) fn withheld_until(&self) -> Option<Instant> {
        Some(self.frozen_at? + limits::WITHHELD_AFTER_POWER_LOSS)
    }
}

/// Whether a frozen shard must ignore an event. Its session sends it no requests.
pub(super) fn changes_lists(event: &Event) -> bool {
    matches!(
        event,
        Event::Expel(_)
            | Event::Revoke(_)
            | Event::RevokeMissed(..)
            | Event::Renew(_)
            | Event::IssueVersion(_)
    )
}
