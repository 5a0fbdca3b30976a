//! The protocol version of the link to each peer, for state machines that choose what to send.

use std::collections::BTreeMap;

use super::hello::ProtocolRange;
use rollcall_protocol::model::names::NodeId;

/// The versions of the links that one core has dialed.
///
/// A peer without a link counts as current. Messages to it are lost anyway, and every stream
/// restarts when the next link is up.
#[derive(Debug, Default)]
pub struct PeerProtocols {
    /// Bounded by the nodes of earlier releases that this process has dialed.
    older: BTreeMap<NodeId, u8>,
}

impl PeerProtocols {
    /// Records the version of a new link.
    pub fn set(&mut self, node: NodeId, protocol: u8) {
        if protocol < ProtocolRange::SUPPORTED.highest {
            self.older.insert(node, protocol);
        } else {
            self.older.remove(&node);
        }
    }

    /// Whether the peer understands the messages that this version added.
    pub fn supports(&self, node: NodeId, protocol: u8) -> bool {
        self.older.get(&node).is_none_or(|it| *it >= protocol)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_link_decides() {
        let (mut protocols, node) = (PeerProtocols::default(), NodeId(1));
        assert!(protocols.supports(node, 9));

        protocols.set(node, 8);
        assert!(protocols.supports(node, 8) && !protocols.supports(node, 9));
        assert!(protocols.supports(NodeId(2), 9));

        protocols.set(node, 9);
        assert!(protocols.supports(node, 9));
    }
}
