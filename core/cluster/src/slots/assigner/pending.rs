//! Counts the slots that are not at their target, without computing the target.
//!
//! Every node reports this number, and only the leader runs the assigner. The quotas decide how many
//! slots a node gives up, and the ring only decides which.

use super::quotas::quotas;
use super::zones::count_distinct;
use super::{NodeZones, candidates};
use crate::slots::{SlotRow, SlotTable};

/// Returns the number of slots that are being handed over, need another owner, or are in too few
/// zones. It is an estimate if a node's slots have several of these reasons, but zero is exact.
pub fn moving_slots(table: &SlotTable, zones: &NodeZones, replicas: usize) -> usize {
    let nodes = candidates(table.nodes(), zones);
    if nodes.is_empty() {
        return table.rows().filter(|(_, row)| row.handoff_from.is_some()).count();
    }
    let copies = replicas.clamp(1, nodes.len());
    let spread = count_distinct(nodes.iter().map(|node| node.zone)).min(copies);
    let (mut owned, mut moving) = (vec![0; nodes.len()], 0);
    for (_, row) in table.rows() {
        let Ok(owner) = nodes.binary_search_by_key(&row.owner, |node| node.id) else {
            moving += 1;
            continue;
        };
        owned[owner] += 1;
        let is_misplaced =
            spread > 1 && row.holders().count() >= copies && !is_spread(row, zones, spread);
        moving += usize::from(row.handoff_from.is_some() || is_misplaced);
    }
    let slots = usize::from(table.count().get());
    let quotas = quotas(&nodes, &owned, &vec![slots; nodes.len()], slots);
    let surplus = owned.iter().zip(quotas).map(|(owned, quota)| owned.saturating_sub(quota));
    slots.min(moving + surplus.sum::<usize>())
}

/// Whether a slot is in at least `spread` zones, and has no first replica in its owner's zone.
fn is_spread(row: &SlotRow, zones: &NodeZones, spread: usize) -> bool {
    row.first_replica.is_none_or(|first| zones.are_apart(row.owner, first))
        && zones.count(row.holders()) >= spread
}
