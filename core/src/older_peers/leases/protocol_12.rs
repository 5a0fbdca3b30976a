//! The lease messages of protocol 12. These types have the names that `tests/golden/nodes/12.json` records.

use std::sync::Arc;
use std::time::Duration;

use bincode::Options;
use rollcall_protocol::refusal::Refusal;
use serde::{Deserialize, Serialize};

use crate::access::Caller;
use crate::leases::{
    CallId, LeaseContent, LeaseKey, LeaseMessage, LeaseOffer, LeaseReply, LeaseTerms, LeaseWrite,
    OfferOutcome,
};

/// The layout of a [`LeaseMessage`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename = "LeaseMessage")]
pub struct Message {
    call: CallId,
    content: Content,
}

/// The layout of a [`LeaseContent`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename = "LeaseContent")]
#[allow(missing_docs, reason = "`LeaseContent` describes the variants")]
pub enum Content {
    Write(LeaseWrite),
    Written(LeaseReply),
    Refused(Refusal),
    Offer(Offer),
    Offered(OfferOutcome),
    Outranked(u64),
}

/// The layout of an offer.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename = "LeaseOffer")]
pub struct Offer {
    key: LeaseKey,
    holder: Caller,
    terms: LeaseTerms,
    stamp: u64,
    silence: Duration,
    is_deadline_final: bool,
    is_outdated: bool,
    rival_text: Option<Arc<str>>,
}

pub(super) fn encode(message: &LeaseMessage) -> Vec<u8> {
    let content = match message.content.clone() {
        LeaseContent::Write(write) => Content::Write(write),
        LeaseContent::Written(reply) => Content::Written(reply),
        LeaseContent::Refused(refusal) => Content::Refused(refusal),
        LeaseContent::Offer(offer) => Content::Offer(Offer {
            key: offer.key,
            holder: offer.holder,
            terms: offer.terms,
            stamp: offer.stamp,
            silence: offer.silence,
            is_deadline_final: offer.is_deadline_final,
            is_outdated: offer.is_outdated,
            rival_text: offer.rival_text,
        }),
        LeaseContent::Offered(outcome) | LeaseContent::Contested(outcome, _) => {
            Content::Offered(outcome)
        }
        LeaseContent::Outranked(stamp) => Content::Outranked(stamp),
    };
    let bytes = bincode::DefaultOptions::new().serialize(&Message { call: message.call, content });
    bytes.expect("plain data without a size limit always serializes")
}

pub(super) fn decode(bytes: &[u8]) -> Option<LeaseMessage> {
    let Message { call, content } = bincode::DefaultOptions::new().deserialize(bytes).ok()?;
    let content = match content {
        Content::Write(write) => LeaseContent::Write(write),
        Content::Written(reply) => LeaseContent::Written(reply),
        Content::Refused(refusal) => LeaseContent::Refused(refusal),
        Content::Offer(offer) => LeaseContent::Offer(LeaseOffer {
            key: offer.key,
            holder: offer.holder,
            terms: offer.terms,
            stamp: offer.stamp,
            silence: offer.silence,
            is_deadline_final: offer.is_deadline_final,
            is_outdated: offer.is_outdated,
            rival_text: offer.rival_text,
            text_age: offer.silence,
        }),
        Content::Offered(outcome) => LeaseContent::Offered(outcome),
        Content::Outranked(stamp) => LeaseContent::Outranked(stamp),
    };
    Some(LeaseMessage { call, content })
}
