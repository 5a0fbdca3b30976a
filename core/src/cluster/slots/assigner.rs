//! Computes the target assignment of slots from the nodes, the current assignment and the replica
//! count.
//!
//! Each node gets its share by weight, to within one slot. A slot stays where it is if possible,
//! and otherwise the hash ring places it. A node that joins or leaves therefore moves only its own
//! share. The planner applies the target a few slots at a time.

use super::{Node, NodeState, Row, SlotCount, Table};
use crate::limits;
use crate::model::names::NodeId;

mod quotas;
mod ring;
mod seats;
#[cfg(test)]
mod tests;

use ring::Ring;
use seats::Seats;

/// The target assignment of one slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The target owner.
    pub owner: NodeId,
    /// The target replicas, starting with the first replica.
    pub copies: Vec<NodeId>,
}

/// A node that may be assigned slots.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    id: NodeId,
    weight: u16,
}

/// The current assignment of one slot, as indexes into the candidates.
#[derive(Clone, Debug, Default)]
struct Present {
    owner: Option<usize>,
    /// The replicas in rank order.
    copies: Vec<usize>,
}

/// Computes the assignment of a new cluster, in slot order. Each slot gets the given number of
/// nodes including its owner, or all nodes if there are fewer.
///
/// # Panics
/// If no node may be assigned slots, since each slot needs an owner.
pub fn found(nodes: &[Node], count: SlotCount, copies: usize) -> Vec<Wanted> {
    let candidates = candidates(nodes);
    assert!(!candidates.is_empty(), "slots need a node that keeps data");
    let nobody = vec![Present::default(); usize::from(count.get())];
    wanted(&candidates, &nobody, copies)
}

/// Computes the target assignment for this table, in slot order. If no node may be assigned slots,
/// it returns the current assignment.
pub fn assign(table: &Table, copies: usize) -> Vec<Wanted> {
    let candidates = candidates(table.nodes());
    if candidates.is_empty() {
        return table.rows().map(|(_, row)| Wanted::as_is(row)).collect();
    }
    let place = |id: NodeId| candidates.binary_search_by_key(&id, |node| node.id).ok();
    let present = table.rows().map(|(_, row)| Present {
        owner: place(row.owner),
        copies: row.holders().skip(1).filter_map(place).collect(),
    });
    wanted(&candidates, &present.collect::<Vec<_>>(), copies)
}

impl Wanted {
    fn as_is(row: &Row) -> Self {
        Self {
            owner: row.owner,
            copies: row.holders().skip(1).collect(),
        }
    }
}

/// Returns the nodes that may be assigned slots, sorted by id.
fn candidates(nodes: &[Node]) -> Vec<Candidate> {
    let may_have = |node: &&Node| node.roles.data && node.state != NodeState::Leaving;
    let candidates = nodes.iter().filter(may_have).map(|node| Candidate {
        id: node.id,
        // A node reports its own weight, and the ring grows with it.
        weight: node.weight.clamp(1, limits::CORES_MAX as u16),
    });
    let mut candidates: Vec<_> = candidates.collect();
    candidates.sort_unstable_by_key(|node| node.id);
    candidates
}

fn wanted(nodes: &[Candidate], present: &[Present], copies: usize) -> Vec<Wanted> {
    let ring = Ring::new(nodes);

    let owned = present.iter().map(|slot| Vec::from_iter(slot.owner));
    let mut owners = Seats::new(nodes, &ring, owned.collect(), Vec::new());
    // Prefer a replica as the new owner, since it needs no data transfer.
    owners.settle(1, |slot| &present[slot.index()].copies);
    let owners: Vec<usize> = owners.held.iter().map(|held| held[0]).collect();

    let copied = present.iter().zip(&owners).map(|(slot, owner)| {
        // An owner that hands over stays on as a replica.
        let holders = slot.owner.into_iter().chain(slot.copies.iter().copied());
        holders.filter(|holder| holder != owner).collect()
    });
    let mut copied = Seats::new(nodes, &ring, copied.collect(), owners.clone());
    copied.settle(copies.clamp(1, nodes.len()) - 1, |_| &[]);

    let id = |place: &usize| nodes[*place].id;
    let wanted = owners
        .iter()
        .zip(&copied.held)
        .map(|(owner, copies)| Wanted {
            owner: id(owner),
            copies: copies.iter().map(id).collect(),
        });
    wanted.collect()
}
