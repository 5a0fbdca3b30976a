//! Plans the next changes that move the slot table toward the target assignment, one batch of slots
//! at a time.
//!
//! ```text
//! none ─ Learn ─► learner ─ InSync ─► first replica ─ Move ─► owner ─ Complete ─► next
//!   └─── Follow ─► further replica                    surplus replicas are released last
//! ```
//! `InSync` and `Complete` are owners' reports; the other changes are planned here. A plan needs
//! only the latest table, so a new leader continues where the previous one stopped.

mod first_replicas;

use std::collections::{BTreeMap, BTreeSet};

use super::Slot;
use super::assigner::{self, NodeZones, TargetAssignment};
use super::batch::BatchLimits;
use super::change::TableChange;
use super::table::{NodeState, SlotRow, SlotTable};
use rollcall_protocol::model::names::NodeId;

pub use first_replicas::balance_first_replicas;

/// Which missing replicas to rebuild.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refill {
    /// All missing replicas.
    All,
    /// Only those of slots with a single holder, or with all holders in one of several zones. A
    /// missing node may soon return with its data.
    Last,
    /// The same, and the leaving nodes count as missing already. They are in an orderly stop, which
    /// is usually a restart, so only their roles move to the other holders.
    LastDuringStop,
    /// Only those of slots with a single holder, and nothing else changes: operators have paused
    /// rebalancing.
    LastOnly,
}

/// The transfers in progress and the planned changes, by node.
#[derive(Debug, Default)]
struct PlanBuilder {
    limits: BatchLimits,
    /// The nodes whose replicas do not count.
    stopping: Vec<NodeId>,
    transfers: BTreeMap<NodeId, usize>,
    handoffs: BTreeMap<NodeId, usize>,
    learn: BTreeMap<NodeId, Vec<Slot>>,
    follow: BTreeMap<NodeId, Vec<Slot>>,
    release: BTreeMap<NodeId, Vec<Slot>>,
    hand_over: Vec<Slot>,
}

/// Returns the next changes toward the assigner's target for this replica count. Returns none if
/// the target is reached or the transfer limits are.
pub fn next(
    table: &SlotTable,
    zones: &NodeZones,
    replicas: usize,
    refill: Refill,
) -> Vec<TableChange> {
    next_within(BatchLimits::default(), table, zones, replicas, refill)
}

/// Like [`next`], with limits for slots that may not be full.
pub fn next_within(
    limits: BatchLimits,
    table: &SlotTable,
    zones: &NodeZones,
    replicas: usize,
    refill: Refill,
) -> Vec<TableChange> {
    next_toward(&assigner::assign(table, zones, replicas), limits, table, zones, refill)
}

/// Like [`next_within`], for a target that was computed for the same nodes.
pub fn next_toward(
    targets: &[TargetAssignment],
    limits: BatchLimits,
    table: &SlotTable,
    zones: &NodeZones,
    refill: Refill,
) -> Vec<TableChange> {
    let mut builder = PlanBuilder { limits, ..PlanBuilder::default() };
    if refill == Refill::LastDuringStop {
        let nodes = table.nodes().iter();
        let leaving = nodes.filter(|node| node.state == NodeState::Leaving);
        builder.stopping = leaving.map(|node| node.id).collect();
    }
    for (_, row) in table.rows() {
        for node in transfer_targets(row) {
            *builder.transfers.entry(node).or_default() += 1;
        }
        if row.handoff_from.is_some() {
            *builder.handoffs.entry(row.owner).or_default() += 1;
        }
    }
    for ((slot, row), target) in table.rows().zip(targets) {
        builder.plan(slot, row, target, zones, refill);
    }
    let mut changes = activations(table);
    changes.extend(builder.changes());
    changes
}

/// Returns the change that forgets the previous replicas of settled slots.
pub fn settled(table: &SlotTable) -> Option<TableChange> {
    let rows = table.rows();
    let with_previous =
        rows.filter(|(_, row)| row.is_settled() && !row.previous_replicas.is_empty());
    let slots: Vec<_> = with_previous.map(|(slot, _)| slot).collect();
    (!slots.is_empty()).then_some(TableChange::Settled(slots))
}

/// Returns the nodes to which this slot is being transferred.
fn transfer_targets(row: &SlotRow) -> impl Iterator<Item = NodeId> {
    let learner = row.learner().map(|learner| learner.node);
    let successor = row.handoff_from.map(|_| row.owner);
    learner.into_iter().chain(successor)
}

/// Returns the changes that activate joining nodes that have their first slots.
fn activations(table: &SlotTable) -> Vec<TableChange> {
    let joining = table.nodes().iter();
    let joining = joining.filter(|node| node.roles.data && node.state == NodeState::Join);
    let mut waiting: BTreeSet<_> = joining.map(|node| node.id).collect();
    let holders = table.rows().flat_map(|(_, row)| row.holders());
    let started = BTreeSet::from_iter(holders.filter(|node| waiting.remove(node)));
    started.into_iter().map(|node| TableChange::State { node, state: NodeState::Working }).collect()
}

