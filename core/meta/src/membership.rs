//! A node's membership in its cluster, as a state machine.
//!
//! The node follows the Raft log, joins, renews its lease while it can serve, and leaves. It sends
//! its clients away when it cannot serve them. As the leader, it also removes failed nodes and
//! plans slot moves. Events only record facts; [`Machine::handle_timeout`] acts on them.

mod absent;
mod board;
mod cores;
mod departures;
mod evacuation;
mod event;
mod failover_room;
mod founding;
mod health;
mod import;
mod leader;
mod lifecycle;
mod links;
mod log;
mod proposals;
mod reach;
mod report;
mod rollout;
mod room;
mod rounds;
mod saved;
mod slots;
mod steady_clock;
mod time_scale;
mod verdict;

use std::time::Duration;

use super::cluster::{ClusterApplied, ClusterCommand, ClusterRefusal, ClusterState, NodeRecord};
use super::cluster_settings::ConfiguredSettings;
use super::consensus::{ConsensusEvent, Leadership, LogIndex, ProposalId};
use super::{MetaState, drained};
use crate::{MetaCommand, limits};
use rollcall_cluster::load::{LoadSigns, LoadWatch};
use rollcall_protocol::machine::{Instant, Machine, Now};
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::NodeId;

pub use absent::{
    AbsentNode, failed_session_nodes, forget_absent_node, lacks_session_node, silent_session_nodes,
};
pub use cores::CoreWatch;
pub use event::{Action, EvacuationRound, Event, LocalStatus, Notice, Source};
pub use failover_room::{ClientMemory, FailoverRoom, NodeMemory, Shortfall};
pub use health::Problem;
pub use lifecycle::Phase;
pub use report::{HealthReport, HealthSummary, SilentPeer, UnhealthyNode};
pub use rollout::lacks_copies;
pub use room::NoRoom;
pub use rounds::RoundRequest;

use departures::Departures;
use evacuation::Evacuation;
use failover_room::FailoverReserve;
use health::Health;
use import::SettingsImport;
use leader::Leader;
use lifecycle::Lifecycle;
use log::FollowedLog;
use proposals::{Proposals, Purpose};
use report::Reporter;
use room::Room;
use saved::SavedData;
use slots::SlotDriver;
use steady_clock::{SteadyClock, SteadyTime};

/// What a process knows about itself when it starts.
#[derive(Clone, Debug)]
pub struct MembershipOptions {
    /// The entry that the node wants in the member list.
    pub me: NodeRecord,
    /// The node's values of the cluster-wide settings.
    pub settings: ConfiguredSettings,
    /// The number of configured meta nodes.
    pub meta_nodes: usize,
    /// The number of publishers that the node restored from its journals.
    pub restored_publishers: u64,
    /// The time since the node last served.
    pub downtime: Duration,
    /// The admin settings that the node had while it ran standalone.
    pub standalone_settings: MetaState,
}

/// One process's membership.
#[derive(Debug)]
pub struct Membership {
    me: NodeRecord,
    settings: ConfiguredSettings,
    /// The open files that links and clients share.
    open_files: usize,
    clock: SteadyClock,
    /// When the periodic work is due.
    tick_at: Instant,
    /// An event may have made something due.
    is_dirty: bool,
    log: FollowedLog,
    proposals: Proposals,
    lifecycle: Lifecycle,
    time_scale: time_scale::ScaleHandover,
    import: SettingsImport,
    slots: SlotDriver,
    saved: SavedData,
    health: Health,
    load: LoadWatch,
    reporter: Reporter,
    evacuation: Evacuation,
    reserve: FailoverReserve,
    departures: Departures,
    leader: Leader,
}

/// What the parts of the machine share while they act.
struct Turn<'a> {
    now: Instant,
    time: SteadyTime,
    /// The Unix time in milliseconds.
    wall_ms: u64,
    /// Whether the periodic work is due.
    is_tick: bool,
    me: &'a NodeRecord,
    settings: ConfiguredSettings,
    log: &'a FollowedLog,
    load: &'a LoadWatch,
    proposals: &'a mut Proposals,
    out: &'a mut Vec<Action>,
}

