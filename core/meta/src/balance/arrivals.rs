//! Checks that the clients of a round reach the nodes that they were moved to.
//!
//! A node that clients cannot reach, or do not have in their server list, always looks underloaded.
//! Further rounds would only disconnect clients again.

use std::collections::BTreeSet;

use rollcall_protocol::model::names::NodeId;

use super::SessionLoads;

/// One arrival is expected for this many redirected clients, because other clients leave meanwhile.
const REDIRECTED_PER_ARRIVAL: u64 = 4;
/// The same for disconnected clients. They pick a node at random, so fewer than this prove nothing.
const CLOSED_PER_ARRIVAL: u64 = 8;

/// The clients that a round has moved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MovedClients {
    /// Those that were sent to a named node.
    pub redirected: u64,
    /// Those that were only disconnected.
    pub closed: u64,
}

/// The nodes that should gain clients from a round.
#[derive(Clone, Debug)]
pub(super) struct Arrivals {
    pub(super) nodes: BTreeSet<NodeId>,
    clients_before: u64,
    pub(super) moved: MovedClients,
}

impl Arrivals {
    pub(super) fn at(nodes: BTreeSet<NodeId>, loads: &SessionLoads) -> Self {
        Self { clients_before: clients_at(&nodes, loads), nodes, moved: MovedClients::default() }
    }

    pub(super) fn are_missing(&self, loads: &SessionLoads) -> bool {
        let expected = self.moved.redirected.div_ceil(REDIRECTED_PER_ARRIVAL)
            + self.moved.closed / CLOSED_PER_ARRIVAL;
        clients_at(&self.nodes, loads).saturating_sub(self.clients_before) < expected
    }
}

fn clients_at(nodes: &BTreeSet<NodeId>, loads: &SessionLoads) -> u64 {
    let known = nodes.iter().filter_map(|node| loads.get(node));
    known.map(|&(_, clients)| clients).sum()
}
