//! A model of a node's membership logic in `roles/src/node/membership`. It follows the log, joins,
//! renews its lease and proposes its owners' reports. As leader it also declares nodes dead and
//! plans slot moves.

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

/// The reason for a proposal. Commands of one purpose are proposed one at a time; different
/// purposes run concurrently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    Join,
    Judge,
    Report,
    Plan,
}

/// The membership state of one process.
pub(super) struct Member {
    consensus: ModelConsensus,
    /// The entry that this node wants in the member list.
    pub(super) me: Node,
    pub(super) state: ClusterState,
    leadership: Leadership,
    pub(super) leases: Leases,
    planner: Planner,
    pub(super) reports: Reports,
    /// The replication factor.
    copies: usize,
    /// The last slot table that was examined. `installed` is the last one given to the cores.
    seen: Epoch,
    told: Epoch,
    looks_at: Instant,
    /// The queued commands of each purpose. The first one is in flight.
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

    /// Applies what was committed and does what follows from it. Returns true if the cluster
    /// entered a new generation.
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

    /// As leader, declares nodes with expired leases dead. As follower, returns the leader with
    /// which to renew the lease.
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

    /// Notes that the port of this node refuses connections.
    pub(super) fn suspect(&mut self, node: NodeId) {
        if let Some(listed) = self.state.node(node) {
            self.leases.suspect(node, listed.incarnation);
        }
    }

    /// Returns a slot table that the cores do not have yet. Their first table must list this
    /// incarnation of the node.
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

    /// Proposes what is due: joining, owner reports and, as leader, slot changes.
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

    /// Proposes the first command, unless one is in flight for this purpose. Each further command
    /// follows the result of the previous one.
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
            // The node was declared dead and rejoins as a new incarnation. A real node picks a
            // random number.
            self.me.incarnation += 1 << 32;
            self.me.remembers = true;
        }
    }
}
