//! Decides which text of a lease wins if nodes disagree. The later stamp does, unless its node was cut off. Where stamps cannot
//! tell, the client is asked to register again.
//!
//! | From | Event | [`Freshness`] |
//! |---|---|---|
//! | any | The node is cut off, or sends a registration on meanwhile | `SentOn` |
//! | `SentOn` | The node rejoins the cluster | `Outdated` |
//! | not `SentOn` | It adopts an offer | `Inherited` if that is outdated, or else `Current` |
//! | `Inherited` | The client renews | `Current` |
//! | `Outdated` | An offer shows that a provider has sent its last request here | `Current` |
//! | any | The node accepts a registration, or the partner knows only an earlier deregistration | `Current` |

use std::sync::Arc;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::nacos::Instance;

use super::{Extension, Lease, SharedState};
use crate::gateway::homes::HomeCandidate;
use crate::gateway::leases::message::{LeaseOffer, OUTDATED_PENALTY_MS};
use crate::gateway::leases::request::LeaseTerms;
use crate::limits;

/// Whether the client may have changed the text of a lease on the other side of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gateway::leases) enum Freshness {
    Current,
    /// This node has been cut off, and has sent the client on.
    SentOn,
    /// The cluster has also gone on without this node. Any other node's text is the later one.
    Outdated,
    /// This node has adopted an outdated offer, and the client has sent no request since. The stamp includes the penalty.
    Inherited,
}

impl Freshness {
    /// `is_final` if the client repeats that registration at no other node.
    pub(in crate::gateway::leases) fn after_registration(is_final: bool) -> Self {
        if is_final { Self::Current } else { Self::SentOn }
    }
}

/// A doubt about the text of a lease.
#[derive(Debug, Default)]
pub(super) struct Dispute {
    /// The other text, if this node has seen one.
    rival: Option<Arc<str>>,
    /// How often the client was asked to register again.
    asked: u8,
}

impl Lease {
    /// The stamp of this lease's registration, if that has another text and is clearly later than `stamp`.
    pub(in crate::gateway::leases) fn later_change(
        &self,
        terms: &LeaseTerms,
        stamp: u64,
    ) -> Option<u64> {
        /// Closer writes take effect as they arrive, so that concurrent ones need no repeats.
        const CONCURRENT_MS_MAX: u64 = 100;
        let is_later = self.registered_stamp.saturating_sub(stamp) > CONCURRENT_MS_MAX;
        if is_later && self.terms.text != terms.text { Some(self.registered_stamp) } else { None }
    }

    /// Has the next heartbeat ask for the instance again. The renewals of a provider repeat its text.
    pub(in crate::gateway::leases) fn doubt(&mut self) {
        if self.terms.has_health() {
            self.dispute.get_or_insert_default();
        }
    }

    /// Whether a heartbeat should lead to a new registration, to settle a dispute. `described` is the
    /// instance of a full heartbeat, which may omit fields.
    pub(in crate::gateway::leases) fn needs_registration(
        &mut self,
        described: Option<&LeaseTerms>,
    ) -> bool {
        let Some(dispute) = &mut self.dispute else {
            return false;
        };
        if let Some(described) = described {
            return dispute.rival.as_ref() == Some(&described.text);
        }
        dispute.asked = dispute.asked.saturating_add(1);
        // An SDK registers again from the data of its heartbeats, which would enable the instance.
        dispute.asked <= limits::LEASE_DISPUTE_ASKS_MAX
            && Instance::parse(&self.terms.text).is_some_and(|instance| instance.enabled)
    }

    pub(in crate::gateway::leases) fn awaits_repeat(&self) -> bool {
        self.awaits_repeat
    }

    pub(super) fn rival_text(&self) -> Option<Arc<str>> {
        self.dispute.as_ref()?.rival.clone()
    }

    /// The stamp with which its text competes with that of another node, even if this node's clock is ahead.
    pub(super) fn text_stamp(&self) -> u64 {
        match self.freshness {
            Freshness::Current | Freshness::SentOn | Freshness::Inherited => self.stamp,
            Freshness::Outdated => self.stamp.saturating_sub(OUTDATED_PENALTY_MS),
        }
    }

    /// Lets the text from a node that was cut off win after all, if a `/v1` provider has sent its last request there. Each of
    /// its requests has the text, and the times since those do not depend on the clocks.
    pub(in crate::gateway::leases) fn order_after_partition(
        &mut self,
        now: Instant,
        offer: &mut LeaseOffer,
    ) {
        if self.terms.has_health() || self.terms == offer.terms {
            return;
        }
        // The offer's own time on the link makes it look more recent.
        let (renewed_at, margin) = (now - offer.silence, limits::NACOS_FORWARD_TIMEOUT / 4);
        if offer.is_outdated && renewed_at > self.renewed_at + margin {
            offer.stamp = offer.text_stamp().max(self.stamp.saturating_add(1));
            offer.is_outdated = false;
        } else if !offer.is_outdated
            && self.freshness == Freshness::Outdated
            && self.extension == Extension::Unused
            && self.renewed_at > renewed_at
        {
            (self.stamp, self.freshness) =
                (self.stamp.max(offer.stamp.saturating_add(1)), Freshness::Current);
        }
    }

    /// Adopts an offered state if it is the later one. `sender` is set if the offer came from the
    /// partner node. Returns true if the registration has to be published again.
    pub(in crate::gateway::leases) fn merge(
        &mut self,
        now: Instant,
        offer: LeaseOffer,
        sender: Option<HomeCandidate>,
    ) -> bool {
        let health = self.health;
        self.on_remote_renewal(now, &offer);
        let has_resumed = self.health != health;
        let stamp = offer.text_stamp();
        // An offer that only returns this node's state is no registration.
        if stamp != self.stamp {
            self.registered_stamp = self.registered_stamp.max(stamp);
        }
        let is_later = stamp > self.text_stamp();
        let (own, offered) = (&self.terms.text, &offer.terms.text);
        let (winner, loser) = if is_later { (offered, own) } else { (own, offered) };
        let rival = offer.rival_text.as_ref().unwrap_or(loser);
        // A provider repeats its text, so nobody needs to ask it.
        if rival != winner && !self.is_copy() && self.terms.has_health() {
            self.dispute = Some(Box::new(Dispute { rival: Some(Arc::clone(rival)), asked: 0 }));
        }
        if !is_later {
            return has_resumed && !self.is_copy();
        }
        let has_changed = self.terms != offer.terms || has_resumed;
        // The holder of a published lease is the caller whose grant the registration has.
        if has_changed || self.is_copy() {
            self.holder = offer.holder;
        }
        (self.terms, self.stamp) = (offer.terms, stamp);
        self.freshness = match self.freshness {
            Freshness::SentOn => Freshness::SentOn,
            _ if offer.is_outdated => Freshness::Inherited,
            _ => Freshness::Current,
        };
        self.sharing.set_shared(sender.map(|partner| SharedState::new(partner, stamp)));
        has_changed && !self.is_copy()
    }
}
