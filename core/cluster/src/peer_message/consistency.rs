//! Checks that the parts of a peer message agree with each other.
//!
//! A data shard indexes its state by slot and by registration id. A message that names one of them and carries data for another would corrupt
//! that state, so the shard drops it before anything is applied.

use super::{PeerMessage, PeerPayload};
use crate::exchange::ToData;
use crate::lease::LeaseCall;
use crate::limits;
use crate::replication::{ReplicationEntry, ToReplica};
use crate::resync::VisibleList;
use crate::slots::SlotCount;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{OVERHEAD_BYTES, Publisher};

impl PeerMessage {
    /// Whether every service in a message for a data shard belongs to the message's slot, and every publisher is filed under its own id and
    /// fits into a journal record.
    pub fn is_consistent(&self, count: SlotCount) -> bool {
        let is_in_slot = |id: &DataInfoId| count.slot_of(id.ring_hash()) == self.slot;
        let are_lists_valid = |lists: &[VisibleList]| {
            lists.iter().all(|list| {
                let id = &list.data_info_id;
                is_in_slot(id) && list.publishers.iter().all(|it| fits(id, it))
            })
        };
        match &self.content {
            PeerPayload::ToData(message) => {
                is_in_slot(message.data_info_id()) && is_request_valid(message)
            }
            PeerPayload::Resync(resync) => {
                resync.claims.iter().all(|(id, it)| is_in_slot(id) && fits(id, it))
                    && resync.removed.iter().all(|(id, ..)| is_in_slot(id))
                    && are_lists_valid(&resync.visible)
                    && resync
                        .leases
                        .iter()
                        .all(|it| is_in_slot(&it.call.service) && call_fits(&it.call))
            }
            PeerPayload::RecoveryResponse(lists, _) => are_lists_valid(lists),
            PeerPayload::ToReplica(
                ToReplica::SnapshotPart { entries, .. } | ToReplica::Entries { entries, .. },
            ) => {
                entries.iter().all(|entry| is_in_slot(&entry.data_info_id) && is_entry_valid(entry))
            }
            PeerPayload::CopyRequest(id) => is_in_slot(id),
            PeerPayload::Digests(_)
            | PeerPayload::Deadlines(_)
            | PeerPayload::CopyResponse(_)
            | PeerPayload::Causes(_)
            | PeerPayload::LeaseDates(_)
            | PeerPayload::ToSession(_)
            | PeerPayload::ResyncRequest
            | PeerPayload::MemoryStatus { .. }
            | PeerPayload::ReplicaAck { .. }
            | PeerPayload::ReplicaGap(_)
            | PeerPayload::Resume(_)
            | PeerPayload::Sealed { .. }
            | PeerPayload::RetainedEntries { .. }
            | PeerPayload::RecoveryRequest { .. } => true,
        }
    }
}

fn is_request_valid(message: &ToData) -> bool {
    match message {
        ToData::Put { data_info_id, publisher, .. } => fits(data_info_id, publisher),
        ToData::Remove { data_info_id, register_id, removal, .. } => {
            let successor = removal.successor.as_deref();
            successor.is_none_or(|it| is_claim_on(data_info_id, register_id, it))
        }
        ToData::Batch { data_info_id, batch, .. } => {
            let mut instances = batch.stored.iter().chain(&batch.reserved);
            instances.all(|it| it.holder == batch.holder && fits(data_info_id, it))
        }
        ToData::Lease { sent, .. } => call_fits(&sent.call),
        ToData::Interest { .. }
        | ToData::NoInterest { .. }
        | ToData::Version { .. }
        | ToData::CheckCopy { .. } => true,
    }
}

fn is_entry_valid(entry: &ReplicationEntry) -> bool {
    entry.registration.as_ref().is_none_or(|registration| {
        let mut claims = registration.claims.iter();
        claims.all(|it| is_claim_on(&entry.data_info_id, &registration.register_id, &it.publisher))
    })
}

fn is_claim_on(id: &DataInfoId, register_id: &RegisterId, publisher: &Publisher) -> bool {
    publisher.register_id == *register_id && fits(id, publisher)
}

fn call_fits(call: &LeaseCall) -> bool {
    call.text_bytes() + OVERHEAD_BYTES <= limits::JOURNAL_RECORD_BYTES_MAX
}

/// A publisher's weight includes a fixed overhead that exceeds the fixed part of its journal record.
fn fits(id: &DataInfoId, publisher: &Publisher) -> bool {
    id.len() + publisher.weight() <= limits::JOURNAL_RECORD_BYTES_MAX
}
