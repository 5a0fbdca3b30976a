//! Keeps a response from overtaking an older list that lacks its publisher.
//!
//! Lists wait for the journal, and responses do not. A session concludes that a confirmed claim is
//! superseded if a later message shows the list without it. So while a snapshot or a removal waits
//! for the journal, the other messages of its slot wait behind it.

use std::collections::BTreeMap;

use rollcall_cluster::exchange::{DatumChange, ToSession};
use rollcall_cluster::slots::{Slot, SlotTable};
use rollcall_protocol::model::names::NodeCore;

use crate::data::Effect;

/// The messages that wait for the journal write in flight, by slot.
#[derive(Debug, Default)]
pub(super) struct GatedSlots(BTreeMap<Slot, Vec<(NodeCore, ToSession)>>);

impl GatedSlots {
    /// Closes the slots for which `gated` has a snapshot or a removal.
    pub(super) fn close_for(&mut self, gated: &[Effect], table: &SlotTable) {
        for effect in gated {
            if let Effect::ToSession { message, .. } = effect
                && shows_absence(message)
                && let Some(data_info_id) = message.data_info_id()
            {
                self.0.entry(table.slot_of(data_info_id)).or_default();
            }
        }
    }

    /// Returns the message if its slot is open, and queues it otherwise.
    pub(super) fn send_or_queue(
        &mut self,
        slot: Slot,
        session: NodeCore,
        message: ToSession,
    ) -> Option<ToSession> {
        let Some(waiting) = self.0.get_mut(&slot) else {
            return Some(message);
        };
        // Bounded by the requests that arrive within `JOURNAL_WRITE_MAX`.
        waiting.push((session, message));
        None
    }

    /// Opens all slots, and returns the queued messages in the order of each slot.
    pub(super) fn open(&mut self) -> BTreeMap<Slot, Vec<(NodeCore, ToSession)>> {
        std::mem::take(&mut self.0)
    }

    /// Discards the messages of an ownership that has ended.
    pub(super) fn discard(&mut self, slot: Slot) {
        self.0.remove(&slot);
    }
}

fn shows_absence(message: &ToSession) -> bool {
    match message {
        ToSession::Snapshot { .. } => true,
        ToSession::Notice { changes, .. } => {
            let mut changes = changes.iter();
            changes.any(|it| matches!(it, DatumChange::Removed(_)))
        }
        ToSession::Done { .. }
        | ToSession::BatchDone { .. }
        | ToSession::LeaseDone { .. }
        | ToSession::Report(_)
        | ToSession::Unchanged { .. }
        | ToSession::Deregistered { .. }
        | ToSession::CopyChecked { .. }
        | ToSession::Version { .. } => false,
    }
}
