//! Sends the offers of leases, and releases the registrations that wait for their copies.

use rollcall_protocol::machine::Instant;

use super::calls::Call;
use super::event::LeaseEffect;
use super::key::LeaseKey;
use super::lease::SharedState;
use super::message::LeaseContent;
use super::table::OutgoingOffer;
use super::{Effects, Leases};
use crate::limits;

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

    /// The partner knows of a deregistration with the stamp `ended`. `response` is that of a registration which has waited for the offer.
    pub(super) fn on_offer_outranked(
        &mut self,
        now: Instant,
        key: &LeaseKey,
        response: Option<LeaseEffect>,
        ended: u64,
        out: &mut Effects,
    ) {
        match response {
            // The forwarded registration predates the deregistration, because it was delayed or the
            // clocks differ. Return a later stamp: a sender that still waits retries with it.
            Some(LeaseEffect::ToNode(sender, mut message)) => {
                message.content = LeaseContent::Outranked(ended.saturating_add(1));
                out.push(LeaseEffect::ToNode(sender, message));
                return self.table.await_repeat(now, key);
            }
            Some(response) => {
                self.table.raise_above(key, ended);
                out.push(response);
            }
            None => {}
        }
        self.table.on_end_reported(now, key, ended, out);
    }
}
