//! Sends the offers of leases, and releases the registrations that wait for their copies.

use crate::limits;
use crate::machine::Instant;

use super::calls::Call;
use super::event::LeaseEffect;
use super::key::LeaseKey;
use super::lease::SharedState;
use super::message::{LeaseContent, OfferOutcome};
use super::table::OutgoingOffer;
use super::{Effects, Leases};

impl Leases {
    pub(super) fn has_room_for_offers(&self) -> bool {
        self.calls.offers() < limits::LEASE_OFFERS_MAX
    }

    pub(super) fn send_offer(&mut self, now: Instant, outgoing: OutgoingOffer, out: &mut Effects) {
        let OutgoingOffer { partner, stamp, offer, response } = outgoing;
        let call = Call::Offer {
            key: offer.key.clone(),
            state: SharedState::new(partner, stamp),
            response,
        };
        if self.calls.len() >= limits::LEASE_CALLS_MAX {
            return self.on_unanswered(now, call, out);
        }
        self.send(now, partner.node, call, LeaseContent::Offer(offer), out);
    }

    /// `response` is that of a registration which has waited for this offer.
    pub(super) fn on_offered(
        &mut self,
        now: Instant,
        (key, state): (&LeaseKey, SharedState),
        response: Option<LeaseEffect>,
        outcome: OfferOutcome,
        out: &mut Effects,
    ) {
        match (response, outcome) {
            // The forwarded registration predates a deregistration, because it was delayed or the
            // clocks differ. Return a later stamp: a sender that still waits retries with it.
            (Some(LeaseEffect::ToNode(sender, mut message)), OfferOutcome::Ended(stamp)) => {
                message.content =
                    LeaseContent::Offered(OfferOutcome::Ended(stamp.saturating_add(1)));
                out.push(LeaseEffect::ToNode(sender, message));
                return self.table.await_repeat(now, key);
            }
            (Some(response), OfferOutcome::Ended(stamp)) => {
                self.table.raise_above(key, stamp);
                out.push(response);
            }
            (response, _) => out.extend(response),
        }
        self.table.on_offered(now, key, state, outcome, out);
    }
}
