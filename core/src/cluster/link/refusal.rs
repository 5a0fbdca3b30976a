//! Why one node will not have another: in words for its own log, as a class for the other side.

use std::fmt;
use std::time::Duration;

use super::frame::FrameError;
use super::hello::{Identity, Meant, Protocols};
use crate::model::names::NodeId;

/// Why this node will not have the other.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It does not speak as nodes do. It is told nothing.
    #[error(transparent)]
    Rubbish(FrameError),
    /// No protocol is spoken by both.
    #[error(
        "the peer supports protocol versions {theirs}, this node {ours}: upgrade the older node"
    )]
    Version {
        /// What it speaks.
        theirs: Protocols,
        /// What we speak.
        ours: Protocols,
    },
    /// It belongs to a cluster of another name.
    #[error(
        "the peer belongs to cluster {theirs:?}, this node to {ours:?}: compare [cluster] name"
    )]
    Cluster {
        /// The name it says.
        theirs: Box<str>,
        /// The name of ours.
        ours: Box<str>,
    },
    /// It did not prove that it knows the secret.
    #[error(transparent)]
    Secret(SecretFault),
    /// Its cluster has the name of ours and was founded apart from it.
    #[error(
        "the peer's cluster (id {theirs:016x}) has the same name as this one (id {ours:016x}) but was created separately: one of the data directories comes from another cluster"
    )]
    OtherFoundation {
        /// The id of its cluster.
        theirs: u64,
        /// The id of ours.
        ours: u64,
    },
    /// It decides by what was given up when the cluster was begun anew.
    #[error(
        "the peer is a meta node of cluster generation {theirs}, but the cluster is at generation {ours}: the peer must rejoin with an empty data directory"
    )]
    OldGeneration {
        /// Its generation.
        theirs: u64,
        /// Ours.
        ours: u64,
    },
    /// We decide by what was given up when the cluster was begun anew.
    #[error(
        "the cluster was recovered as generation {theirs} without this meta node, which is at generation {ours}: this node must rejoin with an empty data directory"
    )]
    LaterGeneration {
        /// Its generation.
        theirs: u64,
        /// Ours.
        ours: u64,
    },
    /// Not the node that was meant.
    #[error("expected {expected}, but reached {name}, which is node {:016x} (incarnation {incarnation:016x})", .actual.0)]
    Peer {
        /// Who was meant.
        expected: Meant,
        /// Who is there.
        actual: NodeId,
        /// Its name and address.
        name: Box<str>,
        /// In which life.
        incarnation: u64,
    },
    /// We have dialled ourselves.
    #[error("this node connected to itself")]
    Myself,
    /// It has the id of another node that lives: one of the two has a copy of the other's data directory.
    #[error("{} and {} have the same node id {:016x}: one of them uses a copy of the other's data directory; remove the copy", .at[0], .at[1], .node.0)]
    Twin {
        /// The id.
        node: NodeId,
        /// The name and address of each.
        at: [Box<str>; 2],
    },
    /// TLS with it did not come about.
    #[error(transparent)]
    Tls(TlsFault),
    /// Its clock is too far from ours.
    #[error("the peer's clock is {} this node's: synchronize both clocks", describe_skew(*.ahead_ms))]
    Clock {
        /// How far ahead of ours it is, in milliseconds; behind if negative.
        ahead_ms: i64,
    },
}

/// What is wrong with a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretFault {
    /// It was made with another secret, or for something else.
    #[error("the cluster secrets differ: compare [cluster] secret_file on both nodes")]
    Differs,
    /// We have a secret, and the other side brings no proof.
    #[error(
        "the peer has no cluster secret, but this node has one: set [cluster] secret_file on the peer"
    )]
    TheyHaveNone,
    /// The other side brings a proof, and we have no secret.
    #[error(
        "the peer has a cluster secret, but this node has none: set [cluster] secret_file on this node"
    )]
    WeHaveNone,
}

/// Why two nodes do not speak TLS.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsFault {
    /// It speaks in the clear, and we do not.
    #[error(
        "the peer does not use TLS, but this node has [tls] links = \"require\": set [tls] certificate, key and authority on the peer"
    )]
    TheyHaveNone,
    /// It speaks TLS, and we have nothing to show or to know it by.
    #[error(
        "the peer uses TLS, but this node has no certificate: set [tls] certificate, key and authority on this node"
    )]
    WeHaveNone,
    /// One of us does not trust the other, or has gone: in the words of whoever saw that.
    #[error("TLS handshake failed: {0}")]
    Unmet(Box<str>),
    /// Its certificate is not for the node that it says it is.
    #[error(
        "the peer's certificate is for {subject}, but the peer is {claimed}: issue a matching certificate with `rollcall tls sign`"
    )]
    Another {
        /// For whom it is.
        subject: Box<str>,
        /// What it is called, with its cluster.
        claimed: Box<str>,
    },
}

