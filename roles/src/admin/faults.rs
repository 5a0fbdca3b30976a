//! What is wrong with this node and its cluster. `/api/cluster`, the console and the metrics share
//! these lists, so that they always agree.

use rollcall_core::meta::membership::UnhealthyNode;
use rollcall_core::model::names::{Name, NodeId};

use super::node::{ClusterFacts, NodeFacts, label};

/// Why this node is unready or degraded, the most serious reason first.
pub(super) fn own_reasons(facts: &NodeFacts) -> Vec<String> {
    let reasons = facts.unready_reason.iter().chain(&facts.degraded_reasons);
    reasons.cloned().collect()
}

/// All unhealthy nodes, this one first. The leader's entry for this node is ignored, because it may
/// be outdated.
pub(super) fn unhealthy_nodes(facts: &NodeFacts, cluster: &ClusterFacts) -> Vec<UnhealthyNode> {
    let others = cluster.unhealthy.iter().filter(|it| it.id != cluster.node);
    let own = own_entry(facts, cluster);
    own.into_iter().chain(others.cloned()).collect()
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
pub(super) fn state(node: &UnhealthyNode) -> &'static str {
    match (node.is_down, node.is_ready) {
        (true, _) => "down",
        (false, false) => "unready",
        (false, true) => "degraded",
    }
}

/// One sentence for each fault of a cluster. `silent` are the members that did not respond to this
/// node.
pub(super) fn of_cluster(
    facts: &NodeFacts,
    cluster: &ClusterFacts,
    silent: &[NodeId],
) -> Vec<String> {
    let unhealthy = unhealthy_nodes(facts, cluster);
    let entry = |id: NodeId| unhealthy.iter().find(|it| it.id == id);
    let is_down = |id: &NodeId| {
        let is_member = cluster.nodes.iter().any(|it| it.id == *id);
        !is_member && *id != cluster.node && entry(*id).is_none_or(|it| it.is_down)
    };
    let voters = cluster.health.iter().flat_map(|health| &health.voters);
    let down_voters: Vec<_> = voters.copied().filter(is_down).collect();

    let others = unhealthy.iter().filter(|it| !down_voters.contains(&it.id));
    let mut faults: Vec<_> = others.map(describe).collect();
    if !cluster.is_up_to_date {
        faults.push("the queried node is not in sync with the cluster".to_owned());
    }
    faults.extend(down_voters.iter().map(|&id| {
        let label = entry(id).map_or_else(|| voter_address(cluster, id), unhealthy_label);
        voter_down(&label, id)
    }));
    // Nodes without the meta role are not all linked to each other, so a missing response is no
    // fault there unless the node is isolated.
    if cluster.health.is_some() || facts.is_isolated {
        let members = cluster.nodes.iter().filter(|it| silent.contains(&it.id));
        let unexplained = members.filter(|it| entry(it.id).is_none_or(|it| it.is_ready));
        faults.extend(unexplained.map(|it| format!("node {} is not responding", label(it))));
    }
    faults
}

/// The fault of a voter that is down.
pub(super) fn voter_down(label: &str, id: NodeId) -> String {
    format!(
        "meta node {label} is down: start it, or remove it with `rollcall meta remove {:016x}`",
        id.0
    )
}

fn describe(node: &UnhealthyNode) -> String {
    let (label, reasons) = (unhealthy_label(node), node.reasons.join("; "));
    if node.is_down {
        return format!("node {label} is down: it stopped responding and was removed");
    }
    format!("node {label} is {}: {reasons}", state(node))
}

fn unhealthy_label(node: &UnhealthyNode) -> String {
    format!("{} ({})", node.name, node.address)
}

/// Only Raft knows the address of a meta node that has left the member list.
pub(super) fn voter_address(cluster: &ClusterFacts, id: NodeId) -> String {
    let health = cluster.health.as_ref();
    let address = health.and_then(|health| health.voter_addresses.get(&id));
    address.map_or_else(|| format!("{:016x}", id.0), String::clone)
}
