//! The state of each node, including the former members that are expected back.

use rollcall_meta_core::cluster::NodeRecord;
use rollcall_meta_core::membership::UnhealthyNode;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::{Name, NodeId};

use super::own_reasons;
use crate::node::{ClusterFacts, NodeFacts, NodePhase};

/// A row of the node tables.
pub struct NodeLine<'a> {
    pub node: &'a NodeRecord,
    /// `up`, `degraded`, `unready`, `unresponsive`, `stopping`, `stopped` or `down`.
    pub state: &'static str,
    /// When a former member left, in Unix milliseconds. `None` for a member.
    pub absent_since_ms: Option<u64>,
}

/// The members in id order, then the absent nodes. `silent` are the members that did not respond.
pub fn node_lines<'a>(
    facts: &NodeFacts,
    cluster: &'a ClusterFacts,
    silent: &[NodeId],
) -> Vec<NodeLine<'a>> {
    let unhealthy = unhealthy_nodes(facts, cluster);
    let reported = |id: NodeId| unhealthy.iter().find(|it| it.id == id).map(state);
    let members = cluster.nodes.iter().map(|node| {
        let is_silent = silent.contains(&node.id);
        let state = match reported(node.id) {
            _ if node.id == cluster.node && facts.phase == NodePhase::Starting => "unready",
            // Without a leader, a dead node stays a member.
            _ if is_silent && cluster.leader.is_none() && node.id != cluster.node => "down",
            Some(state) => state,
            None if is_silent => "unresponsive",
            None if cluster.stopping.contains(&node.id) => "stopping",
            None => "up",
        };
        NodeLine { node, state, absent_since_ms: None }
    });
    let absent = cluster.absent.iter().map(|it| NodeLine {
        node: &it.node,
        state: reported(it.node.id).unwrap_or("stopped"),
        absent_since_ms: Some(it.since_ms),
    });
    members.chain(absent).collect()
}

/// All unhealthy nodes, this one first. The leader's entry for this node is ignored, because it may
/// be outdated.
pub(crate) fn unhealthy_nodes(facts: &NodeFacts, cluster: &ClusterFacts) -> Vec<UnhealthyNode> {
    // A former member that still reports to the leader is not down.
    let is_reported = |id: NodeId| cluster.unhealthy.iter().any(|it| it.id == id);
    let failed = cluster.absent.iter();
    let failed = failed.filter(|it| it.has_failed && !is_reported(it.node.id));
    let failed = failed.map(|it| UnhealthyNode::down(&it.node));
    let others = cluster.unhealthy.iter().cloned().chain(failed);
    let own = own_entry(facts, cluster).into_iter();
    own.chain(others.filter(|it| it.id != cluster.node)).collect()
}

fn own_entry(facts: &NodeFacts, cluster: &ClusterFacts) -> Option<UnhealthyNode> {
    let reasons = own_reasons(facts);
    if reasons.is_empty() {
        return None;
    }
    let listed = cluster.nodes.iter().find(|it| it.id == cluster.node);
    let (name, advertised) = match listed {
        Some(listed) => (Name::clone(&listed.name), listed.advertised.clone()),
        None => {
            let identity = facts.cluster.as_ref()?.identity();
            (Name::from(&*identity.name), identity.advertised)
        }
    };
    Some(UnhealthyNode {
        id: cluster.node,
        name,
        address: advertised.links,
        is_ready: facts.unready_reason.is_none(),
        is_down: false,
        reasons,
    })
}

/// The state of an unhealthy node as one word: `down`, `unready` or `degraded`.
pub fn state(node: &UnhealthyNode) -> &'static str {
    match (node.is_down, node.is_ready) {
        (true, _) => "down",
        (false, false) => "unready",
        (false, true) => "degraded",
    }
}

/// The fault of a voter that is down.
pub(crate) fn voter_down(label: &str, id: NodeId) -> Message {
    message!(
        "meta_node_down",
        "meta node {label} is down: start it, or remove it with `rollcall meta remove {id}`",
        label,
        id = format_args!("{:016x}", id.0)
    )
}

/// The name and address of a meta node that has left the member list, as far as they are known.
pub(crate) fn voter_label(cluster: &ClusterFacts, id: NodeId) -> String {
    let absent = cluster.absent.iter().find(|it| it.node.id == id);
    match (absent, cluster.unhealthy.iter().find(|it| it.id == id)) {
        (Some(absent), _) => absent.node.label(),
        (None, Some(node)) => format!("{} ({})", node.name, node.address),
        (None, None) => voter_address(cluster, id),
    }
}

/// The address that Raft has for a meta node.
pub fn voter_address(cluster: &ClusterFacts, id: NodeId) -> String {
    let health = cluster.health.as_ref();
    let address = health.and_then(|health| health.voter_addresses.get(&id));
    address.map_or_else(|| format!("{:016x}", id.0), String::clone)
}
