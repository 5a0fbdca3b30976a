//! Reasons to refuse a link: in detail for the local log, and as a category for the peer.

use std::fmt;
use std::time::Duration;

use super::frame::LinkFrameError;
use super::hello::{DialTarget, NodeIdentity, ProtocolRange};
use rollcall_protocol::model::names::NodeId;

/// What to do about nodes without a common protocol version.
const UPGRADE_PATH: &str = "stop all nodes, and then start the newer release on each";

/// Why this node refuses a link.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkRefusal {
    /// The peer does not speak the link protocol. It gets no response.
    #[error(transparent)]
    Protocol(LinkFrameError),
    /// The nodes have no protocol version in common.
    #[error("the peer supports protocol versions {theirs}, this node {ours}: {}", version_remedy(*.theirs))]
    Version {
        /// The peer's versions.
        theirs: ProtocolRange,
        /// This node's versions.
        ours: ProtocolRange,
        /// Whether the peer is a meta node.
        is_meta: bool,
    },
    /// The peer belongs to a cluster with another name.
    #[error(
        "the peer belongs to cluster {theirs:?}, this node to {ours:?}: compare [cluster] name"
    )]
    Cluster {
        /// The peer's cluster name.
        theirs: Box<str>,
        /// This node's cluster name.
        ours: Box<str>,
    },
    /// The peer did not prove that it knows the secret.
    #[error(transparent)]
    Secret(SecretMismatch),
    /// The peer's cluster has the same name, but was bootstrapped separately.
    #[error(
        "the peer's cluster (id {theirs:016x}) has the same name as this one (id {ours:016x}) but was created separately: choose the cluster to discard, stop its nodes, empty the data directories of its meta nodes, and start its nodes again"
    )]
    ClusterId {
        /// The peer's cluster id.
        theirs: u64,
        /// This node's cluster id.
        ours: u64,
    },
    /// The peer is a meta node whose state predates a disaster recovery.
    #[error(
        "the peer is a meta node of cluster generation {theirs}, but the cluster is at generation {ours}: the peer must rejoin with an empty data directory"
    )]
    OldGeneration {
        /// The peer's generation.
        theirs: u64,
        /// This node's generation.
        ours: u64,
    },
    /// This is a meta node whose state predates a disaster recovery.
    #[error(
        "the cluster was recovered as generation {theirs} without this meta node, which is at generation {ours}: this node must rejoin with an empty data directory"
    )]
    LaterGeneration {
        /// The peer's generation.
        theirs: u64,
        /// This node's generation.
        ours: u64,
    },
    /// The link reached a node other than its target.
    #[error("expected {expected}, but reached {name}, which is node {:016x} (incarnation {incarnation:016x})", .actual.0)]
    WrongPeer {
        expected: DialTarget,
        /// The id of the node that was reached.
        actual: NodeId,
        /// That node's name and address.
        name: Box<str>,
        /// That node's incarnation.
        incarnation: u64,
    },
    /// This node dialed itself.
    #[error("this node connected to itself")]
    SelfConnection,
    /// Two running nodes have the same id, because one uses a copy of the other's data directory.
    #[error("{} and {} have the same node id {:016x}: one of them uses a copy of the other's data directory; remove the copy", .at[0], .at[1], .node.0)]
    DuplicateNodeId {
        /// The shared node id.
        node: NodeId,
        /// The name and address of each node.
        at: [Box<str>; 2],
    },
    /// TLS could not be established.
    #[error(transparent)]
    Tls(TlsMismatch),
    /// The clocks differ too much.
    #[error("the peer's clock is {} this node's: synchronize both clocks", describe_skew(*.ahead_ms))]
    Clock {
        /// How far the peer's clock is ahead in milliseconds, negative if behind.
        ahead_ms: i64,
    },
}

/// Why a proof of the cluster secret failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretMismatch {
    /// The proof was made with another secret or over other data.
    #[error("the cluster secrets differ: compare [cluster] secret_file on both nodes")]
    Differs,
    /// This node has a secret, but the peer sent no proof.
    #[error(
        "the peer has no cluster secret, but this node has one: set [cluster] secret_file on the peer"
    )]
    PeerHasNone,
    /// The peer sent a proof, but this node has no secret.
    #[error(
        "the peer has a cluster secret, but this node has none: set [cluster] secret_file on this node"
    )]
    LocalHasNone,
}

/// Why two nodes could not establish TLS.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsMismatch {
    /// The peer has no certificate, but this node requires one.
    #[error(
        "the peer has no certificate, but this node has [tls] links = \"require\": set [tls] certificate, key and authority on the peer"
    )]
    PeerHasNone,
    /// The peer uses a certificate, but this node has none.
    #[error(
        "the peer uses TLS certificates, but this node has no certificate: set [tls] certificate, key and authority on this node"
    )]
    LocalHasNone,
    /// The peer has closed a connection that asked for TLS with the cluster secret.
    #[error(
        "the peer closed the connection during the TLS handshake: it may be stopping, run release 0.13.0 or earlier, require certificates, or have no cluster secret; see its log"
    )]
    SecretDeclined,
    /// The peer has the cluster secret, but has dialed without TLS.
    #[error("the peer has the cluster secret, but does not encrypt its link")]
    Unencrypted,
    /// One side did not trust the other, or disconnected. Holds the underlying error message.
    #[error("TLS handshake failed: {0}")]
    Handshake(Box<str>),
    /// The peer's certificate does not match the node name that it claims.
    #[error(
        "the peer's certificate is for {subject}, but the peer is {claimed}: issue a matching certificate with `rollcall tls sign`"
    )]
    WrongName {
        /// The names in the certificate.
        subject: Box<str>,
        /// The claimed node name, with its cluster.
        claimed: Box<str>,
    },
}

