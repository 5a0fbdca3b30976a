//! A scripted cluster of membership machines. The log commits at once, and messages are not delayed.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::MetaState;
use crate::cluster::{ClusterCommand, ClusterId, ClusterState, NodeRecord};
use crate::cluster_settings::ConfiguredSettings;
use crate::consensus::{ConsensusEvent, Leadership, LogIndex, NotCommitted};
use crate::membership::{Action, Event, Membership, MembershipOptions, Source};
use rollcall_cluster::link::{Advertised, PeerSilence, Roles};
use rollcall_cluster::load::LoadSigns;
use rollcall_cluster::slots::{
    InSyncReport, OwnerReport, SlotCount, SlotTable, TableChange, TakeoverReport,
};
use rollcall_protocol::machine::{Instant, Machine, Now};
use rollcall_protocol::model::names::NodeId;

pub(super) const STEP_MS: u64 = 50;

pub(super) struct TestCluster {
    pub(super) nodes: Vec<TestNode>,
    pub(super) state: ClusterState,
    pub(super) leader: Option<usize>,
    /// The pairs of nodes whose data links are down.
    pub(super) broken: BTreeSet<(usize, usize)>,
    /// Each node reports its takeovers and learners as soon as it has a table.
    pub(super) has_owners: bool,
    log: Vec<ClusterCommand>,
    ms: u64,
}

pub(super) struct TestNode {
    pub(super) machine: Membership,
    pub(super) faults: BTreeSet<Fault>,
    /// When it asked its clients to move, in milliseconds.
    pub(super) moves: Vec<u64>,
    pub(super) unreachable: Vec<NodeId>,
    pub(super) backups: usize,
    /// The node dies instead of proposing this command.
    pub(super) dies_at: Option<ClusterCommand>,
    pub(super) is_behind: bool,
    pub(super) is_cut_off: bool,
    pub(super) reserved_bytes: u64,
    /// The signs of overload that its cores have received.
    pub(super) load: LoadSigns,
    /// The last index and the leader that each running source has delivered.
    raft: (usize, Leadership),
    links: Option<(usize, Leadership)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// The process is gone, and its ports refuse connections.
    Dead,
    /// No packet passes to or from other nodes.
    CutOff,
    /// Like `CutOff`, but a firewall refuses the connections.
    Rejected,
    StalledCore,
    /// Its Raft member delivers nothing.
    FrozenRaft,
    /// Polling other meta nodes delivers no commands.
    FrozenPolls,
}

pub(super) fn id(index: usize) -> NodeId {
    NodeId(index as u64)
}

pub(super) fn options(index: usize) -> MembershipOptions {
    MembershipOptions {
        me: NodeRecord {
            id: id(index),
            incarnation: 100 + index as u64,
            name: format!("n{index}").into(),
            roles: Roles::ALL,
            advertised: Advertised { links: format!("10.0.0.{index}:9614").into(), clients: None },
            zone: "zone".into(),
            weight: 1,
            version: "1".into(),
            has_previous_data: true,
        },
        settings: ConfiguredSettings::default(),
        meta_nodes: 3,
        restored_publishers: 0,
        downtime: Duration::ZERO,
        standalone_settings: MetaState::default(),
    }
}

impl TestNode {
    pub(super) fn new(options: MembershipOptions) -> Self {
        Self {
            machine: Membership::new(options),
            faults: BTreeSet::new(),
            moves: Vec::new(),
            unreachable: Vec::new(),
            backups: 0,
            dies_at: None,
            is_behind: false,
            is_cut_off: false,
            reserved_bytes: 0,
            load: LoadSigns::default(),
            raft: (0, Leadership::NoLeader),
            links: None,
        }
    }

    fn is_reachable(&self) -> bool {
        [Fault::Dead, Fault::CutOff, Fault::Rejected].iter().all(|it| !self.faults.contains(it))
    }
}

impl TestCluster {
    /// Three nodes that have run for a while. The first one leads.
    pub(super) fn of_three() -> Self {
        Self::of((0..3).map(options))
    }

    pub(super) fn of(nodes: impl IntoIterator<Item = MembershipOptions>) -> Self {
        let mut cluster = Self::unstarted(nodes);
        cluster.run_with_owners(3_000);
        cluster
    }

    /// A cluster in which no owner has reported, so that the founder has the only copy of every slot.
    pub(super) fn unreplicated(nodes: impl IntoIterator<Item = MembershipOptions>) -> Self {
        let mut cluster = Self::unstarted(nodes);
        cluster.run(3_000);
        cluster
    }

    /// A cluster that has a leader, and no members yet.
    pub(super) fn unstarted(nodes: impl IntoIterator<Item = MembershipOptions>) -> Self {
        Self::with_slots(nodes, SlotCount::new(8))
    }

