//! Decides whether this node should get clients, for the probes and the front ends alike.

use rollcall_base::messages::NodeReadiness;

use crate::node::{AdminNode, NodeFacts, NodePhase};

/// The readiness of this node and its peers, for the front ends.
pub fn readiness(node: &dyn AdminNode) -> NodeReadiness {
    let facts = node.facts();
    NodeReadiness {
        unready_reason: unready_reason(&facts).map(str::to_owned),
        is_isolated: facts.is_isolated,
        unready_peers: node.cluster().map_or_else(Vec::new, |it| it.unready),
    }
}

/// Why the node should not get clients, if it should not.
pub(crate) fn unready_reason(facts: &NodeFacts) -> Option<&str> {
    match facts.phase {
        NodePhase::Starting => Some("starting"),
        NodePhase::Serving => facts.unready_reason.as_deref(),
        NodePhase::Draining => Some("draining"),
    }
}