impl PlanBuilder {
    fn plan(
        &mut self,
        slot: Slot,
        row: &SlotRow,
        target: &TargetAssignment,
        zones: &NodeZones,
        refill: Refill,
    ) {
        let staying = || row.holders().filter(|it| !self.stopping.contains(it));
        let holders = staying().count();
        let has_first_or_learner = row.first_replica.is_some() || row.learner().is_some();
        // The loss of a node can overtake a plan, and leave only followers. Promoting one is no refill.
        if refill != Refill::All
            && !has_first_or_learner
            && let Some(follower) = staying().find(|it| *it != row.owner)
        {
            return self.add_learner(follower, slot);
        }
        if refill == Refill::LastOnly && holders > 1 {
            return;
        }
        let is_full = holders > target.replicas.len();
        let is_in_one_zone = || {
            let first = staying().next();
            first.is_none_or(|first| staying().all(|it| !zones.are_apart(first, it)))
        };
        let is_at_risk = || holders <= 1 || target.spans_zones(zones) && is_in_one_zone();
        // Replacing an existing replica is not a refill.
        let may_replicate = refill == Refill::All || is_full || is_at_risk();
        if row.owner != target.owner {
            if may_replicate || row.has_replica_on(target.owner) {
                self.move_to(target.owner, slot, row);
            } else if self.stopping.contains(&row.owner) {
                let successor = staying().next();
                self.move_to(successor.unwrap_or(target.owner), slot, row);
            }
            return;
        }
        let missing = target.replicas.iter().copied();
        let mut missing = missing.filter(|node| !row.has_replica_on(*node)).peekable();
        if missing.peek().is_none() {
            self.settle(slot, row, target, zones);
        } else if !may_replicate && row.is_complete && row.learner().is_none() {
            if let Some(node) = self.better_first_replica(row, zones) {
                self.add_learner(node, slot);
            }
        } else if may_replicate && has_first_or_learner {
            for node in missing {
                let started = self.follow.entry(node).or_default();
                if started.len() < self.limits.transfers {
                    started.push(slot);
                }
            }
        } else if may_replicate {
            self.add_learner(target.replicas[0], slot);
        }
    }

    /// While a replica is missing, a follower can still replace a first replica that stops or is in
    /// the owner's zone.
    fn better_first_replica(&self, row: &SlotRow, zones: &NodeZones) -> Option<NodeId> {
        let first = row.first_replica?;
        let is_apart = |node: &NodeId| zones.are_apart(row.owner, *node);
        let followers = || row.followers.iter().map(|follower| follower.node);
        let staying = || followers().filter(|node| !self.stopping.contains(node));
        if self.stopping.contains(&first) {
            return staying().find(is_apart).or_else(|| staying().next());
        }
        staying().find(is_apart).filter(|_| !is_apart(&first))
    }

    /// Handles a slot that has all its target replicas. It may have surplus ones, or the wrong
    /// first replica.
    fn settle(&mut self, slot: Slot, row: &SlotRow, target: &TargetAssignment, zones: &NodeZones) {
        if !row.is_complete || row.learner().is_some() {
            return;
        }
        let is_first_in_target =
            row.first_replica.is_some_and(|it| target.accepts_as_first(it, zones));
        match target.replicas.first() {
            Some(&first) if !is_first_in_target => self.add_learner(first, slot),
            _ => self.release_all_but(&target.replicas, slot, row),
        }
    }

    /// Moves a slot toward its target owner, which must become the first replica before it can take
    /// over.
    fn move_to(&mut self, target: NodeId, slot: Slot, row: &SlotRow) {
        if !row.is_complete {
            return;
        }
        if row.first_replica == Some(target) {
            let moving = self.handoffs.entry(target).or_default();
            if *moving < self.limits.handoffs {
                *moving += 1;
                self.hand_over.push(slot);
            }
        } else if row.learner().is_none() {
            self.add_learner(target, slot);
        }
    }

    fn add_learner(&mut self, node: NodeId, slot: Slot) {
        if self.reserve_transfer(node) {
            self.learn.entry(node).or_default().push(slot);
        }
    }

    fn release_all_but(&mut self, target: &[NodeId], slot: Slot, row: &SlotRow) {
        let replicas = row.holders().skip(1);
        for node in replicas.filter(|node| !target.contains(node)) {
            self.release.entry(node).or_default().push(slot);
        }
    }

    /// Reserves one more slot transfer to this node, if the limit allows.
    fn reserve_transfer(&mut self, node: NodeId) -> bool {
        let transfers = self.transfers.entry(node).or_default();
        let has_room = *transfers < self.limits.transfers;
        *transfers += usize::from(has_room);
        has_room
    }

    fn changes(self) -> impl Iterator<Item = TableChange> {
        let Self { learn, follow, release, hand_over, .. } = self;
        let learn = learn.into_iter();
        let follow = follow.into_iter();
        let release = release.into_iter();
        learn
            .map(|(node, slots)| TableChange::Learn { node, slots })
            .chain(follow.map(|(node, slots)| TableChange::Follow { node, slots }))
            .chain(release.map(|(node, slots)| TableChange::Release { node, slots }))
            .chain((!hand_over.is_empty()).then_some(TableChange::Move(hand_over)))
    }
}

#[cfg(test)]
mod tests;
