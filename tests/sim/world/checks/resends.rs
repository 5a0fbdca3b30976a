//! The invariant that no timer sends anything again over a link that has not been cut.

use std::collections::BTreeMap;

use rollcall_cluster::arrival::PeerArrival;
use rollcall_cluster::exchange::{ToData, Token};
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_cluster::replication::ToReplica;
use rollcall_cluster::slots::{Epoch, Slot};
use rollcall_core::limits;
use rollcall_core::worker::{ChannelInput, SiblingMessage, ToCore};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::version::DatumVersion;

use crate::world::links::LinkId;
use crate::world::nodes::SimWorld;

/// When each request was last sent over one link.
#[derive(Default)]
pub(in crate::world) struct SentRequests(BTreeMap<(Slot, Epoch, SentRequest), Instant>);

/// What makes two messages about a slot the same.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SentRequest {
    Change(Token),
    Interest(DataInfoId, DatumVersion),
    Resync,
    ResyncRequest,
    Snapshot,
    RecoveryRequest,
}

/// When a node last had a reason to send something again.
#[derive(Default)]
pub(in crate::world) struct ResendCauses {
    restarted_at: Instant,
    /// When a request for each list was last answered or cancelled.
    answered_at: BTreeMap<DataInfoId, Instant>,
}

impl SentRequest {
    fn of(content: &PeerPayload) -> Option<Self> {
        Some(match content {
            PeerPayload::ToData(ToData::Put { token, .. } | ToData::Remove { token, .. }) => {
                Self::Change(*token)
            }
            PeerPayload::ToData(ToData::Interest { data_info_id, have }) => {
                Self::Interest(data_info_id.clone(), *have)
            }
            PeerPayload::Resync(_) => Self::Resync,
            PeerPayload::ResyncRequest => Self::ResyncRequest,
            PeerPayload::ToReplica(ToReplica::SnapshotPart { number: 0, .. }) => Self::Snapshot,
            PeerPayload::RecoveryRequest { .. } => Self::RecoveryRequest,
            _ => return None,
        })
    }
}

impl ResendCauses {
    /// The node has a new link or a new slot table.
    pub(in crate::world) fn on_restart(&mut self, now: Instant) {
        self.restarted_at = now;
    }

    pub(in crate::world) fn on_arrival(&mut self, now: Instant, arrival: &PeerArrival) {
        match arrival {
            PeerArrival::Linked(..) => self.on_restart(now),
            PeerArrival::Message(_, message) => self.on_message(now, message),
            PeerArrival::LinkedFrom(_) => {}
        }
    }

    pub(in crate::world) fn on_channel_input(&mut self, now: Instant, input: &ChannelInput) {
        match input {
            ChannelInput::Sibling(_, SiblingMessage::FromNode(_, message)) => {
                self.on_message(now, message)
            }
            // The end of degraded mode is a reason too.
            ChannelInput::Sibling(_, SiblingMessage::LinkedFrom(_))
            | ChannelInput::Control(ToCore::Unreachable(_)) => self.on_restart(now),
            _ => {}
        }
    }

    fn on_message(&mut self, now: Instant, message: &PeerMessage) {
        match &message.content {
            PeerPayload::ToSession(answer) if !answer.is_notice() => {
                self.answered_at.extend(answer.data_info_id().map(|id| (id.clone(), now)));
            }
            PeerPayload::ResyncRequest | PeerPayload::ReplicaGap(_) => self.on_restart(now),
            PeerPayload::Digests(digests) if digests.first == digests.last => self.on_restart(now),
            _ => {}
        }
    }

    fn latest_for(&self, request: &SentRequest) -> Instant {
        let answered_at = match request {
            SentRequest::Interest(id, _) => self.answered_at.get(id).copied(),
            _ => None,
        };
        self.restarted_at.max(answered_at.unwrap_or_default())
    }
}

impl SimWorld {
    /// Checks that a node has a reason if it sends a message for the second time.
    pub(in crate::world) fn check_resend(&mut self, id: LinkId, message: &PeerMessage) {
        let (now, from) = (self.now.monotonic, id.0);
        if let PeerPayload::ToData(ToData::NoInterest { data_info_id }) = &message.content {
            let answered_at = &mut self.links.causes[from].answered_at;
            answered_at.insert(data_info_id.clone(), now);
        }
        let Some(request) = SentRequest::of(&message.content) else {
            return;
        };
        // A run with a planted fault must fail for what its clients see.
        let is_exempt = self.omitted.is_some() || self.planted.is_some();
        let cause_at = self.links.causes[from].latest_for(&request);
        let Some(link) = self.links.connection(id).filter(|_| !is_exempt) else {
            return;
        };

        let key = (message.slot, message.epoch, request.clone());
        if let Some(sent_at) = link.requests.0.insert(key, now)
            && cause_at < sent_at
            && now.since(sent_at) >= limits::RESEND_AFTER
        {
            let (from, to, slot) = (from + 1, id.2 + 1, message.slot);
            self.report(format!(
                "n{from} repeats {request:?} of {slot:?} to n{to} without a reason"
            ));
        }
    }
}
