//! The definition of healthy: a cluster is healthy while [`all`] finds no fault.
//!
//! `/api/cluster`, and so `rollcall status` and `top`, the console, and the metrics behind the alerts
//! all use it.

mod nodes;

use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::NodeId;

use super::node::{ClusterFacts, NodeFacts, NodePhase, SlotFacts, label};
pub use nodes::{NodeLine, node_lines, state, voter_address};
pub(crate) use nodes::{unhealthy_nodes, voter_down, voter_label};

/// One reason why a cluster or a standalone node is not healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub kind: FaultKind,
    /// One sentence for the operator.
    pub text: Message,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    NodeDown,
    NodeUnready,
    NodeDegraded,
    PushesStopped,
    SlotsIncomplete,
    ReplicasMissing,
}

impl FaultKind {
    /// Each kind with its label in the metrics.
    pub(crate) const ALL: [(Self, &str); 6] = [
        (Self::NodeDown, "node_down"),
        (Self::NodeUnready, "node_unready"),
        (Self::NodeDegraded, "node_degraded"),
        (Self::PushesStopped, "pushes_stopped"),
        (Self::SlotsIncomplete, "slots_incomplete"),
        (Self::ReplicasMissing, "replicas_missing"),
    ];

    fn with(self, text: Message) -> Fault {
        Fault { kind: self, text }
    }
}

/// What a node knows about its own health and that of its cluster.
#[derive(Clone, Copy)]
pub struct HealthInputs<'a> {
    pub facts: &'a NodeFacts,
    /// `None` on a standalone node.
    pub cluster: Option<&'a ClusterFacts>,
    pub is_push_stopped: bool,
    /// The members that did not respond, if the caller has queried them.
    pub silent: &'a [NodeId],
}

/// Every fault, those of nodes first.
pub fn all(inputs: HealthInputs<'_>) -> Vec<Fault> {
    let HealthInputs { facts, cluster, .. } = inputs;
    let mut faults = match cluster {
        Some(cluster) => of_nodes(facts, cluster, inputs.silent),
        None => of_standalone_node(facts),
    };
    faults.extend(match facts.phase {
        NodePhase::Starting => Some(
            FaultKind::NodeUnready
                .with(message!("queried_starting", "the queried node is starting")),
        ),
        NodePhase::Draining => Some(
            FaultKind::NodeUnready
                .with(message!("queried_stopping", "the queried node is stopping")),
        ),
        NodePhase::Serving => None,
    });
    if inputs.is_push_stopped {
        let text = message!(
            "pushes_stopped",
            "pushes are stopped by an operator: subscribers receive no updates"
        );
        faults.push(FaultKind::PushesStopped.with(text));
    }
    if let Some(slots) = cluster.and_then(|cluster| cluster.slots.as_ref()) {
        faults.extend(of_slots(slots));
    }
    faults
}

/// Why this node is unready or degraded, the most serious reason first.
pub fn own_reasons(facts: &NodeFacts) -> Vec<Message> {
    let reasons = facts.unready_reason.iter().chain(&facts.degraded_reasons);
    reasons.cloned().collect()
}

/// The state of a standalone node in the node tables.
pub(super) fn own_state(facts: &NodeFacts) -> &'static str {
    match facts.phase {
        NodePhase::Draining => "stopping",
        NodePhase::Serving if own_reasons(facts).is_empty() => "up",
        NodePhase::Serving if facts.unready_reason.is_none() => "degraded",
        NodePhase::Starting | NodePhase::Serving => "unready",
    }
}

fn of_standalone_node(facts: &NodeFacts) -> Vec<Fault> {
    let unready = facts.unready_reason.iter();
    let degraded = facts.degraded_reasons.iter();
    let unready = unready.map(|why| FaultKind::NodeUnready.with(why.clone()));
    let degraded = degraded.map(|why| FaultKind::NodeDegraded.with(why.clone()));
    unready.chain(degraded).collect()
}

fn of_nodes(facts: &NodeFacts, cluster: &ClusterFacts, silent: &[NodeId]) -> Vec<Fault> {
    let unhealthy = unhealthy_nodes(facts, cluster);
    let entry = |id: NodeId| unhealthy.iter().find(|it| it.id == id);
    let is_down = |id: &NodeId| {
        let is_member = cluster.nodes.iter().any(|it| it.id == *id);
        !is_member && *id != cluster.node && entry(*id).is_none_or(|it| it.is_down)
    };
    let down_voters: Vec<_> = voters(cluster).into_iter().filter(is_down).collect();

    let others = unhealthy.iter().filter(|it| !down_voters.contains(&it.id));
    let others = others.map(|node| {
        let (label, id) = (format!("{} ({})", node.name, node.address), node.id.0);
        let reasons = Message::join(node.reasons.clone());
        match (node.is_down, node.is_ready) {
            (true, _) => FaultKind::NodeDown.with(message!(
                "node_down",
                "node {label} is down: start it, or remove it with `rollcall forget {id}`",
                label,
                id = format_args!("{id:016x}")
            )),
            (_, false) => FaultKind::NodeUnready.with(message!(
                "node_unready",
                "node {label} is unready: {reasons}",
                label,
                reasons
            )),
            _ => FaultKind::NodeDegraded.with(message!(
                "node_degraded",
                "node {label} is degraded: {reasons}",
                label,
                reasons
            )),
        }
    });
    let mut faults: Vec<_> = others.collect();
    if !cluster.is_up_to_date {
        let text = message!("queried_behind", "the queried node is not in sync with the cluster");
        faults.push(FaultKind::NodeUnready.with(text));
    }
    let down = |&id: &NodeId| FaultKind::NodeDown.with(voter_down(&voter_label(cluster, id), id));
    faults.extend(down_voters.iter().map(down));
    // Nodes without the meta role are not all linked to each other, so a missing response is no
    // fault there unless the node is isolated.
    if cluster.health.is_some() || facts.is_isolated {
        let others = cluster.nodes.iter().filter(|it| it.id != cluster.node);
        let members = others.filter(|it| silent.contains(&it.id));
        let unexplained = members.filter(|it| entry(it.id).is_none_or(|it| it.is_ready));
        let texts = unexplained
            .map(|it| message!("node_silent", "node {node} is not responding", node = label(it)));
        faults.extend(texts.map(|text| FaultKind::NodeDown.with(text)));
    }
    faults
}

/// The voters of a meta node's Raft group. Another node knows only those that have left.
fn voters(cluster: &ClusterFacts) -> Vec<NodeId> {
    let Some(health) = &cluster.health else {
        let metas = cluster.absent.iter().filter(|it| it.node.roles.meta);
        return metas.map(|it| it.node.id).collect();
    };
    health.voters.clone()
}

/// Rebalancing is no fault: each handoff takes milliseconds, and no slot has fewer copies meanwhile.
fn of_slots(slots: &SlotFacts) -> impl Iterator<Item = Fault> {
    let (unserved, lacking) = (slots.unserved, slots.lacking_copies);
    let incomplete = (unserved > 0).then(|| {
        FaultKind::SlotsIncomplete.with(message!("slots_incomplete", "{unserved} slots are incomplete: their new owners are loading, and their pushes are delayed", unserved))
    });
    let missing = (lacking > 0).then(|| {
        FaultKind::ReplicasMissing.with(message!(
            "slots_under_replicated",
            "{lacking} slots are under-replicated: they have fewer than {copies} copies",
            lacking,
            copies = slots.expected_copies
        ))
    });
    incomplete.into_iter().chain(missing)
}