    pub(super) fn with_slots(
        nodes: impl IntoIterator<Item = MembershipOptions>,
        slots: SlotCount,
    ) -> Self {
        let nodes: Vec<_> = nodes.into_iter().collect();
        let meta_nodes = nodes.iter().filter(|node| node.me.roles.meta).count();
        let start = |node| TestNode::new(MembershipOptions { meta_nodes, ..node });
        let founding = ClusterCommand::Bootstrap { cluster: ClusterId(1), slots };
        let mut state = ClusterState::default();
        state.apply(founding.clone()).expect("the state is empty");
        Self {
            nodes: nodes.into_iter().map(start).collect(),
            state,
            leader: Some(0),
            broken: BTreeSet::new(),
            has_owners: false,
            log: vec![founding],
            ms: 0,
        }
    }

    pub(super) fn commits(&self) -> usize {
        self.log.len()
    }

    pub(super) fn ms(&self) -> u64 {
        self.ms
    }

    pub(super) fn is_member(&self, node: usize) -> bool {
        self.state.node(id(node)).is_some()
    }

    pub(super) fn commit(&mut self, command: ClusterCommand) {
        self.state.apply(command.clone()).expect("a valid command");
        self.log.push(command);
    }

    /// Runs while the owners report every takeover and every learner at once.
    pub(super) fn run_with_owners(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.run(STEP_MS);
            let Some(table) = self.state.slots() else {
                continue;
            };
            let (complete, in_sync) = reports(table, None);
            if !complete.is_empty() || !in_sync.is_empty() {
                self.commit(ClusterCommand::Slots(TableChange::Complete(complete)));
                self.commit(ClusterCommand::Slots(TableChange::InSync(in_sync)));
            }
        }
    }

    /// Replaces a node's process with a new one.
    pub(super) fn restart(&mut self, mut options: MembershipOptions) {
        options.me.incarnation += 1_000 + self.ms;
        let index = options.me.id.0 as usize;
        self.nodes[index] = TestNode::new(options);
    }

    /// Stops a node in order, without waiting for its slots.
    pub(super) fn stop(&mut self, node: usize) {
        for event in [Event::Stop, Event::Leave] {
            self.handle(node, event);
            self.run(500);
        }
        self.nodes[node].faults.insert(Fault::Dead);
    }

    /// Lets time pass in which no process runs.
    pub(super) fn pause(&mut self, ms: u64) {
        self.ms += ms;
    }

    pub(super) fn run(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.ms += STEP_MS;
            for node in 0..self.nodes.len() {
                if !self.nodes[node].faults.contains(&Fault::Dead) {
                    self.follow_log(node);
                    self.run_timeouts(node);
                }
            }
        }
    }

    pub(super) fn handle(&mut self, node: usize, event: Event) {
        let (now, mut actions) = (self.now(), Vec::new());
        self.nodes[node].machine.handle(now, event, &mut actions);
        actions.into_iter().for_each(|it| self.perform(node, it));
    }

    fn now(&self) -> Now {
        Now {
            monotonic: Instant::default() + Duration::from_millis(60_000 + self.ms),
            wall_ms: self.ms,
        }
    }

    fn run_timeouts(&mut self, node: usize) {
        let now = self.now();
        for _ in 0..100 {
            let (machine, mut actions) = (&mut self.nodes[node].machine, Vec::new());
            if machine.next_timeout() > Some(now.monotonic) {
                return;
            }
            machine.handle_timeout(now, &mut actions);
            actions.into_iter().for_each(|it| self.perform(node, it));
        }
        panic!("the machine of node {node} never rests");
    }

    fn leadership(&self, node: usize) -> Leadership {
        match self.leader.filter(|_| self.nodes[node].is_reachable()) {
            None => Leadership::NoLeader,
            Some(leader) if leader == node => Leadership::Leader { term: 1 + node as u64 },
            Some(leader) => Leadership::Follower(id(leader)),
        }
    }

    fn follow_log(&mut self, node: usize) {
        let (leadership, last) = (self.leadership(node), self.log.len());
        let TestNode { faults, raft, links, .. } = &mut self.nodes[node];
        let raft = (!faults.contains(&Fault::FrozenRaft)).then_some(raft);
        let mut events = Vec::new();
        for (source, progress) in [(Source::Raft, raft), (Source::Links, links.as_mut())] {
            let Some((delivered, known)) = progress else {
                continue;
            };
            let is_frozen = source == Source::Links && faults.contains(&Fault::FrozenPolls);
            while *delivered < last && leadership != Leadership::NoLeader && !is_frozen {
                let command = self.log[*delivered].clone();
                *delivered += 1;
                events.push((
                    source,
                    ConsensusEvent::Committed(LogIndex(*delivered as u64), command),
                ));
            }
            if std::mem::replace(known, leadership) != leadership {
                events.push((source, ConsensusEvent::Leadership(leadership)));
            }
        }
        for (source, event) in events {
            self.handle(node, Event::Consensus(source, event));
        }
    }

    fn send(&mut self, from: usize, to: NodeId, event: Event) {
        let to = to.0 as usize;
        if self.nodes[from].is_reachable() && self.nodes[to].is_reachable() {
            self.handle(to, event);
        }
    }

    fn links_of(&self, node: usize) -> Vec<PeerSilence> {
        let works = |&peer: &usize| {
            let is_broken = self.broken.contains(&(node.min(peer), node.max(peer)));
            self.nodes[node].is_reachable() && self.nodes[peer].is_reachable() && !is_broken
        };
        let link = |peer, is_outbound| PeerSilence {
            node: id(peer),
            is_outbound,
            silent_for: Duration::ZERO,
        };
        let peers = (0..self.nodes.len()).filter(works);
        let both = peers.flat_map(|peer| [link(peer, true), link(peer, false)]);
        both.filter(|link| link.is_outbound || self.is_member(node)).collect()
    }

    fn perform(&mut self, node: usize, action: Action) {
        let (me, this) = (id(node), &mut self.nodes[node]);
        if let Action::Propose { command, .. } = &action
            && this.dies_at.as_ref() == Some(command)
        {
            this.faults.insert(Fault::Dead);
        }
        match action {
            Action::Propose { source, proposal, command } => {
                let mut outcome = Err(NotCommitted::NoLeader);
                if self.leadership(node) != Leadership::NoLeader {
                    outcome = Ok(self.state.apply(command.clone()));
                    self.log.push(command);
                    self.follow_log(node);
                }
                let result = ConsensusEvent::ProposalResult(proposal, outcome);
                self.handle(node, Event::Consensus(source, result));
            }
            Action::StartFollowing(after) => {
                this.links = Some((after.0 as usize, Leadership::NoLeader))
            }
            Action::StopFollowing => this.links = None,
            Action::RenewLease(leader) => {
                let incarnation = this.machine.me().incarnation;
                self.send(node, leader, Event::LeaseRenewed { node: me, incarnation });
            }
            Action::InstallTable(table) if self.has_owners => {
                let (complete, in_sync) = reports(&table, Some(me));
                let complete = complete.into_iter().map(OwnerReport::Complete);
                for report in complete.chain(in_sync.into_iter().map(OwnerReport::InSync)) {
                    self.handle(node, Event::Owner(report));
                }
            }
            Action::SendRoundRequest(leader, request) => {
                self.send(node, leader, Event::RoundRequest(me, request))
            }
            Action::SendReport(leader, report) => {
                self.send(node, leader, Event::Report(me, report))
            }
            Action::SendSummary(nodes, summary) => {
                for to in nodes {
                    self.send(node, to, Event::Summary(me, summary.clone()));
                }
            }
            Action::ProbeCore(core) if !this.faults.contains(&Fault::StalledCore) => {
                let links = self.links_of(node);
                self.handle(node, Event::CoreProbed { core, links });
            }
            Action::ProbePorts(other) => self.probe_ports(node, other),
            Action::SetUnreachable(nodes) => this.unreachable = nodes,
            Action::SetCutOff(is_cut_off) => this.is_cut_off = is_cut_off,
            Action::SetBehind(is_behind) => this.is_behind = is_behind,
            Action::ReserveForReturning(bytes) => this.reserved_bytes = bytes,
            Action::SetLoad(load) => this.load = load,
            Action::MoveClients(_) => this.moves.push(self.ms),
            Action::BackUpSettings => this.backups += 1,
            _ => {}
        }
    }

    /// A node that has been a member has also seen the exit of a dead peer.
    fn probe_ports(&mut self, node: usize, other: NodeId) {
        let (this, peer) = (&self.nodes[node], &self.nodes[other.0 as usize]);
        let is_dead = peer.faults.contains(&Fault::Dead);
        let is_closed =
            is_dead || [this, peer].iter().any(|it| it.faults.contains(&Fault::Rejected));
        if is_dead && this.machine.is_in_sync() {
            let incarnation = peer.machine.me().incarnation;
            self.handle(node, Event::PeerExited { node: other, incarnation });
        }
        self.handle(node, Event::PortProbed { node: other, is_closed });
    }

    /// Whether a node polls other meta nodes.
    pub(super) fn is_polling(&self, node: usize) -> bool {
        self.nodes[node].links.is_some()
    }
}

/// The reports that a table awaits from one owner, or from all.
fn reports(table: &SlotTable, owner: Option<NodeId>) -> (Vec<TakeoverReport>, Vec<InSyncReport>) {
    let (mut complete, mut in_sync) = (Vec::new(), Vec::new());
    for (slot, row) in table.rows().filter(|(_, row)| owner.is_none_or(|it| it == row.owner)) {
        let epoch = row.epoch;
        complete.extend((!row.is_complete).then_some(TakeoverReport { slot, epoch }));
        in_sync.extend(row.learner().map(|learner| InSyncReport {
            slot,
            epoch,
            learner: learner.node,
            incarnation: table.node(learner.node).expect("it is up").incarnation,
            since: learner.since,
        }));
    }
    (complete, in_sync)
}
