//! The messages between a session and the data shard that owns a service.
//!
//! Within one process they are moved, and between nodes they are encoded. The simulator always
//! encodes them. All messages from one session core to one shard form one FIFO stream.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use rollcall_protocol::model::names::{DataInfoId, RegisterId, brief};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

/// The sender's id for a change. It is returned in `Done`, and identifies a resend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token(pub u64);

impl Token {
    /// Marks a `Put` of a gRPC batch that does not repeat its unchanged instances. It may not use
    /// their room.
    pub const PARTIAL: u64 = 1 << 30;
    /// Added in `Done` if a partial `Put` has changed nothing, and the owner lists all of that
    /// connection's claims on the service. Release 0.6.0 never adds it.
    pub const ALL_LISTED: u64 = 1 << 29;
    /// With `ALL_LISTED`, these bits hold a checksum of those claims.
    const CHECKSUM: u64 = Self::ALL_LISTED - (1 << 16);

    /// Adds `ALL_LISTED` and the checksum of a connection's claims, unless the token needs those bits.
    pub fn with_listed<'a>(self, claims: impl Iterator<Item = &'a Arc<Publisher>>) -> Self {
        if self.has(Self::CHECKSUM) {
            return self;
        }
        let sum = claims.map(|it| it.digest()).fold(0, u64::wrapping_add);
        Self(self.0 | Self::ALL_LISTED | (sum & Self::CHECKSUM))
    }

    /// Returns the token without the marks of a batch.
    pub fn without_batch_marks(self) -> Self {
        let checksum = if self.has(Self::ALL_LISTED) { Self::CHECKSUM } else { 0 };
        Self(self.0 & !(Self::PARTIAL | Self::ALL_LISTED | checksum))
    }

    /// Returns whether the token has a mark.
    #[inline]
    pub fn has(self, mark: u64) -> bool {
        self.0 & mark != 0
    }
}

/// A message from a session's home core to the shard that owns the dataInfoId.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ToData {
    /// A client registered or changed a publisher. Resent until `Done` arrives.
    Put {
        /// The service.
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// Returned in `Done`.
        token: Token,
        /// The complete registration.
        publisher: Arc<Publisher>,
    },
    /// A publisher is removed. Resent until `Done` arrives.
    Remove {
        /// The service.
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// The publisher to remove.
        register_id: RegisterId,
        /// The details of the removal.
        removal: Box<Removal>,
        /// Returned in `Done`.
        token: Token,
    },
    /// Requests the datum and all its later changes. Always answered, and resent until it is.
    Interest {
        /// The service.
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// The version the session holds.
        have: DatumVersion,
    },
    /// Cancels an interest. If it is lost, the next notice triggers it again.
    NoInterest {
        /// The service.
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
    },
    /// Requests the current version of the datum, for a read. The reader repeats it.
    Version {
        /// The service.
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// Returned in the response.
        token: Token,
    },
}

impl ToData {
    /// Returns the service that the message is about.
    pub fn data_info_id(&self) -> &DataInfoId {
        match self {
            Self::Put { data_info_id, .. }
            | Self::Remove { data_info_id, .. }
            | Self::Interest { data_info_id, .. }
            | Self::Version { data_info_id, .. }
            | Self::NoInterest { data_info_id } => data_info_id,
        }
    }
}

/// A session's withdrawal of its claim to one registration id.
///
/// It is final for that session, whose messages form one ordered stream. Other sessions' claims to
/// the id remain, unless the tombstone supersedes them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Removal {
    /// The connection that closed or unregistered.
    pub holder: Holder,
    /// The highest precedence removed. It supersedes lower versions, and claims that arrive later
    /// but are older by both clocks.
    #[serde(rename = "order")]
    pub precedence: Precedence,
    /// Whether the connection closed and the client may reconnect. False if the client or an
    /// operator requested the removal.
    pub may_return: bool,
    /// The session's remaining claim, if another of its connections has the same id.
    pub successor: Option<Arc<Publisher>>,
}

/// Why an owner does not list a publisher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Denial {
    /// A removal with this precedence supersedes the claim. The claim is stored but hidden.
    Removed(Precedence),
    /// A limit is reached. The claim is not stored, and any previous claim stays visible.
    NoRoom(OwnerLimit),
}

/// An owner's limit that a registration would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Bound")]
pub enum OwnerLimit {
    /// The service's list would become too large.
    List {
        /// The list size limit.
        bytes_max: usize,
    },
    /// The publisher alone exceeds the list size limit.
    #[serde(rename = "OneInList")]
    SinglePublisher {
        /// The list size limit.
        bytes_max: usize,
    },
    /// The service has publishers in the maximum number of zones.
    Zones,
    /// Stored publishers and restored publishers that await their clients use the node's whole
    /// budget.
    Memory {
        /// The node's memory budget in bytes.
        limit: usize,
    },
}

/// A message from an owner shard to a session's home core.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ToSession {
    /// The change with this token was applied or refused. If this is lost, the session resends the
    /// change.
    Done {
        /// The token of the change.
        token: Token,
        /// Why the publisher is not listed, if it is not.
        refused: Option<Denial>,
    },
    /// The datum changed. If this is lost, the next notice shows a gap and the session requests a
    /// snapshot.
    Notice {
        /// The service.
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// The version before the changes.
        from: DatumVersion,
        /// The version after the changes.
        to: DatumVersion,
        /// The changes, in order.
        changes: Arc<[DatumChange]>,
    },
    /// The whole datum, in response to `Interest`.
    Snapshot {
        /// The service.
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// The datum's version, or `UNKNOWN` for an unknown service.
        version: DatumVersion,
        /// All publishers of the service.
        publishers: Vec<Arc<Publisher>>,
    },
    /// The response to `Interest` when the session already has the latest version.
    Unchanged {
        /// The service.
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// The version both hold.
        version: DatumVersion,
    },
    /// A newer connection has removed a registration, so no closed connection should keep it listed.
    /// If this is lost, such a claim ends with its grace period.
    Deregistered {
        /// The service.
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// The registration.
        register_id: RegisterId,
        /// That of the session's claim at the owner. A later claim stays. It is `UNCLAIMED` if no session has one,
        /// and the claim's departure if a higher version was removed. Its version is 0 if the client has only changed
        /// the registration through another node. `LOWEST` precedes the `Done` of an unclaimed removal that has found a lease.
        precedence: Precedence,
    },
    /// The response to `Version`. The list with that version may follow later.
    Version {
        /// The service.
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// The token of the request.
        token: Token,
        /// A version that includes every confirmed change.
        version: DatumVersion,
    },
}

impl ToSession {
    /// Returns whether this is a change notice.
    pub fn is_notice(&self) -> bool {
        matches!(self, Self::Notice { .. })
    }

    /// Returns the service that the message is about, if any.
    pub fn data_info_id(&self) -> Option<&DataInfoId> {
        match self {
            Self::Done { .. } => None,
            Self::Notice { data_info_id, .. }
            | Self::Snapshot { data_info_id, .. }
            | Self::Deregistered { data_info_id, .. }
            | Self::Version { data_info_id, .. }
            | Self::Unchanged { data_info_id, .. } => Some(data_info_id),
        }
    }
}

/// One difference between two versions of a datum.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Change")]
pub enum DatumChange {
    /// A publisher was added or changed.
    Put(Arc<Publisher>),
    /// A publisher was removed.
    Removed(RegisterId),
}
