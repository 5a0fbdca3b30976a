//! The peers that have recently left a request waiting, so that not every request has to find that out.

use std::cell::RefCell;
use std::collections::BTreeMap;

use rollcall_core::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

/// When each peer was last late. It only decides the order in which peers are asked.
#[derive(Debug, Default)]
pub struct LatePeers(RefCell<BTreeMap<NodeId, Instant>>);

impl LatePeers {
    /// Records that a peer has not responded in time.
    pub fn insert(&self, now: Instant, peer: NodeId) {
        let mut peers = self.0.borrow_mut();
        peers.retain(|_, at| now.since(*at) < limits::LATE_PEER_TTL);
        peers.insert(peer, now);
    }

    /// When a peer was last late, if that was recently.
    pub fn late_at(&self, now: Instant, peer: NodeId) -> Option<Instant> {
        self.0.borrow().get(&peer).copied().filter(|&at| now.since(at) < limits::LATE_PEER_TTL)
    }
}
