//! Spreads the first replicas of each owner's slots over the other nodes, by their weights.
//!
//! A node that hands a slot over becomes its first replica, so the founder of a cluster starts as the
//! owner or first replica of nearly every slot. Every registration would wait for that node, and it
//! alone would take over from a failed one.

use std::collections::{BTreeMap, BTreeSet};

use crate::slots::assigner::NodeZones;
use crate::slots::{BatchLimits, NodeState, Slot, SlotTable, TableChange};
use rollcall_protocol::model::names::NodeId;

/// Returns the next batch of followers to promote, for a table that has reached its target. Every
/// slot keeps its owner and its holders. Returns none until the previous batch is in sync.
pub fn balance_first_replicas(
    limits: BatchLimits,
    table: &SlotTable,
    zones: &NodeZones,
) -> Vec<TableChange> {
    if table.rows().any(|(_, row)| !row.is_settled() || row.learner().is_some()) {
        return Vec::new();
    }
    let mut shares = FirstReplicaShares::of(table);
    let mut learners: BTreeMap<NodeId, BTreeSet<Slot>> = BTreeMap::new();
    let rows = table.rows().filter_map(|(slot, row)| Some((slot, row, row.first_replica?)));
    let (mut choices, mut is_improved) = (Vec::from_iter(rows), true);
    // One choice makes room for others, and each further batch would cost Raft commits.
    while std::mem::take(&mut is_improved) {
        for (slot, row, first) in &mut choices {
            let is_better = |&node: &NodeId| {
                let has_room = learners.get(&node).map_or(0, BTreeSet::len) < limits.transfers;
                let keeps_zones =
                    zones.are_apart(row.owner, node) || !zones.are_apart(row.owner, *first);
                has_room && keeps_zones && shares.is_improved_by(row.owner, *first, node)
            };
            let Some(node) = row.holders().skip(1).filter(|it| *it != *first).find(is_better)
            else {
                continue;
            };
            shares.replace(row.owner, *first, node);
            learners.entry(*first).or_default().remove(slot);
            if row.first_replica != Some(node) {
                learners.entry(node).or_default().insert(*slot);
            }
            (*first, is_improved) = (node, true);
        }
    }
    let learners = learners.into_iter().filter(|(_, slots)| !slots.is_empty());
    learners
        .map(|(node, slots)| TableChange::Learn { node, slots: Vec::from_iter(slots) })
        .collect()
}

/// How the first replicas of each owner's slots are distributed.
struct FirstReplicaShares<'a> {
    table: &'a SlotTable,
    /// The number of slots, by owner and first replica.
    counts: BTreeMap<(NodeId, NodeId), usize>,
}

impl<'a> FirstReplicaShares<'a> {
    fn of(table: &'a SlotTable) -> Self {
        let mut counts = BTreeMap::new();
        for pair in table.rows().filter_map(|(_, row)| Some((row.owner, row.first_replica?))) {
            *counts.entry(pair).or_default() += 1;
        }
        Self { table, counts }
    }

    /// Whether `to` can take one slot from `from` without getting more per unit of weight than
    /// `from` keeps. Each such step narrows a gap, so balancing ends.
    fn is_improved_by(&self, owner: NodeId, from: NodeId, to: NodeId) -> bool {
        let (Some(from), Some(to)) = (self.table.node(from), self.table.node(to)) else {
            return false;
        };
        let count = |node| self.counts.get(&(owner, node)).copied().unwrap_or(0);
        let kept = count(from.id).saturating_sub(1);
        let gained = count(to.id) + 1;
        to.state == NodeState::Working
            && gained * usize::from(from.weight.max(1)) <= kept * usize::from(to.weight.max(1))
    }

    fn replace(&mut self, owner: NodeId, from: NodeId, to: NodeId) {
        self.counts.entry((owner, from)).and_modify(|count| *count -= 1);
        *self.counts.entry((owner, to)).or_default() += 1;
    }
}
