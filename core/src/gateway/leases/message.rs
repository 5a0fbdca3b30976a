//! The messages about leases between cores, within a node and over data links.

use std::time::Duration;

use bincode::Options;
use serde::{Deserialize, Serialize};

use crate::gateway::homes::LeaseSubject;
use crate::gateway::{Caller, Refusal};
use crate::model::names::NodeCore;

use super::key::LeaseKey;
use super::request::{LeaseAction, LeaseReply, LeaseRequest, LeaseTerms};

/// Enough for most heartbeats.
const USUAL_MESSAGE_BYTES: usize = 256;

/// A request or its response. Either may be lost.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseMessage {
    pub(super) call: CallId,
    pub(super) content: LeaseContent,
}

/// Identifies a request, and the core that awaits its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CallId {
    pub(super) from: NodeCore,
    pub(super) number: u64,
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
    /// The response to an `Offer`, or to a `Write` that is older than a deregistration or a change.
    Offered(OfferOutcome),
}

/// A request that the node which received it has authorized.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseWrite {
    pub(super) caller: Caller,
    pub(super) request: LeaseRequest,
    /// When the request was received, in Unix milliseconds.
    pub(super) stamp: u64,
    /// The request is a deregistration that was sent before. It spares a lease with a later stamp.
    pub(super) is_resent: bool,
    /// The request is a deregistration, and the sender takes the recipient for the home.
    pub(super) is_for_home: bool,
}

/// The state of a lease.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaseOffer {
    pub(super) key: LeaseKey,
    pub(super) holder: Caller,
    pub(super) terms: LeaseTerms,
    /// Orders the states of one lease. Each request raises it.
    pub(super) stamp: u64,
    /// The time since the last renewal. Its part below a millisecond says whether the deadline is final.
    pub(super) silence: Duration,
}

impl LeaseOffer {
    const NANOS_PER_MILLI: u32 = 1_000_000;

    /// Forbids the recipient to restart the timers before the next renewal.
    pub(super) fn mark_deadline_final(&mut self) {
        let nanos = self.silence.subsec_millis() * Self::NANOS_PER_MILLI + 1;
        self.silence = Duration::new(self.silence.as_secs(), nanos);
    }

    pub(super) fn is_deadline_final(&self) -> bool {
        self.silence.subsec_nanos() % Self::NANOS_PER_MILLI == 1
    }
}

/// What a node did with an offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OfferOutcome {
    /// It is the home and the lease is listed, so the sender can stop publishing it.
    Published,
    /// It has the offered state or a later one.
    Stored,
    /// The client deregistered at this stamp. For a `Write`, it may also have registered another text.
    Ended(u64),
    /// It has no room, or is stopping.
    Declined,
}

impl LeaseMessage {
    /// Encodes the message, followed by the caller's [login](Caller::login) if it has one.
    pub fn encode(&self) -> Vec<u8> {
        let login = match &self.content {
            LeaseContent::Write(LeaseWrite { caller, .. })
            | LeaseContent::Offer(LeaseOffer { holder: caller, .. }) => caller.login.as_ref(),
            _ => None,
        };
        let options = bincode::DefaultOptions::new();
        // `serialize` would walk the message twice, first for its size.
        let mut bytes = Vec::with_capacity(USUAL_MESSAGE_BYTES);
        let written = match login {
            Some(login) => options.serialize_into(&mut bytes, &(self, login)),
            None => options.serialize_into(&mut bytes, self),
        };
        written.expect("plain data without a size limit always serializes");
        bytes
    }

    /// Decodes a message. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let options = bincode::DefaultOptions::new();
        if let Ok(message) = options.deserialize(bytes) {
            return Some(message);
        }
        let (mut message, login): (Self, _) = options.deserialize(bytes).ok()?;
        match &mut message.content {
            LeaseContent::Write(LeaseWrite { caller, .. })
            | LeaseContent::Offer(LeaseOffer { holder: caller, .. }) => caller.login = Some(login),
            _ => return None,
        }
        Some(message)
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
            LeaseContent::Written(_) | LeaseContent::Refused(_) | LeaseContent::Offered(_) => None,
        }
    }
}
