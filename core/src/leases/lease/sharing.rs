//! When a lease is offered to its partner node: to the home, or from the home to the node that keeps the copy.

use std::time::Duration;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{Incarnation, NodeId};

use super::{Freshness, Lease, Publication};
use crate::leases::homes::HomeCandidate;
use crate::leases::key::LeaseKey;
use crate::leases::message::{LeaseOffer, OfferOutcome};
use crate::limits;

/// A state of a lease that another node is known to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::leases) struct SharedState {
    with: (NodeId, Incarnation),
    stamp: u64,
}

impl SharedState {
    pub(in crate::leases) fn new(partner: HomeCandidate, stamp: u64) -> Self {
        let with = (partner.node, partner.incarnation);
        Self { with, stamp }
    }
}

/// The progress of passing a lease to its partner node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sharing {
    shared: Option<SharedState>,
    next_offer: NextOffer,
    /// The number of consecutive offers that did not settle the lease.
    attempts: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum NextOffer {
    #[default]
    AtOnce,
    NotBefore(Instant),
    /// An offer is in flight.
    AfterResponse,
}

impl Sharing {
    pub(super) fn set_shared(&mut self, state: Option<SharedState>) {
        self.shared = state;
    }

    pub(super) fn forget_shared(&mut self) {
        self.shared = None;
    }

    /// Delays the next offer, twice as long each time.
    fn back_off(&mut self, now: Instant, delay_max: Duration) {
        let delay = limits::LEASE_OFFER_RETRY_MIN * (1 << self.attempts.min(16));
        self.next_offer = NextOffer::NotBefore(now + delay.min(delay_max));
        self.attempts = self.attempts.saturating_add(1);
    }

    pub(super) fn reset_backoff(&mut self) {
        self.attempts = 0;
        if let NextOffer::NotBefore(_) = self.next_offer {
            self.next_offer = NextOffer::AtOnce;
        }
    }
}

impl Lease {
    /// When the lease is to be offered to its partner node.
    pub(in crate::leases) fn offer_at(&self) -> Option<Instant> {
        // A registration that may yet be refused is not passed on.
        if self.placement.partner.is_none() || self.is_registering() {
            return None;
        }
        let is_needed = self.is_misplaced() || self.terms.needs_copy() && !self.is_shared();
        match self.sharing.next_offer {
            NextOffer::AtOnce if is_needed => Some(Instant::default()),
            NextOffer::NotBefore(at) if is_needed => Some(at),
            _ => None,
        }
    }

    pub(in crate::leases) fn has_offer_in_flight(&self) -> bool {
        self.sharing.next_offer == NextOffer::AfterResponse
    }

    /// Whether this is the home, and the node that keeps the copy may lack the current state.
    pub(in crate::leases) fn lacks_copy(&self) -> bool {
        self.placement.is_home && self.terms.needs_copy() && !self.is_shared()
    }

    /// Whether this is a copy that belongs on another node, and the home has its state.
    pub(in crate::leases) fn is_surplus_copy(&self) -> bool {
        self.is_copy() && self.placement.is_bystander && self.is_shared()
    }

    /// Whether the partner is known to have the current state.
    fn is_shared(&self) -> bool {
        self.sharing.shared == self.state_to_share()
    }

    fn state_to_share(&self) -> Option<SharedState> {
        self.placement.partner.map(|partner| SharedState::new(partner, self.stamp))
    }

    /// Returns the offer of the current state. Until it has a response, only a registration causes another.
    pub(in crate::leases) fn start_offer(
        &mut self,
        now: Instant,
        key: &LeaseKey,
        outage_ended_at: Instant,
    ) -> LeaseOffer {
        self.sharing.next_offer = NextOffer::AfterResponse;
        LeaseOffer {
            key: key.clone(),
            holder: self.holder.clone(),
            terms: self.terms.clone(),
            stamp: self.stamp,
            silence: now.since(self.renewed_at.max(outage_ended_at)),
            is_deadline_final: !self.can_be_extended(),
            is_outdated: self.freshness.is_outdated(),
            rival_text: None,
            described: self.heartbeats.differing,
            text_age: now.since(self.written_at),
        }
    }

    /// Records the response to the offer of the state `offered`. Returns true if the home has taken
    /// over, which makes this lease a copy.
    pub(in crate::leases) fn on_offered(
        &mut self,
        now: Instant,
        offered: SharedState,
        outcome: OfferOutcome,
    ) -> bool {
        self.sharing.next_offer = NextOffer::AtOnce;
        self.stop_awaiting_partner();
        if outcome == OfferOutcome::Declined {
            self.sharing.back_off(now, limits::LEASE_OFFER_RETRY_MAX);
            return false;
        }
        self.sharing.shared = Some(offered);
        if !self.is_misplaced() {
            self.sharing.reset_backoff();
            return false;
        }
        if outcome == OfferOutcome::Published && self.is_shared() && !self.is_registering() {
            self.on_handed_over();
            self.sharing.reset_backoff();
            return true;
        }
        self.sharing.back_off(now, limits::LEASE_HANDOVER_RETRY_MAX);
        false
    }

    /// Records that the partner has no other text, and only a deregistration from before this lease.
    pub(in crate::leases) fn on_earlier_end(&mut self, now: Instant) {
        self.stop_awaiting_partner();
        self.freshness = Freshness::Current;
        self.sharing.back_off(now, limits::LEASE_OFFER_RETRY_MAX);
    }

    /// Delays the next offer, which ends the lease unless its registration is repeated first.
    pub(in crate::leases) fn await_repeat(&mut self, now: Instant) {
        self.awaits_repeat = true;
        self.sharing.next_offer = NextOffer::NotBefore(now + limits::NACOS_FORWARD_TIMEOUT);
    }

    /// Records an offer to the home. Returns true if the home has to publish the lease again before
    /// the sender withdraws its own registration: a confirmation from before a partition does not
    /// prove that the owner still lists the home's.
    pub(in crate::leases) fn on_offer_to_home(&mut self, now: Instant) -> bool {
        let is_new = now >= self.handover_until;
        if is_new {
            self.handover_until = now + limits::LEASE_HANDOVER_TIME;
        }
        is_new && !self.is_copy() || self.publication == Publication::Unconfirmed
    }

    /// Notes that the cluster has gone on without this node. The owner may have ended its claim meanwhile.
    pub(in crate::leases) fn on_left_behind(&mut self) {
        self.handover_until = Instant::default();
        if self.freshness.is_sent_on() {
            self.freshness = Freshness::Outdated;
        }
        // The partner could not answer offers while this node was no member.
        self.sharing.reset_backoff();
    }
}
