//! The control executor of a simulated process. It drives the production membership machine: it
//! feeds it the log and the messages of other nodes and of the cores, and performs its actions.

use std::sync::Arc;
use std::time::Duration;

use rollcall_core::cluster::slots::SlotTable;
use rollcall_core::machine::{Instant, Machine};
use rollcall_core::meta::MetaState;
use rollcall_core::meta::cluster::NodeRecord;
use rollcall_core::meta::cluster_settings::ConfiguredSettings;
use rollcall_core::meta::consensus::Consensus;
use rollcall_core::meta::membership::{
    Action, Event, LocalStatus, Membership, MembershipOptions, Notice, Phase, Source,
};
use rollcall_core::meta::stop::{StopProgress, StopSequence, StopStage};
use rollcall_core::model::names::NodeId;
use rollcall_core::{limits, session};

use super::fleet::GatewayInput;
use super::followers::LinkFollower;
use super::nodes::{ClusterWorld, node_index};
use super::omissions::OmittedRule;
use super::workers::CoreInput;
use super::{NEVER, TICK};
use crate::model_log::ModelConsensus;

/// A machine that is still due after this many timeouts in a row would spin in production.
const TIMEOUTS_PER_TURN_MAX: usize = 100;

pub(super) struct SimControl {
    pub(super) membership: Membership,
    /// The Raft member of a meta node.
    raft: Option<ModelConsensus>,
    pub(super) follower: Option<LinkFollower>,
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

impl ClusterWorld {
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
        if let Some(process) = &mut self.processes[node] {
            process.control.receive(at, event);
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
        let control = &mut self.process_mut(node).control;
        if !has_events && now.monotonic < control.wakes_at {
            return;
        }
        let mut inbox = std::mem::take(&mut control.inbox);
        for (_, event) in inbox.extract_if(.., |(at, _)| *at <= now.monotonic) {
            self.handle_at_member(node, event);
        }
        let control = &mut self.process_mut(node).control;
        inbox.append(&mut control.inbox);
        control.inbox = inbox;
        self.handle_timeouts(node);
        let process = self.process_mut(node);
        let control = &mut process.control;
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
        self.process_mut(node).control.consensus(source)
    }

    fn handle_at_member(&mut self, node: usize, event: Event) {
        self.log(|| format!("n{} membership receives {event:?}", node + 1));
        let (now, mut actions) = (self.now_at(node), std::mem::take(&mut self.actions));
        self.process_mut(node).control.membership.handle(now, event, &mut actions);
        self.perform_actions(node, actions);
    }

