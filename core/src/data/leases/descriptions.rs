//! Finds the change of a Nacos instance that the cluster has lost, because its SDK never repeats one.
//!
//! A full heartbeat describes what the SDK has last registered. If the instance has had that value, a script has changed it since,
//! and that stays. Otherwise the registration was lost, at an isolated node or with the end of a journal.

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::lifetime::{HeartbeatDigest, Lifetime, Registered};
use rollcall_protocol::model::publisher::Publisher;

use crate::limits;

/// What the heartbeats of an instance may describe besides its value.
#[derive(Debug, Default)]
pub(super) struct Descriptions {
    /// Its values since the last full heartbeat, oldest first.
    pub(super) earlier: Vec<HeartbeatDigest>,
    /// The client has sent a light heartbeat or a matching one. Others may omit the weight and the metadata that they registered.
    is_from_sdk: bool,
    /// When the client was last asked for a full heartbeat, or first heard.
    asked_at: Option<Instant>,
}

impl Descriptions {
    /// For a lease that has had these values.
    pub(super) fn after(earlier: Vec<HeartbeatDigest>) -> Self {
        Self { earlier, ..Self::default() }
    }

    /// For a lease of which only a claim with this lifetime is left.
    pub(super) fn of(lifetime: Lifetime) -> Self {
        Self::after(match lifetime {
            Lifetime::Default => Vec::new(),
            Lifetime::Edited(digest) => vec![digest],
            // A lifetime with a time has no room for a digest.
            _ => vec![HeartbeatDigest::UNKNOWN],
        })
    }

    /// Puts the oldest value into a claim, for [`Self::of`].
    pub(super) fn store(&self, claim: &mut Publisher) {
        if let Some(&oldest) = self.earlier.first()
            && matches!(claim.registered.lifetime(), Lifetime::Default | Lifetime::Edited(_))
        {
            claim.registered =
                Registered::new(claim.registered.wall_ms(), Lifetime::Edited(oldest));
        }
    }

    pub(super) fn on_replaced(&mut self, value: HeartbeatDigest) {
        if self.earlier.len() == limits::LEASE_EARLIER_VALUES_MAX {
            self.earlier[limits::LEASE_EARLIER_VALUES_MAX - 1] = HeartbeatDigest::UNKNOWN;
        } else if !self.earlier.contains(&value) {
            self.earlier.push(value);
        }
    }

    /// Whether the response to a heartbeat asks for a full heartbeat. An SDK has one switch for all its instances, so another one may
    /// send that. The requests therefore go on, whatever has arrived.
    pub(super) fn asks_for_full(&mut self, now: Instant, is_light: bool) -> bool {
        self.is_from_sdk |= is_light;
        let asked_at = self.asked_at.get_or_insert(now);
        // No lost registration can be found until one has arrived, so the first heartbeat asks at once.
        let is_due = *asked_at + limits::LEASE_DESCRIPTION_INTERVAL <= now
            || is_light && self.earlier == [HeartbeatDigest::UNKNOWN] && *asked_at == now;
        if is_due {
            *asked_at = now;
        }
        is_due && self.is_from_sdk
    }

    /// Takes a full heartbeat that describes the value of the instance.
    pub(super) fn on_matching(&mut self) {
        (self.earlier, self.is_from_sdk) = (Vec::new(), true);
    }

    /// Takes any other full heartbeat. Returns whether it describes a lost registration.
    pub(super) fn on_differing(&mut self, described: HeartbeatDigest) -> bool {
        if self.earlier.iter().any(|&it| it == described || it == HeartbeatDigest::UNKNOWN) {
            self.earlier = vec![described];
            return false;
        }
        self.is_from_sdk
    }
}