impl<'a> Turn<'a> {
    fn state(&self) -> &'a ClusterState {
        self.log.state()
    }

    fn has_leader(&self) -> bool {
        self.log.leadership() != Leadership::NoLeader
    }

    fn has_data_node(&self) -> bool {
        self.state().nodes().any(|node| node.roles.data)
    }

    /// Whether this incarnation is in the member list.
    fn is_member(&self) -> bool {
        let listed = self.state().node(self.me.id);
        listed.is_some_and(|listed| listed.incarnation == self.me.incarnation)
    }

    /// Whether the other members have all the serving roles of a node, so that it may be removed.
    fn is_replaceable(&self, node: &NodeRecord) -> bool {
        let others = || self.state().nodes().filter(|other| other.id != node.id);
        (!node.roles.session || others().any(|other| other.roles.session))
            && (!node.roles.data || others().any(|other| other.roles.data))
    }

    fn notify(&mut self, notice: Notice) {
        self.out.push(Action::Log(notice));
    }
}

impl Membership {
    /// Creates the membership of a process that has not contacted its cluster yet.
    pub fn new(options: MembershipOptions) -> Self {
        let me = options.me;
        let time_scale = time_scale::ScaleHandover::new(&options.standalone_settings);
        let import = SettingsImport::new(options.standalone_settings);
        // The node with the most publishers joins first. One with settings goes before those without either.
        let restored = options.restored_publishers + u64::from(import.is_pending());
        Self {
            settings: options.settings,
            open_files: usize::MAX,
            clock: SteadyClock::default(),
            tick_at: Instant::default(),
            is_dirty: true,
            log: FollowedLog::new(me.id, me.roles.meta),
            proposals: Proposals::default(),
            lifecycle: Lifecycle::default(),
            time_scale,
            import,
            slots: SlotDriver::new(options.meta_nodes),
            saved: SavedData::new(options.downtime),
            health: Health::new(me.weight),
            load: LoadWatch::default(),
            reporter: Reporter::new(restored),
            evacuation: Evacuation::default(),
            reserve: FailoverReserve::default(),
            departures: Departures::default(),
            leader: Leader::new(options.meta_nodes),
            me,
        }
    }

    /// The entry that this node wants in the member list.
    pub fn me(&self) -> &NodeRecord {
        &self.me
    }

    /// Sets the number of open files that links and clients share. By default there is no limit.
    pub fn set_open_files(&mut self, count: usize) {
        self.open_files = count;
    }

    /// How many of those files clients must leave to the links.
    pub fn reserved_files(&self) -> usize {
        self.room().reserved_files(self.absent_nodes())
    }

