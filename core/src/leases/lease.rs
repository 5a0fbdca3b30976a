//! The life of a lease on one node: its states, and the transitions between them.
//!
//! A lease begins as a `Copy`, when a client registers it or another node offers it. Its [`Publication`] then changes as follows.
//! *Pending* stands for `Registering` or `Publishing`, and *published* for all states but `Copy` and `AwaitingPartner`.
//!
//! | From | Event | To | Method |
//! |---|---|---|---|
//! | any | The client registers, unless that only renews the lease | `Registering` | `on_publish` |
//! | `Copy`, `AwaitingPartner` | A heartbeat arrives | `Publishing` | `on_publish` |
//! | `Copy` | This node ranks first | `Publishing` | `on_deadline`, `on_publish` |
//! | `Copy` | The same after a change of the nodes, if the lease has copies and a partner | `AwaitingPartner` | `move_to` |
//! | `AwaitingPartner` | The partner responds or times out, or the placement changes | `Copy` | `stop_awaiting_partner` |
//! | published, not `Registering` | The health, text or login changes, or a handover to this node begins | `Publishing` | `on_publish` |
//! | pending | The session stores it | `Confirmed`, `Unconfirmed` | `on_stored` |
//! | `Registering` | The registration exceeds a limit | the state before it | `roll_back` |
//! | published, not `Registering` | The home has published it | `Copy` | `on_handed_over` |
//!
//! Its timers run in all states but `Registering`. They have a [`Health`] and an [`Extension`]:
//!
//! | From | Event | To | Method |
//! |---|---|---|---|
//! | any | The client renews at this node | `Healthy`, `Unused` | `renew` |
//! | any | An offer reports a later renewal | the sender's extension; `Healthy` if the renewal is recent | `on_remote_renewal` |
//! | `Healthy`, `Unused` | The deadline passes after the loss of a node | `Used`, and the timers restart | `extend_once` |
//! | `Used` | The node has sent its clients away since the last renewal | `UsedAndSentAway` | `on_sent_away` |
//! | `Healthy` | A published Nacos instance has no heartbeat in time | `Overdue` | `on_deadline` |
//!
//! Its [`Origin`] is `Request` from `renew` until `on_handed_over`, and decides only the cause of a removal.
//!
//! The lease ends when:
//! - its client deregisters, here or at the partner, or registers the address in another cluster;
//! - its TTL passes, or it would turn `Overdue` although its client renews at another node (`on_deadline`);
//! - the session refuses it, its connection is closed, or its holder loses the permission;
//! - it is a copy that no node needs, or its node was removed from the cluster or would take over while stopping.
//!
//! [`text`] decides which text wins if nodes disagree, and [`sharing`] when the lease is offered to another node.
//! [`heartbeats`] detects a registration that this node has missed. [`invariants`] lists what holds between two events.

mod heartbeats;
mod invariants;
mod sharing;
mod text;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::history::Cause;
use rollcall_meta_core::auth::Proof;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::lifetime::Lifetime;
use rollcall_protocol::model::names::{NodeId, OwnerTag};
use rollcall_protocol::model::traffic::ClientTraffic;

use super::message::LeaseOffer;
use super::request::LeaseTerms;
use crate::access::Caller;
use crate::leases::homes::Placement;
use crate::limits;
use sharing::Sharing;

pub(super) use heartbeats::{Finding, Heartbeats};
pub(super) use sharing::SharedState;
pub(super) use text::{Freshness, TextRank, TextSource};

/// Whether this node publishes a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Publication {
    /// It does not. It keeps the lease in case it becomes the home.
    Copy,
    /// A copy that is published when its partner has responded. The partner may know of a
    /// deregistration that this node has missed.
    AwaitingPartner,
    /// The publish with this number awaits its result. So does the client, which cannot renew meanwhile.
    Registering(u64),
    /// The publish with this number awaits its result, and no client does.
    Publishing(u64),
    /// The session has the registration, but no owner has confirmed it.
    Unconfirmed,
    Confirmed,
}

