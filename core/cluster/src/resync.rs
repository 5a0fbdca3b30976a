//! The resync that a session sends to a slot's new owner: all its claims and recent removals.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::lease::SentCall;
use rollcall_protocol::model::names::{DataInfoId, RegisterId, mix};
use rollcall_protocol::model::publisher::{Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

/// The timestamp that marks a removal as a departure. No claim is older, so as a tombstone a
/// departure supersedes only lower versions.
const DEPARTURE_TIMESTAMP: i64 = i64::MIN;

/// One session's complete state for one slot, read at the time of sending. The session has no
/// claims beyond those listed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Declare")]
pub struct Resync {
    /// The publishers of the session's clients.
    pub claims: Vec<(DataInfoId, Arc<Publisher>)>,
    /// The publishers that were unregistered or lost with their connections. For an owner that may
    /// lack updates, also the departures: the publishers that the session saw leave a list.
    pub removed: Vec<(DataInfoId, RegisterId, Precedence)>,
    /// The lists visible to the session's subscribers, for an owner that may lack the claims of
    /// dead sessions.
    #[serde(rename = "shown")]
    pub visible: Vec<VisibleList>,
    /// The writes of leases that the session has answered, and that the owner may lack.
    pub leases: Vec<SentCall>,
}

/// A list as a session's subscribers see it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Shown")]
pub struct VisibleList {
    pub data_info_id: DataInfoId,
    pub version: DatumVersion,
    /// All publishers in the list.
    pub publishers: Vec<Arc<Publisher>>,
}

/// Returns the removal which reports that exactly this claim has left a list. It matches no later
/// registration of the client, whatever the clocks show. A departure is returned unchanged.
///
/// Its stamp is a hash of the claim's timestamp and stamp, and all nodes must compute the same. The
/// hash is below every real stamp, because a rejection raises a connection's stamp above that of
/// the tombstone.
pub fn departure_of(claim: Precedence) -> Precedence {
    if is_departure(claim) {
        return claim;
    }
    let hash = mix(claim.timestamp.cast_unsigned() ^ mix(claim.stamp));
    Precedence { version: claim.version, timestamp: DEPARTURE_TIMESTAMP, stamp: (hash >> 16) | 1 }
}

/// Returns whether a removal is a departure.
pub fn is_departure(removal: Precedence) -> bool {
    removal.timestamp == DEPARTURE_TIMESTAMP
}

/// Returns a departure that matches no claim, and so only supersedes the lower versions of a
/// publisher. A first version has none, and the client of a recovered publisher may restart at
/// version one.
pub fn version_floor(publisher: &Publisher) -> Option<Precedence> {
    let version = publisher.precedence.version;
    (version > 1 && !publisher.awaits_client()).then_some(floor_at(version))
}

/// Returns the departure that supersedes all versions below this one.
pub fn floor_at(version: i64) -> Precedence {
    Precedence { version, timestamp: DEPARTURE_TIMESTAMP, stamp: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLAIM: Precedence =
        Precedence { version: 3, timestamp: 1_800_000_000_000, stamp: 1_800_000_000_000 << 16 };

    #[test]
    fn the_hash_of_a_departure_never_changes() {
        assert_eq!(departure_of(CLAIM).stamp, 278_073_860_887_699);
    }

    #[test]
    fn as_a_tombstone_a_departure_supersedes_only_lower_versions() {
        let earliest = |version| Precedence { version, timestamp: i64::MIN, stamp: 0 };

        assert!(!departure_of(CLAIM).supersedes_late(earliest(3)));
        assert!(departure_of(CLAIM).supersedes_late(earliest(2)));
    }
}
