//! The control executor of a simulated process. It drives the production membership machine: it
//! feeds it the log and the messages of other nodes and of the cores, and performs its actions.

use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::slots::SlotTable;
use rollcall_core::limits;
use rollcall_core::worker::{ClusterTopology, CoreReport, Ticket, ToCore};
use rollcall_meta_core::cluster::{ClusterCommand, NodeRecord};
use rollcall_meta_core::cluster_settings::ConfiguredSettings;
use rollcall_meta_core::consensus::Consensus;
use rollcall_meta_core::membership::{
    Action, Event, LocalStatus, Membership, MembershipOptions, Notice, Phase, Source,
};
use rollcall_meta_core::stop::{StopProgress, StopSequence, StopStage};
use rollcall_meta_core::{MetaCommand, MetaState, UnfilteredConfigs, drained};
use rollcall_protocol::machine::{Instant, Machine};
use rollcall_protocol::model::names::{CoreId, NodeId};

use super::balancing::SimBalancer;
use super::clients::fleet::config_key;
use super::faults::omissions::OmittedRule;
use super::followers::LinkFollower;
use super::nodes::{SimWorld, node_index};
use super::{NEVER, TICK};
use crate::model_log::ModelConsensus;

/// A machine that is still due after this many timeouts in a row would spin in production.
const TIMEOUTS_PER_TURN_MAX: usize = 100;

pub(super) struct SimControl {
    pub(super) membership: Membership,
    /// The Raft member of a meta node.
    raft: Option<ModelConsensus>,
    pub(super) follower: Option<LinkFollower>,
    pub(super) balancer: SimBalancer,
    /// Events, with the times at which they arrive.
    inbox: Vec<(Instant, Event)>,
    /// The next arrival or timeout.
    wakes_at: Instant,
    /// An orderly stop, and the duration of its drain.
    stop: Option<(StopSequence, Duration)>,
}

impl SimControl {
    pub(super) fn is_stopping(&self) -> bool {
        self.stop.is_some()
    }

    pub(super) fn is_draining(&self) -> bool {
        let stop = self.stop.as_ref();
        stop.is_some_and(|(stop, _)| stop.stage() >= StopStage::Draining)
    }

    fn consensus(&mut self, source: Source) -> Option<&mut ModelConsensus> {
        match source {
            Source::Raft => self.raft.as_mut(),
            Source::Links => self.follower.as_mut().map(|it| &mut it.consensus),
        }
    }

    fn receive(&mut self, at: Instant, event: Event) {
        self.inbox.push((at, event));
        self.wakes_at = self.wakes_at.min(at);
    }
}

impl SimWorld {
    pub(super) fn start_control(&mut self, me: NodeRecord, restored_publishers: u64) -> SimControl {
        // The first meta node always has the intended value.
        let is_odd =
            self.scenario.has_odd_copies && node_index(me.id) > 0 && self.random.chance(600);
        let settings = ConfiguredSettings {
            copies: if is_odd { 1 } else { self.scenario.copies },
            ..ConfiguredSettings::default()
        };
        SimControl {
            raft: me.roles.meta.then(|| self.start_raft(me.id)),
            balancer: SimBalancer::new(me.id),
            membership: Membership::new(MembershipOptions {
                me,
                settings,
                meta_nodes: self.scenario.meta_nodes,
                restored_publishers,
                downtime: Duration::ZERO,
                standalone_settings: MetaState::default(),
            }),
            follower: None,
            inbox: Vec::new(),
            wakes_at: Instant::default(),
            stop: None,
        }
    }

    /// Tells the other nodes that their links to a process that has just started are up.
    pub(super) fn announce_links(&mut self, node: usize) {
        for other in (0..self.processes.len()).filter(|other| *other != node) {
            self.send_to_member(node, self.node_ids[other], Event::PeerLinked(self.node_ids[node]));
        }
        let status = LocalStatus {
            voters: self.node_ids[..self.scenario.meta_nodes].to_vec(),
            ..LocalStatus::default()
        };
        self.notify(node, self.now.monotonic, Event::Status(status));
    }

    /// Gives the membership of a node an event at this time, unless the node is down.
    pub(super) fn notify(&mut self, node: usize, at: Instant, event: Event) {
        if let Some(control) = self.processes[node].as_mut().and_then(|it| it.control.as_mut()) {
            control.receive(at, event);
        }
    }

