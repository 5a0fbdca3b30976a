//! What a queued message is about. Only messages about the same subject are merged.

use crate::exchange::{ToData, ToSession, Token};
use crate::peer_message::{PeerMessage, PeerPayload};
use crate::slots::Slot;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};

/// The subject of a message.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    List(DataInfoId),
    Interest(DataInfoId),
    Registration(DataInfoId, RegisterId),
    Done(Slot, Token),
    Replication(Slot),
    ReplicaAck(Slot),
    Resync(Slot),
    ResyncRequest(Slot),
    RecoveryRequest(Slot),
    RecoveryResponse(Slot),
    MemoryStatus,
}

impl Subject {
    /// Returns `None` for a message that is never merged.
    pub(super) fn of(message: &PeerMessage) -> Option<Self> {
        let slot = message.slot;
        Some(match &message.content {
            PeerPayload::ToData(ToData::Put { data_info_id, publisher, .. }) => {
                Self::Registration(data_info_id.clone(), publisher.register_id.clone())
            }
            PeerPayload::ToData(ToData::Remove { data_info_id, register_id, .. }) => {
                Self::Registration(data_info_id.clone(), register_id.clone())
            }
            PeerPayload::ToData(
                ToData::Version { .. }
                | ToData::Batch { .. }
                | ToData::CheckCopy { .. }
                | ToData::Lease { .. },
            )
            | PeerPayload::ToSession(
                ToSession::Deregistered { .. }
                | ToSession::Version { .. }
                | ToSession::BatchDone { .. }
                | ToSession::CopyChecked { .. }
                | ToSession::LeaseDone { .. }
                | ToSession::Report(_),
            ) => {
                return None;
            }
            PeerPayload::ToData(request) => Self::Interest(request.data_info_id().clone()),
            PeerPayload::ToSession(ToSession::Done { token, .. }) => Self::Done(slot, *token),
            PeerPayload::ToSession(list) => Self::List(list.data_info_id()?.clone()),
            PeerPayload::ToReplica(_) => Self::Replication(slot),
            PeerPayload::ReplicaAck { .. } => Self::ReplicaAck(slot),
            PeerPayload::Resync(_) => Self::Resync(slot),
            PeerPayload::ResyncRequest => Self::ResyncRequest(slot),
            PeerPayload::RecoveryRequest { .. } => Self::RecoveryRequest(slot),
            PeerPayload::RecoveryResponse(..) => Self::RecoveryResponse(slot),
            PeerPayload::MemoryStatus { .. } => Self::MemoryStatus,
            _ => return None,
        })
    }
}
