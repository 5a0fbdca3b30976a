//! What the heartbeats of a Nacos 1.x client say about its instance.
//!
//! A full heartbeat has the weight and the metadata that its SDK has last registered. A script may have registered others since,
//! so a heartbeat that differs from the instance proves nothing. One that differs from the earlier heartbeats proves that the SDK
//! has registered again. A home that may have missed a registration therefore asks for a full heartbeat, and compares it with those.

use rollcall_protocol::model::lifetime::{HeartbeatDigest, Lifetime};

use crate::leases::message::LeaseOffer;
use crate::leases::request::LeaseTerms;
use crate::limits;

/// What a lease knows about the heartbeats of its client.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::leases) struct Heartbeats {
    /// What they describe, unless that is the text of the lease.
    pub(super) differing: Option<HeartbeatDigest>,
    next: NextFull,
    /// The SDK has one switch for the heartbeats of all its instances, so the requests go on after the first full one.
    requests_left: u8,
}

/// What becomes of the next full heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum NextFull {
    #[default]
    Ignored,
    /// Nothing is known to compare it with.
    Recorded,
    /// A registration may have been missed.
    Compared,
}

/// How an offer compares with the lease.
#[derive(Clone, Copy)]
pub(super) struct Standing {
    pub(super) wins: bool,
    pub(super) is_written_later: bool,
}

/// What a full heartbeat shows.
#[derive(Debug)]
pub(in crate::leases) enum Finding {
    Nothing,
    /// The lease has another [`Heartbeats::lifetime`].
    OtherLifetime,
    /// The SDK has registered these terms.
    Missed(LeaseTerms),
}

impl Heartbeats {
    /// For a lease whose text comes from its list, which may lack the last registration before a crash.
    pub(in crate::leases) fn of_listed(lifetime: Lifetime) -> Self {
        let (differing, next) = match lifetime {
            Lifetime::Edited(digest) => (Some(digest), NextFull::Compared),
            Lifetime::Default => (None, NextFull::Compared),
            // A lifetime with a time has no room for a digest.
            _ => (None, NextFull::Recorded),
        };
        Self { differing, next, requests_left: limits::LEASE_FULL_HEARTBEAT_REQUESTS }
    }

    /// Publishes the digest, for the next home of the lease.
    pub(super) fn lifetime(self, terms: &LeaseTerms) -> Lifetime {
        match (terms.lifetime(), self.differing) {
            (Lifetime::Default, Some(digest)) => Lifetime::Edited(digest),
            (lifetime, _) => lifetime,
        }
    }

    pub(super) fn on_registered(&mut self, before: &LeaseTerms, after: &LeaseTerms) {
        if !after.has_health() {
            return;
        }
        // After one change, a heartbeat that is neither the earlier one nor the instance still shows a missed registration.
        let is_first_change = self.next == NextFull::Ignored && before.text != after.text;
        // The SDK has sent the full heartbeats for its other instances, so none has shown who made the previous change.
        let was_asked_in_vain = self.next != NextFull::Ignored && self.requests_left == 0;
        self.next = if is_first_change { NextFull::Compared } else { NextFull::Recorded };
        self.requests_left = 0;
        if before.text != after.text {
            if was_asked_in_vain && self.differing.is_some() {
                self.differing = Some(HeartbeatDigest::UNKNOWN);
            }
            self.on_text_changed(before, after);
            self.requests_left =
                self.differing.map_or(0, |_| limits::LEASE_FULL_HEARTBEAT_REQUESTS);
        }
    }

    /// Takes what the sender of an offer knows, if that wins.
    pub(super) fn on_offer(
        &mut self,
        own: &LeaseTerms,
        offer: &LeaseOffer,
        Standing { wins, is_written_later }: Standing,
    ) {
        let is_change = is_written_later && own.has_health() && own.text != offer.terms.text;
        match (wins, is_change) {
            // The sender has had only the latest registration, so it knows no heartbeat.
            (true, true) if offer.described.is_none() => self.on_text_changed(own, &offer.terms),
            (true, _) => self.differing = offer.described,
            // The heartbeats may have described that text.
            (false, true) => self.differing = None,
            (false, false) => {}
        }
    }

    fn on_text_changed(&mut self, before: &LeaseTerms, after: &LeaseTerms) {
        let described = self.differing.or_else(|| before.digest());
        self.differing = described.filter(|_| described != after.digest());
    }

    /// Notes that a registration may have been missed.
    pub(in crate::leases) fn doubt(&mut self) {
        (self.next, self.requests_left) =
            (NextFull::Compared, limits::LEASE_FULL_HEARTBEAT_REQUESTS);
    }

    /// Returns whether the response to a heartbeat asks for a full one.
    pub(in crate::leases) fn take_request(&mut self) -> bool {
        self.requests_left.checked_sub(1).map(|left| self.requests_left = left).is_some()
    }

    pub(in crate::leases) fn on_full(&mut self, own: &LeaseTerms, full: &LeaseTerms) -> Finding {
        let next = std::mem::take(&mut self.next);
        let is_unknown = self.differing == Some(HeartbeatDigest::UNKNOWN);
        if next == NextFull::Ignored && !is_unknown {
            return Finding::Nothing;
        }
        let differing = full.digest().filter(|&it| Some(it) != own.digest());
        if differing == self.differing {
            Finding::Nothing
        } else if next == NextFull::Compared
            && !is_unknown
            && let Some(terms) = own.updated_by(full).filter(|it| it.digest() != own.digest())
        {
            // A delayed heartbeat looks the same, so the next one is compared too.
            self.differing = None;
            self.doubt();
            Finding::Missed(terms)
        } else {
            self.differing = differing;
            Finding::OtherLifetime
        }
    }
}