    fn room(&self) -> Room<'_> {
        Room { me: &self.me, state: self.state(), files: self.open_files }
    }

    /// This node's replica of the cluster state.
    pub fn state(&self) -> &ClusterState {
        self.log.state()
    }

    /// The last applied log index.
    pub fn last_index(&self) -> LogIndex {
        self.log.last_index()
    }

    /// The Raft leader, if one is known.
    pub fn leader(&self) -> Option<NodeId> {
        self.log.leader_in(self.log.leadership())
    }

    /// The leader that this node's own Raft knows. Only this is passed on to other nodes, so that
    /// two meta nodes that follow each other do not keep a dead leader alive.
    pub fn raft_leader(&self) -> Option<NodeId> {
        self.log.raft_leader()
    }

    /// Where a proposal should be sent.
    pub fn source(&self) -> Source {
        self.log.source()
    }

    /// An id for a proposal of the driver's own. The machine ignores its result.
    pub fn next_proposal_id(&mut self) -> ProposalId {
        self.proposals.next_id()
    }

    /// The node's place in its lifecycle.
    pub fn phase(&self) -> Phase {
        self.lifecycle.phase()
    }

    /// Whether the node has been a member, and so has applied all that was committed before it
    /// started.
    pub fn is_in_sync(&self) -> bool {
        self.lifecycle.is_in_sync()
    }

    /// Whether the cluster has refused this node, which has not been a member since it started.
    pub fn is_kept_out(&self) -> bool {
        self.lifecycle.is_kept_out()
    }

    /// Whether other nodes may have newer settings than the cores.
    pub fn may_be_behind(&self) -> bool {
        !self.is_in_sync() || self.log.may_be_behind()
    }

    /// Whether the cores have a slot table.
    pub fn has_slot_table(&self) -> bool {
        self.slots.is_installed()
    }

    /// Whether the node serves what it had saved, because it has restarted without a majority.
    pub fn serves_saved_data(&self) -> bool {
        self.saved.is_served()
    }

    /// Whether a stopping node should wait for its slots to move.
    pub fn is_handing_over(&self) -> bool {
        slots::is_handing_over(self.state(), self.me.id, self.phase())
    }

    /// The number of nodes that should store each slot.
    pub fn copies(&self) -> usize {
        self.settings.effective_copies(self.state().settings())
    }

    /// The number of copies that each slot of a healthy cluster has: [`Self::copies`], or fewer if
    /// the cluster has fewer data nodes. Those that are expected back count, and drained ones do not.
    pub fn expected_copies(&self) -> usize {
        let absent = self.absent_nodes().iter().map(|it| &it.node);
        let data = self.state().nodes().chain(absent).filter(|it| it.roles.data);
        let holders = data.filter(|it| !drained::is_drained(self.state().settings(), it.id));
        holders.take(self.copies()).count()
    }

    /// Whether a stopping node owns a slot that it could still copy to another node, and that would
    /// otherwise have no complete copy.
    pub fn has_only_copy(&self) -> bool {
        slots::has_only_copy(self.state(), self.me.id)
    }

    /// Whether all slots have been served, replicated and balanced at some time since this process
    /// joined. A rolling update may then stop the next node.
    pub fn has_been_replicated(&self) -> bool {
        self.slots.has_been_replicated()
    }

    /// Whether the node is unready until its new cluster is replicated, and has no fault.
    pub fn is_founding(&self) -> bool {
        self.slots.awaits_first_replicas() && self.problem().is_some_and(Problem::is_routine)
    }

    /// Whether the slot table has been unchanged for so long that any handoff in it is stuck.
    pub fn are_handoffs_overdue(&self) -> bool {
        self.slots.is_table_old()
    }

    /// The former members that are expected back.
    pub fn absent_nodes(&self) -> &[AbsentNode] {
        self.departures.absent()
    }

    /// How long the publishers of a lost session node stay listed.
    pub fn grace(&self) -> Duration {
        self.settings.effective_grace(self.state().settings())
    }

    /// The cluster-wide settings that this node's configuration disagrees with.
    pub fn setting_differences(&self) -> &[Message] {
        self.health.setting_differences()
    }

    /// Why the node cannot serve. It is ready while there is no problem.
    pub fn problem(&self) -> Option<&Problem> {
        self.health.problem()
    }

    /// Whether the node serves its last known lists, because it is cut off from the cluster.
    pub fn is_isolated(&self) -> bool {
        self.health.is_isolated()
    }

    /// The nodes that the leader knows to be unhealthy.
    pub fn unhealthy_nodes(&self) -> impl Iterator<Item = &UnhealthyNode> {
        let listed = self.reporter.unhealthy_nodes().iter();
        listed.filter(|node| !node.reasons.is_empty())
    }

    /// The loss of a session node for whose clients the others would lack memory.
    pub fn failover_shortfall(&self) -> Option<Shortfall> {
        self.reporter.failover_room().shortfall()
    }

    /// Whether another node is ready, as far as the leader knows.
    pub fn is_peer_ready(&self, node: NodeId) -> bool {
        self.reporter.is_ready(node)
    }

    /// A node's signs of overload, as far as they are known.
    #[cfg(test)]
    fn load_of(&self, node: NodeId) -> LoadSigns {
        if node == self.me.id {
            return self.load.own();
        }
        self.reporter.load_where(|other| other == node)
    }

    /// The signs of overload of all nodes together.
    pub fn cluster_load(&self) -> LoadSigns {
        self.load.cluster()
    }

    fn update_load(&mut self, now: Instant, out: &mut Vec<Action>) {
        let others = self.reporter.load_where(|node| node != self.me.id);
        if let Some(load) = self.load.update(now, others) {
            self.log.set_timeout_extension(load.timeout_extension());
            self.health.set_timeout_extension(load.timeout_extension());
            out.push(Action::SetLoad(load));
        }
    }

    fn on_consensus(
        &mut self,
        time: SteadyTime,
        source: Source,
        event: ConsensusEvent,
        out: &mut Vec<Action>,
    ) {
        match event {
            ConsensusEvent::Committed(index, command) => {
                if self.log.advance(time, source, index) {
                    self.on_committed(time, command, out);
                }
            }
            ConsensusEvent::Snapshot(index, state) => {
                if let Some(previous) = self.log.install(source, index, *state) {
                    self.on_snapshot(time, &previous, out);
                }
            }
            ConsensusEvent::Leadership(leadership) => {
                self.log.set_leadership(time, source, leadership)
            }
            ConsensusEvent::ProposalResult(proposal, outcome) => {
                let purpose = self.proposals.on_result(proposal);
                match (purpose, outcome) {
                    (Some(Purpose::Join), Ok(Err(ClusterRefusal::Ended { incarnation })))
                        if incarnation == self.me.incarnation =>
                    {
                        self.lifecycle.on_declared_dead(&mut self.me, out);
                    }
                    (Some(Purpose::Join), Ok(Err(refusal))) => {
                        self.lifecycle.on_refused(time, refusal, out);
                    }
                    (Some(Purpose::TimeScale), outcome) => {
                        self.time_scale.on_result(outcome.ok().map(|it| it.is_ok()));
                    }
                    (Some(Purpose::Leave), Ok(_)) => self.lifecycle.on_departure_committed(),
                    (Some(Purpose::Import), Ok(_)) => self.import.on_committed(),
                    _ => {}
                }
            }
        }
    }

    fn on_committed(&mut self, time: SteadyTime, command: ClusterCommand, out: &mut Vec<Action>) {
        out.push(Action::Applied(self.last_index(), command.clone()));
        let Some(command) = self.log.assemble(command) else {
            return;
        };
        let is_in_sync = self.is_in_sync();
        let state = self.log.state();
        if let ClusterCommand::Admin(command @ MetaCommand::RecordedBatch(..)) = &command {
            out.push(Action::RecordVersions(state.settings().versions_of(command)));
        }
        self.departures.before(time, &command, state, is_in_sync);
        let leaving = match &command {
            ClusterCommand::NodeLeft { id, incarnation } => {
                self.slots.rounds.withdraw_join(*id, *incarnation);
                if self.departures.has_failed(*id) {
                    self.reserve.on_failed(time, *id, self.reporter.failover_room());
                }
                state.node(*id).cloned()
            }
            _ => None,
        };
        let mut joined = command.joins().to_vec();
        joined.retain(|node| state.node(node.id) != Some(node));
        let outcome = self.log.apply(command.clone());
        joined.retain(|node| self.state().node(node.id) == Some(node));
        out.extend(joined.into_iter().map(|node| Action::Log(Notice::Joined(node))));

        let has_changed = matches!(outcome, Ok(ClusterApplied::Changed { .. }));
        match command {
            ClusterCommand::Admin(command) if is_in_sync && outcome.is_ok() => {
                self.slots.install_before(&command, self.log.state(), out);
                out.push(Action::ApplySettings(command));
            }
            ClusterCommand::Adopt(_) if is_in_sync && outcome.is_ok() => {
                out.push(Action::ReplaceSettings);
            }
            ClusterCommand::NodeLeft { .. } if has_changed => {
                out.extend(leaving.map(|node| Action::Log(Notice::Left(node))));
            }
            _ => {}
        }
    }

    fn on_snapshot(&mut self, time: SteadyTime, previous: &ClusterState, out: &mut Vec<Action>) {
        let is_in_sync = self.is_in_sync();
        self.departures.on_snapshot(time, previous, self.log.state(), is_in_sync);
        out.push(Action::Restored(self.last_index()));
        let generation = self.state().generation();
        if previous.parameters().is_some() && previous.generation() < generation {
            out.push(Action::EnterGeneration(generation));
        }
        if is_in_sync {
            out.push(Action::ReplaceSettings);
        }
    }
}

