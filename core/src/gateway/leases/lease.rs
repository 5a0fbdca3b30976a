//! The state of one lease on one node, and what is due for it next.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::gateway::Caller;
use crate::gateway::homes::{HomeCandidate, Placement};
use crate::limits;
use crate::machine::Instant;
use crate::model::names::{Incarnation, NodeId, OwnerTag};
use crate::model::traffic::ClientTraffic;
use crate::protocol::nacos::Instance;

use super::message::{LeaseOffer, OfferOutcome};
use super::request::LeaseTerms;

/// Whether this node publishes a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Publication {
    /// It does not. It keeps the lease in case it becomes the home.
    Copy,
    /// The publish with this number awaits its result.
    Pending(u64),
    /// The session has the registration, but no owner has confirmed it.
    Unconfirmed,
    Confirmed,
}

/// A state of a lease that another node is known to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SharedState {
    with: (NodeId, Incarnation),
    stamp: u64,
}

impl SharedState {
    pub(super) fn new(partner: HomeCandidate, stamp: u64) -> Self {
        let with = (partner.node, partner.incarnation);
        Self { with, stamp }
    }
}

/// The progress of passing a lease to its partner node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sharing {
    pub(super) shared: Option<SharedState>,
    pub(super) is_in_flight: bool,
    /// The number of consecutive offers that did not settle the lease.
    attempts: u32,
    retry_at: Instant,
}

impl Sharing {
    /// Delays the next offer, twice as long each time.
    fn back_off(&mut self, now: Instant, delay_max: Duration) {
        let delay = limits::LEASE_OFFER_RETRY_MIN * (1 << self.attempts.min(16));
        self.retry_at = now + delay.min(delay_max);
        self.attempts = self.attempts.saturating_add(1);
    }

    pub(super) fn postpone(&mut self, until: Instant) {
        (self.is_in_flight, self.retry_at) = (false, until);
    }

    pub(super) fn reset_backoff(&mut self) {
        (self.attempts, self.retry_at) = (0, Instant::default());
    }
}

/// Whether the client may have changed the text of a lease on the other side of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    Current,
    /// This node has been cut off, and has sent the client on.
    SentOn,
    /// The cluster has also gone on without this node. Any other node's text is the later one.
    Outdated,
}

