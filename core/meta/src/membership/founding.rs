//! The start of a new cluster, whose first data node has the only copy of every slot.
//!
//! The leader waits for the founding nodes before it plans, so that each slot goes straight to its
//! final nodes. No node is ready until then, so a cluster that is ready survives the loss of one.

use super::Turn;
use super::report::Reporter;
use super::rollout::RolloutGate;
use super::steady_clock::{SteadyTime, Streak};
use crate::limits;
use rollcall_cluster::slots::{Epoch, SlotRow, SlotTable, StoredAmount};

#[derive(Debug)]
pub(super) struct Founding {
    /// The number of configured meta nodes.
    meta_nodes: usize,
    /// The latest table has a slot that has never had a replica in sync.
    is_table_new: bool,
    /// In the latest table, every slot has a replica that can take it over.
    has_first_replicas: bool,
    with_new_table: Streak,
    awaits_nodes: bool,
    /// The most members that there have been, or the number of meta nodes if that is higher.
    members_max: usize,
    /// When that number last rose, or a further node waited to join.
    grown_at: Option<SteadyTime>,
    /// How long this node has been a member that waits for the first replicas.
    waiting: Streak,
    is_waiting: bool,
    is_over: bool,
}

impl Founding {
    pub(super) fn new(meta_nodes: usize) -> Self {
        Self {
            meta_nodes,
            is_table_new: false,
            has_first_replicas: false,
            with_new_table: Streak::default(),
            awaits_nodes: false,
            members_max: meta_nodes,
            grown_at: None,
            waiting: Streak::default(),
            is_waiting: false,
            is_over: false,
        }
    }

    /// Whether founding nodes are about to join.
    pub(super) fn awaits_nodes(&self) -> bool {
        self.awaits_nodes
    }

    /// Whether this node is unready because the slots have not reached their nodes yet.
    pub(super) fn awaits_replicas(&self) -> bool {
        self.is_waiting
    }

    pub(super) fn on_table(&mut self, table: &SlotTable) {
        self.is_table_new = !self.is_over && table.rows().any(|(_, row)| is_new(row));
        self.has_first_replicas =
            !self.is_over && table.rows().all(|(_, row)| row.first_replica.is_some());
    }

    /// Advances the founding, and the rollout gate once the founding nodes are known.
    pub(super) fn update(
        &mut self,
        turn: &Turn<'_>,
        reporter: &Reporter,
        rollout: &mut RolloutGate,
    ) {
        let copies = turn.settings.effective_copies(turn.state().settings());
        let is_new = self.is_table_new && copies > 1 && !self.is_over;
        self.with_new_table.update(turn.time, is_new);
        let is_late = self.with_new_table.has_lasted(turn.time, limits::FOUNDING_JOINS_TIMEOUT);
        self.awaits_nodes = is_new && !is_late && self.lacks_nodes(turn, reporter);
        self.is_waiting |= is_new && turn.is_member();
        self.awaits_nodes |= self.is_waiting && self.is_growing(turn, reporter);
        if !self.awaits_nodes && (turn.is_tick || self.is_waiting) {
            rollout.update(turn);
        }
        self.waiting.update(turn.time, self.is_waiting);
        if self.is_waiting && (rollout.is_open() || self.cannot_wait(turn, reporter)) {
            self.is_waiting = false;
        }
        self.is_over |= turn.is_member() && !self.is_waiting;
    }

    fn lacks_nodes(&self, turn: &Turn<'_>, reporter: &Reporter) -> bool {
        turn.state().nodes().filter(|node| node.roles.meta).count() < self.meta_nodes
            || reporter.joining_nodes(turn.state()) > 0
    }

    /// No setting lists the nodes without the meta role. If one has just arrived, others may follow.
    fn is_growing(&mut self, turn: &Turn<'_>, reporter: &Reporter) -> bool {
        let members = turn.state().nodes().count();
        if members + reporter.joining_nodes(turn.state()) > self.members_max {
            self.members_max = self.members_max.max(members);
            self.grown_at = Some(turn.time);
        }
        self.grown_at.is_some_and(|at| turn.time.since(at) < limits::FOUNDING_JOIN_GAP_MAX)
            && !self.waiting.has_lasted(turn.time, limits::FOUNDING_COPY_TIMEOUT)
    }

    /// While rebalancing is paused, a slot gets only one replica. Copying data can take minutes, and a
    /// node without the data role does not know whether there is any. The further replicas of a lost node
    /// are not rebuilt for minutes.
    fn cannot_wait(&self, turn: &Turn<'_>, reporter: &Reporter) -> bool {
        let may_copy_data = !turn.me.roles.data || reporter.stored() != StoredAmount::default();
        let is_late = self.waiting.has_lasted(turn.time, limits::FOUNDING_COPY_TIMEOUT);
        turn.state().settings().is_rebalancing_paused() && !self.is_table_new
            || is_late && (may_copy_data || self.has_first_replicas)
    }
}

/// Whether a slot has never had a replica in sync.
pub(super) fn is_new(row: &SlotRow) -> bool {
    row.epoch == Epoch::FIRST && row.first_replica.is_none() && row.previous_replicas.is_empty()
}