    fn send_to_member(&mut self, from: usize, to: NodeId, event: Event) {
        let (index, cluster) = (node_index(to), self.process(from).cluster);
        let receiver = self.processes[index].as_ref();
        if receiver.is_some_and(|it| it.me().id == to && it.cluster == cluster)
            && let Some(at) = self.network.passes_at(self.now.monotonic, from, index)
        {
            self.notify(index, at + TICK, event);
        }
    }

    /// Hands the membership what has arrived, and lets it act.
    pub(super) fn run_control(&mut self, node: usize) {
        let now = self.now_at(node);
        self.follow_over_links(node);
        let mut has_events = false;
        for source in [Source::Raft, Source::Links] {
            while let Some(event) = self.consensus(node, source).and_then(Consensus::next) {
                self.handle_at_member(node, Event::Consensus(source, event));
                has_events = true;
            }
        }
        let control = self.process_mut(node).control_mut();
        if !has_events && now.monotonic < control.wakes_at {
            return;
        }
        let mut inbox = std::mem::take(&mut control.inbox);
        for (_, event) in inbox.extract_if(.., |(at, _)| *at <= now.monotonic) {
            self.handle_at_member(node, event);
        }
        let control = self.process_mut(node).control_mut();
        inbox.append(&mut control.inbox);
        control.inbox = inbox;
        // The machine uses these only while it has no leader.
        if control.membership.leader().is_none() {
            self.handle_at_member(node, Event::ControlLinks(self.control_links(node)));
        }
        self.handle_timeouts(node);
        let process = self.process_mut(node);
        let control = process.control_mut();
        let arrivals = control.inbox.iter().map(|(at, _)| *at);
        control.wakes_at = arrivals.chain(control.membership.next_timeout()).min().unwrap_or(NEVER);
        let is_ready = control.membership.problem().is_none() && !control.is_draining();
        process.ready_since = is_ready.then(|| process.ready_since.unwrap_or(now.monotonic));
    }

    /// A source of the log. A frozen Raft member neither delivers nor proposes.
    fn consensus(&mut self, node: usize, source: Source) -> Option<&mut ModelConsensus> {
        if source == Source::Raft && self.is_raft_silent(node) {
            return None;
        }
        self.process_mut(node).control_mut().consensus(source)
    }

    fn handle_at_member(&mut self, node: usize, event: Event) {
        self.log(|| format!("n{} membership receives {event:?}", node + 1));
        let (now, mut actions) = (self.now_at(node), std::mem::take(&mut self.actions));
        self.process_mut(node).control_mut().membership.handle(now, event, &mut actions);
        self.perform_actions(node, actions);
    }

    fn handle_timeouts(&mut self, node: usize) {
        let now = self.now_at(node);
        for _ in 0..TIMEOUTS_PER_TURN_MAX {
            let membership = &self.process(node).control().membership;
            if membership.next_timeout().is_none_or(|at| now.monotonic < at) {
                return;
            }
            let mut actions = std::mem::take(&mut self.actions);
            self.process_mut(node).control_mut().membership.handle_timeout(now, &mut actions);
            self.perform_actions(node, actions);
        }
        self.report(format!("the membership of n{} spins", node + 1));
    }

    fn perform_actions(&mut self, node: usize, mut actions: Vec<Action>) {
        for action in actions.drain(..) {
            self.log(|| format!("n{} membership does {action:?}", node + 1));
            if !self.is_action_omitted(node, &action) {
                self.perform_action(node, action);
            }
        }
        self.actions = actions;
    }

