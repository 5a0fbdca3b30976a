//! The zones of the nodes, across which the copies of a slot are spread.
//!
//! The slot table has no zones. They come from the node records, so only planning depends on them.

use std::collections::BTreeMap;

use rollcall_protocol::model::names::NodeId;

/// The zone of each node. By default, all nodes are in one zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeZones(BTreeMap<NodeId, usize>);

impl NodeZones {
    /// Groups nodes by the name of their zone, ignoring case.
    pub fn new<'a>(nodes: impl IntoIterator<Item = (NodeId, &'a str)>) -> Self {
        let mut names: Vec<&str> = Vec::new();
        let mut zones = BTreeMap::new();
        for (node, name) in nodes {
            let known = names.iter().position(|it| it.eq_ignore_ascii_case(name));
            zones.insert(node, known.unwrap_or(names.len()));
            names.extend(known.is_none().then_some(name));
        }
        Self(zones)
    }

    /// Returns whether two nodes are in different zones.
    pub fn are_apart(&self, one: NodeId, other: NodeId) -> bool {
        self.of(one) != self.of(other)
    }

    /// Returns the number of different zones that these nodes are in.
    pub fn count(&self, nodes: impl Iterator<Item = NodeId> + Clone) -> usize {
        count_distinct(nodes.map(|node| self.of(node)))
    }

    /// Returns a number that only the nodes of one zone share.
    pub(super) fn of(&self, node: NodeId) -> usize {
        self.0.get(&node).copied().unwrap_or(0)
    }
}

/// Counts the different values in a short sequence.
pub(super) fn count_distinct(zones: impl Iterator<Item = usize> + Clone) -> usize {
    let is_first = |&(index, zone): &(usize, usize)| zones.clone().take(index).all(|it| it != zone);
    zones.clone().enumerate().filter(is_first).count()
}
