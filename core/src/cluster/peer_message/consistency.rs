//! Checks that the parts of a peer message agree with each other.
//!
//! A data shard indexes its state by slot and by registration id. A message that names one of them and carries data for another would corrupt
//! that state, so the shard drops it before anything is applied.

use super::{Content, Parcel};
use crate::cluster::exchange::ToData;
use crate::cluster::replication::{Step, ToReplica};
use crate::cluster::resync::Shown;
use crate::cluster::slots::SlotCount;
use crate::limits;
use crate::model::names::{DataInfoId, RegisterId};
use crate::model::publisher::Publisher;

impl Parcel {
    /// Whether every service in a message for a data shard belongs to the message's slot, and every publisher is filed under its own id and
    /// fits into a journal record.
    pub(crate) fn is_consistent(&self, count: SlotCount) -> bool {
        let is_in_slot = |id: &DataInfoId| count.slot_of(id.ring_hash()) == self.slot;
        let are_lists_valid = |lists: &[Shown]| {
            lists.iter().all(|list| {
                let id = &list.data_info_id;
                is_in_slot(id) && list.publishers.iter().all(|it| fits(id, it))
            })
        };
        match &self.content {
            Content::ToData(message) => {
                is_in_slot(message.data_info_id()) && is_request_valid(message)
            }
            Content::Declare(declare) => {
                declare
                    .claims
                    .iter()
                    .all(|(id, it)| is_in_slot(id) && fits(id, it))
                    && declare.removed.iter().all(|(id, ..)| is_in_slot(id))
                    && are_lists_valid(&declare.shown)
            }
            Content::Kept(lists) => are_lists_valid(lists),
            Content::ToReplica(ToReplica::Part { steps, .. } | ToReplica::Steps { steps, .. }) => {
                steps
                    .iter()
                    .all(|step| is_in_slot(&step.data_info_id) && is_step_valid(step))
            }
            Content::Digests(_)
            | Content::ToSession(_)
            | Content::DeclareWanted
            | Content::Has { .. }
            | Content::Lost(_)
            | Content::Sealed { .. }
            | Content::KeptWanted { .. } => true,
        }
    }
}

fn is_request_valid(message: &ToData) -> bool {
    match message {
        ToData::Put {
            data_info_id,
            publisher,
            ..
        } => fits(data_info_id, publisher),
        ToData::Remove {
            data_info_id,
            register_id,
            removal,
            ..
        } => {
            let successor = removal.successor.as_deref();
            successor.is_none_or(|it| is_claim_on(data_info_id, register_id, it))
        }
        ToData::Interest { .. } | ToData::NoInterest { .. } => true,
    }
}

fn is_step_valid(step: &Step) -> bool {
    step.registration.as_ref().is_none_or(|registration| {
        let mut claims = registration.claims.iter();
        claims.all(|it| is_claim_on(&step.data_info_id, &registration.register_id, &it.publisher))
    })
}

fn is_claim_on(id: &DataInfoId, register_id: &RegisterId, publisher: &Publisher) -> bool {
    publisher.register_id == *register_id && fits(id, publisher)
}

/// A publisher's weight includes a fixed overhead that exceeds the fixed part of its journal record.
fn fits(id: &DataInfoId, publisher: &Publisher) -> bool {
    id.len() + publisher.weight() <= limits::JOURNAL_RECORD_BYTES_MAX
}
