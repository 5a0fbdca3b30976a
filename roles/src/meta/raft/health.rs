//! How a meta node is, for operators and metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::LogIdOptionExt;
use rollcall_core::meta::consensus::Leadership;
use rollcall_core::model::names::NodeId;

use super::node::RaftNode;
use super::peers::RaftPeers;

/// How long something took each time, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Times {
    /// How often it was done.
    pub count: u64,
    /// What that took together.
    pub total: Duration,
}

impl Times {
    /// Once more, and how long it took.
    pub fn add(&mut self, took: Duration) {
        self.count += 1;
        self.total += took;
    }
}

/// How a meta node is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Who leads, as far as it knows.
    pub leadership: Leadership,
    /// The term that it is in.
    pub term: u64,
    /// As a leader: how long ago a majority acknowledged it. Else: how long ago a leader was heard.
    pub silence: Option<Duration>,
    /// The last place in its log.
    pub written: u64,
    /// The last place that it has applied.
    pub applied: u64,
    /// Who votes. During a change those of before and after.
    pub voters: Vec<NodeId>,
    /// The cluster address of each meta node, including nodes that are down.
    pub voter_addresses: BTreeMap<NodeId, String>,
    /// How long the medium took for what it was given.
    pub disk: Times,
    /// What keeps it from taking part.
    pub trouble: Option<String>,
}

impl Health {
    /// Whether it can be relied on: it knows a leader, or is one, and can write.
    pub fn is_ready(&self) -> bool {
        self.trouble.is_none() && self.leadership != Leadership::Nobody
    }
}

impl<P: RaftPeers> RaftNode<P> {
    /// How this node is.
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
