//! Who a node is, as it tells another, and whom it means to speak to.

use std::fmt;
use std::str::FromStr;

use bincode::Options;
use serde::{Deserialize, Serialize};

use super::frame::{FrameError, Kind};
use crate::limits::{CORES_MAX, LINK_HELLO_BYTES_MAX, NAME_BYTES_MAX};
use crate::model::names::{CoreId, NodeId};

/// What stays as long as the process lives, and what changes seldom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The name of its cluster.
    pub cluster: Box<str>,
    /// What tells the cluster from every other one of that name; nothing before it was founded.
    pub cluster_id: Option<u64>,
    /// How often the cluster was begun anew after a disaster.
    pub generation: u64,
    /// The number that lies in its data directory.
    pub node: NodeId,
    /// What people call it.
    pub name: Box<str>,
    /// The number that its process drew.
    pub incarnation: u64,
    /// What it does.
    pub roles: Roles,
    /// Which protocols it speaks.
    pub protocols: Protocols,
    /// Where it is reached.
    pub advertised: Advertised,
}

impl Identity {
    /// The node's name and address, for messages.
    pub(super) fn label(&self) -> Box<str> {
        format!("{} ({})", self.name, self.advertised.links).into()
    }
}

/// Where a node is reached, as `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advertised {
    /// By other nodes.
    pub links: Box<str>,
    /// By clients, where that is one address for all of them.
    pub clients: Option<Box<str>>,
}

/// The lowest and the highest protocol that a node speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protocols {
    /// The lowest.
    pub lowest: u8,
    /// The highest.
    pub highest: u8,
}

impl Protocols {
    /// What this build speaks.
    pub const OURS: Self = Self {
        lowest: 1,
        highest: 1,
    };

    /// The highest that both speak.
    pub(super) fn in_common(self, other: Self) -> Option<u8> {
        let highest = self.highest.min(other.highest);
        (highest >= self.lowest.max(other.lowest)).then_some(highest)
    }
}

impl fmt::Display for Protocols {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.lowest, self.highest)
    }
}

/// What a node does. At least one of the three.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roles {
    /// Clients connect to it.
    pub session: bool,
    /// It holds datums.
    pub data: bool,
    /// It takes part in deciding who is a member.
    pub meta: bool,
}

impl Roles {
    /// All of them, which is what a node does unless it is told otherwise.
    pub const ALL: Self = Self {
        session: true,
        data: true,
        meta: true,
    };
}

impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let roles = [
            (self.session, "session"),
            (self.data, "data"),
            (self.meta, "meta"),
        ];
        let played = roles.iter().filter(|(plays, _)| *plays);
        for (index, (_, name)) in played.enumerate() {
            f.write_str(if index > 0 { "," } else { "" })?;
            f.write_str(name)?;
        }
        Ok(())
    }
}

/// A list of roles with none in it, or with one that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownRole;

impl FromStr for Roles {
    type Err = UnknownRole;

    fn from_str(text: &str) -> Result<Self, UnknownRole> {
        let mut roles = Self {
            session: false,
            data: false,
            meta: false,
        };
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

/// What a link is for: which executor of the dialled node takes it over.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Purpose(pub u16);

impl Purpose {
    /// Who is there: kept by the control executors of all nodes.
    pub const PRESENCE: Self = Self(0);
    /// Deciding together: from Raft executor to Raft executor.
    pub const RAFT: Self = Self(1);
    /// Reaching a third node through the dialled one: no link of the two.
    pub const RELAY: Self = Self(2);
    /// That of the first data core; those of the others follow.
    const DATA: u16 = 256;

    /// What the data core with this number says about slots: kept by it, landing at whichever data core of the other node takes its number.
    pub fn data(core: CoreId) -> Self {
        Self(Self::DATA + core.0)
    }

    /// Which data core speaks, if one does.
    pub fn data_core(self) -> Option<CoreId> {
        let core = self.0.checked_sub(Self::DATA)?;
        (usize::from(core) < CORES_MAX).then_some(CoreId(core))
    }
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::PRESENCE => f.write_str("presence"),
            Self::RAFT => f.write_str("raft"),
            Self::RELAY => f.write_str("relay"),
            Self(other) => match self.data_core() {
                Some(CoreId(core)) => write!(f, "data {core}"),
                None => write!(f, "{other}"),
            },
        }
    }
}

/// Whom a dialler means.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Meant {
    /// Whoever is reached there: a node that was told a list of addresses knows no more.
    Address(Box<str>),
    /// This node, in this life of it if that is known.
    Node {
        /// Which node.
        node: NodeId,
        /// Which life.
        incarnation: Option<u64>,
    },
}

impl Meant {
    /// As a relay is asked for it.
    pub fn encode(&self) -> Vec<u8> {
        serialized(self)
    }

    /// What was received; nothing if it is none.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        options().deserialize(bytes).ok()
    }

    /// Whether this is whom it means.
    pub fn is(&self, identity: &Identity) -> bool {
        match self {
            Self::Address(address) => *address == identity.advertised.links,
            Self::Node { node, .. } => *node == identity.node,
        }
    }
}

impl fmt::Display for Meant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => f.write_str(address),
            Self::Node { node, incarnation } => {
                write!(f, "node {:016x}", node.0)?;
                incarnation.map_or(Ok(()), |life| write!(f, "  (incarnation {life:016x})"))
            }
        }
    }
}

/// All that one side tells the other about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Who it is.
    pub identity: Identity,
    /// Whom it means. The dialled side answers with who has dialled it.
    pub meant: Meant,
    /// What the link is for.
    pub purpose: Purpose,
    /// The highest connection stamp that it has given or heard of.
    pub highest_stamp: u64,
    /// What its clock says, in milliseconds since 1970.
    pub wall_ms: u64,
}

impl Hello {
    /// As it is sent.
    ///
    /// The dialled address can come from the cluster state and have any length. The receiver refuses a hello that is too long.
    pub(super) fn encode(&self) -> Vec<u8> {
        serialized(self)
    }

    /// What was received as part of a frame of this kind. What a later build says behind it is left unread.
    pub(super) fn decode(bytes: &[u8], kind: Kind) -> Result<Self, FrameError> {
        let options = options().allow_trailing_bytes();
        let hello: Self = options
            .deserialize(bytes)
            .map_err(|_| FrameError::Body(kind))?;
        let Identity {
            cluster,
            name,
            advertised,
            ..
        } = &hello.identity;
        let names = [cluster, name, &advertised.links];
        let names = names.into_iter().chain(&advertised.clients);
        if names.into_iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(FrameError::Body(kind));
        }
        Ok(hello)
    }
}

fn serialized(value: &impl Serialize) -> Vec<u8> {
    let bytes = options().with_no_limit().serialize(value);
    bytes.expect("plain data without a size limit always serializes")
}

/// No text is longer than what is there, so that its length is judged before its memory is taken.
fn options() -> impl Options {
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
        assert_eq!(
            " meta , session ".parse::<Roles>().map(|roles| roles.data),
            Ok(false)
        );
        for text in ["", "sessions", "data,"] {
            assert_eq!(text.parse::<Roles>(), Err(UnknownRole), "{text}");
        }
    }

    #[test]
    fn the_highest_common_protocol_is_spoken() {
        let range = |lowest, highest| Protocols { lowest, highest };

        assert_eq!(range(1, 3).in_common(range(2, 5)), Some(3));
        assert_eq!(range(2, 2).in_common(range(1, 2)), Some(2));
        assert_eq!(range(1, 1).in_common(range(2, 5)), None);
    }
}