impl Machine for Membership {
    type Event = Event;
    type Effect = Action;

    fn handle(&mut self, now: Now, event: Event, out: &mut Vec<Action>) {
        let time = self.clock.advance(now.monotonic);
        // The periodic messages of all nodes reach the leader, which must not act on each one.
        let mut is_news = true;
        match event {
            Event::Consensus(source, event) => self.on_consensus(time, source, event, out),
            Event::MetaRole(runs_meta) => {
                self.me.roles.meta = runs_meta;
                self.log.set_runs_raft(runs_meta);
            }
            Event::LeaseRenewed { node, incarnation } => {
                self.leader.leases.renew(now.monotonic, node, incarnation);
                let is_listed =
                    self.state().node(node).is_some_and(|it| it.incarnation == incarnation);
                is_news = is_listed && self.slots.on_lease_renewed(node);
            }
            Event::Report(node, report) => is_news = self.leader.board.record(time, node, report),
            Event::Summary(node, summary) if self.log.followed_leader() == Some(node) => {
                let was_lost = self.leader().is_none();
                self.log.on_leader_progress(time, node, summary.index);
                is_news =
                    self.reporter.on_summary(time, summary) || self.log.may_be_behind() || was_lost;
            }
            Event::Summary(..) => is_news = false,
            Event::RoundRequest(node, request) => {
                self.slots.rounds.add(time, self.log.state(), node, request)
            }
            Event::PeerLinked(node) => {
                self.leader.leases.trust(node);
                self.health.reach.on_linked(node);
                self.lifecycle.on_linked(node);
            }
            Event::PeerExited { node, incarnation } => {
                self.leader.suspect(self.log.state(), node, incarnation);
                self.health.reach.on_exited(node, incarnation);
                self.reserve.on_failed(time, node, self.reporter.failover_room());
            }
            Event::PortProbed { node, is_closed } => {
                self.health.reach.on_probed(time, node, is_closed)
            }
            Event::ControlLinks(nodes) => {
                self.health.reach.control_links = nodes;
                is_news = false;
            }
            Event::CoreProbed { core, links } => {
                is_news = self.health.on_probed(time, core, &links)
            }
            Event::CoreStores(core, amount) => {
                self.reporter.set_stored(core, amount);
                is_news = false;
            }
            Event::CoreMemory { core, clients, returning_bytes } => {
                self.reserve.clients = clients;
                self.reserve.returning_bytes.insert(core, returning_bytes);
                is_news = false;
            }
            Event::CoreLoad(signs) => is_news = self.load.record(now.monotonic, signs),
            Event::Owner(report) => self.slots.add_report(report),
            Event::Status(status) => is_news = self.health.set_status(status),
            Event::Stop => self.lifecycle.begin_stop(),
            Event::Leave => self.lifecycle.leave(),
        }
        self.is_dirty |= is_news;
    }

