//! Maintains the slot table: installs each new table on the cores, proposes the owners' progress
//! reports and, on the leader, plans the next changes.

use std::sync::Arc;
use std::time::Duration;

use super::Turn;
use super::board::HealthBoard;
use super::event::Action;
use super::founding::Founding;
use super::lifecycle::{Lifecycle, Phase};
use super::proposals::Purpose;
use super::report::Reporter;
use super::rollout::RolloutGate;
use super::rounds::{self, RoundCollector, RoundRequest};
use super::steady_clock::SteadyTime;
use crate::cluster::{ClusterCommand, ClusterState, TableRound};
use crate::limits;
use crate::planner::Planner;
use crate::reports::PendingReports;
use crate::{MetaCommand, drained};
use rollcall_cluster::slots::{NodeState, OwnerReport, TableChange, TableVersion};
use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::nacos::PersistentInstance;

#[derive(Debug)]
pub(super) struct SlotDriver {
    planner: Planner,
    reports: PendingReports,
    /// The leader that got the last reports for a round.
    reported_to: Option<NodeId>,
    pub(super) rounds: RoundCollector,
    /// The version of the last table that was processed.
    seen: TableVersion,
    seen_at: SteadyTime,
    /// That table has been the latest for so long that its handoffs should have ended.
    is_table_old: bool,
    founding: Founding,
    rollout: RolloutGate,
    /// The version of the last table that was sent to the cores.
    installed: Option<TableVersion>,
    /// Since when this node lets the last data node of a stopped cluster join first.
    yields_since: Option<SteadyTime>,
}

impl SlotDriver {
    pub(super) fn new(meta_nodes: usize) -> Self {
        Self {
            planner: Planner::default(),
            reports: PendingReports::default(),
            reported_to: None,
            rounds: RoundCollector::default(),
            seen: TableVersion::default(),
            seen_at: SteadyTime::default(),
            is_table_old: false,
            founding: Founding::new(meta_nodes),
            rollout: RolloutGate::default(),
            installed: None,
            yields_since: None,
        }
    }

    pub(super) fn awaits_first_replicas(&self) -> bool {
        self.founding.awaits_replicas()
    }

    pub(super) fn is_installed(&self) -> bool {
        self.installed.is_some()
    }

    /// Installs a pending table before a change of a persistent instance. Otherwise the previous owner
    /// of a slot could apply that change, and a successor that has only the table would undo it.
    pub(super) fn install_before(
        &mut self,
        command: &MetaCommand,
        state: &ClusterState,
        out: &mut Vec<Action>,
    ) {
        if command.value_id().is_some_and(|id| id.group() == PersistentInstance::STORAGE_GROUP)
            && let Some(table) = state.slots()
            && self.installed.is_some_and(|it| it < table.version())
        {
            self.installed = Some(table.version());
            out.push(Action::InstallTable(Arc::new(table.clone())));
        }
    }

    pub(super) fn is_table_old(&self) -> bool {
        self.is_table_old
    }

    pub(super) fn has_been_replicated(&self) -> bool {
        self.rollout.is_open()
    }

    pub(super) fn add_report(&mut self, report: OwnerReport) {
        self.reports.add(report);
    }

    /// Returns whether a plan has waited for this sign of life.
    pub(super) fn on_lease_renewed(&mut self, node: NodeId) -> bool {
        self.planner.on_lease_renewed(node)
    }

