//! The messages about leases between cores, within a node and over data links.

use std::sync::Arc;
use std::time::Duration;

use bincode::Options;
use rollcall_meta_core::auth::{AccessKeys, Proof};
use rollcall_protocol::model::lifetime::HeartbeatDigest;
use rollcall_protocol::model::names::NodeCore;
use rollcall_protocol::refusal::Refusal;
use serde::{Deserialize, Serialize};

use super::key::LeaseKey;
use super::request::{LeaseAction, LeaseReply, LeaseRequest, LeaseTerms};
use crate::access::Caller;
use crate::leases::homes::LeaseSubject;

/// Enough for most heartbeats.
const USUAL_MESSAGE_BYTES: usize = 256;

/// A request or its response. Either may be lost.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseMessage {
    pub(crate) call: CallId,
    pub(crate) content: LeaseContent,
}

/// Identifies a request, and the core that awaits its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CallId {
    pub(crate) from: NodeCore,
    pub(crate) number: u64,
}

/// The payload of a lease message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LeaseContent {
    /// A client's request.
    Write(LeaseWrite),
    /// The response to a `Write` that was carried out.
    Written(LeaseReply),
    /// The response to a `Write` that was not.
    Refused(Refusal),
    /// A lease for its home, or for the node that keeps its copy.
    Offer(LeaseOffer),
    /// The response to an `Offer` that is not outranked.
    Offered(OfferOutcome),
    /// The response to a `Write` or an `Offer` that is older than what the recipient knows: a deregistration or, for a `Write`,
    /// also the registration of another text. A sender whose client still waits continues with this later stamp.
    Outranked(u64),
    /// The response to an `Offer`, if the recipient keeps another text. The sender may know that its own is later.
    Contested(OfferOutcome, TextVersion),
}

/// A request that the node which received it has authorized.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseWrite {
    pub(crate) caller: Caller,
    pub(crate) request: LeaseRequest,
    /// When the request was received, in Unix milliseconds.
    pub(crate) stamp: u64,
    /// The request is a deregistration that was sent before. It spares a lease with a later stamp.
    pub(crate) is_resent: bool,
    /// The request is a deregistration, and the sender takes the recipient for the home.
    pub(crate) is_for_home: bool,
}

/// The state of a lease.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseOffer {
    pub(crate) key: LeaseKey,
    pub(crate) holder: Caller,
    pub(crate) terms: LeaseTerms,
    /// Orders the states of one lease. Each request raises it.
    pub(crate) stamp: u64,
    /// The time since the last renewal.
    pub(crate) silence: Duration,
    /// The recipient must not restart the timers before the next renewal.
    pub(crate) is_deadline_final: bool,
    /// The text comes from a node that was cut off while the cluster went on, so the client may have changed it elsewhere.
    pub(crate) is_outdated: bool,
    /// Unused. It holds a place in the layout of protocol 16.
    pub(crate) rival_text: Option<Arc<str>>,
    /// What the client's heartbeats describe, unless that is the text. A link carries it in the trailer.
    #[serde(skip)]
    pub(crate) described: Option<HeartbeatDigest>,
    /// At least this time has passed since the client last sent the text. Unlike the silence, nothing else restarts it.
    pub(crate) text_age: Duration,
}

impl LeaseOffer {
    pub(crate) fn text_version(&self) -> TextVersion {
        TextVersion { stamp: self.stamp, is_outdated: self.is_outdated, age: self.text_age }
    }
}

/// What orders the text of a lease against that on another node. [`LeaseOffer`] describes the fields.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TextVersion {
    pub(crate) stamp: u64,
    pub(crate) is_outdated: bool,
    pub(crate) age: Duration,
}

/// What a node did with an offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OfferOutcome {
    /// It is the home and the lease is listed, so the sender can stop publishing it.
    Published,
    /// It has the offered state or a later one.
    Stored,
    /// It has no room, or is stopping.
    Declined,
}

/// The first link protocol in which a [`LeaseTrailer`] follows a lease message.
const TRAILER_PROTOCOL: u8 = 17;

/// The parts of a message that protocol 16 lacks.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LeaseTrailer {
    /// Those of the caller of a request.
    proofs: Option<[Proof; 2]>,
    described: Option<HeartbeatDigest>,
    is_full_heartbeat_due: bool,
}

/// Lets a caller from a link without proofs rest on the current secret of its key, so that the next
/// change of that secret ends its lease.
fn assume_proofs(caller: &mut Caller, keys: &AccessKeys) {
    let proofs = [caller.principal.as_ref(), caller.login.as_deref()].map(|holder| {
        let key = holder.filter(|it| !it.is_certificate()).and_then(|it| keys.find(&it.name));
        key.map_or(Proof::Lasting, |key| Proof::Secret(key.born_ms))
    });
    caller.set_proofs(proofs);
}

