//! Messages between nodes about one slot, with the fields that fence them.
//!
//! Messages within a node need no envelope: a service's home core and its owner shard are the same
//! core there, and see each slot table at the same time.

mod compact;
mod consistency;
mod retained;
#[cfg(test)]
mod samples;
mod stream;

use serde::{Deserialize, Serialize};

use crate::deadlines::SlotDeadlines;
use crate::digest::SlotDigests;
use crate::exchange::{ToData, ToSession};
use crate::history::CauseHint;
use crate::lease::LeaseDate;
use crate::replication::{
    Position, ReplicationGap, ShortList, StreamResume, ToReplica, short_list,
};
use crate::resync::{Resync, VisibleList};
use crate::slots::{Epoch, Slot, TableVersion};
use rollcall_protocol::model::names::{DataInfoId, Incarnation};
use rollcall_protocol::model::version::DatumVersion;

pub use retained::RetainedEntry;
pub use retained::RetainedPuts;
pub use stream::{MalformedPeerFrame, PeerDecoder, PeerEncoder};

/// How far a previous replica's copy of a slot has come. Its lists do not show that if they are damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyProgress {
    /// The highest version of a list.
    pub version: DatumVersion,
    /// The latest date of a lease.
    pub lease_date: LeaseDate,
    /// For how long the copy has had that date.
    pub lease_date_age_ms: u64,
}

impl CopyProgress {
    /// That of a copy without any write.
    pub const NONE: Self = Self {
        version: DatumVersion::UNKNOWN,
        lease_date: LeaseDate::LOWEST,
        lease_date_age_ms: 0,
    };
}

/// A message between two nodes. Messages from one node to another about one slot arrive in order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Parcel")]
pub struct PeerMessage {
    /// The incarnation of the session that sends or receives the message. For replication and
    /// recovery, that of the data node that holds the replica.
    pub incarnation: Incarnation,
    /// The version of the sender's slot table. It never fences a message, but shows which side is
    /// behind.
    #[serde(rename = "epoch")]
    pub table_version: TableVersion,
    /// The slot's ownership epoch, as the sender knows it.
    #[serde(rename = "counter")]
    pub epoch: Epoch,
    /// The slot. It also selects the receiving core.
    pub slot: Slot,
    pub content: PeerPayload,
}

/// The payload of a peer message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Content")]
pub enum PeerPayload {
    /// Session to owner: a request.
    ToData(ToData),
    /// Session to owner: all its claims. If lost, the owner requests it again or detects the
    /// difference later.
    #[serde(rename = "Declare")]
    Resync(Resync),
    /// Session to the owner of several slots: digests of its claims. If lost, the next ones follow
    /// soon.
    Digests(SlotDigests),
    /// Owner to session: a response or notice.
    ToSession(ToSession),
    /// Owner to session: requests a resync. If lost, it is sent again.
    #[serde(rename = "DeclareWanted")]
    ResyncRequest,
    /// Owner to replica: replicated state. If lost, the next message shows a gap and replication
    /// restarts.
    ToReplica(ToReplica),
    /// Replica to owner: acknowledges everything up to a position. If lost, the next
    /// acknowledgement covers it.
    #[serde(rename = "Has")]
    ReplicaAck {
        /// The replication attempt.
        attempt: u64,
        /// The position that the replica has reached.
        position: Position,
    },
    /// Replica to owner: a message is missing. If lost, it is sent again at the next gap.
    #[serde(rename = "Lost")]
    ReplicaGap(ReplicationGap),
    /// Previous owner to new owner, in a planned move: nothing follows this position. Resent after
    /// a disconnect.
    ///
    /// In a recovery, and with the new owner's epoch: the wait for previous replicas has timed out.
    /// If lost, the new owner waits for its own timeout.
    Sealed {
        /// The final position.
        position: Position,
    },
    /// Owner to previous replica: requests the lists newer than a version. If lost, it is sent
    /// again.
    #[serde(rename = "KeptWanted")]
    RecoveryRequest {
        /// The owner's highest version in the slot.
        above: DatumVersion,
    },
    /// Previous replica to owner: the lists newer than the owner's. If lost, they are requested again.
    #[serde(rename = "Kept")]
    RecoveryResponse(Vec<VisibleList>, CopyProgress),
    /// Any node to an owner: whether its memory budget is full. It is repeated while that is so,
    /// and expires otherwise.
    MemoryStatus {
        /// The node's limit in bytes, if it is exceeded.
        exceeded_limit: Option<usize>,
    },
    /// Owner to replica: [`ToReplica::Entries`] whose publishers the replica's own session retains.
    /// The receiving engine expands it before the fence sees it.
    RetainedEntries {
        /// The replication attempt.
        attempt: u64,
        /// The position before these entries.
        after: Position,
        /// The position after these entries.
        to: Position,
        /// The changed entries.
        #[serde(with = "short_list")]
        entries: ShortList<RetainedEntry>,
    },
    /// Owner to replica: continue without a snapshot. If lost, the next message shows a gap.
    Resume(StreamResume),
    /// Session to owner, or owner to replica: why the changes that follow are made. If lost, the
    /// history has a less exact cause.
    Causes(Vec<CauseHint>),
    /// Owner to replica: replaces the deadlines of the slot. If lost, a successor uses those that it
    /// knows, and starts the others again.
    Deadlines(Box<SlotDeadlines>),
    /// Session to any node that has the slot: requests its copy of a list, because the owner is late.
    /// If lost, a later read asks again.
    CopyRequest(DataInfoId),
    /// The response. A node without a usable copy sends none.
    CopyResponse(Box<VisibleList>),
    /// Owner to a session that does not replicate these slots: their latest dates. If lost, the session has older tickets
    /// until the link is up again.
    LeaseDates(Vec<(Slot, LeaseDate)>),
}

impl PeerPayload {
    /// Returns whether the receiver is the session of the slot's core, rather than its data shard.
    pub fn is_for_session(&self) -> bool {
        matches!(
            self,
            Self::ToSession(_) | Self::ResyncRequest | Self::CopyResponse(_) | Self::LeaseDates(_)
        )
    }
}