    fn perform_action(&mut self, node: usize, action: Action) {
        let id = self.node_ids[node];
        match action {
            Action::Propose { source, proposal, command } => {
                if let Some(consensus) = self.consensus(node, source) {
                    consensus.propose(proposal, command);
                }
            }
            Action::StartFollowing(after) => self.start_following(node, after),
            Action::StopFollowing => self.process_mut(node).control_mut().follower = None,
            // Peers that are still in the old generation are refused.
            Action::EnterGeneration(_) => {
                (0..self.processes.len()).for_each(|other| self.cut(node, other))
            }
            Action::InstallTable(table) => {
                // A new owner issues versions at once, and those do not show what its copy had.
                self.note_split_slots();
                self.install_table(node, &table);
            }
            Action::InstallSavedTable(table) => self.install_saved_table(node, &table),
            Action::RenewLease(leader) => {
                let incarnation = self.process(node).me().incarnation;
                self.send_to_member(node, leader, Event::LeaseRenewed { node: id, incarnation });
            }
            Action::SendReport(leader, report) => {
                self.send_to_member(node, leader, Event::Report(id, report))
            }
            Action::SendRoundRequest(leader, request) => {
                self.send_to_member(node, leader, Event::RoundRequest(id, request))
            }
            Action::SendSummary(receivers, summary) => {
                for to in receivers {
                    self.send_to_member(node, to, Event::Summary(id, summary.clone()));
                }
            }
            Action::ProbeCore(core) => self.core_mut(node, core).is_probed = true,
            Action::ProbePorts(peer) => self.probe_ports(node, peer),
            Action::SetUnreachable(peers) => self.set_unreachable(node, &peers),
            Action::MoveClients(round) => self.broadcast(node, || ToCore::Evacuate(round)),
            Action::Log(Notice::RemovingUnresponsive(peer)) => {
                self.check_removal(&peer);
                self.note_unresponsive_owner(peer.id);
            }
            Action::Log(Notice::RemovingUnreachable(peer)) => {
                self.check_removal(&peer);
                self.note_sacrificed_slots(peer.id);
            }
            Action::SetLoad(signs) => self.broadcast(node, || ToCore::Load(signs)),
            Action::ReserveForReturning(it) => {
                self.broadcast(node, || ToCore::ReserveForReturning(it))
            }
            Action::SetCutOff(it) => self.broadcast(node, || ToCore::CutOff(it)),
            Action::SetBehind(it) => self.broadcast(node, || ToCore::Behind(it)),
            Action::ApplySettings(command) => self.apply_setting(node, &command),
            Action::ReplaceSettings => self.replace_settings(node),
            // The simulated links read the identity from the machine.
            Action::Applied(..)
            | Action::Restored(_)
            | Action::SetCluster(..)
            | Action::SetIncarnation(_)
            | Action::BackUpSettings
            | Action::RecordVersions(_)
            | Action::Log(_) => {}
        }
    }

    pub(super) fn on_core_report(&mut self, node: usize, core: CoreId, report: CoreReport) {
        let now = self.now.monotonic;
        match report {
            CoreReport::Probed(core, links, stored) => {
                self.notify(node, now, Event::CoreStores(core, stored));
                self.notify(node, now, Event::CoreProbed { core, links });
            }
            CoreReport::Memory(core, clients, returning_bytes) => {
                self.notify(node, now, Event::CoreMemory { core, clients, returning_bytes })
            }
            CoreReport::Load(signs) => self.notify(node, now, Event::CoreLoad(signs)),
            CoreReport::Owner(report) if !self.is_lost_in_storm() => {
                self.notify(node, now, Event::Owner(report))
            }
            CoreReport::EndOverride(ending) => self.check_ending(&ending),
            CoreReport::Failover(..) => {}
            CoreReport::Drained => self.core_mut(node, core).is_drained = true,
            CoreReport::Owner(_) | CoreReport::Done(..) => {}
        }
    }

    /// Commits a change of the settings. A standalone node applies it at once.
    pub(super) fn commit_setting(&mut self, command: MetaCommand) {
        self.meta.log.commit_admin_command(ClusterCommand::Admin(command.clone()));
        if self.scenario.is_standalone && self.processes[0].is_some() {
            self.apply_setting(0, &command);
        }
    }

    /// The settings that a running node has applied.
    fn settings_at(&self, node: usize) -> MetaState {
        match &self.process(node).control {
            Some(control) => control.membership.state().settings().clone(),
            None => self.meta.state().settings().clone(),
        }
    }

    fn apply_setting(&mut self, node: usize, command: &MetaCommand) {
        if let MetaCommand::Config(_) = command {
            let store = Arc::new(self.settings_at(node).configs().clone());
            let written: Arc<[_]> = Arc::new([config_key()]);
            self.broadcast(node, || {
                ToCore::Configs(Ticket(0), Arc::clone(&store), Some(Arc::clone(&written)))
            });
        } else {
            self.broadcast(node, || ToCore::Apply(Ticket(0), command.clone()));
        }
    }

    pub(super) fn replace_settings(&mut self, node: usize) {
        let settings = self.settings_at(node);
        let store = Arc::new(settings.configs().clone());
        self.broadcast(node, || ToCore::Replace(Box::new(settings.clone())));
        self.broadcast(node, || ToCore::Configs(Ticket(0), Arc::clone(&store), None));
    }

