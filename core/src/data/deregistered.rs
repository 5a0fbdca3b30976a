//! The publishers that their clients have just deregistered.
//!
//! An override goes through Raft, and a deregistration does not, so a node may apply the two in either order. The
//! owner of the service sees both in the end, and then finds the override of a registration that is gone.

use std::collections::VecDeque;
use std::sync::Arc;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;

use crate::limits;

/// The recent deregistrations of a shard, oldest first.
#[derive(Debug, Default)]
pub(crate) struct RecentDeregistrations {
    entries: VecDeque<(Instant, DataInfoId, Arc<Publisher>)>,
    bytes: usize,
    /// How many there have ever been.
    count: usize,
}

impl RecentDeregistrations {
    pub(super) fn push(&mut self, now: Instant, service: &DataInfoId, publisher: &Arc<Publisher>) {
        self.bytes += service.len() + publisher.weight();
        self.count += 1;
        // Bounded by `RECENT_DEREGISTRATION_BYTES_MAX`, in `expire`.
        self.entries.push_back((now, service.clone(), Arc::clone(publisher)));
        self.expire(now);
    }

    #[inline]
    pub(super) fn expire(&mut self, now: Instant) {
        while let Some((_, service, publisher)) = self.entries.pop_front_if(|(at, ..)| {
            self.bytes > limits::RECENT_DEREGISTRATION_BYTES_MAX
                || now.since(*at) >= limits::RECENT_DEREGISTRATION_TIME
        }) {
            self.bytes -= service.len() + publisher.weight();
            if self.entries.is_empty() {
                self.entries.shrink_to_fit();
            }
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Those that have followed the first `count`.
    pub(crate) fn after(&self, count: usize) -> impl Iterator<Item = (&DataInfoId, &Publisher)> {
        let latest = self.entries.iter().rev().take(self.count.saturating_sub(count));
        latest.map(|(_, service, publisher)| (service, &**publisher))
    }
}
