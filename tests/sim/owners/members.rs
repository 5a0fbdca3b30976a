//! A model of a node's membership logic in `roles/src/node/membership`. It follows the log, joins,
//! renews its lease and proposes its owners' reports. As leader it also declares nodes dead and
//! plans slot moves.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rollcall_core::cluster::slots::{SlotTable, TableChange, TableVersion};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::meta::cluster::{
    ClusterCommand, ClusterRefusal, ClusterState, CommandResult, NodeRecord,
};
use rollcall_core::meta::consensus::{
    Consensus, ConsensusEvent, Leadership, NotCommitted, ProposalId,
};
use rollcall_core::meta::drained;
use rollcall_core::meta::leases::NodeLeases;
use rollcall_core::meta::planner::Planner;
use rollcall_core::meta::reports::PendingReports;
use rollcall_core::model::names::NodeId;

use crate::model_log::ModelConsensus;

/// The reason for a proposal. Commands of one purpose are proposed one at a time; different
/// purposes run concurrently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ProposalPurpose {
    Join,
    Judge,
    Report,
    Plan,
}

/// The membership state of one process.
pub(super) struct ModelMember {
    consensus: ModelConsensus,
    /// The entry that this node wants in the member list.
    pub(super) me: NodeRecord,
    pub(super) state: ClusterState,
    leadership: Leadership,
    pub(super) leases: NodeLeases,
    planner: Planner,
    pub(super) reports: PendingReports,
    /// The replication factor.
    copies: usize,
    /// The last slot table that was examined. `installed` is the last one given to the cores.
    seen: TableVersion,
    installed: TableVersion,
    leases_due_at: Instant,
    /// The queued commands of each purpose. The first one is in flight.
    in_flight: BTreeMap<ProposalPurpose, (ProposalId, VecDeque<ClusterCommand>)>,
    proposed: u64,
}

impl ModelMember {
    pub(super) fn new(consensus: ModelConsensus, me: NodeRecord, copies: usize) -> Self {
        Self {
            consensus,
            me,
            state: ClusterState::default(),
            leadership: Leadership::NoLeader,
            leases: NodeLeases::default(),
            planner: Planner::default(),
            reports: PendingReports::default(),
            copies,
            seen: TableVersion::default(),
            installed: TableVersion::default(),
            leases_due_at: Instant::default(),
            in_flight: BTreeMap::new(),
            proposed: 0,
        }
    }

    /// Applies what was committed and does what follows from it. Returns true if the cluster
    /// entered a new generation.
    pub(super) fn poll(&mut self, now: Instant) -> bool {
        let (is_new, former) = (self.state.parameters().is_none(), self.state.generation());
        while let Some(event) = self.consensus.next() {
            match event {
                ConsensusEvent::Committed(_, command) => drop(self.state.apply(command)),
                ConsensusEvent::Snapshot(_, state) => self.state = *state,
                ConsensusEvent::Leadership(leadership) => {
                    self.leadership = leadership;
                    if !matches!(leadership, Leadership::Leader { .. }) {
                        self.leases.step_down();
                    }
                }
                ConsensusEvent::ProposalResult(proposal, outcome) => {
                    self.on_answered(proposal, &outcome)
                }
            }
        }
        self.propose_due(now);
        !is_new && former < self.state.generation()
    }

    /// As leader, declares nodes with expired leases dead. As follower, returns the leader with
    /// which to renew the lease.
    pub(super) fn check_leases(&mut self, now: Instant) -> Option<NodeId> {
        if now < self.leases_due_at {
            return None;
        }
        self.leases_due_at = now + limits::LEASE_RENEW_INTERVAL;
        match self.leadership {
            Leadership::NoLeader => None,
            Leadership::Follower(leader) => Some(leader),
            Leadership::Leader { term } => {
                if !self.in_flight.contains_key(&ProposalPurpose::Judge) {
                    let others = self.state.nodes().filter(|node| node.id != self.me.id);
                    let gone = self.leases.expired(now, term, others).into_iter();
                    let left =
                        gone.map(|(id, incarnation)| ClusterCommand::NodeLeft { id, incarnation });
                    self.propose(ProposalPurpose::Judge, left.collect());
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
    pub(super) fn take_new_table(&mut self) -> Option<Arc<SlotTable>> {
        let table = self.state.slots()?;
        let is_first = self.installed == TableVersion::default();
        if table.version() <= self.installed || is_first && !self.is_listed() {
            return None;
        }
        self.installed = table.version();
        Some(Arc::new(table.clone()))
    }

    pub(super) fn is_listed(&self) -> bool {
        self.state.node(self.me.id) == Some(&self.me)
    }

    /// Proposes what is due: joining, owner reports and, as leader, slot changes.
    fn propose_due(&mut self, now: Instant) {
        if self.leadership != Leadership::NoLeader && !self.is_listed() {
            let joined = ClusterCommand::NodeJoined(self.me.clone());
            self.propose(ProposalPurpose::Join, [joined].into());
        }
        let Some(table) = self.state.slots() else {
            return;
        };
        if table.version() > self.seen {
            self.seen = table.version();
            self.planner.on_table(now, table);
            self.reports.on_table(table, self.me.id);
        }
        if !self.in_flight.contains_key(&ProposalPurpose::Report) {
            let due = self.reports.due(now);
            self.propose_all(ProposalPurpose::Report, due);
        }
        let leads = matches!(self.leadership, Leadership::Leader { .. });
        if leads && !self.in_flight.contains_key(&ProposalPurpose::Plan) {
            let table = self.state.slots().expect("there was one");
            let operators = self.state.settings();
            let copies = operators.replicas().map_or(self.copies, usize::from);
            let is_kept = operators.is_rebalancing_paused();
            let mut planned = drained::redrain_changes(operators, table);
            if planned.is_empty() {
                planned = self.planner.next(now, table, copies, is_kept);
            }
            self.propose_all(ProposalPurpose::Plan, planned);
        }
    }

    fn propose_all(&mut self, purpose: ProposalPurpose, changes: Vec<TableChange>) {
        let commands = changes.into_iter().map(ClusterCommand::Slots);
        self.propose(purpose, commands.collect());
    }

    /// Proposes the first command, unless one is in flight for this purpose. Each further command
    /// follows the result of the previous one.
    fn propose(&mut self, purpose: ProposalPurpose, commands: VecDeque<ClusterCommand>) {
        let Some(first) = commands.front().cloned() else {
            return;
        };
        if self.in_flight.contains_key(&purpose) {
            return;
        }
        self.proposed += 1;
        let proposal = ProposalId(self.proposed);
        self.in_flight.insert(purpose, (proposal, commands));
        self.consensus.propose(proposal, first);
    }

    fn on_answered(&mut self, proposal: ProposalId, outcome: &Result<CommandResult, NotCommitted>) {
        let mut in_flight = self.in_flight.iter();
        let found = in_flight.find(|(_, (it, _))| *it == proposal);
        let Some(purpose) = found.map(|(purpose, _)| *purpose) else {
            return;
        };
        let (_, mut commands) = self.in_flight.remove(&purpose).expect("it was found");
        commands.pop_front();
        self.propose(purpose, commands);
        if purpose == ProposalPurpose::Join
            && matches!(outcome, Ok(Err(ClusterRefusal::Ended { .. })))
        {
            // The node was declared dead and rejoins as a new incarnation. A real node picks a
            // random number.
            self.me.incarnation += 1 << 32;
            self.me.has_previous_data = true;
        }
    }
}
