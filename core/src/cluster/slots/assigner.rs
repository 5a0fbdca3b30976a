//! Which node should have which slot: a pure function of the nodes, who has what so far, and the number of copies.
//!
//! Each node has its part of the slots by its weight, to within one slot. Where a slot goes is a matter of the ring; that it stays where it is
//! comes first, so a node that joins moves its own part and nothing else, and so does one that leaves. What is wanted is carried out elsewhere,
//! a few slots at a time.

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

/// Who should have one slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Who should own it.
    pub owner: NodeId,
    /// Who should have copies: the first of them as first replica.
    pub copies: Vec<NodeId>,
}

/// A node that may have slots.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    id: NodeId,
    weight: u16,
}

/// Who has one slot so far, as places among the candidates.
#[derive(Clone, Debug, Default)]
struct Present {
    owner: Option<usize>,
    /// In the order of their ranks.
    copies: Vec<usize>,
}

/// Who should have each slot, in their order, where nobody has any. So many nodes have a slot, its owner among them; all, if those are fewer.
///
/// # Panics
/// If no node may have slots: somebody must own each.
pub fn found(nodes: &[Node], count: SlotCount, copies: usize) -> Vec<Wanted> {
    let candidates = candidates(nodes);
    assert!(!candidates.is_empty(), "slots need a node that keeps data");
    let nobody = vec![Present::default(); usize::from(count.get())];
    wanted(&candidates, &nobody, copies)
}

/// Who should have each slot, in their order, if this table says which nodes are up and who has it so far. If none of them may have slots,
/// all stays.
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

/// Those that may have slots, in the order of their ids.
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
    // A copy becomes the owner without anything being copied.
    owners.settle(1, |slot| &present[slot.index()].copies);
    let owners: Vec<usize> = owners.held.iter().map(|held| held[0]).collect();

    let copied = present.iter().zip(&owners).map(|(slot, owner)| {
        // An owner that hands over goes on as a copy.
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
