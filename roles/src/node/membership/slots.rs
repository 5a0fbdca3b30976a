//! Maintains the slot table: sends each new table to the cores, proposes the owners' progress
//! reports and, on the leader, plans the next changes.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_core::cluster::slots::{NodeState, TableChange, TableVersion};
use rollcall_core::data::OwnerReport;
use rollcall_core::limits;
use rollcall_core::meta::cluster::ClusterCommand;
use rollcall_core::meta::consensus::NotCommitted;
use rollcall_core::meta::drained;
use rollcall_core::meta::planner::Planner;
use rollcall_core::meta::reports::PendingReports;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;

use super::member::ClusterMember;
use crate::admin::{ProposalError, SlotFacts};
use crate::runtime::messages::{ClusterTopology, ToCore};

/// This node's state of slot management.
pub(super) struct SlotManager {
    /// The configured number of replicas of each slot. An admin setting overrides it.
    replicas: usize,
    planner: RefCell<Planner>,
    reports: RefCell<PendingReports>,
    /// The version of the last table that was processed.
    seen: Cell<TableVersion>,
    /// The version of the last table that was sent to the cores.
    sent_to_cores: Cell<TableVersion>,
    is_planning: Cell<bool>,
    is_reporting: Cell<bool>,
    is_announcing_stop: Cell<bool>,
    /// The cached slot statistics, with the version of their table.
    pub(super) cached_stats: RefCell<(TableVersion, SlotFacts)>,
}

impl SlotManager {
    pub(super) fn new(replicas: usize) -> Self {
        Self {
            replicas,
            planner: RefCell::default(),
            reports: RefCell::default(),
            seen: Cell::default(),
            sent_to_cores: Cell::default(),
            is_planning: Cell::default(),
            is_reporting: Cell::default(),
            is_announcing_stop: Cell::default(),
            cached_stats: RefCell::default(),
        }
    }
}

impl ClusterMember {
    /// Whether the cores have a slot table.
    pub(super) fn has_slot_table(&self) -> bool {
        self.slots.sent_to_cores.get() > TableVersion::default()
    }

    /// The target number of replicas of each slot.
    pub(super) fn replicas(&self) -> usize {
        let overridden = self.state().settings().replicas();
        overridden.map_or(self.slots.replicas, usize::from)
    }

    /// Commits a change of the slot table that an operator requested.
    pub(crate) async fn change_slots(
        self: Rc<Self>,
        change: TableChange,
    ) -> Result<(), ProposalError> {
        let result = self.propose(ClusterCommand::Slots(change)).await;
        let outcome = result.outcome.map_err(ProposalError::NotCommitted)?;
        let unknown = |_| ProposalError::NotCommitted(NotCommitted::Unknown);
        outcome.map(drop).map_err(unknown)
    }

    /// Queues and proposes the progress reports of this node's slot owners.
    pub(crate) fn on_owner_reports(self: &Rc<Self>, all: Vec<OwnerReport>) {
        let mut reports = self.slots.reports.borrow_mut();
        all.into_iter().for_each(|report| reports.add(report));
        drop(reports);
        self.propose_reports();
    }

    /// Does whatever the current slot table requires.
    pub(super) fn reconcile_slots(self: &Rc<Self>) {
        self.track_slot_table();
        self.send_table_to_cores();
        self.propose_reports();
        self.announce_stop();
        if self.is_leader() {
            self.plan();
        }
    }

    /// Whether a stopping node should wait: the table does not show the stop yet, or the node has
    /// slots that can move.
    pub(crate) fn is_handing_over(&self) -> bool {
        let (state, me) = (self.state(), self.me().id);
        let can_move = !state.settings().is_rebalancing_paused();
        let has_slots = |table| drained::has_slots_to_hand_over(table, me);
        self.must_announce_stop() || can_move && state.slots().is_some_and(has_slots)
    }

    fn must_announce_stop(&self) -> bool {
        if !self.is_stopping.get() || self.is_leaving.get() {
            return false;
        }
        let (state, me) = (self.state(), self.me().id);
        let listed = state.slots().and_then(|table| table.node(me));
        listed.is_some_and(|listed| listed.state != NodeState::Leaving)
    }

