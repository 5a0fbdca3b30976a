//! Finds the change of a Nacos instance that the cluster has lost, because its SDK never repeats one.
//!
//! A full heartbeat describes what the SDK has last registered. If the instance has had that value, a script has changed it since,
//! and that stays. Otherwise the registration was lost, at an isolated node or with the end of a journal.

use rollcall_cluster::lease::LeaseTerms;
use rollcall_protocol::model::lifetime::{HeartbeatDigest, Lifetime, Registered};
use rollcall_protocol::model::publisher::Publisher;

use crate::leases::digest_of;
use crate::limits;

/// The values that an instance has had since its last full heartbeat, oldest first.
pub(super) type EarlierValues = Vec<HeartbeatDigest>;

/// What the heartbeats of an instance may describe besides its value.
#[derive(Debug, Default)]
pub(super) struct Descriptions {
    pub(super) earlier: EarlierValues,
    /// The client has sent a light heartbeat or a matching one. Others may omit the weight and the metadata that they registered.
    pub(super) is_from_sdk: bool,
}

impl Descriptions {
    /// For a lease that has had these values.
    pub(super) fn after(earlier: EarlierValues) -> Self {
        Self { earlier, ..Self::default() }
    }

    /// For a lease of which only the claim is left.
    pub(super) fn of(claim: &Publisher) -> Self {
        Self::after(match claim.registered.lifetime() {
            Lifetime::Default => Vec::new(),
            Lifetime::Edited(digest) => vec![digest],
            // A lifetime with a time has no room for a digest.
            _ => vec![HeartbeatDigest::UNKNOWN],
        })
    }

    /// Adds the oldest value to what a claim stores, for [`Self::of`].
    pub(super) fn stored_in(&self, registered: Registered) -> Registered {
        match (self.earlier.first(), registered.lifetime()) {
            (Some(&oldest), Lifetime::Default | Lifetime::Edited(_)) => {
                Registered::new(registered.wall_ms(), Lifetime::Edited(oldest))
            }
            _ => registered,
        }
    }

    pub(super) fn on_replaced(&mut self, value: HeartbeatDigest) {
        if self.earlier.len() == limits::LEASE_EARLIER_VALUES_MAX {
            self.earlier[limits::LEASE_EARLIER_VALUES_MAX - 1] = HeartbeatDigest::UNKNOWN;
        } else if !self.earlier.contains(&value) {
            self.earlier.push(value);
        }
    }

    /// Takes a full heartbeat. Returns whether it describes a lost registration.
    pub(super) fn shows_loss(&mut self, claim: &Publisher, terms: &LeaseTerms) -> bool {
        let described = (terms.boxes != claim.boxes).then(|| digest_of(&terms.boxes)).flatten();
        let Some(described) = described.filter(|&it| Some(it) != digest_of(&claim.boxes)) else {
            (self.earlier, self.is_from_sdk) = (Vec::new(), true);
            return false;
        };
        if self.earlier.iter().any(|&it| it == described || it == HeartbeatDigest::UNKNOWN) {
            self.earlier = vec![described];
            return false;
        }
        self.is_from_sdk
    }
}
