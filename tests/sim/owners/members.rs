//! What the control executor of a node does in its cluster, as `roles/src/node/membership` has it: it follows the log, joins, says that it is there, and
//! proposes what its owners report; as leader it says who is gone, and plans what changes next.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rollcall_core::cluster::slots::{Change, Epoch, Table};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::meta::cluster::{ClusterCommand, ClusterRefusal, ClusterState, Node, Outcome};
use rollcall_core::meta::consensus::{Consensus, Leadership, NotCommitted, Proposal, Told};
use rollcall_core::meta::drained;
use rollcall_core::meta::leases::Leases;
use rollcall_core::meta::planner::Planner;
use rollcall_core::meta::reports::Reports;
use rollcall_core::model::names::NodeId;

use crate::model_log::ModelConsensus;

/// What a node proposes for, one command after the other; several of these go on at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    Join,
    Judge,
    Report,
    Plan,
}

/// `Member` of `roles/src/node/membership/member.rs`.
pub(super) struct Member {
    consensus: ModelConsensus,
    /// As it wants to be listed.
    pub(super) me: Node,
    pub(super) state: ClusterState,
    leadership: Leadership,
    pub(super) leases: Leases,
    planner: Planner,
    pub(super) reports: Reports,
    /// How many nodes shall have each slot.
    copies: usize,
    /// The last table that was looked at, and the last of which the cores were told.
    seen: Epoch,
    told: Epoch,
    looks_at: Instant,
    /// The first command of each purpose is under way.
    under_way: BTreeMap<Purpose, (Proposal, VecDeque<ClusterCommand>)>,
    proposed: u64,
}

impl Member {
    pub(super) fn new(consensus: ModelConsensus, me: Node, copies: usize) -> Self {
        Self {
            consensus,
            me,
            state: ClusterState::default(),
            leadership: Leadership::Nobody,
            leases: Leases::default(),
            planner: Planner::default(),
            reports: Reports::default(),
            copies,
            seen: Epoch::default(),
            told: Epoch::default(),
            looks_at: Instant::default(),
            under_way: BTreeMap::new(),
            proposed: 0,
        }
    }

    /// `Member::listen`: hears what was committed, and does what is due by that. True if the cluster was begun anew.
    pub(super) fn listen(&mut self, now: Instant) -> bool {
        let (is_new, former) = (self.state.founding().is_none(), self.state.generation());
        while let Some(told) = self.consensus.next() {
            match told {
                Told::Committed(_, command) => drop(self.state.apply(command)),
                Told::Jumped(_, state) => self.state = *state,
                Told::Leadership(leadership) => {
                    self.leadership = leadership;
                    if !matches!(leadership, Leadership::Leads { .. }) {
                        self.leases.follow();
                    }
                }
                Told::Answered(proposal, outcome) => self.on_answered(proposal, &outcome),
            }
        }
        self.tend(now);
        !is_new && former < self.state.generation()
    }

    /// `Member::look_after`: judges who is gone, or gives whom to tell that this node is there.
    pub(super) fn look_after(&mut self, now: Instant) -> Option<NodeId> {
        if now < self.looks_at {
            return None;
        }
        self.looks_at = now + limits::LEASE_RENEW_EVERY;
        match self.leadership {
            Leadership::Nobody => None,
            Leadership::Follows(leader) => Some(leader),
            Leadership::Leads { term } => {
                if !self.under_way.contains_key(&Purpose::Judge) {
                    let others = self.state.nodes().filter(|node| node.id != self.me.id);
                    let gone = self.leases.judge(now, term, others).into_iter();
                    let left =
                        gone.map(|(id, incarnation)| ClusterCommand::NodeLeft { id, incarnation });
                    self.propose(Purpose::Judge, left.collect());
                }
                None
            }
        }
    }

    /// `Member::suspect`: nobody listens any more where this node was.
    pub(super) fn suspect(&mut self, node: NodeId) {
        if let Some(listed) = self.state.node(node) {
            self.leases.suspect(node, listed.incarnation);
        }
    }

    /// `Member::tell_cores`: a table that they do not know. They begin with one that has this life of their node.
    pub(super) fn news(&mut self) -> Option<Arc<Table>> {
        let table = self.state.slots()?;
        let is_first = self.told == Epoch::default();
        if table.epoch() <= self.told || is_first && !self.is_listed() {
            return None;
        }
        self.told = table.epoch();
        Some(Arc::new(table.clone()))
    }

    pub(super) fn is_listed(&self) -> bool {
        self.state.node(self.me.id) == Some(&self.me)
    }

    /// `Member::tend`, and what it does about slots.
    fn tend(&mut self, now: Instant) {
        if self.leadership != Leadership::Nobody && !self.is_listed() {
            let joined = ClusterCommand::NodeJoined(self.me.clone());
            self.propose(Purpose::Join, [joined].into());
        }
        let Some(table) = self.state.slots() else {
            return;
        };
        if table.epoch() > self.seen {
            self.seen = table.epoch();
            self.planner.follow(now, table);
            self.reports.follow(table, self.me.id);
        }
        if !self.under_way.contains_key(&Purpose::Report) {
            let due = self.reports.due(now);
            self.propose_all(Purpose::Report, due);
        }
        let leads = matches!(self.leadership, Leadership::Leads { .. });
        if leads && !self.under_way.contains_key(&Purpose::Plan) {
            let table = self.state.slots().expect("there was one");
            let operators = self.state.operators();
            let copies = operators.copies().map_or(self.copies, usize::from);
            let is_kept = operators.are_slots_kept();
            let mut planned = drained::returned(operators, table);
            if planned.is_empty() {
                planned = self.planner.next(now, table, copies, is_kept);
            }
            self.propose_all(Purpose::Plan, planned);
        }
    }

    fn propose_all(&mut self, purpose: Purpose, changes: Vec<Change>) {
        let commands = changes.into_iter().map(ClusterCommand::Slots);
        self.propose(purpose, commands.collect());
    }

    /// Proposes the first of these, unless something is under way for this purpose; the others follow when it is answered.
    fn propose(&mut self, purpose: Purpose, commands: VecDeque<ClusterCommand>) {
        let Some(first) = commands.front().cloned() else {
            return;
        };
        if self.under_way.contains_key(&purpose) {
            return;
        }
        self.proposed += 1;
        let proposal = Proposal(self.proposed);
        self.under_way.insert(purpose, (proposal, commands));
        self.consensus.propose(proposal, first);
    }

    fn on_answered(&mut self, proposal: Proposal, outcome: &Result<Outcome, NotCommitted>) {
        let mut under_way = self.under_way.iter();
        let found = under_way.find(|(_, (it, _))| *it == proposal);
        let Some(purpose) = found.map(|(purpose, _)| *purpose) else {
            return;
        };
        let (_, mut commands) = self.under_way.remove(&purpose).expect("it was found");
        commands.pop_front();
        self.propose(purpose, commands);
        if purpose == Purpose::Join && matches!(outcome, Ok(Err(ClusterRefusal::Ended { .. }))) {
            // It was declared gone, and joins as another life of it. A real one draws the number.
            self.me.incarnation += 1 << 32;
            self.me.remembers = true;
        }
    }
}