    /// Marks a stopping node as leaving, so that the leader moves its slots. The mark is not saved
    /// in the admin settings, so it ends with this incarnation.
    fn announce_stop(self: &Rc<Self>) {
        if !self.must_announce_stop() || self.slots.is_announcing_stop.replace(true) {
            return;
        }
        let change = TableChange::State {
            node: self.me().id,
            state: NodeState::Leaving,
        };
        let member = Rc::clone(self);
        rt::spawn(async move {
            member.propose(ClusterCommand::Slots(change)).await;
            // After a failure, the next `reconcile` retries.
            rt::sleep(limits::TABLE_INTERVAL_MIN).await;
            member.slots.is_announcing_stop.set(false);
        });
    }

    fn track_slot_table(&self) {
        let (state, me) = (self.state(), self.me().id);
        let Some(table) = state.slots() else {
            return;
        };
        if table.version() > self.slots.seen.replace(table.version()) {
            // Operators may have added meta nodes that are not in this node's configuration.
            let metas = state.nodes().filter(|node| node.roles.meta);
            let unknown = metas.filter(|node| node.id != me && !self.links.is_up(node.id));
            unknown.for_each(|node| self.links.maintain(&node.advertised.links));
            let (mut planner, mut reports) = (
                self.slots.planner.borrow_mut(),
                self.slots.reports.borrow_mut(),
            );
            planner.on_table(Clock::monotonic(), table);
            reports.on_table(table, me);
        }
    }

    /// Sends a new table to the cores. The first is held back until this incarnation is a member
    /// and in sync.
    fn send_table_to_cores(&self) {
        let Some(cores) = self.node.cores.upgrade() else {
            return;
        };
        let (state, me) = (self.state(), self.me());
        let Some(table) = state.slots() else {
            return;
        };
        let sent = self.slots.sent_to_cores.get();
        let is_first = sent == TableVersion::default();
        if table.version() <= sent || is_first && !(self.is_in_sync() && self.is_listed()) {
            return;
        }
        self.slots.sent_to_cores.set(table.version());
        let others = state.nodes().filter(|node| node.id != me.id);
        let others = others.filter(|node| node.roles.session || node.roles.data);
        let labels = state.nodes().map(|node| {
            (
                node.id,
                format!("{} ({})", node.name, node.advertised.links),
            )
        });
        let topology = Arc::new(ClusterTopology {
            table: Arc::new(table.clone()),
            peers: others
                .map(|node| (node.id, node.advertised.links.clone(), node.incarnation))
                .collect(),
            stopping: drained::stopping_nodes(state.settings(), table).collect(),
            incarnation: me.incarnation,
            labels: Arc::new(labels.collect()),
        });
        cores.broadcast(|| ToCore::Topology(Arc::clone(&topology)));
        drop((state, me));
        self.wake();
    }

    fn propose_reports(self: &Rc<Self>) {
        if self.slots.is_reporting.get() {
            return;
        }
        let due = self.slots.reports.borrow_mut().due(Clock::monotonic());
        if due.is_empty() {
            return;
        }
        self.slots.is_reporting.set(true);
        let member = Rc::clone(self);
        rt::spawn(async move {
            member.propose_all(due).await;
            rt::sleep(limits::TABLE_INTERVAL_MIN).await;
            member.slots.is_reporting.set(false);
            member.reconcile_slots();
        });
    }

    fn plan(self: &Rc<Self>) {
        if self.slots.is_planning.get() {
            return;
        }
        let (state, replicas) = (self.state(), self.replicas());
        let Some(table) = state.slots() else {
            return;
        };
        let is_paused = state.settings().is_rebalancing_paused();
        let mut planned = drained::redrain_changes(state.settings(), table);
        if planned.is_empty() {
            let mut planner = self.slots.planner.borrow_mut();
            planned = planner.next(Clock::monotonic(), table, replicas, is_paused);
        }
        drop(state);
        if planned.is_empty() {
            return;
        }
        self.slots.is_planning.set(true);
        let member = Rc::clone(self);
        rt::spawn(async move {
            member.propose_all(planned).await;
            rt::sleep(limits::TABLE_INTERVAL_MIN).await;
            member.slots.is_planning.set(false);
            member.reconcile_slots();
        });
    }

    /// A change that is not committed becomes due again soon.
    async fn propose_all(&self, changes: Vec<TableChange>) {
        for change in changes {
            self.propose(ClusterCommand::Slots(change)).await;
        }
    }
}