    fn next_timeout(&self) -> Option<Instant> {
        if self.is_dirty {
            return Some(Instant::default());
        }
        let timers = [
            self.proposals.next_timeout(),
            self.health.next_timeout(),
            self.lifecycle.next_timeout(),
        ];
        let timers = timers.into_iter().flatten();
        let timers = timers.map(|time| self.clock.to_instant(time));
        timers.chain([self.tick_at]).min()
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Vec<Action>) {
        let time = self.clock.advance(now.monotonic);
        let is_tick = self.tick_at <= now.monotonic;
        if is_tick {
            self.tick_at = next_tick(now);
        }
        self.is_dirty = false;
        self.update_load(now.monotonic, out);
        self.log.select_source(time, self.is_in_sync(), out);
        if self.has_slot_table() {
            self.log.check_currency(time, out);
        }
        self.proposals.expire(time, self.log.source());
        self.health.no_room = if self.is_in_sync() { None } else { self.room().check().err() };
        let turn = &mut Turn {
            now: now.monotonic,
            time,
            wall_ms: now.wall_ms,
            is_tick,
            me: &self.me,
            settings: self.settings,
            log: &self.log,
            load: &self.load,
            proposals: &mut self.proposals,
            out,
        };
        self.lifecycle.sync(turn);
        self.slots.update(turn, &self.lifecycle, &self.reporter);
        self.health.set_awaits_replicas(self.slots.awaits_first_replicas());
        let has_table = self.slots.is_installed();
        self.saved.update(turn, self.lifecycle.phase(), has_table);
        if self.saved.is_served() {
            self.health.check_alone(turn);
        } else {
            self.health
                .check(turn, has_table, self.departures.absent(), |it| self.reporter.is_ready(it));
        }
        let has_scale = self.time_scale.advance(turn);
        let may_join = self.import.advance(turn)
            && self.reporter.may_join(turn)
            && has_scale
            && self.health.no_room.is_none()
            && !import::is_awaited(turn.state())
            && self.slots.may_join(turn);
        self.lifecycle.advance(turn, &self.health, &self.reporter, &self.departures, may_join);
        self.evacuation.advance(turn, &self.health, self.lifecycle.phase(), &self.saved);
        self.reserve.advance(turn, self.reporter.failover_room());
        let report = self.reporter.advance(turn, &self.health, self.reserve.report(turn));
        let voters = &self.health.status().voters;
        for gone in self.departures.update(turn, voters) {
            self.slots.forget(gone);
            self.leader.board.mark_news();
        }
        if let Leadership::Leader { term } = turn.log.leadership() {
            self.leader.board.record(time, turn.me.id, report);
            let summary = self.leader.lead(turn, term, &self.health, &self.departures);
            self.is_dirty = self.reporter.on_summary(time, summary);
            self.departures.store(turn, voters, &self.leader.leases);
            self.slots.plan(turn, &self.leader.board);
        } else {
            self.leader.step_down(turn);
        }
        self.proposals.send(time, self.log.source(), out);
        // The cores get the leader's settings only when the node joins.
        if self.saved.is_served() && self.leader().is_none() {
            self.log.check_currency(time, out);
        }
    }
}

/// Ticks are aligned to the wall clock, as the process's other timers are, so that an idle node
/// wakes rarely.
fn next_tick(now: Now) -> Instant {
    let period_ms = u64::from(limits::LEASE_RENEW_INTERVAL.subsec_millis());
    now.monotonic + Duration::from_millis(period_ms - now.wall_ms % period_ms)
}

#[cfg(test)]
mod tests;
