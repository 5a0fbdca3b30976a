//! What the links of a data core hand to its event loop.

use rollcall_protocol::model::names::{NodeCore, NodeId};

use crate::link::LinkTopic;
use crate::peer_message::PeerMessage;

/// The topic of messages about leases on a data link. They are sent as notices.
pub const LEASE_TOPIC: LinkTopic = LinkTopic(1);

/// An event from another node.
#[derive(Debug)]
pub enum PeerArrival {
    /// This core's link to a node is up. Messages sent before it may have been lost.
    Linked(NodeId),
    /// The link from a core of another node is up. That core's earlier messages may have been lost.
    LinkedFrom(NodeCore),
    /// A message arrived.
    Message(NodeId, Box<PeerMessage>),
    /// A message about a lease arrived.
    Lease {
        /// The node that sent it.
        sender: NodeId,
        /// The protocol of its link, which decides the encoding.
        protocol: u8,
        /// The encoded message.
        bytes: Vec<u8>,
    },
}