    fn handle_timeouts(&mut self, node: usize) {
        let now = self.now_at(node);
        for _ in 0..TIMEOUTS_PER_TURN_MAX {
            let membership = &self.process(node).control.membership;
            if membership.next_timeout().is_none_or(|at| now.monotonic < at) {
                return;
            }
            let mut actions = std::mem::take(&mut self.actions);
            self.process_mut(node).control.membership.handle_timeout(now, &mut actions);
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
            Action::StopFollowing => self.process_mut(node).control.follower = None,
            // Peers that are still in the old generation are refused.
            Action::EnterGeneration(_) => {
                (0..self.processes.len()).for_each(|other| self.cut(node, other))
            }
            Action::InstallTable(table) => self.install_table(node, &table),
            Action::InstallSavedTable(table) => self.install_saved_table(node, &table),
            Action::RenewLease(leader) => {
                let incarnation = self.process(node).me().incarnation;
                self.send_to_member(node, leader, Event::LeaseRenewed { node: id, incarnation });
            }
            Action::SendReport(leader, report) => {
                self.send_to_member(node, leader, Event::Report(id, report))
            }
            Action::SendSummary(receivers, summary) => {
                for to in receivers {
                    self.send_to_member(node, to, Event::Summary(id, summary.clone()));
                }
            }
            Action::ProbeCore(core) => self.probe_core(node, core),
            Action::ProbePorts(peer) => self.probe_ports(node, peer),
            Action::SetUnreachable(peers) => self.set_unreachable(node, &peers),
            Action::MoveClients(window) => self.broadcast(node, || CoreInput::MoveClients(window)),
            Action::Log(Notice::RemovingUnresponsive(peer)) => self.check_removal(&peer),
            Action::Log(Notice::RemovingUnreachable(peer)) => {
                self.check_removal(&peer);
                self.forget_history_if_sacrificed(peer.id);
            }
            Action::SetLoad(signs) => self.broadcast(node, || CoreInput::Load(signs)),
            Action::SetCutOff(it) => self.tell_gateways(node, |_| GatewayInput::CutOff(it)),
            Action::SetBehind(it) => self.tell_gateways(node, |_| GatewayInput::Behind(it)),
            Action::ApplySettings(it) => {
                self.tell_gateways(node, |_| GatewayInput::Apply(it.clone()))
            }
            Action::ReplaceSettings => self.tell_gateways(node, |world| {
                let state = world.process(node).control.membership.state();
                GatewayInput::Replace(Box::new(state.settings().clone()))
            }),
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

    pub(super) fn broadcast(&mut self, node: usize, input: impl Fn() -> CoreInput) {
        for core in self.cores_of(node) {
            self.post(node, core, input());
        }
    }

    fn install_table(&mut self, node: usize, table: &Arc<SlotTable>) {
        self.report_in_sync_early(node, table);
        let process = self.process_mut(node);
        let (incarnation, grace) = (process.incarnation(), process.control.membership.grace());
        let former = process.installed.replace((Arc::clone(table), incarnation));
        self.has_rejoined |= former.is_some_and(|(_, former)| former != incarnation);
        self.broadcast(node, || CoreInput::Table { table: Arc::clone(table), incarnation, grace });
    }

    fn set_unreachable(&mut self, node: usize, peers: &[NodeId]) {
        let now = self.now.monotonic;
        let process = self.process_mut(node);
        let ongoing = process.degraded.take().filter(|it| it.end == NEVER);
        let since = ongoing.map_or(now, |it| it.start);
        let is_over = peers.is_empty() && !process.control.membership.serves_saved_data();
        process.degraded = Some(since..if is_over { now } else { NEVER });
        self.broadcast(node, || CoreInput::Unreachable(peers.to_vec()));
    }

    /// Whether this node gets a refusal when it connects to a peer.
    pub(super) fn is_refused_by(&self, node: usize, peer: usize) -> bool {
        let is_closed = self.down[peer].as_ref().is_some_and(|down| down.is_host_up);
        is_closed && self.network.is_connected(node, peer)
    }

    fn probe_ports(&mut self, node: usize, peer: NodeId) {
        let is_closed = self.is_refused_by(node, node_index(peer));
        let duration = if is_closed { TICK } else { limits::LINK_REFUSAL_TIMEOUT };
        let probed = Event::PortProbed { node: peer, is_closed };
        self.notify(node, self.now.monotonic + duration, probed);
    }

    /// Begins an orderly stop that closes the client connections over `drain`.
    pub(super) fn begin_stop(&mut self, node: usize, drain: Duration) {
        let now = self.now.monotonic;
        self.log(|| format!("n{} stops, with a drain of {drain:?}", node + 1));
        self.process_mut(node).control.stop = Some((StopSequence::new(now, drain), drain));
        let leaves_first = self.omitted == Some(OmittedRule::LeavesLast);
        self.notify(node, now, if leaves_first { Event::Leave } else { Event::Stop });
    }

    pub(super) fn advance_stop(&mut self, node: usize) {
        let now = self.now.monotonic;
        let control = &self.process(node).control;
        let membership = &control.membership;
        // The machine may not have received the stop yet.
        if !control.is_stopping() || membership.phase() < Phase::Stopping {
            return;
        }
        let mut gateways = self.process(node).workers.iter().flat_map(|it| &it.gateway);
        let progress = StopProgress {
            is_handing_over: membership.is_handing_over(),
            has_only_copy: membership.has_only_copy(),
            has_clients: self.connections().any(|wire| wire.node == node)
                || gateways.any(|it| it.has_clients()),
            is_member: membership.phase() != Phase::Left,
            has_leader: membership.leader().is_some(),
        };
        let (stop, drain) = self.process_mut(node).control.stop.as_mut().expect("it stops");
        let drain = *drain;
        match stop.advance(now, progress) {
            Some(StopStage::Draining) => {
                self.process_mut(node).ready_since = None;
                self.broadcast(node, || CoreInput::Session(session::Event::Draining));
                self.broadcast(node, || CoreInput::MoveClients(drain));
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