impl LeaseMessage {
    /// Encodes the message for a link with this protocol.
    pub fn encode(&self, protocol: u8) -> Vec<u8> {
        // `serialize` would walk the message twice, first for its size.
        let mut bytes = Vec::with_capacity(USUAL_MESSAGE_BYTES);
        let proofs = match &self.content {
            LeaseContent::Write(LeaseWrite { caller, .. })
            | LeaseContent::Offer(LeaseOffer { holder: caller, .. }) => Some(caller.proofs()),
            _ => None,
        };
        let (mut trailer, mut plain) = (LeaseTrailer { proofs, ..LeaseTrailer::default() }, None);
        match self.content {
            LeaseContent::Offer(ref offer) => trailer.described = offer.described,
            LeaseContent::Written(LeaseReply::FullHeartbeatDue { interval_ms }) => {
                let content = LeaseContent::Written(LeaseReply::Renewed { interval_ms });
                (trailer.is_full_heartbeat_due, plain) = (true, Some(Self { content, ..*self }));
            }
            _ => {}
        }
        let (message, options) = (plain.as_ref().unwrap_or(self), bincode::DefaultOptions::new());
        let written = match protocol {
            TRAILER_PROTOCOL.. => options.serialize_into(&mut bytes, &(message, trailer)),
            _ => options.serialize_into(&mut bytes, message),
        };
        written.expect("plain data without a size limit always serializes");
        bytes
    }

    /// Decodes a message from a link with this protocol. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8], protocol: u8, keys: &AccessKeys) -> Option<Self> {
        let options = bincode::DefaultOptions::new();
        if protocol < TRAILER_PROTOCOL {
            let mut message: Self = options.deserialize(bytes).ok()?;
            message.caller_mut().into_iter().for_each(|caller| assume_proofs(caller, keys));
            if let LeaseContent::Offer(offer) = &mut message.content {
                offer.described = Some(HeartbeatDigest::UNKNOWN);
            }
            return Some(message);
        }
        let (mut message, trailer): (Self, LeaseTrailer) = options.deserialize(bytes).ok()?;
        match &mut message.content {
            LeaseContent::Offer(offer) => offer.described = trailer.described,
            LeaseContent::Written(reply) if trailer.is_full_heartbeat_due => {
                if let LeaseReply::Renewed { interval_ms } = *reply {
                    *reply = LeaseReply::FullHeartbeatDue { interval_ms };
                }
            }
            _ => {}
        }
        if let Some(caller) = message.caller_mut() {
            caller.set_proofs(trailer.proofs?);
        }
        Some(message)
    }

    /// The client behind a request, or `None` for a response.
    fn caller_mut(&mut self) -> Option<&mut Caller> {
        match &mut self.content {
            LeaseContent::Write(LeaseWrite { caller, .. })
            | LeaseContent::Offer(LeaseOffer { holder: caller, .. }) => Some(caller),
            _ => None,
        }
    }

    /// Whether it passes a lease to its home, or to the node that keeps its copy.
    pub fn is_offer(&self) -> bool {
        matches!(self.content, LeaseContent::Offer(_))
    }

    /// The instance or provider that it deregisters, if it is a deregistration.
    pub fn deregistered_subject(&self) -> Option<&LeaseSubject> {
        match &self.content {
            LeaseContent::Write(write) if write.request.action == LeaseAction::End => {
                Some(&write.request.subject)
            }
            _ => None,
        }
    }

    /// The subject of a request, or `None` for a response.
    pub(super) fn subject(&self) -> Option<&LeaseSubject> {
        match &self.content {
            LeaseContent::Write(write) => Some(&write.request.subject),
            LeaseContent::Offer(offer) => Some(&offer.key.client.subject),
            LeaseContent::Written(_)
            | LeaseContent::Refused(_)
            | LeaseContent::Offered(_)
            | LeaseContent::Contested(..)
            | LeaseContent::Outranked(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_protocol::model::names::{CoreId, DataInfoId, NodeId};

    use super::*;
    use crate::access::tests::{guard, key};
    use crate::access::{Principal, Protocol};

    #[test]
    fn a_lease_from_a_link_without_proofs_rests_on_the_current_secret_of_its_key() {
        let guard = guard(&[("a", key(&["*"], &[], 7))]);
        let principal = Principal::key("a", 7).with_proof(Proof::Secret(5));
        let caller = Caller::new(Some(principal), ([10, 0, 0, 7], 5_000).into(), Protocol::V1);
        let request = LeaseRequest::end_provider(DataInfoId::new("shop", "", ""), "echo");
        let write = LeaseWrite { caller, request, stamp: 1, is_resent: false, is_for_home: false };
        let call = CallId { from: NodeCore { node: NodeId(1), core: CoreId(2) }, number: 7 };
        let sent = LeaseMessage { call, content: LeaseContent::Write(write) };

        let proofs = [TRAILER_PROTOCOL - 1, TRAILER_PROTOCOL].map(|protocol| {
            let received = LeaseMessage::decode(&sent.encode(protocol), protocol, guard.keys());
            received.unwrap().caller_mut().unwrap().proofs()[0]
        });

        assert_eq!(proofs, [Proof::Secret(7), Proof::Secret(5)]);
    }
}
