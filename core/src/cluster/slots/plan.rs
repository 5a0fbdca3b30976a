//! Plans the next changes that move the slot table toward the target assignment, a few slots at a
//! time.
//!
//! ```text
//! none ─ Learn ─► learner ─ InSync ─► first replica ─ Move ─► owner ─ Complete ─► next
//!   └─── Follow ─► further replica                    surplus replicas are released last
//! ```
//! `InSync` and `Complete` are owners' reports; the other changes are planned here. A plan depends
//! only on the latest table, so a new leader continues where the previous one stopped.

use std::collections::BTreeMap;

use super::Slot;
use super::assigner::{self, Wanted};
use super::change::Change;
use super::table::{NodeState, Row, Table};
use crate::limits;
use crate::model::names::NodeId;

/// Which missing replicas to rebuild.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refill {
    /// All missing replicas.
    All,
    /// Only those of slots with a single holder. A missing node may soon return with its data.
    Last,
    /// Only those of slots with a single holder, and nothing else changes: operators have paused
    /// rebalancing.
    LastOnly,
}

/// The transfers in progress and the planned changes, by node.
#[derive(Debug, Default)]
struct Batches {
    under_way: BTreeMap<NodeId, usize>,
    moving: BTreeMap<NodeId, usize>,
    learn: BTreeMap<NodeId, Vec<Slot>>,
    follow: BTreeMap<NodeId, Vec<Slot>>,
    release: BTreeMap<NodeId, Vec<Slot>>,
    hand_over: Vec<Slot>,
}

/// Returns the next changes toward the assigner's target for this replica count. Returns none if
/// the target is reached or the transfer limits are.
pub fn next(table: &Table, copies: usize, refill: Refill) -> Vec<Change> {
    let mut batches = Batches::default();
    for (_, row) in table.rows() {
        for node in under_way(row) {
            *batches.under_way.entry(node).or_default() += 1;
        }
        if row.from.is_some() {
            *batches.moving.entry(row.owner).or_default() += 1;
        }
    }
    for ((slot, row), wanted) in table.rows().zip(assigner::assign(table, copies)) {
        batches.plan(slot, row, &wanted, refill);
    }
    let mut changes = begun(table);
    changes.extend(batches.changes());
    changes
}

/// Returns the change that forgets the previous replicas of settled slots.
pub fn settled(table: &Table) -> Option<Change> {
    let rows = table.rows();
    let kept = rows.filter(|(_, row)| row.is_settled() && !row.keepers.is_empty());
    let slots: Vec<_> = kept.map(|(slot, _)| slot).collect();
    (!slots.is_empty()).then_some(Change::Settled(slots))
}

/// Returns the nodes to which this slot is being transferred.
fn under_way(row: &Row) -> impl Iterator<Item = NodeId> {
    let learner = row.learner().map(|learner| learner.node);
    let successor = row.from.map(|_| row.owner);
    learner.into_iter().chain(successor)
}

/// Returns the changes that activate joining nodes that have their first slots.
fn begun(table: &Table) -> Vec<Change> {
    let joining = table.nodes().iter();
    let joining = joining.filter(|node| node.roles.data && node.state == NodeState::Join);
    let has_slots = |node: NodeId| {
        let mut rows = table.rows();
        rows.any(|(_, row)| row.owner == node || row.is_copied_by(node))
    };
    let begun = joining.filter(|node| has_slots(node.id));
    begun
        .map(|node| Change::State {
            node: node.id,
            state: NodeState::Working,
        })
        .collect()
}

impl Batches {
    fn plan(&mut self, slot: Slot, row: &Row, wanted: &Wanted, refill: Refill) {
        let holders = row.holders().count();
        if refill == Refill::LastOnly && holders > 1 {
            return;
        }
        let is_full = holders > wanted.copies.len();
        // Replacing an existing replica is not a refill.
        let may_copy = refill == Refill::All || is_full || holders == 1;
        if row.owner != wanted.owner {
            if may_copy || row.is_copied_by(wanted.owner) {
                self.move_to(wanted.owner, slot, row);
            }
            return;
        }
        let missing = wanted.copies.iter().copied();
        let mut missing = missing.filter(|node| !row.is_copied_by(*node)).peekable();
        let is_led = row.first_replica.is_some() || row.learner().is_some();
        if missing.peek().is_none() {
            self.settle(slot, row, wanted);
        } else if may_copy && is_led {
            for node in missing {
                let begun = self.follow.entry(node).or_default();
                if begun.len() < limits::SLOTS_UNDER_WAY_MAX {
                    begun.push(slot);
                }
            }
        } else if may_copy {
            self.bring_level(wanted.copies[0], slot);
        }
    }

    /// Handles a slot that has all its target replicas. It may have surplus ones, or the wrong
    /// first replica.
    fn settle(&mut self, slot: Slot, row: &Row, wanted: &Wanted) {
        if !row.is_complete || row.learner().is_some() {
            return;
        }
        let is_first_wanted = row
            .first_replica
            .is_some_and(|it| wanted.copies.contains(&it));
        match wanted.copies.first() {
            Some(&first) if !is_first_wanted => self.bring_level(first, slot),
            _ => self.release_all_but(&wanted.copies, slot, row),
        }
    }

    /// Moves a slot toward its target owner, which must become the first replica before it can take
    /// over.
    fn move_to(&mut self, target: NodeId, slot: Slot, row: &Row) {
        if !row.is_complete {
            return;
        }
        if row.first_replica == Some(target) {
            let moving = self.moving.entry(target).or_default();
            if *moving < limits::SLOTS_MOVING_MAX {
                *moving += 1;
                self.hand_over.push(slot);
            }
        } else if row.learner().is_none() {
            self.bring_level(target, slot);
        }
    }

    fn bring_level(&mut self, node: NodeId, slot: Slot) {
        if self.has_room(node) {
            self.learn.entry(node).or_default().push(slot);
        }
    }

    fn release_all_but(&mut self, wanted: &[NodeId], slot: Slot, row: &Row) {
        let copies = row.holders().skip(1);
        for node in copies.filter(|node| !wanted.contains(node)) {
            self.release.entry(node).or_default().push(slot);
        }
    }

    /// Reserves one more slot transfer to this node, if the limit allows.
    fn has_room(&mut self, node: NodeId) -> bool {
        let under_way = self.under_way.entry(node).or_default();
        let has_room = *under_way < limits::SLOTS_UNDER_WAY_MAX;
        *under_way += usize::from(has_room);
        has_room
    }

    fn changes(self) -> impl Iterator<Item = Change> {
        let Self {
            learn,
            follow,
            release,
            hand_over,
            ..
        } = self;
        let learn = learn.into_iter();
        let follow = follow.into_iter();
        let release = release.into_iter();
        learn
            .map(|(node, slots)| Change::Learn { node, slots })
            .chain(follow.map(|(node, slots)| Change::Follow { node, slots }))
            .chain(release.map(|(node, slots)| Change::Release { node, slots }))
            .chain((!hand_over.is_empty()).then_some(Change::Move(hand_over)))
    }
}

#[cfg(test)]
mod tests;