impl Publication {
    /// The number of the publish whose result decides the next state.
    pub(super) fn pending_number(self) -> Option<u64> {
        match self {
            Self::Registering(number) | Self::Publishing(number) => Some(number),
            Self::Copy | Self::AwaitingPartner | Self::Unconfirmed | Self::Confirmed => None,
        }
    }
}

/// How a lease is published. Only a Nacos instance can be overdue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Healthy,
    /// Its heartbeat is late, so it is listed as unhealthy.
    Overdue,
}

/// Between two renewals, the timers may restart once, because a renewal may have gone to a node that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extension {
    Unused,
    /// The timers were restarted, or have run out on another node.
    Used,
    /// The same, and this node had sent its clients away. The time of the restart would hide that.
    UsedAndSentAway,
}

/// Why this node has a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// Another node has offered it, or has taken it over.
    Offer,
    /// The client has sent a request to this node since then.
    Request,
}

/// The latest registrations of a lease while its node is cut off.
#[derive(Clone, Copy, Debug)]
enum Series {
    None,
    /// They were accepted from this time on.
    Accepted(Instant),
    /// This node has received the one that was sent on at this time.
    SentOn(NodeId, Instant),
}

/// Where the client of a silent lease is expected to renew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewals {
    Here,
    /// This node is not the home, or has sent the client away.
    Elsewhere,
}

/// What a deadline leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait,
    Publish,
    Remove,
}

/// A state of a lease that a registration has replaced. The session keeps it if it refuses that registration.
#[derive(Debug)]
struct ReplacedState {
    terms: LeaseTerms,
    stamp: u64,
    registered_stamp: u64,
    written_at: Instant,
    text_source: TextSource,
    freshness: Freshness,
    publication: Publication,
    health: Health,
}

#[derive(Debug)]
pub(super) struct Lease {
    pub(super) holder: Caller,
    pub(super) terms: LeaseTerms,
    pub(super) placement: Placement,
    /// The requests that this node has carried out.
    pub(super) traffic: ClientTraffic,

    publication: Publication,
    /// The states before the pending registrations, oldest first.
    replaced: VecDeque<ReplacedState>,
    origin: Origin,
    /// The number of renewals since the lease was last published or checked.
    unchecked_renewals: u8,

    /// The timers count from here: the last renewal, or their restart.
    renewed_at: Instant,
    health: Health,
    extension: Extension,

    /// Orders the states of this lease across nodes. It follows the wall clocks, and each request raises it.
    pub(super) stamp: u64,
    /// The stamp of the last registration or offer. A heartbeat does not undo a deregistration.
    pub(super) registered_stamp: u64,
    /// The client has last sent the text at this time or, if it comes from a peer, no later.
    pub(super) written_at: Instant,
    pub(super) text_source: TextSource,
    pub(super) freshness: Freshness,
    pub(super) heartbeats: Heartbeats,
    /// The node that has forwarded the registration was asked to repeat it. Only a registration ends this.
    awaits_repeat: bool,
    series: Series,

    sharing: Sharing,
    /// Until then, offers count as repeats of the one that made this home publish the lease.
    handover_until: Instant,
}

impl Lease {
    /// A lease that is not published yet.
    pub(super) fn new(holder: Caller, terms: LeaseTerms, placement: Placement, stamp: u64) -> Self {
        Self {
            holder,
            terms,
            placement,
            traffic: ClientTraffic::default(),
            publication: Publication::Copy,
            replaced: VecDeque::new(),
            origin: Origin::Offer,
            unchecked_renewals: 0,
            renewed_at: Instant::default(),
            health: Health::Healthy,
            extension: Extension::Unused,
            stamp,
            registered_stamp: 0,
            written_at: Instant::default(),
            text_source: TextSource::Peer,
            freshness: Freshness::Current,
            heartbeats: Heartbeats::default(),
            awaits_repeat: false,
            series: Series::None,
            sharing: Sharing::default(),
            handover_until: Instant::default(),
        }
    }

