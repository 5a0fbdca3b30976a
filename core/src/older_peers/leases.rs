//! Encodes and decodes lease messages for the protocol of their link.
//!
//! | Meaning | Before protocol 12 |
//! |---|---|
//! | The caller's login | It follows the message |
//! | `Outranked` | The outcome `Ended` of an offer, also in the response to a write |
//! | `is_deadline_final` | The silence is 1 ns above a whole millisecond |
//! | `is_outdated` | The stamp is dated back by 600 s, so the offer seems to have been on its way for more than 300 s |
//! | `rival_text` | It takes the place of the text, and loses against the state that the home already has |
//!
//! An older peer's offer can show a flag by accident, and its rival text looks like any other text. Both are read as that peer would read them.
//!
//! Before protocol 13, `Contested` is sent as `Offered`, and an offer has no `text_age`. Its text is at least as old as its silence.

pub mod protocol_12;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bincode::Options;
use rollcall_meta_core::auth::{AccessKeys, Proof};
use rollcall_protocol::refusal::Refusal;
use serde::{Deserialize, Serialize};

use super::TYPED_PROTOCOL;
use crate::access::{Caller, Principal, Protocol};
use crate::leases::{
    CallId, LeaseContent, LeaseKey, LeaseMessage, LeaseOffer, LeaseReply, LeaseRequest, LeaseTerms,
    LeaseWrite, OfferOutcome,
};

/// The first link protocol in which lease messages have the age of a text.
pub const TEXT_AGE_PROTOCOL: u8 = 13;
/// The first link protocol in which the proofs of the caller follow a lease message.
pub const PROOF_PROTOCOL: u8 = 17;

const BACKDATING_MS: u64 = 600_000;
const OUTDATED_TRANSIT_MIN: Duration = Duration::from_millis(BACKDATING_MS / 2);
const NANOS_PER_MILLI: u32 = 1_000_000;
/// The part of the silence below a millisecond, if the deadline is final.
const FINAL_NANOS: u32 = 1;

/// Encodes a message for a link with this protocol.
pub fn encode(message: &LeaseMessage, protocol: u8) -> Vec<u8> {
    match protocol {
        PROOF_PROTOCOL.. => return message.encode(),
        TEXT_AGE_PROTOCOL.. => {
            let bytes = bincode::DefaultOptions::new().serialize(message);
            return bytes.expect("plain data without a size limit always serializes");
        }
        TYPED_PROTOCOL => return protocol_12::encode(message),
        _ => {}
    }
    let login = match &message.content {
        LeaseContent::Write(LeaseWrite { caller, .. })
        | LeaseContent::Offer(LeaseOffer { holder: caller, .. }) => caller.login.as_ref(),
        _ => None,
    };
    let old = OldMessage { call: message.call, content: OldContent::from(message.content.clone()) };
    let options = bincode::DefaultOptions::new();
    let bytes = match login {
        Some(login) => options.serialize(&(old, login)),
        None => options.serialize(&old),
    };
    bytes.expect("plain data without a size limit always serializes")
}

/// Decodes a message that has arrived at `wall_ms` on a link with this protocol. Returns `None` if it is malformed.
pub fn decode(bytes: &[u8], protocol: u8, wall_ms: u64) -> Option<LeaseMessage> {
    match protocol {
        PROOF_PROTOCOL.. => return LeaseMessage::decode(bytes),
        TEXT_AGE_PROTOCOL.. => return bincode::DefaultOptions::new().deserialize(bytes).ok(),
        TYPED_PROTOCOL => return protocol_12::decode(bytes),
        _ => {}
    }
    let options = bincode::DefaultOptions::new();
    let (OldMessage { call, content }, login) = match options.deserialize(bytes) {
        Ok(message) => (message, None),
        Err(_) => {
            let (message, login): (OldMessage, Arc<Principal>) = options.deserialize(bytes).ok()?;
            (message, Some(login))
        }
    };
    let content = match content {
        OldContent::Write(write) => LeaseContent::Write(write.into_typed(login)),
        OldContent::Offer(offer) => LeaseContent::Offer(offer.into_typed(login, wall_ms)),
        _ if login.is_some() => return None,
        OldContent::Written(reply) => LeaseContent::Written(reply),
        OldContent::Refused(refusal) => LeaseContent::Refused(refusal),
        OldContent::Offered(OldOutcome::Published) => {
            LeaseContent::Offered(OfferOutcome::Published)
        }
        OldContent::Offered(OldOutcome::Stored) => LeaseContent::Offered(OfferOutcome::Stored),
        OldContent::Offered(OldOutcome::Declined) => LeaseContent::Offered(OfferOutcome::Declined),
        OldContent::Offered(OldOutcome::Ended(stamp)) => LeaseContent::Outranked(stamp),
    };
    Some(LeaseMessage { call, content })
}

/// Lets a caller from a link without proofs rest on the current secret of its key, so that the next change of that secret ends its lease.
pub fn assume_proofs(message: &mut LeaseMessage, protocol: u8, keys: &AccessKeys) {
    let Some(caller) = message.caller_mut().filter(|_| protocol < PROOF_PROTOCOL) else {
        return;
    };
    let proofs = [caller.principal.as_ref(), caller.login.as_deref()].map(|holder| {
        let key = holder.filter(|it| !it.is_certificate()).and_then(|it| keys.find(&it.name));
        key.map_or(Proof::Lasting, |key| Proof::Secret(key.born_ms))
    });
    caller.set_proofs(proofs);
}

