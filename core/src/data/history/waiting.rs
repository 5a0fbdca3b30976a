//! The changes that an owner has made and its first replica has yet to acknowledge.
//!
//! An owner that is cut off keeps changing its lists, for example when the clients that it has sent
//! away do not return. The cluster never has those changes, so the history must not show them.

use std::collections::VecDeque;
use std::sync::Arc;

use rollcall_cluster::history::{Cause, ListEvent, Recorder};
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;

use crate::data::topology::ChangePoint;
use crate::limits;

/// The capacity that an empty queue keeps.
const CAPACITY_KEPT: usize = 1_024;

/// The changes of all slots, oldest first.
#[derive(Debug, Default)]
pub(super) struct WaitingChanges {
    queue: VecDeque<WaitingChange>,
    bytes: usize,
}

#[derive(Debug)]
struct WaitingChange {
    at: Now,
    point: ChangePoint,
    service: DataInfoId,
    version: DatumVersion,
    cause: Cause,
    /// The listed publisher before and after.
    publishers: [Option<Arc<Publisher>>; 2],
    bytes: usize,
}

impl WaitingChanges {
    pub(super) fn has_room(&self) -> bool {
        self.bytes < limits::HISTORY_WAITING_BYTES_MAX
    }

    pub(super) fn push(
        &mut self,
        at: Now,
        point: ChangePoint,
        event: ListEvent<'_>,
        publishers: [Option<&Arc<Publisher>>; 2],
    ) {
        let bytes = publishers.iter().flatten().map(|it| it.weight()).sum();
        self.bytes += bytes;
        // Bounded by `has_room`.
        self.queue.push_back(WaitingChange {
            at,
            point,
            service: event.service.clone(),
            version: event.version,
            cause: event.cause,
            publishers: publishers.map(Option::<&_>::cloned),
            bytes,
        });
    }

    /// Settles the changes up to the first one whose outcome is open.
    #[inline]
    pub(super) fn release(
        &mut self,
        recorder: &mut Recorder,
        has_taken_effect: impl Fn(ChangePoint) -> Option<bool>,
    ) {
        while let Some(is_effective) = self.queue.front().and_then(|it| has_taken_effect(it.point))
            && let Some(change) = self.queue.pop_front()
        {
            self.bytes -= change.bytes;
            if is_effective {
                let event = ListEvent::at_owner(&change.service, change.version, change.cause);
                let [old, new] = &change.publishers;
                recorder.record(change.at, event, old.as_deref(), new.as_deref());
            }
            if self.queue.is_empty() {
                self.queue.shrink_to(CAPACITY_KEPT);
            }
        }
    }
}