    pub(super) fn publication(&self) -> Publication {
        self.publication
    }

    pub(super) fn is_copy(&self) -> bool {
        matches!(self.publication, Publication::Copy | Publication::AwaitingPartner)
    }

    pub(super) fn is_registering(&self) -> bool {
        matches!(self.publication, Publication::Registering(_))
    }

    /// Whether this node publishes a lease whose home is another node.
    pub(super) fn is_misplaced(&self) -> bool {
        !self.is_copy() && !self.placement.is_home
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.health == Health::Overdue
    }

    pub(super) fn renewed_at(&self) -> Instant {
        self.renewed_at
    }

    /// How long its registration outlasts this node.
    pub(super) fn lifetime(&self) -> Lifetime {
        self.heartbeats.lifetime(&self.terms)
    }

    /// The text that subscribers see.
    pub(super) fn visible_text(&self) -> Arc<str> {
        match self.health {
            Health::Healthy => Arc::clone(&self.terms.text),
            Health::Overdue => self.terms.unhealthy_text(),
        }
    }

    /// The cause of its removal if the partner reports a deregistration.
    pub(super) fn cause_of_reported_end(&self) -> Cause {
        match self.origin {
            Origin::Request => Cause::Deregistered,
            // It may have been published long after its end. A second deregistration would be
            // dated at that publish, and would end a later registration of the client.
            Origin::Offer => Cause::Moved,
        }
    }
}

// The client's requests.
impl Lease {
    /// Whether a registration only renews this lease, as that of a provider does if it repeats the value and the TTL.
    pub(super) fn is_renewed_by(&self, terms: &LeaseTerms, caller: &Caller) -> bool {
        !terms.has_health()
            && self.publication == Publication::Confirmed
            && self.terms == *terms
            && !self.awaits_repeat
            && self.holder.login == caller.login
            && self.holder.proofs() == caller.proofs()
    }

    /// Takes the caller and the terms of a registration.
    pub(super) fn register(&mut self, now: Instant, holder: Caller, terms: LeaseTerms, stamp: u64) {
        self.heartbeats.on_registered(&self.terms, &terms);
        (self.holder, self.terms, self.awaits_repeat) = (holder, terms, false);
        self.renew(now, stamp);
        self.registered_stamp = self.stamp;
    }

    /// Restarts the timers for a request with this stamp.
    pub(super) fn renew(&mut self, now: Instant, stamp: u64) {
        self.stamp = stamp.max(self.stamp.saturating_add(1));
        (self.renewed_at, self.origin) = (now, Origin::Request);
        (self.health, self.extension) = (Health::Healthy, Extension::Unused);
        if let Freshness::Inherited { is_sent_on } = self.freshness {
            self.freshness = Freshness::after_registration(!is_sent_on);
        }
    }

    /// Counts a renewal that publishes nothing. Returns true if a check is due.
    pub(super) fn count_unchecked_renewal(&mut self) -> bool {
        self.unchecked_renewals = (self.unchecked_renewals + 1) % limits::LEASE_RENEWALS_PER_CHECK;
        self.unchecked_renewals == 0
    }

    /// Returns whether a node that is cut off accepts a registration. Each one postpones the client's next heartbeat,
    /// so an unbroken series would let the lease expire on the other nodes.
    ///
    /// `via` has received the request. The client's retries pass all nodes that are cut off with it, and return to it
    /// only if they reach no other.
    pub(super) fn try_accept_alone(&mut self, now: Instant, via: NodeId) -> bool {
        let interval = Duration::from_millis(self.terms.interval_ms.into());
        self.series = match self.series {
            Series::Accepted(since) if now.since(since) <= interval / 2 => self.series,
            Series::Accepted(since) if now.since(since) < 2 * interval => Series::SentOn(via, now),
            Series::SentOn(by, at) if by != via && now < at + limits::LEASE_SEND_ON_TIME => {
                self.series
            }
            _ => Series::Accepted(now),
        };
        matches!(self.series, Series::Accepted(_))
    }