/// The category of a refusal. It is all that the peer learns, and the label in metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum LinkRefusalReason {
    /// See [`LinkRefusal::Protocol`].
    Protocol = 1,
    /// The handshake timed out.
    Timeout = 2,
    /// The connection limit is reached.
    Full = 3,
    /// See [`LinkRefusal::Version`].
    Version = 4,
    /// The cluster name, id or generation differs.
    Cluster = 5,
    /// See [`LinkRefusal::Secret`].
    Secret = 6,
    /// See [`LinkRefusal::WrongPeer`].
    WrongPeer = 7,
    /// See [`LinkRefusal::SelfConnection`].
    SelfConnection = 8,
    /// See [`LinkRefusal::DuplicateNodeId`].
    DuplicateNodeId = 9,
    /// See [`LinkRefusal::Clock`].
    Clock = 10,
    /// The node does not serve links with that purpose.
    Unserved = 11,
    /// See [`LinkRefusal::Tls`].
    Tls = 12,
}

impl LinkRefusalReason {
    pub const ALL: [Self; 12] = [
        Self::Protocol,
        Self::Timeout,
        Self::Full,
        Self::Version,
        Self::Cluster,
        Self::Secret,
        Self::WrongPeer,
        Self::SelfConnection,
        Self::DuplicateNodeId,
        Self::Clock,
        Self::Unserved,
        Self::Tls,
    ];

    /// Returns the label value in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Protocol => "rubbish",
            Self::Timeout => "silence",
            Self::Full => "full",
            Self::Version => "version",
            Self::Cluster => "cluster",
            Self::Secret => "secret",
            Self::WrongPeer => "peer",
            Self::SelfConnection => "myself",
            Self::DuplicateNodeId => "twin",
            Self::Clock => "clock",
            Self::Unserved => "unserved",
            Self::Tls => "tls",
        }
    }

    /// Decodes a reason from its byte on the wire.
    pub fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| *reason as u8 == byte)
    }
}

impl fmt::Display for LinkRefusalReason {
    /// Describes, for the refused node's operator, what to check.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Protocol => "the peer received data that is not the cluster protocol",
            Self::Timeout => "the handshake timed out",
            Self::Full => "the peer has reached its limit of cluster connections",
            Self::Version => {
                return write!(f, "the nodes have no protocol version in common: {UPGRADE_PATH}");
            }
            Self::Cluster => "the peer belongs to another cluster: compare [cluster] name on both nodes, and check that neither data directory comes from another cluster",
            Self::Secret => "the cluster secrets differ: compare [cluster] secret_file on both nodes",
            Self::WrongPeer => "the peer is not the expected node, or has restarted",
            Self::SelfConnection => "this node connected to itself",
            Self::DuplicateNodeId => "another running node has the same node id: one of them uses a copy of the other's data directory",
            Self::Clock => "the clocks differ by more than 10 minutes: synchronize both clocks",
            Self::Unserved => "the peer does not serve this type of connection",
            Self::Tls => "the TLS settings do not match: compare [tls] on both nodes, and check the names in this node's certificate",
        })
    }
}

impl LinkRefusal {
    /// Returns the category of the refusal.
    pub fn reason(&self) -> LinkRefusalReason {
        match self {
            Self::Protocol(_) => LinkRefusalReason::Protocol,
            Self::Version { .. } => LinkRefusalReason::Version,
            Self::Cluster { .. }
            | Self::ClusterId { .. }
            | Self::OldGeneration { .. }
            | Self::LaterGeneration { .. } => LinkRefusalReason::Cluster,
            Self::Secret(_) => LinkRefusalReason::Secret,
            Self::WrongPeer { .. } => LinkRefusalReason::WrongPeer,
            Self::SelfConnection => LinkRefusalReason::SelfConnection,
            Self::DuplicateNodeId { .. } => LinkRefusalReason::DuplicateNodeId,
            Self::Tls(_) => LinkRefusalReason::Tls,
            Self::Clock { .. } => LinkRefusalReason::Clock,
        }
    }

    /// Creates the refusal for two nodes with the same id.
    pub fn duplicate_node_id(one: &NodeIdentity, other: &NodeIdentity) -> Self {
        Self::DuplicateNodeId { node: one.node, at: [one, other].map(|identity| identity.label()) }
    }
}

/// What to do about a peer with these versions, none of which this node supports.
fn version_remedy(theirs: ProtocolRange) -> &'static str {
    if theirs.is_retired() { UPGRADE_PATH } else { "upgrade the older node" }
}

/// Formats a clock skew as `12 s ahead of` or `12 s behind`.
fn describe_skew(ahead_ms: i64) -> String {
    let seconds = Duration::from_millis(ahead_ms.unsigned_abs()).as_secs();
    let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
    format!("{seconds} s {side}")
}