    /// Stops waiting for a lost node, because another has replaced it.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.planner.forget(node);
    }

    /// Does what the current table requires of every node.
    pub(super) fn update(
        &mut self,
        turn: &mut Turn<'_>,
        lifecycle: &Lifecycle,
        reporter: &Reporter,
    ) {
        let (phase, is_in_sync) = (lifecycle.phase(), lifecycle.is_in_sync());
        // Without a leader, this node may have won an election that others already know of.
        if turn.log.followed_leader().is_some() {
            self.rounds = RoundCollector::default();
            self.planner.step_down();
        }
        let Some(table) = turn.state().slots() else {
            return;
        };
        if table.version() > std::mem::replace(&mut self.seen, table.version()) {
            self.planner.on_table(turn.now, table);
            self.planner.set_zones(turn.state().zones());
            self.reports.on_table(table, turn.me.id);
            self.founding.on_table(table);
            self.seen_at = turn.time;
        }
        self.is_table_old = turn.time.since(self.seen_at) >= limits::HANDOFF_STALL_TIMEOUT;
        self.founding.update(turn, reporter, &mut self.rollout);
        // The cores' first table must list this incarnation.
        let is_due = match self.installed {
            Some(installed) => installed < table.version(),
            None => is_in_sync && turn.is_member(),
        };
        if is_due {
            self.installed = Some(table.version());
            turn.out.push(Action::InstallTable(Arc::new(table.clone())));
        }
        if phase >= Phase::Leaving {
            // After the departure of the last data node, its report would erase the record of who
            // has the slot's data.
            turn.proposals.cancel(Purpose::Report);
        } else if turn.proposals.is_idle(Purpose::Report) {
            self.send_reports(turn, reporter);
        }
        if must_announce_stop(turn.state(), turn.me.id, phase) {
            // The mark is not saved in the admin settings, so it ends with this incarnation.
            let change = TableChange::State { node: turn.me.id, state: NodeState::Leaving };
            propose(turn, Purpose::AnnounceStop, vec![change]);
        }
    }

    /// Sends the due reports to the leader for its next round, or else proposes them.
    fn send_reports(&mut self, turn: &mut Turn<'_>, reporter: &Reporter) {
        let leader = turn.log.leader_in(turn.log.leadership());
        let Some(leader) = leader.filter(|_| turn.state().uses_rounds() && reporter.has_summary())
        else {
            return propose(turn, Purpose::Report, self.reports.due(turn.now));
        };
        let is_same = self.reported_to.replace(leader) == Some(leader);
        let retry = if is_same { limits::ROUND_REPORT_RETRY } else { Duration::ZERO };
        for change in self.reports.due_with_retry(turn.now, retry) {
            let request = RoundRequest::Reports(self.seen, change);
            if leader == turn.me.id {
                self.rounds.add(turn.time, turn.state(), leader, request);
            } else {
                turn.out.push(Action::SendRoundRequest(leader, request));
            }
        }
    }

    /// Whether this node may join a cluster that has no data node, and so take all its slots. If the
    /// table names no previous replica of a slot, only the last owner is known to have its data.
    pub(super) fn may_join(&mut self, turn: &Turn<'_>) -> bool {
        let table = turn.state().slots().filter(|table| {
            turn.me.roles.data
                && turn.has_leader()
                && !table.nodes().iter().any(|node| node.roles.data)
                && table.rows().any(|(_, row)| row.owner != turn.me.id)
        });
        let Some(table) = table else {
            self.yields_since = None;
            return true;
        };
        let mut rows = table.rows();
        let timeout = if rows.any(|(_, row)| row.is_complete && row.previous_replicas.is_empty()) {
            limits::PREVIOUS_REPLICA_TIMEOUT
        } else {
            // The last entries of the log may still be on their way.
            limits::LEASE_RENEW_INTERVAL
        };
        turn.time.since(*self.yields_since.get_or_insert(turn.time)) >= timeout
    }

    /// Proposes the next changes. Only the leader does.
    pub(super) fn plan(&mut self, turn: &mut Turn<'_>, board: &HealthBoard) {
        self.rounds.advance(turn);
        let (state, is_idle) = (turn.state(), turn.proposals.is_idle(Purpose::Plan));
        let Some(table) = state.slots().filter(|_| is_idle && !self.founding.awaits_nodes()) else {
            return;
        };
        let settings = state.settings();
        let mut planned = drained::redrain_changes(settings, table);
        if self.rounds.awaits_reports(turn) {
            self.planner.postpone();
        } else if planned.is_empty() {
            let copies = turn.settings.effective_copies(settings);
            let is_paused = settings.is_rebalancing_paused();
            let has_data = |node| table.node(node).is_some_and(|it| it.roles.data);
            let is_stopping = drained::stopping_nodes(settings, table).any(has_data);
            self.planner.set_leader(turn.me.id);
            self.planner.set_has_stopping_node(is_stopping);
            let conditions = state.nodes().filter_map(|it| Some((it.id, board.of(it)?.condition?)));
            self.planner.set_conditions(conditions.collect());
            planned = self.planner.next(turn.now, table, copies, is_paused);
        }
        if !planned.is_empty() {
            self.rounds.on_planned(turn.time);
        }
        let round = TableRound { joins: Vec::new(), changes: planned };
        turn.proposals.start(Purpose::Plan, rounds::commands(state, round));
    }
}

/// Whether a stopping node should wait: the table does not show the stop yet, or the node has slots
/// that can move or that no other node has.
pub(super) fn is_handing_over(state: &ClusterState, me: NodeId, phase: Phase) -> bool {
    let can_move = !state.settings().is_rebalancing_paused();
    let has_slots = |table| drained::has_slots_to_hand_over(table, me);
    must_announce_stop(state, me, phase)
        || can_move && state.slots().is_some_and(has_slots)
        || has_only_copy(state, me)
}

/// Whether the node owns a slot of which no remaining node has a complete copy, although one could.
pub(super) fn has_only_copy(state: &ClusterState, me: NodeId) -> bool {
    let Some(table) = state.slots() else {
        return false;
    };
    let remains = |id: NodeId| {
        let node = table.node(id).filter(|_| id != me);
        node.is_some_and(|node| node.roles.data && node.state != NodeState::Leaving)
    };
    let mut owned = table.rows().filter(|(_, row)| row.owner == me);
    table.nodes().iter().any(|node| remains(node.id))
        && owned.any(|(_, row)| row.is_complete && !row.first_replica.is_some_and(remains))
}

fn must_announce_stop(state: &ClusterState, me: NodeId, phase: Phase) -> bool {
    let listed = state.slots().and_then(|table| table.node(me));
    phase == Phase::Stopping && listed.is_some_and(|listed| listed.state != NodeState::Leaving)
}

fn propose(turn: &mut Turn<'_>, purpose: Purpose, changes: Vec<TableChange>) {
    let commands = changes.into_iter().map(ClusterCommand::Slots);
    turn.proposals.start(purpose, commands);
}
