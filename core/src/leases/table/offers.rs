//! Passes leases to their homes and to the nodes that keep their copies.

use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::history::Cause;
use rollcall_protocol::machine::Instant;

use super::{Effects, LeaseTable, OutgoingOffer};
use crate::leases::key::LeaseKey;
use crate::leases::lease::{Lease, Publication, SharedState, TextRank};
use crate::leases::message::{CallId, LeaseContent, LeaseOffer, OfferOutcome, TextVersion};
use crate::limits;

impl LeaseTable {
    pub(in crate::leases) fn next_offer_at(&self) -> Option<Instant> {
        self.store.next_offer().map(|(at, _)| *at)
    }

    pub(in crate::leases) fn takeover_at(&self) -> Option<Instant> {
        self.takeover_at
    }

    /// Lets the copies take over whose partners have not responded in time.
    pub(in crate::leases) fn release_copies_if_due(&mut self, now: Instant) {
        if self.takeover_at.take_if(|at| *at <= now).is_some() {
            self.store.update_all(|_, lease| lease.stop_awaiting_partner());
        }
    }

    /// Takes the next lease that is due to be passed to its partner node.
    pub(in crate::leases) fn take_offer(&mut self, now: Instant) -> Option<OutgoingOffer> {
        match self.store.next_offer() {
            Some((at, key)) if *at <= now => self.start_offer(now, &Arc::clone(key)),
            _ => None,
        }
    }

    pub(super) fn start_offer(
        &mut self,
        now: Instant,
        key: &Arc<LeaseKey>,
    ) -> Option<OutgoingOffer> {
        let outage_ended_at = self.timers.outage_ended_at;
        self.store.update(key, |lease| {
            Some(OutgoingOffer {
                partner: lease.placement.partner?,
                stamp: lease.stamp,
                offer: lease.start_offer(now, key, outage_ended_at),
                response: None,
            })
        })?
    }

    /// Whether an offer that this node would publish has waited for the end of a partition or a stall. The lease may have
    /// ended meanwhile, and a new publish would outrank that deregistration.
    fn is_delayed(&self, now: Instant, wall_ms: u64, call: CallId, offer: &LeaseOffer) -> bool {
        let age = Duration::from_millis(wall_ms.saturating_sub(offer.stamp));
        let skew = Duration::from_millis(limits::DEREGISTRATION_SKEW_MS.unsigned_abs());
        (offer.is_outdated || age.saturating_sub(offer.silence) > skew)
            && self.is_healing(now, call.from.node)
            && self.homes.place(&offer.key.client.subject).is_first
    }

    /// Takes a lease from another node: to publish it if this node is the home, or else as a copy. Returns the response.
    pub(in crate::leases) fn on_offer(
        &mut self,
        now: Instant,
        wall_ms: u64,
        call: CallId,
        mut offer: LeaseOffer,
        out: &mut Effects,
    ) -> LeaseContent {
        if self.is_delayed(now, wall_ms, call, &offer) {
            return LeaseContent::Offered(OfferOutcome::Declined);
        }
        let placement = self.homes.place(&offer.key.client.subject);
        let existing = self.store.get(&offer.key);
        if existing.is_none()
            && let Some(stamp) = self.ended.stamp_of(&offer.key)
            && TextRank::new(stamp, false) >= TextRank::new(offer.stamp, offer.is_outdated)
        {
            return LeaseContent::Outranked(stamp);
        }
        let grows = existing.is_none_or(|lease| lease.terms.text.len() < offer.terms.text.len());
        let is_full = self.store.copy_bytes() >= limits::LEASE_COPIES_BYTES_MAX;
        if self.is_stopping || grows && is_full && !placement.is_first {
            return LeaseContent::Offered(OfferOutcome::Declined);
        }
        let create = || Lease::new(offer.holder.clone(), offer.terms.clone(), placement, 0);
        let key = self.store.find_or_insert(offer.key.clone(), create);
        // What an isolated node confirms is listed only on that node.
        let is_home = placement.is_home && !self.homes.is_isolated();
        let terms = offer.terms.clone();
        let must_publish = self.store.update(&key, |lease| {
            let sender = placement.partner.filter(|partner| partner.node == call.from.node);
            let is_unproven = is_home && lease.on_offer_to_home(now);
            // A request that the sender had forwarded in vain may have arrived after a later one.
            if is_home {
                lease.heartbeats.doubt();
            }
            let has_new_proof = offer.stamp > lease.stamp && lease.adopt_proof(&offer.holder);
            lease.order_by_age(now, &mut offer);
            lease.merge(now, offer, sender) || is_unproven || has_new_proof && !lease.is_copy()
        });
        if must_publish == Some(true) {
            self.publish(&key, Cause::Registered, out);
        }
        let lease = self.store.get(&key);
        let outcome = if is_home && lease.map(Lease::publication) == Some(Publication::Confirmed) {
            OfferOutcome::Published
        } else {
            OfferOutcome::Stored
        };
        match lease.filter(|lease| lease.contests(&terms)) {
            Some(lease) => LeaseContent::Contested(outcome, lease.text_version(now)),
            None => LeaseContent::Offered(outcome),
        }
    }

