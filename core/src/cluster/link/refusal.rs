//! Why one node will not have another: in words for its own log, as a class for the other side.

use std::fmt;
use std::time::Duration;

use super::frame::FrameError;
use super::hello::{Identity, Meant, Protocols};
use crate::model::names::NodeId;

/// Why this node will not have the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It does not speak as nodes do. It is told nothing.
    Rubbish(FrameError),
    /// No protocol is spoken by both.
    Version {
        /// What it speaks.
        theirs: Protocols,
        /// What we speak.
        ours: Protocols,
    },
    /// It belongs to a cluster of another name.
    Cluster {
        /// The name it says.
        theirs: Box<str>,
        /// The name of ours.
        ours: Box<str>,
    },
    /// It did not prove that it knows the secret.
    Secret(SecretFault),
    /// Its cluster has the name of ours and was founded apart from it.
    OtherFoundation {
        /// The id of its cluster.
        theirs: u64,
        /// The id of ours.
        ours: u64,
    },
    /// It decides by what was given up when the cluster was begun anew.
    OldGeneration {
        /// Its generation.
        theirs: u64,
        /// Ours.
        ours: u64,
    },
    /// We decide by what was given up when the cluster was begun anew.
    LaterGeneration {
        /// Its generation.
        theirs: u64,
        /// Ours.
        ours: u64,
    },
    /// Not the node that was meant.
    Peer {
        /// Who was meant.
        meant: Meant,
        /// Who is there.
        is: NodeId,
        /// Its name and address.
        name: Box<str>,
        /// In which life.
        incarnation: u64,
    },
    /// We have dialled ourselves.
    Myself,
    /// It has the id of another node that lives: one of the two has a copy of the other's data directory.
    Twin {
        /// The id.
        node: NodeId,
        /// The name and address of each.
        at: [Box<str>; 2],
    },
    /// TLS with it did not come about.
    Tls(TlsFault),
    /// Its clock is too far from ours.
    Clock {
        /// How far ahead of ours it is, in milliseconds; behind if negative.
        ahead_ms: i64,
    },
}

/// What is wrong with a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretFault {
    /// It was made with another secret, or for something else.
    Differs,
    /// We have a secret, and the other side brings no proof.
    TheyHaveNone,
    /// The other side brings a proof, and we have no secret.
    WeHaveNone,
}

/// Why two nodes do not speak TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsFault {
    /// It speaks in the clear, and we do not.
    TheyHaveNone,
    /// It speaks TLS, and we have nothing to show or to know it by.
    WeHaveNone,
    /// One of us does not trust the other, or has gone: in the words of whoever saw that.
    Unmet(Box<str>),
    /// Its certificate is not for the node that it says it is.
    Another {
        /// For whom it is.
        is_for: Box<str>,
        /// What it is called, with its cluster.
        says: Box<str>,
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

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rubbish(error) => error.fmt(f),
            Self::Version { theirs, ours } => write!(
                f,
                "the peer supports protocol versions {theirs}, this node {ours}: upgrade the older node"
            ),
            Self::Cluster { theirs, ours } => {
                write!(
                    f,
                    "the peer belongs to cluster {theirs:?}, this node to {ours:?}: compare [cluster] name"
                )
            }
            Self::Secret(fault) => fault.fmt(f),
            Self::OtherFoundation { theirs, ours } => write!(
                f,
                "the peer's cluster (id {theirs:016x}) has the same name as this one (id {ours:016x}) but was created separately: one of the data directories comes from another cluster"
            ),
            Self::OldGeneration { theirs, ours } => write!(
                f,
                "the peer is a meta node of cluster generation {theirs}, but the cluster is at generation {ours}: the peer must rejoin with an empty data directory"
            ),
            Self::LaterGeneration { theirs, ours } => write!(
                f,
                "the cluster was recovered as generation {theirs} without this meta node, which is at generation {ours}: this node must rejoin with an empty data directory"
            ),
            Self::Peer {
                meant,
                is,
                name,
                incarnation,
            } => write!(
                f,
                "expected {meant}, but reached {name}, which is node {:016x} (incarnation {incarnation:016x})",
                is.0
            ),
            Self::Myself => f.write_str("this node connected to itself"),
            Self::Twin {
                node,
                at: [one, other],
            } => write!(
                f,
                "{one} and {other} have the same node id {:016x}: one of them uses a copy of the other's data directory; remove the copy",
                node.0
            ),
            Self::Tls(fault) => fault.fmt(f),
            Self::Clock { ahead_ms } => {
                let apart = Duration::from_millis(ahead_ms.unsigned_abs()).as_secs();
                let side = if *ahead_ms > 0 { "ahead of" } else { "behind" };
                write!(
                    f,
                    "the peer's clock is {apart} s {side} this node's: synchronize both clocks"
                )
            }
        }
    }
}

impl fmt::Display for SecretFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Differs => "the cluster secrets differ: compare [cluster] secret_file on both nodes",
            Self::TheyHaveNone => {
                "the peer has no cluster secret, but this node has one: set [cluster] secret_file on the peer"
            }
            Self::WeHaveNone => "the peer has a cluster secret, but this node has none: set [cluster] secret_file on this node",
        })
    }
}

impl fmt::Display for TlsFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TheyHaveNone => f.write_str(
                "the peer does not use TLS, but this node has [tls] links = \"require\": set [tls] certificate, key and authority on the peer",
            ),
            Self::WeHaveNone => f.write_str(
                "the peer uses TLS, but this node has no certificate: set [tls] certificate, key and authority on this node",
            ),
            Self::Unmet(why) => write!(f, "TLS handshake failed: {why}"),
            Self::Another { is_for, says } => write!(
                f,
                "the peer's certificate is for {is_for}, but the peer is {says}: issue a matching certificate with `rollcall tls sign`"
            ),
        }
    }
}
