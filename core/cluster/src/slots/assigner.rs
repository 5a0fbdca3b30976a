//! Computes the target assignment of slots from the nodes, the current assignment and the replica
//! count.
//!
//! Each node gets its share by weight, to within one slot. A slot stays where it is if possible,
//! and otherwise the hash ring places it. A node that joins or leaves therefore moves only its own
//! share. The planner applies the target in batches.
//!
//! The copies of a slot are in as many zones as possible, and the first replica is outside the
//! owner's zone. That takes precedence over the shares of replicas. Owners do not depend on zones.

use super::{NodeState, SlotCount, SlotRow, SlotTable, SlotTableNode};
use crate::limits;
use rollcall_protocol::model::names::NodeId;

mod pending;
mod placement;
mod quotas;
mod ring;
#[cfg(test)]
mod tests;
mod zones;

pub use pending::moving_slots;
use placement::SlotPlacement;
use ring::HashRing;
pub use zones::NodeZones;

/// The target assignment of one slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetAssignment {
    pub owner: NodeId,
    /// The target replicas, starting with the first replica.
    pub replicas: Vec<NodeId>,
}

/// A node that may be assigned slots.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    id: NodeId,
    weight: u16,
    zone: usize,
}

/// The current assignment of one slot, as indexes into the candidates.
#[derive(Clone, Debug, Default)]
struct CurrentAssignment {
    owner: Option<usize>,
    /// The replicas in rank order.
    replicas: Vec<usize>,
}

/// Computes the assignment of a new cluster in one zone, in slot order. Each slot gets the given
/// number of nodes including its owner, or all nodes if there are fewer.
///
/// # Panics
/// If no node may be assigned slots, since each slot needs an owner.
pub fn assign_initial(
    nodes: &[SlotTableNode],
    count: SlotCount,
    replicas: usize,
) -> Vec<TargetAssignment> {
    let candidates = candidates(nodes, &NodeZones::default());
    assert!(!candidates.is_empty(), "slot assignment needs at least one data node");
    let unassigned = vec![CurrentAssignment::default(); usize::from(count.get())];
    compute_targets(&candidates, &unassigned, replicas)
}

/// Computes the target assignment for this table, in slot order. If no node may be assigned slots,
/// it returns the current assignment.
pub fn assign(table: &SlotTable, zones: &NodeZones, replicas: usize) -> Vec<TargetAssignment> {
    let candidates = candidates(table.nodes(), zones);
    if candidates.is_empty() {
        return table.rows().map(|(_, row)| TargetAssignment::from_row(row)).collect();
    }
    let index = |id: NodeId| candidates.binary_search_by_key(&id, |node| node.id).ok();
    let current = table.rows().map(|(_, row)| CurrentAssignment {
        owner: index(row.owner),
        replicas: row.holders().skip(1).filter_map(index).collect(),
    });
    compute_targets(&candidates, &current.collect::<Vec<_>>(), replicas)
}

impl TargetAssignment {
    /// Returns whether a node may stay the first replica: it is a target replica, and outside the
    /// owner's zone if any of them is.
    pub fn accepts_as_first(&self, node: NodeId, zones: &NodeZones) -> bool {
        self.replicas.contains(&node)
            && (zones.are_apart(self.owner, node) || !self.spans_zones(zones))
    }

    /// Returns whether the target has copies in several zones.
    pub fn spans_zones(&self, zones: &NodeZones) -> bool {
        let first = self.replicas.first();
        first.is_some_and(|&first| zones.are_apart(self.owner, first))
    }

    fn from_row(row: &SlotRow) -> Self {
        Self { owner: row.owner, replicas: row.holders().skip(1).collect() }
    }
}

/// Returns the nodes that may be assigned slots, sorted by id.
fn candidates(nodes: &[SlotTableNode], zones: &NodeZones) -> Vec<Candidate> {
    let is_eligible = |node: &&SlotTableNode| node.roles.data && node.state != NodeState::Leaving;
    let candidates = nodes.iter().filter(is_eligible).map(|node| Candidate {
        id: node.id,
        // A node reports its own weight, and the ring grows with it.
        weight: node.weight.clamp(1, limits::CORES_MAX as u16),
        zone: zones.of(node.id),
    });
    let mut candidates: Vec<_> = candidates.collect();
    candidates.sort_unstable_by_key(|node| node.id);
    candidates
}

fn compute_targets(
    nodes: &[Candidate],
    current: &[CurrentAssignment],
    replicas: usize,
) -> Vec<TargetAssignment> {
    let ring = HashRing::new(nodes);

    let owned = current.iter().map(|slot| Vec::from_iter(slot.owner));
    let mut owners = SlotPlacement::new(nodes, &ring, owned.collect(), Vec::new());
    // Prefer a replica as the new owner, since it needs no data transfer.
    owners.assign(1, |slot| &current[slot.index()].replicas);
    let owners: Vec<usize> = owners.assigned.iter().map(|assigned| assigned[0]).collect();

    let replicated = current.iter().zip(&owners).map(|(slot, owner)| {
        // An owner that hands over stays on as a replica.
        let holders = slot.owner.into_iter().chain(slot.replicas.iter().copied());
        holders.filter(|holder| holder != owner).collect()
    });
    let mut replicated = SlotPlacement::new(nodes, &ring, replicated.collect(), owners.clone());
    replicated.assign(replicas.clamp(1, nodes.len()) - 1, |_| &[]);

    for (&owner, replicas) in owners.iter().zip(&mut replicated.assigned) {
        let is_apart = |&replica: &usize| nodes[replica].zone != nodes[owner].zone;
        if let Some(first) = replicas.iter().position(is_apart) {
            replicas[..=first].rotate_right(1);
        }
    }

    let id = |index: &usize| nodes[*index].id;
    let targets = owners.iter().zip(&replicated.assigned).map(|(owner, replicas)| {
        TargetAssignment { owner: id(owner), replicas: replicas.iter().map(id).collect() }
    });
    targets.collect()
}