    /// Notes that the partner keeps another text. If the text here is the later one, it is offered again.
    pub(in crate::leases) fn on_contested(
        &mut self,
        now: Instant,
        key: &LeaseKey,
        rival: TextVersion,
    ) {
        if let Some(key) = self.store.find(key) {
            self.store.update(&key, |lease| lease.outrank_if_later(now, rival));
        }
    }

    /// Orders a registration whose client still waits after a deregistration that only the partner remembers.
    pub(in crate::leases) fn raise_above(&mut self, key: &LeaseKey, ended: u64) {
        if let Some(key) = self.store.find(key) {
            self.store.update(&key, |lease| {
                lease.stamp = lease.stamp.max(ended.saturating_add(1));
                lease.registered_stamp = lease.stamp;
            });
        }
    }

    /// Notes that the sender of a forwarded registration was asked to repeat it.
    pub(in crate::leases) fn await_repeat(&mut self, now: Instant, key: &LeaseKey) {
        if let Some(key) = self.store.find(key) {
            self.store.update(&key, |lease| lease.await_repeat(now));
        }
    }

    /// Handles the response to the offer of the state `offered`.
    pub(in crate::leases) fn on_offered(
        &mut self,
        now: Instant,
        key: &LeaseKey,
        offered: SharedState,
        outcome: OfferOutcome,
        out: &mut Effects,
    ) {
        let Some(key) = self.store.find(key) else {
            return;
        };
        if self.store.update(&key, |lease| lease.on_offered(now, offered, outcome)) == Some(true)
            && let Some(lease) = self.store.get(&key)
        {
            self.withdraw(&key, lease.holder.clone(), Cause::Moved, out);
            if !lease.terms.needs_copy() {
                self.store.remove(&key);
            }
        }
        self.drop_if_surplus(&key);
    }

    /// Handles the response to an offer, if the partner knows of a deregistration with the stamp `ended`.
    pub(in crate::leases) fn on_end_reported(
        &mut self,
        now: Instant,
        key: &LeaseKey,
        ended: u64,
        out: &mut Effects,
    ) {
        let Some(key) = self.store.find(key) else {
            return;
        };
        if let Some(lease) = self.store.get(&key)
            && lease.stamp <= ended
        {
            let cause = lease.cause_of_reported_end();
            self.ended.insert(&key, ended);
            return self.remove(&key, cause, out);
        }
        self.store.update(&key, |lease| lease.on_earlier_end(now));
        self.drop_if_surplus(&key);
    }

    /// If the other two nodes were lost, a surplus copy would bring back an earlier text and an earlier deadline.
    fn drop_if_surplus(&mut self, key: &LeaseKey) {
        if self.store.get(key).is_some_and(Lease::is_surplus_copy) {
            self.store.remove(key);
        }
    }
}
