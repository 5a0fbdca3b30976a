//! The hello message: a node's identity, and the peer that it wants to reach.

use std::fmt;
use std::str::FromStr;

use bincode::Options;
use serde::{Deserialize, Serialize};

use super::frame::{LinkFrameError, LinkFrameKind};
use crate::limits::{CORES_MAX, LINK_HELLO_BYTES_MAX, NAME_BYTES_MAX};
use rollcall_protocol::model::names::{CoreId, NodeId};

/// The properties of a node that are fixed for its process or rarely change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Identity")]
pub struct NodeIdentity {
    /// The cluster name.
    pub cluster: Box<str>,
    /// Distinguishes clusters with the same name. `None` before the cluster is bootstrapped.
    pub cluster_id: Option<u64>,
    /// How often the cluster has been recovered after a disaster.
    pub generation: u64,
    /// The node id, stored in the data directory.
    pub node: NodeId,
    /// The human-readable node name.
    pub name: Box<str>,
    /// The incarnation of the process.
    pub incarnation: u64,
    pub roles: Roles,
    /// The supported protocol versions.
    pub protocols: ProtocolRange,
    /// The node's advertised addresses.
    pub advertised: Advertised,
}

impl NodeIdentity {
    /// The node's name and address, for messages.
    pub fn label(&self) -> Box<str> {
        format!("{} ({})", self.name, self.advertised.links).into()
    }
}

/// A node's advertised addresses, as `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advertised {
    /// The address for other nodes.
    pub links: Box<str>,
    /// The address for clients, if they all use the same one.
    pub clients: Option<Box<str>>,
}

/// The range of protocol versions that a node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Protocols")]
pub struct ProtocolRange {
    /// The lowest supported version.
    pub lowest: u8,
    /// The highest supported version.
    pub highest: u8,
}

impl ProtocolRange {
    /// The versions that this build supports. A node with only lower ones cannot be in its cluster.
    pub const SUPPORTED: Self = Self { lowest: 18, highest: 18 };

    /// Whether all of these versions are below the supported ones.
    pub fn is_retired(self) -> bool {
        self.highest < Self::SUPPORTED.lowest
    }

    /// Returns the highest version that both ranges contain.
    pub(super) fn negotiate(self, other: Self) -> Option<u8> {
        let highest = self.highest.min(other.highest);
        (highest >= self.lowest.max(other.lowest)).then_some(highest)
    }
}

impl fmt::Display for ProtocolRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.lowest, self.highest)
    }
}

/// The roles of a node. At least one is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roles {
    /// Serves clients.
    pub session: bool,
    /// Stores datums.
    pub data: bool,
    /// Takes part in the consensus on membership.
    pub meta: bool,
}

impl Roles {
    /// All roles, which is the default.
    pub const ALL: Self = Self { session: true, data: true, meta: true };
}

impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let roles = [(self.session, "session"), (self.data, "data"), (self.meta, "meta")];
        let enabled = roles.iter().filter(|(is_enabled, _)| *is_enabled);
        for (index, (_, name)) in enabled.enumerate() {
            f.write_str(if index > 0 { "," } else { "" })?;
            f.write_str(name)?;
        }
        Ok(())
    }
}

/// A list of roles is empty or contains an unknown role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownRole;

impl FromStr for Roles {
    type Err = UnknownRole;

    fn from_str(text: &str) -> Result<Self, UnknownRole> {
        let mut roles = Self { session: false, data: false, meta: false };
        for role in text.split(',').map(str::trim) {
            match role {
                "session" => roles.session = true,
                "data" => roles.data = true,
                "meta" => roles.meta = true,
                _ => return Err(UnknownRole),
            }
        }
        Ok(roles)
    }
}

/// The purpose of a link, which selects the executor that handles it on the dialed node.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename = "Purpose")]
pub struct LinkPurpose(pub u16);

impl LinkPurpose {
    /// Liveness, between the control executors of all nodes.
    pub const PRESENCE: Self = Self(0);
    /// Consensus, between Raft executors.
    pub const RAFT: Self = Self(1);
    /// A relay through the dialed node to a third node. It is not a link between the first two.
    pub const RELAY: Self = Self(2);
    /// A connection that carries nothing, and closes when the process at its other end exits. It is not a link.
    pub const EXIT_WATCH: Self = Self(3);
    /// The purpose of the first data core's links. Those of the other cores follow.
    const DATA: u16 = 256;

    /// Returns the purpose for a data core's slot messages. That core owns the link, and the other
    /// node maps the core number to one of its own data cores.
    pub fn data(core: CoreId) -> Self {
        Self(Self::DATA + core.0)
    }