impl Freshness {
    /// `is_final` if the client repeats that registration at no other node.
    pub(super) fn after_registration(is_final: bool) -> Self {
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

/// A state of a lease that a registration has replaced. The session keeps it if it refuses that registration.
#[derive(Debug)]
pub(super) struct ReplacedState {
    terms: LeaseTerms,
    stamp: u64,
    registered_stamp: u64,
    publication: Publication,
    is_overdue: bool,
}

#[derive(Debug)]
pub(super) struct Lease {
    pub(super) holder: Caller,
    pub(super) terms: LeaseTerms,
    /// Orders the states of this lease across nodes. It follows the wall clocks, and never goes back.
    pub(super) stamp: u64,
    /// The stamp of the last registration or offer. A heartbeat does not undo a deregistration.
    pub(super) registered_stamp: u64,
    pub(super) freshness: Freshness,
    /// When this node began to accept its registrations while it was cut off.
    pub(super) accepted_since: Option<Instant>,
    pub(super) renewed_at: Instant,
    /// The renewal is overdue, so the lease is published as unhealthy.
    pub(super) is_overdue: bool,
    /// The timers were restarted since the last renewal, or have run out on another node.
    pub(super) is_extended: bool,
    /// The node has sent its clients away since the last renewal. Set when a deadline is due.
    pub(super) is_sent_away: bool,
    /// The client has sent a request to this node. Otherwise the lease comes from an offer.
    pub(super) has_request: bool,
    /// The client waits for the result of its registration, and cannot renew meanwhile.
    pub(super) is_awaited: bool,
    /// The node that has forwarded the registration was asked to repeat it.
    pub(super) awaits_repeat: bool,
    /// Another node may have a different text. Heartbeats raise the stamps of both, so only the
    /// client can tell which is right.
    pub(super) dispute: Option<Box<Dispute>>,
    pub(super) publication: Publication,
    /// The states before the pending registrations, oldest first.
    pub(super) replaced: VecDeque<ReplacedState>,
    /// The number of renewals since the lease was last published or checked.
    pub(super) unchecked_renewals: u8,
    /// Until then, offers count as repeats of the one that made this home publish the lease.
    pub(super) handover_until: Instant,
    /// This copy waits for its partner's response before it is published. The partner may know of a
    /// deregistration that this node has missed.
    pub(super) awaits_partner: bool,
    pub(super) placement: Placement,
    pub(super) sharing: Sharing,
    /// The requests that this node has carried out.
    pub(super) traffic: ClientTraffic,
}

impl Lease {
    /// A lease that is not published yet.
    pub(super) fn new(holder: Caller, terms: LeaseTerms, placement: Placement) -> Self {
        Self {
            holder,
            terms,
            stamp: 0,
            registered_stamp: 0,
            freshness: Freshness::Current,
            accepted_since: None,
            renewed_at: Instant::default(),
            is_overdue: false,
            is_extended: false,
            is_sent_away: false,
            has_request: false,
            is_awaited: false,
            awaits_repeat: false,
            dispute: None,
            publication: Publication::Copy,
            replaced: VecDeque::new(),
            unchecked_renewals: 0,
            handover_until: Instant::default(),
            awaits_partner: false,
            placement,
            sharing: Sharing::default(),
            traffic: ClientTraffic::default(),
        }
    }

    pub(super) fn is_copy(&self) -> bool {
        self.publication == Publication::Copy
    }

    /// Whether a registration only renews this lease, as that of a provider does if it repeats the value and the TTL.
    pub(super) fn is_renewed_by(&self, terms: &LeaseTerms, caller: &Caller) -> bool {
        terms.unhealthy_after.is_none()
            && self.publication == Publication::Confirmed
            && self.terms == *terms
            && !self.awaits_repeat
            && self.holder.login == caller.login
    }

    /// Remembers the state that a registration is about to replace.
    pub(super) fn save_state(&mut self) {
        let Self { stamp, registered_stamp, publication, is_overdue, .. } = *self;
        let state = ReplacedState {
            terms: self.terms.clone(),
            stamp,
            registered_stamp,
            publication,
            is_overdue,
        };
        // Bounded by `LEASE_CALLS_MAX`: one for each pending publish.
        self.replaced.push_back(state);
    }

    /// Records that the session has stored the latest publish.
    pub(super) fn on_stored(&mut self, now: Instant, publication: Publication) {
        (self.publication, self.replaced) = (publication, VecDeque::new());
        if std::mem::take(&mut self.is_awaited) {
            self.renewed_at = now;
        }
    }

    /// Records the result of a publish that a later one has replaced. It is `None` for a refusal.
    pub(super) fn on_replaced_result(&mut self, number: u64, result: Option<Publication>) {
        let pending = Publication::Pending(number);
        let Some(index) = self.replaced.iter().position(|it| it.publication == pending) else {
            return;
        };
        match result {
            Some(publication) => {
                self.replaced[index].publication = publication;
                self.replaced.drain(..index);
            }
            None => drop(self.replaced.remove(index)),
        }
    }

    /// Returns to the state before the latest registration. Returns false if there is none.
    pub(super) fn roll_back(&mut self, now: Instant) -> bool {
        let Some(state) = self.replaced.pop_back() else {
            return false;
        };
        (self.terms, self.is_overdue) = (state.terms, state.is_overdue);
        // The earlier text must not outrank what other nodes have received since.
        (self.stamp, self.registered_stamp) = (state.stamp, state.registered_stamp);
        self.publication = state.publication;
        self.is_awaited = matches!(state.publication, Publication::Pending(_));
        // The request still counts as a renewal, also for the copy.
        (self.renewed_at, self.sharing.shared) = (now, None);
        true
    }

    /// The stamp of this lease's registration, if that has another text and is clearly later than `stamp`.
    pub(super) fn later_change(&self, terms: &LeaseTerms, stamp: u64) -> Option<u64> {
        /// Closer writes take effect as they arrive, so that concurrent ones need no repeats.
        const CONCURRENT_MS_MAX: u64 = 100;
        let is_later = self.registered_stamp.saturating_sub(stamp) > CONCURRENT_MS_MAX;
        (is_later && self.terms.text != terms.text).then_some(self.registered_stamp)
    }

    /// Lets the credentials of a heartbeat stand behind a lease without an owner. Returns true if it
    /// has to be published again, for a grant with that login.
    pub(super) fn adopt_login(&mut self, caller: &Caller) -> bool {
        let login = caller.principal.as_ref().or(caller.login.as_deref());
        let is_new = self.holder.principal.is_none()
            && login.is_some()
            && login != self.holder.login.as_deref();
        if is_new {
            self.holder.login = login.cloned().map(Arc::new);
        }
        is_new
    }

    /// Whether the login that stands behind this lease is that of `owner`.
    pub(super) fn has_login_of(&self, owner: Option<OwnerTag>) -> bool {
        self.holder.login.as_ref().is_some_and(|it| Some(it.owner_tag()) == owner)
    }

    /// Restarts the timers for a request with this stamp.
    pub(super) fn renew(&mut self, now: Instant, stamp: u64) {
        self.stamp = stamp.max(self.stamp.saturating_add(1));
        (self.renewed_at, self.has_request) = (now, true);
        (self.is_overdue, self.is_extended) = (false, false);
    }

    /// Restarts the timers of a healthy lease, whose renewal may have gone to a node that has failed. A
    /// provider gets at most a grace period. A node that keeps failing must not keep a dead client listed.
    pub(super) fn extend_once(&mut self, from: Instant) {
        let from = match self.terms.unhealthy_after {
            Some(_) => from,
            None => {
                from - self.terms.removed_after.saturating_sub(limits::ClientTimes::LEASE.grace)
            }
        };
        if !self.is_overdue && !self.is_extended && from > self.renewed_at {
            (self.renewed_at, self.is_extended) = (from, true);
        }
    }

    /// Has the next heartbeat ask for the instance again. The renewals of a provider repeat its text.
    pub(super) fn doubt(&mut self) {
        if self.terms.unhealthy_after.is_some() {
            self.dispute.get_or_insert_default();
        }
    }

    /// Whether a heartbeat should lead to a new registration, to settle a dispute. `described` is the
    /// instance of a full heartbeat, which may omit fields.
    pub(super) fn needs_registration(&mut self, described: Option<&LeaseTerms>) -> bool {
        let Some(dispute) = &mut self.dispute else {
            return false;
        };
        if let Some(described) = described {
            return dispute.rival.as_ref() == Some(&described.text);
        }
        dispute.asked = dispute.asked.saturating_add(1);
        // An SDK registers again from the data of its heartbeats, which would enable the instance.
        dispute.asked <= limits::LEASE_DISPUTE_ASKS_MAX
            && Instance::parse(&self.terms.text).is_some_and(|it| it.enabled)
    }

    /// Counts a renewal that publishes nothing. Returns true if a check is due.
    pub(super) fn count_unchecked_renewal(&mut self) -> bool {
        self.unchecked_renewals = (self.unchecked_renewals + 1) % limits::LEASE_RENEWALS_PER_CHECK;
        self.unchecked_renewals == 0
    }

    /// Records an offer to the home. Returns true if the home has to publish the lease again before
    /// the sender withdraws its own registration: a confirmation from before a partition does not
    /// prove that the owner still lists the home's.
    pub(super) fn on_offer_to_home(&mut self, now: Instant) -> bool {
        let is_new = now >= self.handover_until;
        if is_new {
            self.handover_until = now + limits::LEASE_HANDOVER_TIME;
        }
        is_new && !self.is_copy() || self.publication == Publication::Unconfirmed
    }

    /// Notes that the cluster has gone on without this node. The owner may have ended its claim meanwhile.
    pub(super) fn on_rejoined(&mut self) {
        self.handover_until = Instant::default();
        if self.freshness == Freshness::SentOn {
            self.freshness = Freshness::Outdated;
        }
    }

    /// The text that subscribers see.
    pub(super) fn visible_text(&self) -> Arc<str> {
        if self.is_overdue { self.terms.unhealthy_text() } else { Arc::clone(&self.terms.text) }
    }

    /// When the lease becomes unhealthy, is removed, or turns from a copy into a registration.
    pub(super) fn due_at(&self) -> Option<Instant> {
        if self.is_awaited {
            return None;
        }
        if self.is_copy() && self.placement.is_first && !self.awaits_partner {
            return Some(Instant::default());
        }
        Some(self.deadline())
    }

    /// When the lease becomes unhealthy or is removed, unless it is renewed.
    pub(super) fn deadline(&self) -> Instant {
        let removed_after = self.terms.removed_after;
        let can_turn_unhealthy = !self.is_copy() && !self.is_overdue;
        let unhealthy_after = self.terms.unhealthy_after.filter(|_| can_turn_unhealthy);
        self.renewed_at + unhealthy_after.map_or(removed_after, |it| it.min(removed_after))
    }

    /// Records the placement after a change of the nodes.
    pub(super) fn move_to(&mut self, placement: Placement) {
        self.placement = placement;
        // A partner that was out of reach may have seen a deregistration.
        self.sharing.shared = None;
        self.sharing.reset_backoff();
        self.awaits_partner = self.is_copy()
            && placement.is_first
            && placement.partner.is_some()
            && self.terms.needs_copy();
    }

    /// Whether this node publishes a lease whose home is another node.
    pub(super) fn is_misplaced(&self) -> bool {
        !self.is_copy() && !self.placement.is_home
    }

    /// Whether this is a copy that belongs on another node, and the home has its state.
    pub(super) fn is_surplus_copy(&self) -> bool {
        let current = self.placement.partner.map(|it| SharedState::new(it, self.stamp));
        self.is_copy() && self.placement.is_bystander && self.sharing.shared == current
    }

    /// The terms of the next offer. A home that has stored this lease is offered the rival text next. That
    /// loses there, and so passes the dispute on.
    pub(super) fn offered_terms(&self) -> LeaseTerms {
        let state = self.placement.partner.map(|it| SharedState::new(it, self.stamp));
        let rival = self.dispute.as_ref().and_then(|it| it.rival.clone());
        match rival.filter(|_| self.is_misplaced() && self.sharing.shared == state) {
            Some(text) => LeaseTerms { text, ..self.terms.clone() },
            None => self.terms.clone(),
        }
    }

    /// When the lease is to be offered to its partner node.
    pub(super) fn offer_at(&self) -> Option<Instant> {
        let partner = self.placement.partner?;
        let is_shared = self.sharing.shared == Some(SharedState::new(partner, self.stamp));
        let is_needed = self.is_misplaced() || !is_shared && self.terms.needs_copy();
        // A registration that may yet be refused is not passed on.
        let can_offer = !self.sharing.is_in_flight && !self.is_awaited;
        (is_needed && can_offer).then_some(self.sharing.retry_at)
    }

    /// Whether the home has yet to offer this lease to the node that keeps the copy.
    pub(super) fn lacks_copy(&self) -> bool {
        self.placement.is_home && self.sharing.shared.is_none() && self.offer_at().is_some()
    }

    /// Returns whether a node that is cut off accepts a registration. Each one postpones the client's next heartbeat,
    /// so an unbroken series would let the lease expire on the other nodes.
    pub(super) fn try_accept_alone(&mut self, now: Instant) -> bool {
        let interval = Duration::from_millis(self.terms.interval_ms.into());
        let since = self.accepted_since.filter(|&at| now.since(at) < 2 * interval).unwrap_or(now);
        self.accepted_since = (now.since(since) <= interval / 2).then_some(since);
        self.accepted_since.is_some()
    }

    /// The stamp with which its text competes with that of another node, even if this node's clock is ahead.
    pub(super) fn text_stamp(&self) -> u64 {
        let skew_ms = limits::LINK_CLOCK_SKEW_MAX.as_millis() as u64;
        self.stamp.saturating_sub(skew_ms * u64::from(self.freshness == Freshness::Outdated))
    }

    /// Lets the text from a node that was cut off win after all, if a `/v1` provider has sent its last request there. Each of
    /// its requests has the text, and the times since those do not depend on the clocks.
    pub(super) fn order_after_partition(
        &mut self,
        now: Instant,
        offer: &mut LeaseOffer,
        is_offer_outdated: bool,
    ) {
        if self.terms.unhealthy_after.is_some() || self.terms == offer.terms {
            return;
        }
        // The offer's own time on the link makes it look more recent.
        let (renewed_at, margin) = (now - offer.silence, limits::NACOS_FORWARD_TIMEOUT / 4);
        if is_offer_outdated && renewed_at > self.renewed_at + margin {
            offer.stamp = offer.stamp.max(self.stamp.saturating_add(1));
        } else if !is_offer_outdated
            && self.freshness == Freshness::Outdated
            && !self.is_extended
            && self.renewed_at > renewed_at
        {
            (self.stamp, self.freshness) =
                (self.stamp.max(offer.stamp.saturating_add(1)), Freshness::Current);
        }
    }

    /// Adopts an offered state if it is the later one. `sender` is set if the offer came from the
    /// partner node. Returns true if the registration has to be published again.
    pub(super) fn merge(
        &mut self,
        now: Instant,
        offer: LeaseOffer,
        sender: Option<HomeCandidate>,
    ) -> bool {
        let is_late = offer.terms.unhealthy_after.is_some_and(|it| offer.silence >= it);
        let (has_resumed, has_other_text) =
            (self.is_overdue && !is_late, self.terms.text != offer.terms.text);
        // An offer that only returns this node's state is no registration.
        if offer.stamp != self.stamp {
            self.registered_stamp = self.registered_stamp.max(offer.stamp);
        }
        // A renewal counts whatever the clocks show.
        if now - offer.silence > self.renewed_at {
            self.is_sent_away &= self.is_extended;
            (self.renewed_at, self.is_extended) = (now - offer.silence, offer.is_deadline_final());
        }
        self.is_overdue &= is_late;
        // A provider repeats its text, so nobody needs to ask it.
        if has_other_text && !self.is_copy() && self.terms.unhealthy_after.is_some() {
            let loser = if offer.stamp <= self.text_stamp() { &offer.terms } else { &self.terms };
            self.dispute =
                Some(Box::new(Dispute { rival: Some(Arc::clone(&loser.text)), asked: 0 }));
        }
        if offer.stamp <= self.text_stamp() {
            return has_resumed && !self.is_copy();
        }
        let has_changed = self.terms != offer.terms || has_resumed;
        // The holder of a published lease is the caller whose grant the registration has.
        if has_changed || self.is_copy() {
            self.holder = offer.holder;
        }
        (self.terms, self.stamp) = (offer.terms, offer.stamp);
        if self.freshness == Freshness::Outdated {
            self.freshness = Freshness::Current;
        }
        self.sharing.shared = sender.map(|it| SharedState::new(it, offer.stamp));
        has_changed && !self.is_copy()
    }

    /// Records the response to the offer of the state `offered`. Returns true if the home has taken
    /// over, which makes this lease a copy.
    pub(super) fn on_offered(
        &mut self,
        now: Instant,
        offered: SharedState,
        outcome: OfferOutcome,
    ) -> bool {
        (self.sharing.is_in_flight, self.awaits_partner) = (false, false);
        if matches!(outcome, OfferOutcome::Ended(_)) {
            // The partner has no other text, and only a deregistration from before this lease.
            self.freshness = Freshness::Current;
        }
        let is_stored = matches!(outcome, OfferOutcome::Published | OfferOutcome::Stored);
        if is_stored {
            self.sharing.shared = Some(offered);
        }
        let current = self.placement.partner.map(|it| SharedState::new(it, self.stamp));
        let is_handed_over = outcome == OfferOutcome::Published
            && current == Some(offered)
            && self.is_misplaced()
            && !self.is_awaited;
        if is_handed_over {
            (self.publication, self.has_request) = (Publication::Copy, false);
        }
        if is_stored && !self.is_misplaced() {
            self.sharing.reset_backoff();
        } else if is_stored {
            self.sharing.back_off(now, limits::LEASE_HANDOVER_RETRY_MAX);
        } else {
            self.sharing.back_off(now, limits::LEASE_OFFER_RETRY_MAX);
        }
        is_handed_over
    }
}
