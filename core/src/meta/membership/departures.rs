//! The nodes that have left the member list and may return. Every node tracks them, so that a new
//! leader knows them too.

use std::collections::BTreeMap;

use super::report::UnhealthyNode;
use super::steady_clock::SteadyTime;
use crate::cluster::slots::NodeState;
use crate::limits;
use crate::meta::cluster::{ClusterCommand, ClusterState, NodeRecord};
use crate::model::names::NodeId;

#[derive(Debug, Default)]
pub(super) struct Departures {
    nodes: BTreeMap<NodeId, Departure>,
}

#[derive(Debug)]
struct Departure {
    node: NodeRecord,
    at: SteadyTime,
    /// The node was neither stopping nor drained, and this process saw it go.
    is_failure: bool,
    /// A new node has its name or its address.
    is_replaced: bool,
}

impl Departures {
    /// Takes note of a command before it is applied to `state`. Until the node `is_in_sync`, it
    /// replays commands of unknown age.
    pub(super) fn before(
        &mut self,
        time: SteadyTime,
        command: &ClusterCommand,
        state: &ClusterState,
        is_in_sync: bool,
    ) {
        match command {
            ClusterCommand::NodeJoined(joined) => self.on_joined(joined, state),
            ClusterCommand::NodeLeft { id, incarnation } => {
                if let Some(node) = state.node(*id).filter(|it| it.incarnation == *incarnation) {
                    self.on_left(time, node, state, is_in_sync);
                }
            }
            _ => {}
        }
    }

    /// Takes note of the changes that a snapshot stands for.
    pub(super) fn on_snapshot(
        &mut self,
        time: SteadyTime,
        previous: &ClusterState,
        state: &ClusterState,
        is_in_sync: bool,
    ) {
        for node in previous.nodes().filter(|it| state.node(it.id).is_none()) {
            self.on_left(time, node, previous, is_in_sync);
        }
        state
            .nodes()
            .for_each(|node| self.on_joined(node, previous));
    }

    fn on_joined(&mut self, joined: &NodeRecord, before: &ClusterState) {
        // Nodes on one host may share a name, so only a new node is a successor.
        if before.node(joined.id).is_none() && !self.nodes.contains_key(&joined.id) {
            for departure in self.nodes.values_mut() {
                departure.is_replaced |= departure.node.name == joined.name;
            }
        }
    }

    fn on_left(
        &mut self,
        time: SteadyTime,
        node: &NodeRecord,
        before: &ClusterState,
        is_in_sync: bool,
    ) {
        let in_table = before.slots().and_then(|table| table.node(node.id));
        let departure = Departure {
            node: node.clone(),
            at: time,
            is_failure: is_in_sync && in_table.is_some_and(|it| it.state != NodeState::Leaving),
            is_replaced: false,
        };
        if self.nodes.len() < limits::NODES_MAX {
            self.nodes.insert(node.id, departure);
        }
    }

    /// Forgets the nodes that have returned, were replaced or have been gone for long. Returns the
    /// replaced ones.
    pub(super) fn update(&mut self, time: SteadyTime, state: &ClusterState) -> Vec<NodeId> {
        let mut replaced = Vec::new();
        self.nodes.retain(|&id, departure| {
            if state.node(id).is_some() || time.since(departure.at) >= limits::REFILL_AFTER {
                return false;
            }
            let address = &departure.node.advertised.links;
            if departure.is_replaced || state.nodes().any(|it| it.advertised.links == *address) {
                replaced.push(id);
                return false;
            }
            true
        });
        replaced
    }

    /// The nodes that may return.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.values().map(|departure| &departure.node)
    }

    /// The nodes that failed. A meta node that an operator has removed from the `voters` is gone for
    /// good.
    pub(super) fn failed<'a>(
        &'a self,
        voters: &'a [NodeId],
    ) -> impl Iterator<Item = UnhealthyNode> + 'a {
        let failed = self
            .nodes
            .values()
            .filter(|it| it.is_failure)
            .map(|it| &it.node);
        let expected = failed.filter(|node| !node.roles.meta || voters.contains(&node.id));
        expected.map(|node| UnhealthyNode {
            id: node.id,
            name: node.name.clone(),
            address: node.advertised.links.clone(),
            is_ready: false,
            is_down: true,
            reasons: vec!["down".to_owned()],
        })
    }
}
