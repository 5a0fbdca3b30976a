//! What things take in memory, with their places in tables and what the allocator rounds up.
//!
//! Nothing is walked to tell it: counts are multiplied. `rollcall-bench box` holds the sum against what the kernel says, and `docs/architecture/memory.md`
//! has the parts.

use crate::model::publisher::{Publisher, Publishers};

/// The record of a publisher with the two counts of who shares it, and what its text is rounded up by.
const RECORD_BYTES: usize = size_of::<Publisher>() + 16 + 8;
/// Its place in a list.
const LISTED_BYTES: usize = 18;
/// Its places at its session: with its service, and with its connection.
pub(crate) const DECLARED_BYTES: usize = 76;
/// That one was removed: in a table that is two thirds full, and in the order of age.
pub(crate) const REMOVAL_BYTES: usize = 160;
/// A subscriber, its group, and the places of that with service and connection.
pub(crate) const SUBSCRIBER_BYTES: usize = 176;
/// A service with its name, at owner and session.
pub(crate) const SERVICE_BYTES: usize = 450;
/// What a service takes more at each core that has subscribers of it.
pub(crate) const TOPIC_BYTES: usize = 200;
/// And at its home core.
pub(crate) const WATCHED_BYTES: usize = 2_000;

/// Publishers in lists, counted while they come and go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stock {
    pub(crate) count: usize,
    text_bytes: usize,
}

impl Stock {
    /// One takes the place of another; either may be nobody.
    pub(crate) fn replace(&mut self, was: Option<&Publisher>, is: Option<&Publisher>) {
        self.count += usize::from(is.is_some());
        self.count -= usize::from(was.is_some());
        self.text_bytes += is.map_or(0, Publisher::pushed_bytes);
        self.text_bytes -= was.map_or(0, Publisher::pushed_bytes);
    }

    pub(crate) fn add(&mut self, list: &Publishers) {
        self.count += list.len();
        self.text_bytes += list.pushed_bytes();
    }

    pub(crate) fn take(&mut self, list: &Publishers) {
        self.count -= list.len();
        self.text_bytes -= list.pushed_bytes();
    }

    /// What their places in the lists take.
    pub(crate) fn listed_bytes(self) -> usize {
        self.count * LISTED_BYTES
    }

    /// What they take themselves.
    pub(crate) fn record_bytes(self) -> usize {
        self.count * RECORD_BYTES + self.text_bytes
    }
}
