//! Notices and responses that wait for the journal, so that no session sees a version that a crash
//! could lose.

use std::collections::VecDeque;

use rollcall_cluster::slots::{Slot, SlotTable};
use rollcall_protocol::model::names::{DataInfoId, NodeCore};
use rollcall_protocol::model::version::DatumVersion;

use super::Effect;
use super::store::DatumStore;

/// What a shard has yet to send to sessions.
#[derive(Debug, Default)]
pub(super) struct SessionOutbox {
    /// Datums changed since their last notice, each once, in the order of their first change.
    pub(super) changed: VecDeque<DataInfoId>,
    /// Requests for datums whose last change is not written yet.
    pub(super) interests: Vec<PendingInterest>,
    /// Messages that may be sent once the journal write in flight completes.
    pub(super) gated: Vec<Effect>,
}

/// A session's request for a list, not answered yet.
#[derive(Debug)]
pub(super) struct PendingInterest {
    pub(super) session: NodeCore,
    pub(super) data_info_id: DataInfoId,
    /// The version that the session has.
    pub(super) have: DatumVersion,
}

impl SessionOutbox {
    /// Whether a notice or a response has yet to be built.
    pub(super) fn has_pending(&self) -> bool {
        !self.changed.is_empty() || !self.interests.is_empty()
    }

    /// Discards everything about the services of a slot.
    pub(super) fn discard_slot(&mut self, slot: Slot, table: &SlotTable) {
        let is_in_slot = |id: &DataInfoId| table.slot_of(id) == slot;
        self.changed.retain(|id| !is_in_slot(id));
        self.interests.retain(|it| !is_in_slot(&it.data_info_id));
        self.gated.retain(|effect| match effect {
            Effect::ToSession { message, .. } => !message.data_info_id().is_some_and(is_in_slot),
            _ => true,
        });
    }
}

impl PendingInterest {
    pub(super) fn matches(&self, session: NodeCore, data_info_id: &DataInfoId) -> bool {
        self.session == session && self.data_info_id == *data_info_id
    }

    /// Subscribes the session to the datum and returns the response, unless the datum is gone.
    pub(super) fn answer(self, datums: &mut DatumStore) -> Option<Effect> {
        let session = self.session;
        let datum = datums.get_mut(&self.data_info_id)?;
        datum.add_interest(session);
        let message = datum.answer_interest(self.data_info_id, self.have);
        Some(Effect::ToSession { session, message })
    }
}
