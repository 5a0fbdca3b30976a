//! Maintains the slot table: sends each new table to the cores, proposes the owners' progress
//! reports and, on the leader, plans the next changes.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_core::cluster::slots::{Change, Epoch};
use rollcall_core::data::OwnerReport;
use rollcall_core::limits;
use rollcall_core::meta::cluster::ClusterCommand;
use rollcall_core::meta::consensus::NotCommitted;
use rollcall_core::meta::drained;
use rollcall_core::meta::planner::Planner;
use rollcall_core::meta::reports::Reports;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;

use super::member::Member;
use crate::admin::{NotProposed, SlotFacts};
use crate::runtime::messages::{Neighbours, ToCore};

/// This node's state of slot management.
pub(super) struct Slots {
    /// The configured number of replicas of each slot. An admin setting overrides it.
    copies: usize,
    planner: RefCell<Planner>,
    reports: RefCell<Reports>,
    /// The version of the last table that was processed.
    seen: Cell<Epoch>,
    /// The version of the last table that was sent to the cores.
    told: Cell<Epoch>,
    is_planning: Cell<bool>,
    is_reporting: Cell<bool>,
    /// The cached slot statistics, with the version of their table.
    pub(super) counted: RefCell<(Epoch, SlotFacts)>,
}

impl Slots {
    pub(super) fn new(copies: usize) -> Self {
        Self {
            copies,
            planner: RefCell::default(),
            reports: RefCell::default(),
            seen: Cell::default(),
            told: Cell::default(),
            is_planning: Cell::default(),
            is_reporting: Cell::default(),
            counted: RefCell::default(),
        }
    }
}

impl Member {
    /// Whether the cores have a slot table.
    pub(super) fn knows_slots(&self) -> bool {
        self.slots.told.get() > Epoch::default()
    }

    /// The target number of replicas of each slot.
    pub(super) fn copies(&self) -> usize {
        let said = self.state().operators().copies();
        said.map_or(self.slots.copies, usize::from)
    }

    /// Commits a change of the slot table that an operator requested.
    pub(crate) async fn change_slots(self: Rc<Self>, change: Change) -> Result<(), NotProposed> {
        let answered = self.propose(ClusterCommand::Slots(change)).await;
        let outcome = answered.outcome.map_err(NotProposed::NotCommitted)?;
        let unknown = |_| NotProposed::NotCommitted(NotCommitted::Unknown);
        outcome.map(drop).map_err(unknown)
    }

    /// Queues and proposes the progress reports of this node's slot owners.
    pub(crate) fn report(self: &Rc<Self>, all: Vec<OwnerReport>) {
        let mut reports = self.slots.reports.borrow_mut();
        all.into_iter().for_each(|report| reports.add(report));
        drop(reports);
        self.propose_reports();
    }

    /// Does whatever the current slot table requires.
    pub(super) fn tend_slots(self: &Rc<Self>) {
        self.look_at_slots();
        self.tell_cores();
        self.propose_reports();
        if self.leads() {
            self.plan();
        }
    }

    fn look_at_slots(&self) {
        let (state, me) = (self.state(), self.me().id);
        let Some(table) = state.slots() else {
            return;
        };
        if table.epoch() > self.slots.seen.replace(table.epoch()) {
            // Operators may have added meta nodes that are not in this node's configuration.
            let metas = state.nodes().filter(|node| node.roles.meta);
            let unknown = metas.filter(|node| node.id != me && !self.links.is_up(node.id));
            unknown.for_each(|node| self.links.keep(&node.advertised.links));
            let (mut planner, mut reports) = (
                self.slots.planner.borrow_mut(),
                self.slots.reports.borrow_mut(),
            );
            planner.follow(Clock::monotonic(), table);
            reports.follow(table, me);
        }
    }

    /// Sends a new table to the cores. The first is held back until this incarnation is a member
    /// and in sync.
    fn tell_cores(&self) {
        let Some(cores) = self.node.cores.upgrade() else {
            return;
        };
        let (state, me) = (self.state(), self.me());
        let Some(table) = state.slots() else {
            return;
        };
        let told = self.slots.told.get();
        let is_first = told == Epoch::default();
        if table.epoch() <= told || is_first && !(self.is_in_step() && self.is_listed()) {
            return;
        }
        self.slots.told.set(table.epoch());
        let others = state.nodes().filter(|node| node.id != me.id);
        let others = others.filter(|node| node.roles.session || node.roles.data);
        let labels = state.nodes().map(|node| {
            (
                node.id,
                format!("{} ({})", node.name, node.advertised.links),
            )
        });
        let topology = Arc::new(Neighbours {
            table: Arc::new(table.clone()),
            others: others
                .map(|node| (node.id, node.advertised.links.clone(), node.incarnation))
                .collect(),
            incarnation: me.incarnation,
            labels: Arc::new(labels.collect()),
        });
        cores.broadcast(|| ToCore::Follow(Arc::clone(&topology)));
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
            rt::sleep(limits::TABLES_APART).await;
            member.slots.is_reporting.set(false);
            member.tend_slots();
        });
    }

    fn plan(self: &Rc<Self>) {
        if self.slots.is_planning.get() {
            return;
        }
        let (state, copies) = (self.state(), self.copies());
        let Some(table) = state.slots() else {
            return;
        };
        let is_kept = state.operators().are_slots_kept();
        let mut planned = drained::returned(state.operators(), table);
        if planned.is_empty() {
            let mut planner = self.slots.planner.borrow_mut();
            planned = planner.next(Clock::monotonic(), table, copies, is_kept);
        }
        drop(state);
        if planned.is_empty() {
            return;
        }
        self.slots.is_planning.set(true);
        let member = Rc::clone(self);
        rt::spawn(async move {
            member.propose_all(planned).await;
            rt::sleep(limits::TABLES_APART).await;
            member.slots.is_planning.set(false);
            member.tend_slots();
        });
    }

    /// A change that is not committed becomes due again soon.
    async fn propose_all(&self, changes: Vec<Change>) {
        for change in changes {
            self.propose(ClusterCommand::Slots(change)).await;
        }
    }
}