    /// Lets the credentials of a heartbeat stand behind a lease. Returns true if it has to be published
    /// again, for a grant with those credentials.
    pub(super) fn adopt_login(&mut self, caller: &Caller) -> bool {
        let login = caller.principal.as_ref().or(caller.login.as_deref());
        let is_new = self.holder.principal.is_none()
            && login.is_some()
            && login != self.holder.login.as_deref();
        if is_new {
            self.holder.login = login.cloned().map(Arc::new);
        }
        is_new || self.adopt_proof(caller)
    }

    /// Like [`Self::adopt_login`], only for another secret of the lease's owner.
    pub(super) fn adopt_proof(&mut self, caller: &Caller) -> bool {
        let Some((owner, later)) = self.holder.principal.as_mut().zip(caller.principal.as_ref())
        else {
            return false;
        };
        let is_new = later.proof != owner.proof
            && later.proof != Proof::Lasting
            && later.name == owner.name
            && !owner.is_certificate();
        if is_new {
            owner.proof = later.proof;
        }
        is_new
    }

    /// Whether the login that stands behind this lease is that of `owner`.
    pub(super) fn has_login_of(&self, owner: Option<OwnerTag>) -> bool {
        self.holder.login.as_ref().is_some_and(|login| Some(login.owner_tag()) == owner)
    }
}

// The transitions of `Publication`.
impl Lease {
    /// Remembers the state that a registration is about to replace.
    pub(super) fn save_state(&mut self) {
        let Self { stamp, registered_stamp, publication, health, .. } = *self;
        let state = ReplacedState {
            terms: self.terms.clone(),
            stamp,
            registered_stamp,
            written_at: self.written_at,
            text_source: self.text_source,
            freshness: self.freshness,
            publication,
            health,
        };
        // Bounded by `LEASE_CALLS_MAX`: one for each pending publish.
        self.replaced.push_back(state);
    }

    /// Gives up the states to which a refused registration would return.
    pub(super) fn forget_saved_states(&mut self) {
        self.replaced = VecDeque::new();
    }

    /// Records the start of a publish. It keeps a client waiting that waits for an earlier one.
    pub(super) fn on_publish(&mut self, number: u64, has_waiting_client: bool) {
        self.publication = if has_waiting_client || self.is_registering() {
            Publication::Registering(number)
        } else {
            Publication::Publishing(number)
        };
        self.unchecked_renewals = 0;
    }

    /// Records that the session has stored the latest publish.
    pub(super) fn on_stored(&mut self, now: Instant, publication: Publication) {
        if self.is_registering() {
            self.renewed_at = now;
        }
        self.publication = publication;
        self.forget_saved_states();
    }

    /// Records the result of a publish that a later one has replaced. It is `None` for a refusal.
    pub(super) fn on_replaced_result(&mut self, number: u64, result: Option<Publication>) {
        let awaits_it = |state: &ReplacedState| state.publication.pending_number() == Some(number);
        let Some(index) = self.replaced.iter().position(awaits_it) else {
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
        (self.terms, self.health) = (state.terms, state.health);
        // The earlier text must not outrank what other nodes have received since.
        (self.stamp, self.registered_stamp) = (state.stamp, state.registered_stamp);
        (self.written_at, self.text_source) = (state.written_at, state.text_source);
        self.freshness = state.freshness;
        self.publication = match state.publication {
            Publication::Publishing(number) => Publication::Registering(number),
            publication => publication,
        };
        // The request still counts as a renewal, also for the copy.
        self.renewed_at = now;
        self.sharing.forget_shared();
        true
    }

    /// Records the placement after a change of the nodes.
    pub(super) fn move_to(&mut self, placement: Placement) {
        self.placement = placement;
        // A partner that was out of reach may have seen a deregistration.
        self.sharing.forget_shared();
        self.sharing.reset_backoff();
        self.stop_awaiting_partner();
        let takes_over = self.is_copy() && placement.is_first;
        if takes_over && placement.partner.is_some() && self.terms.needs_copy() {
            self.publication = Publication::AwaitingPartner;
        }
    }

    /// Lets a copy take over, also one to which a refused registration returns.
    pub(super) fn stop_awaiting_partner(&mut self) {
        // Only the oldest saved state can be a copy.
        let saved = self.replaced.front_mut().map(|state| &mut state.publication);
        let publication = saved.unwrap_or(&mut self.publication);
        if *publication == Publication::AwaitingPartner {
            *publication = Publication::Copy;
        }
    }

    fn on_handed_over(&mut self) {
        (self.publication, self.origin) = (Publication::Copy, Origin::Offer);
    }
}

// The timers.
impl Lease {
    /// When the lease becomes unhealthy, is removed, or turns from a copy into a registration.
    pub(super) fn due_at(&self) -> Option<Instant> {
        match self.publication {
            Publication::Registering(_) => None,
            Publication::Copy if self.placement.is_first => Some(Instant::default()),
            _ => Some(self.deadline()),
        }
    }