    /// Sends a slot table to the cores. It counts as a saved one until the node has joined.
    pub(super) fn send_topology(&mut self, node: usize, table: &Arc<SlotTable>) {
        let process = self.process(node);
        let membership = &process.control().membership;
        let peers = table.nodes().iter().filter(|it| it.id != process.me().id);
        let topology = Arc::new(ClusterTopology {
            table: self.table_for_engines(table),
            is_saved: process.installed.is_none(),
            peers: peers.map(|it| (it.id, Box::default(), it.incarnation.0)).collect(),
            stopping: drained::stopping_nodes(membership.state().settings(), table).collect(),
            incarnation: process.me().incarnation,
            labels: Arc::default(),
            grace: membership.grace(),
        });
        self.broadcast(node, || ToCore::Topology(Arc::clone(&topology)));
    }

    fn install_table(&mut self, node: usize, table: &Arc<SlotTable>) {
        self.report_in_sync_early(node, table);
        let process = self.process_mut(node);
        let incarnation = process.incarnation();
        let former = process.installed.replace((Arc::clone(table), incarnation));
        if former.as_ref().is_some_and(|(former, _)| former.sessions() != table.sessions()) {
            self.sessions_changed_at = self.now.monotonic;
        }
        if former.is_some_and(|(_, former)| former != incarnation) {
            self.exemptions.has_rejoined = true;
        }
        self.send_topology(node, table);
    }

    fn set_unreachable(&mut self, node: usize, peers: &[NodeId]) {
        let now = self.now.monotonic;
        let process = self.process_mut(node);
        let ongoing = process.degraded.take().filter(|it| it.end == NEVER);
        let since = ongoing.map_or(now, |it| it.start);
        let is_over = peers.is_empty() && !process.control().membership.serves_saved_data();
        process.degraded = Some(since..if is_over { now } else { NEVER });
        self.broadcast(node, || ToCore::Unreachable(peers.to_vec()));
    }

    /// Whether the host of a peer that has exited refuses the connections of this node.
    pub(super) fn is_refused_by(&self, node: usize, peer: usize) -> bool {
        let is_closed = self.down[peer].as_ref().is_some_and(|down| down.is_host_up);
        is_closed && self.network.is_connected(node, peer)
    }

    fn probe_ports(&mut self, node: usize, peer: NodeId) {
        let index = node_index(peer);
        let is_closed = self.is_refused_by(node, index) || self.network.is_rejected(node, index);
        let duration = if is_closed { TICK } else { limits::LINK_REFUSAL_TIMEOUT };
        let probed = Event::PortProbed { node: peer, is_closed };
        self.notify(node, self.now.monotonic + duration, probed);
    }

    /// Begins an orderly stop that closes the client connections over `drain`.
    pub(super) fn begin_stop(&mut self, node: usize, drain: Duration) {
        let now = self.now.monotonic;
        self.log(|| format!("n{} stops, with a drain of {drain:?}", node + 1));
        self.process_mut(node).control_mut().stop = Some((StopSequence::new(now, drain), drain));
        let leaves_first = self.omitted == Some(OmittedRule::LeavesLast);
        self.notify(node, now, if leaves_first { Event::Leave } else { Event::Stop });
    }

    pub(super) fn advance_stop(&mut self, node: usize) {
        let now = self.now.monotonic;
        let control = self.process(node).control();
        let membership = &control.membership;
        // The machine may not have received the stop yet.
        if !control.is_stopping() || membership.phase() < Phase::Stopping {
            return;
        }

        let progress = StopProgress {
            is_handing_over: membership.is_handing_over(),
            has_only_copy: membership.has_only_copy(),
            has_clients: self.process(node).workers.iter().any(|it| !it.is_drained),
            is_member: membership.phase() != Phase::Left,
            has_leader: membership.leader().is_some(),
        };
        let (stop, drain) = self.process_mut(node).control_mut().stop.as_mut().expect("it stops");
        let drain = *drain;
        match stop.advance(now, progress) {
            Some(StopStage::Draining) => {
                self.process_mut(node).ready_since = None;
                self.broadcast(node, || ToCore::Drain(drain));
            }
            Some(StopStage::Leaving) => self.notify(node, now, Event::Leave),
            Some(StopStage::Finished) => {
                self.log(|| format!("n{} has stopped", node + 1));
                let journals = self.kill(node);
                self.exit(node, journals);
            }
            Some(StopStage::HandingOver) | None => {}
        }
    }
}