/// The layout of a [`LeaseMessage`] before protocol 12. These types have the names that `tests/golden/nodes/3.json` records.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename = "LeaseMessage")]
pub struct OldMessage {
    call: CallId,
    content: OldContent,
}

/// The layout of a [`LeaseContent`] before protocol 12.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename = "LeaseContent")]
#[allow(missing_docs, reason = "`LeaseContent` describes the variants")]
pub enum OldContent {
    Write(OldWrite),
    Written(LeaseReply),
    Refused(Refusal),
    Offer(OldOffer),
    Offered(OldOutcome),
}

/// The layout of an [`OfferOutcome`] before protocol 12.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename = "OfferOutcome")]
#[allow(
    missing_docs,
    reason = "`OfferOutcome` and `LeaseContent::Outranked` describe the variants"
)]
pub enum OldOutcome {
    Published,
    Stored,
    Ended(u64),
    Declined,
}

/// The layout of a client's request before protocol 12.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename = "LeaseWrite")]
pub struct OldWrite {
    caller: OldCaller,
    request: LeaseRequest,
    stamp: u64,
    is_resent: bool,
    is_for_home: bool,
}

/// The layout of an offer before protocol 12.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename = "LeaseOffer")]
pub struct OldOffer {
    key: LeaseKey,
    holder: OldCaller,
    terms: LeaseTerms,
    stamp: u64,
    silence: Duration,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename = "Caller")]
struct OldCaller {
    principal: Option<Principal>,
    is_operator: bool,
    peer: SocketAddr,
    protocol: Protocol,
}

impl From<LeaseContent> for OldContent {
    fn from(content: LeaseContent) -> Self {
        match content {
            LeaseContent::Write(write) => Self::Write(write.into()),
            LeaseContent::Written(reply) => Self::Written(reply),
            LeaseContent::Refused(refusal) => Self::Refused(refusal),
            LeaseContent::Offer(offer) => Self::Offer(offer.into()),
            LeaseContent::Offered(outcome) | LeaseContent::Contested(outcome, _) => {
                Self::Offered(match outcome {
                    OfferOutcome::Published => OldOutcome::Published,
                    OfferOutcome::Stored => OldOutcome::Stored,
                    OfferOutcome::Declined => OldOutcome::Declined,
                })
            }
            LeaseContent::Outranked(stamp) => Self::Offered(OldOutcome::Ended(stamp)),
        }
    }
}

impl From<LeaseWrite> for OldWrite {
    fn from(write: LeaseWrite) -> Self {
        let LeaseWrite { caller, request, stamp, is_resent, is_for_home } = write;
        Self { caller: caller.into(), request, stamp, is_resent, is_for_home }
    }
}

impl OldWrite {
    fn into_typed(self, login: Option<Arc<Principal>>) -> LeaseWrite {
        let Self { caller, request, stamp, is_resent, is_for_home } = self;
        LeaseWrite { caller: caller.into_typed(login), request, stamp, is_resent, is_for_home }
    }
}

impl From<LeaseOffer> for OldOffer {
    fn from(offer: LeaseOffer) -> Self {
        let LeaseOffer {
            key,
            holder,
            mut terms,
            mut stamp,
            silence,
            is_deadline_final,
            is_outdated,
            rival_text,
            text_age: _,
        } = offer;
        if let Some(text) = rival_text {
            terms.text = text;
        }
        if is_outdated {
            stamp = stamp.saturating_sub(BACKDATING_MS);
        }
        let below_milli = match silence.subsec_nanos() % NANOS_PER_MILLI {
            _ if is_deadline_final => FINAL_NANOS,
            FINAL_NANOS => 0,
            nanos => nanos,
        };
        let nanos = silence.subsec_millis() * NANOS_PER_MILLI + below_milli;
        let silence = Duration::new(silence.as_secs(), nanos);
        Self { key, holder: holder.into(), terms, stamp, silence }
    }
}

impl OldOffer {
    fn into_typed(self, login: Option<Arc<Principal>>, wall_ms: u64) -> LeaseOffer {
        let Self { key, holder, terms, stamp, silence } = self;
        let transit = Duration::from_millis(wall_ms.saturating_sub(stamp)).saturating_sub(silence);
        let is_outdated = transit > OUTDATED_TRANSIT_MIN;
        LeaseOffer {
            key,
            holder: holder.into_typed(login),
            terms,
            stamp: if is_outdated { stamp.saturating_add(BACKDATING_MS) } else { stamp },
            silence,
            is_deadline_final: silence.subsec_nanos() % NANOS_PER_MILLI == FINAL_NANOS,
            is_outdated,
            rival_text: None,
            text_age: silence,
        }
    }
}

impl From<Caller> for OldCaller {
    fn from(caller: Caller) -> Self {
        let Caller { principal, login: _, is_operator, peer, protocol } = caller;
        Self { principal, is_operator, peer, protocol }
    }
}

impl OldCaller {
    fn into_typed(self, login: Option<Arc<Principal>>) -> Caller {
        let Self { principal, is_operator, peer, protocol } = self;
        Caller { principal, login, is_operator, peer, protocol }
    }
}

#[cfg(test)]
mod tests;
