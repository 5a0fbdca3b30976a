//! Notices about a link itself. The link layer handles them, so no service sees them.

use bincode::Options;
use serde::{Deserialize, Serialize};

use super::frame::LinkTopic;
use super::hello::{options, serialized};

/// A message from one end of a link to the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkNotice {
    /// The sender belongs to this cluster. It precedes all that the sender sends as a member.
    ClusterId(u64),
    /// The sender dialed this link through a relay.
    Relayed,
    /// The direct path between the two nodes is cut. It is sent on a relayed probe connection.
    PathCut {
        /// The name of a node that reaches both.
        relay: Box<str>,
    },
}

impl LinkNotice {
    /// The topic of all these notices.
    pub const TOPIC: LinkTopic = LinkTopic(u16::MAX);

    pub fn encode(&self) -> Vec<u8> {
        serialized(self)
    }

    /// Decodes a notice. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        options().deserialize(bytes).ok()
    }
}
