//! The messages between a session and the data shard that owns a service.
//!
//! Within one process they are moved, and between nodes they are encoded. The simulator always
//! encodes them. All messages from one session core to one shard form one FIFO stream.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::digest::ClaimDigest;
use crate::history::Cause;
use crate::lease::{LeaseResponse, SentCall};
use rollcall_protocol::model::names::{DataInfoId, RegisterId, brief};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

/// The sender's id for a change. It is returned in `Done`, and identifies a resend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token(pub u64);

/// A message from a session's home core to the shard that owns the dataInfoId.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ToData {
    /// A client registered or changed a publisher. Resent until `Done` arrives.
    Put {
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// Returned in `Done`.
        token: Token,
        /// The complete registration.
        publisher: Arc<Publisher>,
    },
    /// A publisher is removed. Resent until `Done` arrives.
    Remove {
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
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// The version the session holds.
        have: DatumVersion,
    },
    /// Cancels an interest. If it is lost, the next notice triggers it again.
    NoInterest {
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
    },
    /// Requests the current version of the datum, for a read. The reader repeats it.
    Version {
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// Returned in the response.
        token: Token,
    },
    /// Replaces a connection's instances of a service. Resent under another token until `BatchDone`
    /// arrives.
    Batch {
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// Returned in `BatchDone`.
        token: Token,
        /// How the instances differ from those that the owner has.
        batch: Box<Batch>,
    },
    /// Asks whether the copy on the session's node may answer a query. It is never resent.
    CheckCopy {
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// Returned in `CopyChecked`.
        token: Token,
        /// The version of the copy.
        version: DatumVersion,
    },
    /// A request about a lease. Until `LeaseDone` arrives, it is resent whenever the stream restarts.
    Lease {
        /// Returned in `LeaseDone`.
        token: Token,
        sent: SentCall,
    },
}

impl ToData {
    /// Returns the service that the message is about.
    pub fn data_info_id(&self) -> &DataInfoId {
        match self {
            Self::Put { data_info_id, .. }
            | Self::Remove { data_info_id, .. }
            | Self::Batch { data_info_id, .. }
            | Self::Interest { data_info_id, .. }
            | Self::Version { data_info_id, .. }
            | Self::CheckCopy { data_info_id, .. }
            | Self::NoInterest { data_info_id } => data_info_id,
            Self::Lease { sent, .. } => &sent.call.service,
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

impl Removal {
    /// A final removal of one holder's claim, which affects no other claim.
    pub fn unclaimed(holder: Holder) -> Self {
        Self { holder, precedence: Precedence::UNCLAIMED, may_return: false, successor: None }
    }
}

/// The changes of one gRPC call. The owner applies all of them in one step, or none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    /// The connection.
    pub holder: Holder,
    /// The instances that are added or changed.
    pub stored: Vec<Arc<Publisher>>,
    /// The instances whose ids another connection of the session holds. They need room too, but the
    /// session sends them later, if they outrank that connection.
    pub reserved: Vec<Arc<Publisher>>,
    /// The instances that leave. A `Remove` follows for each, and ends the claims of lost connections.
    pub dropped: Vec<(RegisterId, Cause)>,
    /// Whether the connection also keeps instances unchanged.
    pub keeps_others: bool,
}

/// An owner's decision on a batch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum BatchVerdict {
    /// The owner has applied it.
    Accepted {
        /// The stored instances that a removal supersedes, each with the precedence of that removal.
        hidden: Vec<(RegisterId, Precedence)>,
        /// The digest of the connection's claims, if the batch keeps some or changes nothing, and no
        /// other claim competes with them. Unless it matches, the session repeats what it keeps.
        listed: Option<ClaimDigest>,
    },
    /// A limit is reached, and nothing has changed.
    Refused(OwnerLimit),
}

/// What an owner has learned about a registration from a change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClaimReport {
    #[serde(with = "brief")]
    pub data_info_id: DataInfoId,
    /// The registration.
    pub register_id: RegisterId,
    /// What has happened to it.
    pub event: ClaimEvent,
}

/// The content of a [`ClaimReport`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimEvent {
    /// The client has changed the session's claim through another node. If this is lost, the
    /// claim of a closed connection ends with its grace period.
    Replaced {
        /// The precedence of the session's claim.
        claim: Precedence,
        /// The change may have waited this long to be read, so a younger claim stays.
        waited_ms: u64,
    },
    /// A version above that of the session's claim was removed.
    Superseded {
        /// The version of the session's claim.
        version: i64,
    },
    /// After the session's deregistration without a claim, no session has one.
    Gone,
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
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// The datum's version, or `UNKNOWN` for an unknown service.
        version: DatumVersion,
        /// All publishers of the service.
        publishers: Vec<Arc<Publisher>>,
    },
    /// The response to `Interest` when the session already has the latest version.
    Unchanged {
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// The version both hold.
        version: DatumVersion,
    },
    /// A newer connection has removed a registration, so no closed connection should keep it listed.
    /// If this is lost, such a claim ends with its grace period.
    Deregistered {
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// The registration.
        register_id: RegisterId,
        /// That of the session's claim at the owner. A later claim stays.
        precedence: Precedence,
    },
    /// The response to `Version`. The list with that version may follow later.
    Version {
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// The token of the request.
        token: Token,
        /// A version that includes every confirmed change.
        version: DatumVersion,
    },
    /// The response to `Batch`.
    BatchDone {
        #[serde(with = "brief")]
        data_info_id: DataInfoId,
        /// The token of the batch.
        token: Token,
        /// The owner's decision.
        verdict: Box<BatchVerdict>,
    },
    /// News about a registration. It is never resent.
    Report(Box<ClaimReport>),
    /// The response to `CheckCopy`.
    CopyChecked {
        /// The token of the request.
        token: Token,
        /// Whether an `Interest` would have got this version at once.
        is_current: bool,
    },
    /// The response to `Lease`.
    LeaseDone {
        /// The token of the request.
        token: Token,
        response: Box<LeaseResponse>,
    },
}

impl ToSession {
    /// Creates a [`Self::Report`].
    pub fn report(data_info_id: DataInfoId, register_id: RegisterId, event: ClaimEvent) -> Self {
        Self::Report(Box::new(ClaimReport { data_info_id, register_id, event }))
    }

    /// Returns whether this is a change notice.
    pub fn is_notice(&self) -> bool {
        matches!(self, Self::Notice { .. })
    }

    /// Returns the service that the message is about, if any.
    pub fn data_info_id(&self) -> Option<&DataInfoId> {
        match self {
            Self::Done { .. } | Self::CopyChecked { .. } | Self::LeaseDone { .. } => None,
            Self::Report(report) => Some(&report.data_info_id),
            Self::Notice { data_info_id, .. }
            | Self::Snapshot { data_info_id, .. }
            | Self::Deregistered { data_info_id, .. }
            | Self::BatchDone { data_info_id, .. }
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
