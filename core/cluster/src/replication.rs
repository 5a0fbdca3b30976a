//! Replication from a slot's owner to its replicas: a snapshot, followed by a stream of entries.
//!
//! An entry holds the current state of one registration, not an operation on it. An entry that is
//! read late is therefore only newer, and a repeated one has no effect. Positions are counted
//! separately from versions, since some entries change no list.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::lease::{ReplicatedLease, SlotDates};
use crate::slots::Epoch;
use rollcall_protocol::model::names::{DataInfoId, RegisterId, brief};
use rollcall_protocol::model::publisher::{Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

/// A list that usually has one item, and then needs no allocation.
pub type ShortList<T> = SmallVec<T, 1>;

/// Encodes a short list like a vector.
pub(crate) mod short_list {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::ShortList;

    pub(crate) fn serialize<T: Serialize, S: Serializer>(
        items: &ShortList<T>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        items.as_slice().serialize(serializer)
    }

    pub(crate) fn deserialize<'a, T: Deserialize<'a>, D: Deserializer<'a>>(
        deserializer: D,
    ) -> Result<ShortList<T>, D::Error> {
        Vec::<T>::deserialize(deserializer).map(ShortList::from_vec)
    }
}

/// The number of entries that a slot's owner has replicated in one epoch.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Position(pub u64);

impl Position {
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A point in the history of a slot. All nodes that have reached it hold the same data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamPoint {
    /// The ownership that produced the stream.
    pub epoch: Epoch,
    pub position: Position,
}

/// Starts a replication attempt without a snapshot. A replica at any other point than `from`
/// reports a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamResume {
    /// The replication attempt.
    pub attempt: u64,
    /// The point at which the replica is expected to be.
    pub from: StreamPoint,
    /// The same point as a position of this attempt.
    pub position: Position,
}

/// A message from a slot's owner to a replica.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ToReplica {
    /// One part of a snapshot.
    #[serde(rename = "Part")]
    SnapshotPart {
        /// How often the owner has started replicating the slot to this node.
        attempt: u64,
        /// The part's index. The first part discards the replica's previous state.
        number: u32,
        /// The entries in this part.
        #[serde(rename = "steps")]
        entries: Vec<ReplicationEntry>,
        /// Set on the last part: the position that the snapshot covers.
        through: Option<Position>,
        lease_dates: SlotDates,
    },
    /// The changes between two positions.
    #[serde(rename = "Steps")]
    Entries {
        /// The replication attempt.
        attempt: u64,
        /// The position before these entries.
        after: Position,
        /// The position after these entries.
        to: Position,
        /// The changed entries.
        #[serde(rename = "steps")]
        entries: Vec<ReplicationEntry>,
        /// Dates only rise, so the default changes nothing.
        lease_dates: SlotDates,
    },
}

/// A replica has missed a message, so replication must restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Lost")]
pub struct ReplicationGap {
    pub attempt: u64,
}

/// The replicated state of one service, or of one of its registrations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Step")]
pub struct ReplicationEntry {
    #[serde(with = "brief")]
    pub data_info_id: DataInfoId,
    /// The service's version.
    pub version: DatumVersion,
    /// The registration, if the entry is about one.
    pub registration: Option<ReplicatedRegistration>,
}

/// The complete replicated state of one registration id.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "CopiedRegistration")]
pub struct ReplicatedRegistration {
    pub register_id: RegisterId,
    /// The highest precedence removed.
    pub tombstone: Option<Precedence>,
    /// The claims to the id.
    #[serde(with = "short_list")]
    pub claims: ShortList<ReplicatedClaim>,
    /// Set if one of them is a lease.
    pub lease: Option<Box<ReplicatedLease>>,
}

impl ReplicatedRegistration {
    /// The usual state: one listed claim, and no tombstone.
    pub(crate) fn of(publisher: Arc<Publisher>) -> Self {
        Self {
            register_id: publisher.register_id.clone(),
            tombstone: None,
            claims: [ReplicatedClaim { publisher, is_superseded: false, is_held: false }].into(),
            lease: None,
        }
    }

    /// The publisher, if this is the state that `Self::of` returns.
    #[inline]
    pub fn sole_publisher(&self) -> Option<&Arc<Publisher>> {
        let [claim] = &*self.claims else {
            return None;
        };
        let is_plain = self.tombstone.is_none()
            && self.lease.is_none()
            && !claim.is_superseded
            && !claim.is_held;
        (is_plain && claim.publisher.register_id == self.register_id).then_some(&claim.publisher)
    }
}

/// One session's claim to a registration id.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "CopiedClaim")]
pub struct ReplicatedClaim {
    /// The registration.
    pub publisher: Arc<Publisher>,
    /// Whether a newer removal supersedes the claim.
    #[serde(rename = "is_forbidden")]
    pub is_superseded: bool,
    /// Whether the connection has closed and the client may still reconnect.
    pub is_held: bool,
}
