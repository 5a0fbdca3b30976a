//! Who has which slot: the cores are told of each new table, what owners report is proposed, and as leader this node plans what changes next.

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

/// What this node does about slots.
pub(super) struct Slots {
    /// How many nodes shall have each, unless operators said something else since.
    copies: usize,
    planner: RefCell<Planner>,
    reports: RefCell<Reports>,
    /// The last table that was looked at.
    seen: Cell<Epoch>,
    /// The last table of which the cores were told.
    told: Cell<Epoch>,
    is_planning: Cell<bool>,
    is_reporting: Cell<bool>,
    /// What was counted last, and in which table.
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
    /// Whether the cores know who has which slot.
    pub(super) fn knows_slots(&self) -> bool {
        self.slots.told.get() > Epoch::default()
    }

    /// How many nodes shall have each slot.
    pub(super) fn copies(&self) -> usize {
        let said = self.state().operators().copies();
        said.map_or(self.slots.copies, usize::from)
    }

    /// Has a change of the slot table committed: one that only operators can want.
    pub(crate) async fn change_slots(self: Rc<Self>, change: Change) -> Result<(), NotProposed> {
        let answered = self.propose(ClusterCommand::Slots(change)).await;
        let outcome = answered.outcome.map_err(NotProposed::NotCommitted)?;
        let unknown = |_| NotProposed::NotCommitted(NotCommitted::Unknown);
        outcome.map(drop).map_err(unknown)
    }

    /// Owners on this node have come further with their slots.
    pub(crate) fn report(self: &Rc<Self>, all: Vec<OwnerReport>) {
        let mut reports = self.slots.reports.borrow_mut();
        all.into_iter().for_each(|report| reports.add(report));
        drop(reports);
        self.propose_reports();
    }

    /// Does what is due by the present table.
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
            // Operators may have made others meta nodes than those that this one was started with.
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

    /// The cores begin with a table that has this life of their node, and follow all others.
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

    /// Whatever is not taken is due again soon.
    async fn propose_all(&self, changes: Vec<Change>) {
        for change in changes {
            self.propose(ClusterCommand::Slots(change)).await;
        }
    }
}