    /// Returns the sending data core, if this is a data link.
    pub fn data_core(self) -> Option<CoreId> {
        let core = self.0.checked_sub(Self::DATA)?;
        (usize::from(core) < CORES_MAX).then_some(CoreId(core))
    }
}

impl fmt::Display for LinkPurpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::PRESENCE => f.write_str("presence"),
            Self::RAFT => f.write_str("raft"),
            Self::RELAY => f.write_str("relay"),
            Self::EXIT_WATCH => f.write_str("exit watch"),
            Self(other) => match self.data_core() {
                Some(CoreId(core)) => write!(f, "data {core}"),
                None => write!(f, "{other}"),
            },
        }
    }
}

/// The node that a dialer wants to reach.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Meant")]
pub enum DialTarget {
    /// Whichever node listens at this address, for a dialer that has only a list of addresses.
    Address(Box<str>),
    /// A specific node, and its incarnation if known.
    Node {
        node: NodeId,
        /// The expected incarnation.
        incarnation: Option<u64>,
    },
}

impl DialTarget {
    /// Encodes the target for a relay request.
    pub fn encode(&self) -> Vec<u8> {
        serialized(self)
    }

    /// Decodes a target. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        options().deserialize(bytes).ok()
    }

    /// Returns whether the node with this identity is the target.
    pub fn matches(&self, identity: &NodeIdentity) -> bool {
        match self {
            Self::Address(address) => *address == identity.advertised.links,
            Self::Node { node, .. } => *node == identity.node,
        }
    }
}

impl fmt::Display for DialTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => f.write_str(address),
            Self::Node { node, incarnation } => {
                write!(f, "node {:016x}", node.0)?;
                incarnation.map_or(Ok(()), |number| write!(f, "  (incarnation {number:016x})"))
            }
        }
    }
}

/// Everything that one side of a handshake sends about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The sender's identity.
    pub identity: NodeIdentity,
    /// The node that the sender expects. The dialed node responds with the dialer's id.
    #[serde(rename = "meant")]
    pub target: DialTarget,
    pub purpose: LinkPurpose,
    /// The highest connection stamp that the sender has issued or observed.
    pub highest_stamp: u64,
    /// The sender's wall clock, in Unix milliseconds.
    pub wall_ms: u64,
}

impl Hello {
    /// Encodes the hello.
    ///
    /// The dialed address can come from the cluster state and have any length. The receiver refuses
    /// a hello that is too long.
    pub(super) fn encode(&self) -> Vec<u8> {
        serialized(self)
    }

    /// Decodes a hello from a frame of this kind. Trailing fields from a later build are ignored.
    pub(super) fn decode(bytes: &[u8], kind: LinkFrameKind) -> Result<Self, LinkFrameError> {
        let options = options().allow_trailing_bytes();
        let hello: Self = options.deserialize(bytes).map_err(|_| LinkFrameError::Body(kind))?;
        let NodeIdentity { cluster, name, advertised, .. } = &hello.identity;
        let names = [cluster, name, &advertised.links];
        let names = names.into_iter().chain(&advertised.clients);
        if names.into_iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(LinkFrameError::Body(kind));
        }
        Ok(hello)
    }
}

pub(super) fn serialized(value: &impl Serialize) -> Vec<u8> {
    let bytes = options().with_no_limit().serialize(value);
    bytes.expect("plain data without a size limit always serializes")
}

/// Limits decoding to the hello size, so that a string's length is checked before memory is
/// allocated.
pub(super) fn options() -> impl Options {
    bincode::DefaultOptions::new().with_limit(LINK_HELLO_BYTES_MAX as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_are_read_as_they_are_written() {
        for text in ["session,data,meta", "data", "session,meta"] {
            assert_eq!(text.parse::<Roles>().expect(text).to_string(), text);
        }
        assert_eq!(" meta , session ".parse::<Roles>().map(|roles| roles.data), Ok(false));
        for text in ["", "sessions", "data,"] {
            assert_eq!(text.parse::<Roles>(), Err(UnknownRole), "{text}");
        }
    }

    #[test]
    fn the_highest_common_protocol_is_negotiated() {
        let range = |lowest, highest| ProtocolRange { lowest, highest };

        assert_eq!(range(1, 3).negotiate(range(2, 5)), Some(3));
        assert_eq!(range(2, 2).negotiate(range(1, 2)), Some(2));
        assert_eq!(range(1, 1).negotiate(range(2, 5)), None);
    }
}