/// The class of a refusal: all that the other side is told, and the label of what is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Reason {
    /// See [`Refusal::Rubbish`].
    Rubbish = 1,
    /// It took too long to say who it is.
    Silence = 2,
    /// There are as many as there may be.
    Full = 3,
    /// See [`Refusal::Version`].
    Version = 4,
    /// Another name, foundation or generation.
    Cluster = 5,
    /// See [`Refusal::Secret`].
    Secret = 6,
    /// See [`Refusal::Peer`].
    Peer = 7,
    /// See [`Refusal::Myself`].
    Myself = 8,
    /// See [`Refusal::Twin`].
    Twin = 9,
    /// See [`Refusal::Clock`].
    Clock = 10,
    /// Nobody there takes links of that purpose.
    Unserved = 11,
    /// See [`Refusal::Tls`].
    Tls = 12,
}

impl Reason {
    /// All of them.
    pub const ALL: [Self; 12] = [
        Self::Rubbish,
        Self::Silence,
        Self::Full,
        Self::Version,
        Self::Cluster,
        Self::Secret,
        Self::Peer,
        Self::Myself,
        Self::Twin,
        Self::Clock,
        Self::Unserved,
        Self::Tls,
    ];

    /// Its name in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Rubbish => "rubbish",
            Self::Silence => "silence",
            Self::Full => "full",
            Self::Version => "version",
            Self::Cluster => "cluster",
            Self::Secret => "secret",
            Self::Peer => "peer",
            Self::Myself => "myself",
            Self::Twin => "twin",
            Self::Clock => "clock",
            Self::Unserved => "unserved",
            Self::Tls => "tls",
        }
    }

    /// The reason that was told as this byte.
    pub fn of(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| *reason as u8 == byte)
    }
}

impl fmt::Display for Reason {
    /// What who was refused should look at.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rubbish => "the peer received data that is not the cluster protocol",
            Self::Silence => "the handshake timed out",
            Self::Full => "the peer has reached its limit of cluster connections",
            Self::Version => "the nodes have no protocol version in common: upgrade the older node",
            Self::Cluster => "the peer belongs to another cluster: compare [cluster] name on both nodes, and check that neither data directory comes from another cluster",
            Self::Secret => "the cluster secrets differ: compare [cluster] secret_file on both nodes",
            Self::Peer => "the peer is not the expected node, or has restarted",
            Self::Myself => "this node connected to itself",
            Self::Twin => "another running node has the same node id: one of them uses a copy of the other's data directory",
            Self::Clock => "the clocks differ by more than 10 minutes: synchronize both clocks",
            Self::Unserved => "the peer does not serve this type of connection",
            Self::Tls => "the TLS settings do not match: compare [tls] on both nodes, and check the names in this node's certificate",
        })
    }
}

impl Refusal {
    /// Its class.
    pub fn reason(&self) -> Reason {
        match self {
            Self::Rubbish(_) => Reason::Rubbish,
            Self::Version { .. } => Reason::Version,
            Self::Cluster { .. }
            | Self::OtherFoundation { .. }
            | Self::OldGeneration { .. }
            | Self::LaterGeneration { .. } => Reason::Cluster,
            Self::Secret(_) => Reason::Secret,
            Self::Peer { .. } => Reason::Peer,
            Self::Myself => Reason::Myself,
            Self::Twin { .. } => Reason::Twin,
            Self::Tls(_) => Reason::Tls,
            Self::Clock { .. } => Reason::Clock,
        }
    }

    /// Two nodes have this id.
    pub fn twin(one: &Identity, other: &Identity) -> Self {
        Self::Twin {
            node: one.node,
            at: [one, other].map(|twin| twin.label()),
        }
    }
}

/// Formats a clock skew as `12 s ahead of` or `12 s behind`.
fn describe_skew(ahead_ms: i64) -> String {
    let seconds = Duration::from_millis(ahead_ms.unsigned_abs()).as_secs();
    let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
    format!("{seconds} s {side}")
}
