//! Keeps a member's own entry in the Raft membership right: a voter, at its current address.
//!
//! Raft messages are routed by node id, so a node that has moved takes part over the links that it dials. The others can dial it only once
//! the membership has its address.

use std::time::Duration;

use openraft::{AsyncRuntime, BasicNode, RaftMetrics};
use rollcall_meta_core::consensus::Leadership;
use rollcall_protocol::model::names::NodeId;

use super::network::RaftPeers;
use super::node::RaftNode;
use super::types::Runtime;

/// The pause between two requests to correct the entry.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

impl<P: RaftPeers> RaftNode<P> {
    /// Asks the leader to correct this node's entry whenever it is wrong. Returns when Raft has stopped.
    pub(super) async fn maintain_entry(&self, address: &str) {
        let is_wrong = |metrics: &RaftMetrics<u64, BasicNode>| {
            let members = metrics.membership_config.membership();
            // A promotion is undone if its leader is lost before the commit.
            let is_voter = members.voter_ids().any(|id| id == self.me);
            let entry = members.get_node(&self.me);
            entry.is_some_and(|entry| entry.addr != address || !is_voter)
        };
        let mut metrics = self.raft.metrics();
        loop {
            let has_ended = metrics.wait_for(is_wrong).await.is_err();
            if has_ended || self.is_stopped() {
                return;
            }
            if !self.is_leaving.get() {
                self.request_entry(address).await;
            }
            Runtime::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn request_entry(&self, address: &str) {
        let members = self.metrics.borrow().0.membership_config.clone();
        let recipients: Vec<_> = match self.leadership() {
            Leadership::Leader { .. } => {
                let _ = self.on_join(self.me, BasicNode::new(address)).await;
                return;
            }
            Leadership::Follower(leader) => vec![leader],
            // The leader may have moved too. A follower forwards the request.
            Leadership::NoLeader => members.voter_ids().map(NodeId).collect(),
        };
        for via in recipients.into_iter().filter(|via| via.0 != self.me) {
            if self.join(via, address).await.is_ok() {
                return;
            }
        }
    }
}
