//! The links between the nodes of a world with a fixed slot table.
//!
//! As in production, each core has its own link to each other node. A link delivers in order until it breaks, and both ends learn of the new link
//! before any message crosses it. Links here also duplicate messages.

use std::collections::VecDeque;

use rollcall_core::cluster::peer_message::PeerMessage;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{NodeCore, NodeId};

use crate::world::{SimWorld, node_id, node_index};

/// The link from one core to another node.
#[derive(Default)]
pub(crate) struct PeerLink {
    /// When the link is established again, if it is broken.
    reconnects_at: Option<Instant>,
    in_flight: VecDeque<(Instant, LinkItem)>,
}

enum LinkItem {
    /// An encoded peer message.
    Message(Vec<u8>),
    /// The start of a new connection.
    Linked,
}

impl PeerLink {
    fn push(&mut self, at: Instant, item: LinkItem) {
        let at = self.in_flight.back().map_or(at, |&(last, _)| last.max(at));
        self.in_flight.push_back((at, item));
    }
}

impl SimWorld {
    /// Sends a message, unless the link is broken or breaks at this message.
    pub(crate) fn send_to_peer(&mut self, core: usize, to: NodeId, message: &PeerMessage) {
        let breaks = !self.calm && self.random.chance(20);
        let is_duplicated = !self.calm && self.random.chance(60);
        let (arrives_at, reconnects_at) = (self.delay(120), self.delay(300));
        let link = self.links.entry((core, node_index(to))).or_default();
        if breaks {
            link.reconnects_at.get_or_insert(reconnects_at);
        }
        if link.reconnects_at.is_some() {
            return;
        }
        let bytes = bincode::serialize(message).expect("encodes");
        if is_duplicated {
            link.push(arrives_at, LinkItem::Message(bytes.clone()));
        }
        link.push(arrives_at, LinkItem::Message(bytes));
    }

    /// Reconnects the broken links of a core, and gives it what has arrived for it.
    pub(crate) fn receive_from_peers(&mut self, core: usize) {
        let (now, node) = (self.now.monotonic, self.node_of(core));
        let core_id = self.cores[core].member.core;
        for peer in (0..self.size.nodes).filter(|&peer| peer != node) {
            if let Some(link) = self.links.get_mut(&(core, peer))
                && link.reconnects_at.take_if(|at| *at <= now).is_some()
            {
                link.push(now, LinkItem::Linked);
                self.engine(core).on_linked(node_id(peer));
            }
            // All nodes have the same number of cores, so a slot is on the same core at both ends.
            let sender = self.core_index(peer, core_id.0);
            while let Some(link) = self.links.get_mut(&(sender, node))
                && let Some((_, item)) = link.in_flight.pop_front_if(|(at, _)| *at <= now)
            {
                let from = NodeCore { node: node_id(peer), core: core_id };
                self.deliver(node, from, item);
            }
        }
    }

    fn deliver(&mut self, node: usize, from: NodeCore, item: LinkItem) {
        match item {
            LinkItem::Linked => {
                for core in 0..self.size.cores {
                    self.engine(self.core_index(node, core)).on_linked_from(from);
                }
            }
            LinkItem::Message(bytes) => {
                let message: Box<PeerMessage> = bincode::deserialize(&bytes).expect("decodes");
                let core = self.core_index(node, message.slot.core(self.size.cores).0);
                self.engine(core).on_peer_message(from.node, message);
            }
        }
    }
}
