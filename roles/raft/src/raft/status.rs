//! The status of a meta node, for operators and metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::LogIdOptionExt;
use rollcall_meta_core::consensus::Leadership;
use rollcall_protocol::model::names::NodeId;

use super::network::RaftPeers;
use super::node::RaftNode;

/// The count and total duration of an operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LatencyTotals {
    /// The number of operations.
    pub count: u64,
    /// Their total duration.
    pub total: Duration,
}

impl LatencyTotals {
    /// Records one operation.
    pub fn add(&mut self, took: Duration) {
        self.count += 1;
        self.total += took;
    }
}

/// The status of a meta node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// The leader, as far as this node knows.
    pub leadership: Leadership,
    /// The current Raft term.
    pub term: u64,
    /// On a leader, the time since a majority acknowledged it. Otherwise the time since the last
    /// contact with a leader.
    pub last_contact_age: Option<Duration>,
    /// The last index in the log.
    pub last_index: u64,
    /// The last applied index.
    pub applied: u64,
    /// The voters. During a membership change, both the old and the new ones.
    pub voters: Vec<NodeId>,
    /// The cluster address of each meta node, including nodes that are down.
    pub voter_addresses: BTreeMap<NodeId, String>,
    /// The latency of disk operations.
    pub disk: LatencyTotals,
    /// Why Raft does not run on this node, until it has resumed.
    pub fatal_error: Option<String>,
}

impl RaftStatus {
    /// Whether the node works: it knows a leader or is one, and it can write.
    pub fn is_ready(&self) -> bool {
        self.fatal_error.is_none() && self.leadership != Leadership::NoLeader
    }
}

impl<P: RaftPeers> RaftNode<P> {
    /// The current status of this node.
    pub fn status(&self) -> RaftStatus {
        // `self.metrics` lags behind the events until `watch` has run.
        let metrics = self.raft.metrics().borrow().clone();
        let last_contact_age = if metrics.state.is_leader() {
            self.quorum_acknowledgement_age()
        } else {
            Some(self.leader_contact_at.get().elapsed())
        };
        let nodes = metrics.membership_config.nodes();
        RaftStatus {
            leadership: self.leadership(),
            term: metrics.current_term,
            last_contact_age,
            last_index: metrics.last_log_index.unwrap_or_default(),
            applied: metrics.last_applied.index().unwrap_or_default(),
            voters: metrics.membership_config.voter_ids().map(NodeId).collect(),
            voter_addresses: nodes.map(|(id, node)| (NodeId(*id), node.addr.clone())).collect(),
            disk: self.disk.latency(),
            fatal_error: self.fatal_error(),
        }
    }
}
