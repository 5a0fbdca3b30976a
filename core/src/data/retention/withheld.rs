//! The lists that are withheld after a power loss.
//!
//! The last changes may not have reached the disk, so a restored list may be older than what
//! subscribers hold. It is withheld until all its publishers are back, up to a timeout.

use std::collections::BTreeMap;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, NodeCore};
use rollcall_protocol::model::version::DatumVersion;

use crate::data::outbox::PendingInterest;
use crate::limits;

/// The sessions that requested a list, with the version that each has.
pub(super) type ListWaiters = BTreeMap<NodeCore, DatumVersion>;

/// The requests for withheld lists. Each session has at most one per service that it watches.
#[derive(Debug, Default)]
pub(in crate::data) struct WithheldLists {
    /// `None` until clients can reach the shard.
    deadline: Option<Instant>,
    waiters: BTreeMap<DataInfoId, ListWaiters>,
}

impl WithheldLists {
    /// Starts the timeout, because clients can reach the shard.
    pub(super) fn start(&mut self, now: Instant) {
        self.deadline = Some(now + limits::WITHHELD_AFTER_POWER_LOSS);
    }

    /// Stops the timeout until the next [`Self::start`].
    pub(super) fn suspend(&mut self) {
        self.deadline = None;
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    /// Queues a request for a withheld list.
    pub(in crate::data) fn defer(&mut self, interest: PendingInterest) {
        let waiters = self.waiters.entry(interest.data_info_id).or_default();
        waiters.insert(interest.session, interest.have);
    }

    /// Drops a queued request.
    pub(in crate::data) fn cancel(&mut self, session: NodeCore, service: &DataInfoId) {
        if let Some(waiters) = self.waiters.get_mut(service) {
            waiters.remove(&session);
        }
    }

    /// Takes the requests for a list whose publishers are all back.
    pub(super) fn release(&mut self, service: &DataInfoId) -> Option<ListWaiters> {
        self.waiters.remove(service)
    }

    /// Takes any list and its requests.
    pub(super) fn release_next(&mut self) -> Option<(DataInfoId, ListWaiters)> {
        self.waiters.pop_first()
    }
}
