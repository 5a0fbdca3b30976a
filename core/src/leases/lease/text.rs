//! Decides which text of a lease wins if nodes disagree. The later stamp does, unless its node was cut off, or the ages of the
//! texts prove the stamps wrong: clocks differ, and heartbeats raise a stamp without repeating the text.
//!
//! | From | Event | [`Freshness`] |
//! |---|---|---|
//! | any | The node is cut off, or sends a registration on meanwhile | `SentOn`; `Inherited` notes it |
//! | `SentOn`, also if noted | The node learns of its removal, or rejoins the cluster | `Outdated` |
//! | any | It adopts an outdated offer | `Inherited`, which notes `SentOn` |
//! | any | It adopts another offer | `SentOn` if it was that or has noted it, or else `Current` |
//! | `Inherited` | The client renews | `SentOn` if it has noted that, or else `Current` |
//! | `Outdated` | A current text turns out to be older than the one here | `Current` |
//! | any | The node accepts a registration, or the partner knows only an earlier deregistration | `Current` |

use rollcall_protocol::machine::Instant;

use super::heartbeats::Standing;
use super::{Lease, SharedState};
use crate::leases::homes::HomeCandidate;
use crate::leases::message::{LeaseOffer, TextVersion};
use crate::leases::request::LeaseTerms;
use crate::limits;

/// Whether the client may have changed the text of a lease on the other side of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::leases) enum Freshness {
    Current,
    /// This node has been cut off, and has sent the client on.
    SentOn,
    /// The cluster has also gone on without this node. Any other node's text is the later one.
    Outdated,
    /// This node has adopted an outdated offer, and the client has sent no request since.
    Inherited {
        is_sent_on: bool,
    },
}

impl Freshness {
    /// `is_final` if the client repeats that registration at no other node.
    pub(in crate::leases) fn after_registration(is_final: bool) -> Self {
        if is_final { Self::Current } else { Self::SentOn }
    }

    /// `is_registering` if a client waits for the result of a registration.
    pub(in crate::leases) fn after_cut_off(self, is_registering: bool) -> Self {
        match self {
            Self::Inherited { .. } => Self::Inherited { is_sent_on: true },
            _ => Self::after_registration(is_registering),
        }
    }

    pub(super) fn is_sent_on(self) -> bool {
        matches!(self, Self::SentOn | Self::Inherited { is_sent_on: true })
    }

    pub(super) fn is_outdated(self) -> bool {
        matches!(self, Self::Outdated | Self::Inherited { .. })
    }
}

/// The source from which a node has last received the text of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::leases) enum TextSource {
    /// The time of the request is known.
    Client,
    /// The request or offer may have been delayed, so the client may have sent the text earlier than it seems.
    Peer,
}

/// The standing of a text by the clocks. An outdated one wins only if its stamp is later by more than any two clocks differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::leases) struct TextRank(u64);

impl TextRank {
    pub(in crate::leases) fn new(stamp: u64, is_outdated: bool) -> Self {
        let penalty_ms = if is_outdated { limits::LINK_CLOCK_SKEW_MAX.as_millis() } else { 0 };
        Self(stamp.saturating_sub(penalty_ms as u64))
    }
}

impl Lease {
    /// The stamp of this lease's registration, if that has another text and is clearly later than `stamp`.
    pub(in crate::leases) fn later_change(&self, terms: &LeaseTerms, stamp: u64) -> Option<u64> {
        /// Closer writes take effect as they arrive, so that concurrent ones need no repeats.
        const CONCURRENT_MS_MAX: u64 = 100;
        let is_later = self.registered_stamp.saturating_sub(stamp) > CONCURRENT_MS_MAX;
        if is_later && self.terms.text != terms.text { Some(self.registered_stamp) } else { None }
    }

    pub(in crate::leases) fn awaits_repeat(&self) -> bool {
        self.awaits_repeat
    }

    fn text_rank(&self) -> TextRank {
        TextRank::new(self.stamp, self.freshness.is_outdated())
    }

    pub(in crate::leases) fn text_version(&self, now: Instant) -> TextVersion {
        let is_outdated = self.freshness.is_outdated();
        TextVersion { stamp: self.stamp, is_outdated, age: now.since(self.written_at) }
    }

    /// Whether this lease has other terms than these.
    pub(in crate::leases) fn contests(&self, terms: &LeaseTerms) -> bool {
        self.terms != *terms
    }

    /// Lets the text outrank that of another node if it is the later one, whatever the clocks show. A delay only
    /// makes the rival look more recent, so it cannot mislead the node that has received the client's request.
    pub(in crate::leases) fn outrank_if_later(&mut self, now: Instant, rival: TextVersion) {
        let has_lost_by_partition = self.freshness == Freshness::Outdated && !rival.is_outdated;
        let lead = self.written_at.since(now - rival.age);
        // No renewal repeats the text of an instance, so a lead that few delays explain counts too.
        let is_clear = self.terms.has_health() && lead > 2 * limits::NACOS_FORWARD_TIMEOUT;
        let is_later = !lead.is_zero()
            && (self.text_source == TextSource::Client || has_lost_by_partition || is_clear);
        if is_later && self.text_rank() <= TextRank::new(rival.stamp, rival.is_outdated) {
            self.stamp = self.stamp.max(rival.stamp.saturating_add(1));
            if has_lost_by_partition {
                self.freshness = Freshness::Current;
            }
        }
    }

    /// Corrects the ranks of two texts by their ages. That of a node which was cut off can win after all.
    pub(in crate::leases) fn order_by_age(&mut self, now: Instant, offer: &mut LeaseOffer) {
        if !self.contests(&offer.terms) {
            return;
        }
        // The offer's own time on the link makes it look more recent.
        let margin = limits::NACOS_FORWARD_TIMEOUT / 4;
        if offer.is_outdated && now - offer.text_age > self.written_at + margin {
            offer.stamp = offer.stamp.max(self.stamp.saturating_add(1));
            offer.is_outdated = false;
        } else {
            self.outrank_if_later(now, offer.text_version());
        }
    }

    /// Adopts an offered state if it is the later one. `sender` is set if the offer came from the
    /// partner node. Returns true if the registration has to be published again.
    pub(in crate::leases) fn merge(
        &mut self,
        now: Instant,
        offer: LeaseOffer,
        sender: Option<HomeCandidate>,
    ) -> bool {
        let health = self.health;
        self.on_remote_renewal(now, &offer);
        let has_resumed = self.health != health;
        let (stamp, written_at) = (offer.stamp, now - offer.text_age);
        let is_later = TextRank::new(stamp, offer.is_outdated) > self.text_rank();
        // An offer that only returns this node's state is no registration.
        if stamp != self.stamp {
            self.registered_stamp = self.registered_stamp.max(stamp);
        }
        let standing = Standing { wins: is_later, is_written_later: written_at > self.written_at };
        self.heartbeats.on_offer(&self.terms, &offer, standing);
        let is_written_later = if self.terms == offer.terms {
            stamp != self.stamp && written_at > self.written_at
        } else {
            is_later
        };
        if is_written_later {
            (self.written_at, self.text_source) = (written_at, TextSource::Peer);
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
            own if offer.is_outdated => Freshness::Inherited { is_sent_on: own.is_sent_on() },
            own => Freshness::after_registration(!own.is_sent_on()),
        };
        self.sharing.set_shared(sender.map(|partner| SharedState::new(partner, stamp)));
        has_changed && !self.is_copy()
    }
}
