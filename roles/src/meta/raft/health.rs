//! The status of a meta node, for operators and metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::LogIdOptionExt;
use rollcall_core::meta::consensus::Leadership;
use rollcall_core::model::names::NodeId;

use super::node::RaftNode;
use super::peers::RaftPeers;

/// The count and total duration of an operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Times {
    /// The number of operations.
    pub count: u64,
    /// Their total duration.
    pub total: Duration,
}

impl Times {
    /// Records one operation.
    pub fn add(&mut self, took: Duration) {
        self.count += 1;
        self.total += took;
    }
}

/// The status of a meta node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The leader, as far as this node knows.
    pub leadership: Leadership,
    /// The current Raft term.
    pub term: u64,
    /// On a leader, the time since a majority acknowledged it. Otherwise the time since the last
    /// contact with a leader.
    pub silence: Option<Duration>,
    /// The last index in the log.
    pub written: u64,
    /// The last applied index.
    pub applied: u64,
    /// The voters. During a membership change, both the old and the new ones.
    pub voters: Vec<NodeId>,
    /// The cluster address of each meta node, including nodes that are down.
    pub voter_addresses: BTreeMap<NodeId, String>,
    /// The latency of disk operations.
    pub disk: Times,
    /// The error that stopped Raft on this node.
    pub trouble: Option<String>,
}

impl Health {
    /// Whether the node works: it knows a leader or is one, and it can write.
    pub fn is_ready(&self) -> bool {
        self.trouble.is_none() && self.leadership != Leadership::Nobody
    }
}

impl<P: RaftPeers> RaftNode<P> {
    /// The current status of this node.
    pub fn health(&self) -> Health {
        let (metrics, said_at) = &*self.metrics.borrow();
        let acknowledged = metrics.millis_since_quorum_ack.map(Duration::from_millis);
        let silence = if metrics.state.is_leader() {
            acknowledged.map(|age| age + said_at.elapsed())
        } else {
            Some(self.heard.get().elapsed())
        };
        let nodes = metrics.membership_config.nodes();
        Health {
            leadership: self.leadership(),
            term: metrics.current_term,
            silence,
            written: metrics.last_log_index.unwrap_or_default(),
            applied: metrics.last_applied.index().unwrap_or_default(),
            voters: metrics.membership_config.voter_ids().map(NodeId).collect(),
            voter_addresses: nodes
                .map(|(id, node)| (NodeId(*id), node.addr.clone()))
                .collect(),
            disk: self.disk.times(),
            trouble: self.trouble(),
        }
    }
}
