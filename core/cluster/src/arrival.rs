//! What the links of a data core hand to its event loop.

use rollcall_protocol::model::names::{NodeCore, NodeId};

use crate::peer_message::PeerMessage;

/// An event from another node.
#[derive(Debug)]
pub enum PeerArrival {
    /// This core's link to a node is up. Messages sent before it may have been lost.
    Linked(NodeId),
    /// The link from a core of another node is up. That core's earlier messages may have been lost.
    LinkedFrom(NodeCore),
    /// A message arrived.
    Message(NodeId, Box<PeerMessage>),
}
