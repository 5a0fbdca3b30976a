//! The way from a table to the one that is wanted, a few slots at a time: what whoever leads meta proposes next.
//!
//! ```text
//! nobody ─ Learn ─► learner ─ Level ─► first replica ─ Move ─► owner ─ Complete ─► next
//!    └──── Follow ─► further replica                     what is one copy too many is released last
//! ```
//! `Level` and `Complete` are reports of owners; the rest is planned here. A plan is made from the newest table alone, so it is the same whoever
//! leads, and goes on from wherever the last leader was.

use std::collections::BTreeMap;

use super::Slot;
use super::assigner::{self, Wanted};
use super::change::Change;
use super::table::{NodeState, Row, Table};
use crate::limits;
use crate::model::names::NodeId;

/// Whether missing copies are made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refill {
    /// Every one.
    All,
    /// Those of slots that nobody else has: who is missing may be back soon, with all that it had.
    Last,
    /// The same, and nothing else is changed: operators want everything to stay where it is.
    LastOnly,
}

/// What is under way and may begin, node by node.
#[derive(Debug, Default)]
struct Batches {
    under_way: BTreeMap<NodeId, usize>,
    moving: BTreeMap<NodeId, usize>,
    learn: BTreeMap<NodeId, Vec<Slot>>,
    follow: BTreeMap<NodeId, Vec<Slot>>,
    release: BTreeMap<NodeId, Vec<Slot>>,
    hand_over: Vec<Slot>,
}

/// What to change next so that each slot comes to have so many nodes, as the assigner wants it. Nothing while that is so, or all that may be
/// under way is.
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

/// The slots of which nobody need keep what it once had.
pub fn settled(table: &Table) -> Option<Change> {
    let rows = table.rows();
    let kept = rows.filter(|(_, row)| row.is_settled() && !row.keepers.is_empty());
    let slots: Vec<_> = kept.map(|(slot, _)| slot).collect();
    (!slots.is_empty()).then_some(Change::Settled(slots))
}

/// Who is being made something for this slot.
fn under_way(row: &Row) -> impl Iterator<Item = NodeId> {
    let learner = row.learner().map(|learner| learner.node);
    let successor = row.from.map(|_| row.owner);
    learner.into_iter().chain(successor)
}

/// Nodes that have their first slots take part from here on.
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
        // One that takes another's place is no refill.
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

    /// All copies are there; some may be too many, and another may be first.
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

    /// Only a first replica can take a slot over.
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

    /// Takes a place for one more slot under way to this node.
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