    /// When the lease becomes unhealthy or is removed, unless it is renewed.
    pub(super) fn deadline(&self) -> Instant {
        if self.is_copy() || self.is_overdue() {
            self.renewed_at + self.terms.removed_after
        } else {
            self.first_timeout_at()
        }
    }

    /// When the lease would become unhealthy or be removed if it were published and healthy.
    pub(super) fn first_timeout_at(&self) -> Instant {
        match self.terms.unhealthy_after {
            Some(timeout) => self.renewed_at + timeout.min(self.terms.removed_after),
            None => self.renewed_at + self.terms.removed_after,
        }
    }

    /// Restarts the timers at the end of an outage, in which no client could renew.
    pub(super) fn count_from(&mut self, outage_ended_at: Instant) {
        self.renewed_at = self.renewed_at.max(outage_ended_at);
    }

    /// Whether the node has sent its clients away since the last renewal. It has last done so until `moving_until`.
    pub(super) fn was_sent_away(&self, moving_until: Instant) -> bool {
        self.renewed_at < moving_until || self.extension == Extension::UsedAndSentAway
    }

    /// Keeps the result of [`Self::was_sent_away`] for an extended lease.
    pub(super) fn on_sent_away(&mut self) {
        if self.extension == Extension::Used {
            self.extension = Extension::UsedAndSentAway;
        }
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
        if self.can_be_extended() && from > self.renewed_at {
            (self.renewed_at, self.extension) = (from, Extension::Used);
        }
    }

    fn can_be_extended(&self) -> bool {
        self.health == Health::Healthy && self.extension == Extension::Unused
    }

    /// Takes the timers from an offer. A renewal counts whatever the clocks show.
    fn on_remote_renewal(&mut self, now: Instant, offer: &LeaseOffer) {
        let renewed_at = now - offer.silence;
        if renewed_at > self.renewed_at {
            self.renewed_at = renewed_at;
            if !offer.is_deadline_final {
                self.extension = Extension::Unused;
            } else if self.extension == Extension::Unused {
                self.extension = Extension::Used;
            }
        }
        if !offer.terms.is_late(offer.silence) {
            self.health = Health::Healthy;
        }
    }

    /// Decides what becomes of a lease that is due.
    pub(super) fn on_deadline(
        &mut self,
        now: Instant,
        renewals: Renewals,
        is_stopping: bool,
    ) -> Step {
        let silence = now.since(self.renewed_at);
        if silence >= self.terms.removed_after {
            return Step::Remove;
        }
        let health = if self.terms.is_late(silence) { Health::Overdue } else { Health::Healthy };
        if self.is_copy() {
            if !self.placement.is_first {
                return Step::Wait;
            }
            if is_stopping {
                return Step::Remove;
            }
        } else {
            if health == Health::Healthy || self.is_overdue() {
                return Step::Wait;
            }
            // An unhealthy registration would hide that of the node which gets the renewals.
            if renewals == Renewals::Elsewhere {
                return Step::Remove;
            }
        }
        self.health = health;
        Step::Publish
    }
}
