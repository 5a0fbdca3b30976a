//! The lasting fault of a world. Before it begins, the cluster settles and some clients gather on
//! the node that it hits. Nothing else fails while it lasts, except for the scenario's second fault.

use std::ops::Range;
use std::time::Duration;

use rollcall_meta_core::cluster::ClusterId;
use rollcall_meta_core::membership::{Event, LocalStatus, Problem};
use rollcall_protocol::machine::Instant;

use super::omissions::OmittedRule;
use super::second_faults::SecondFaultState;
use crate::world::meta::SimMeta;
use crate::world::network::Traffic;
use crate::world::nodes::{CLIENTS, SimWorld};
use crate::world::processes::CORES;
use crate::world::scenario::OutageKind;

/// An outage is left out if the cluster does not settle within this time.
const SETTLING_MAX: Duration = Duration::from_secs(15);
const GATHERING: Duration = Duration::from_secs(1);
/// By this time the wiped meta nodes are back, and the others have dialed them.
const FOREIGN_CLUSTER_SEEN_AFTER: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Planned,
    Settling,
    Gathering,
    Active,
    Over,
}

pub(in crate::world) struct Outage {
    kind: Option<OutageKind>,
    stage: Stage,
    /// When the stage ends at the earliest.
    until: Instant,
    /// The node that it hits, or that survives it.
    pub(in crate::world) victim: usize,
    /// When it became active.
    pub(in crate::world) began_at: Instant,
    /// The nodes that the network separates from most meta nodes, or else the only surviving node.
    pub(in crate::world) cut_off: Vec<usize>,
    pub(in crate::world) second: SecondFaultState,
}

impl Outage {
    pub(in crate::world) fn new(kind: Option<OutageKind>, at: Instant) -> Self {
        Self {
            kind,
            stage: kind.map_or(Stage::Over, |_| Stage::Planned),
            until: at,
            victim: 0,
            began_at: at,
            cut_off: Vec::new(),
            second: SecondFaultState::default(),
        }
    }

    pub(in crate::world) fn is_active(&self) -> bool {
        self.stage == Stage::Active
    }

    /// Whether it is active or about to begin.
    pub(in crate::world) fn is_underway(&self) -> bool {
        !matches!(self.stage, Stage::Planned | Stage::Over)
    }

    pub(in crate::world) fn victim_of(&self, kind: OutageKind) -> Option<usize> {
        (self.is_active() && self.kind == Some(kind)).then_some(self.victim)
    }

    pub(in crate::world) fn is_at(&self, node: usize, kind: OutageKind) -> bool {
        self.victim_of(kind) == Some(node)
    }

    pub(in crate::world) fn active_kind(&self) -> Option<OutageKind> {
        self.kind.filter(|_| self.is_active())
    }

    pub(in crate::world) fn cut_off_since(&self, node: usize) -> Option<Instant> {
        self.cut_off.contains(&node).then_some(self.began_at)
    }

    /// Since when a node has reached no other.
    pub(in crate::world) fn alone_since(&self, node: usize) -> Option<Instant> {
        (self.cut_off == [node]).then_some(self.began_at)
    }

    /// Makes an outage active, in a world that plans none.
    pub(in crate::world) fn activate(&mut self, kind: OutageKind, time: Range<Instant>) {
        (self.kind, self.stage) = (Some(kind), Stage::Active);
        (self.began_at, self.until) = (time.start, time.end);
    }
}

impl SimWorld {
    pub(in crate::world) fn advance_outage(&mut self) {
        self.advance_second_fault();
        let now = self.now.monotonic;
        let Some(kind) = self.outage.kind.filter(|_| self.outage.until <= now) else {
            return;
        };
        let (stage, duration) = match self.outage.stage {
            Stage::Planned => (Stage::Settling, Duration::ZERO),
            Stage::Settling if self.is_quiet() => {
                self.gather(kind);
                (Stage::Gathering, GATHERING)
            }
            Stage::Gathering if self.is_quiet() => (Stage::Active, self.begin_outage(kind)),
            Stage::Settling | Stage::Gathering if now.since(self.outage.until) < SETTLING_MAX => {
                return;
            }
            Stage::Settling | Stage::Gathering | Stage::Active => {
                self.end_outage();
                (Stage::Over, Duration::ZERO)
            }
            Stage::Over => return self.restart_foreign_nodes(),
        };
        self.log(|| format!("{kind:?} of n{} is {stage:?}", self.outage.victim + 1));
        (self.outage.stage, self.outage.until) = (stage, now + duration);
    }

    /// Begins that outage at once, in a world that plans none.
    pub(in crate::world) fn cut_off(&mut self, node: usize) {
        let (now, kind) = (self.now.monotonic, OutageKind::CutOff);
        self.outage.victim = node;
        let until = now + self.begin_outage(kind);
        self.outage.activate(kind, now..until);
    }

    fn is_quiet(&self) -> bool {
        let mut processes = self.processes.iter().flatten();
        self.is_stable()
            && processes.all(|process| process.ready_since.is_some())
            && self.clients.iter().all(|client| client.connection.is_some())
    }

    /// Chooses the victim. It gets a steady client, two others and a subscriber, and another node
    /// gets a steady client and a subscriber.
    fn gather(&mut self, kind: OutageKind) {
        let scenario = self.scenario;
        let sessions = || (0..scenario.nodes).filter(|&node| scenario.roles_of(node).session);
        let is_eligible = |&node: &usize| match kind {
            OutageKind::FullRaftDisk | OutageKind::FrozenRaftDisk => node < scenario.meta_nodes,
            _ => node > 0 || scenario.meta_nodes > 1,
        };
        let victims: Vec<_> = sessions().filter(is_eligible).collect();
        if victims.is_empty() {
            self.outage.victim = self.random.index(scenario.meta_nodes);
            return;
        }
        let victim = victims[self.random.index(victims.len())];
        let others: Vec<_> = sessions().filter(|&node| node != victim).collect();
        let other = others[self.random.index(others.len())];
        self.outage.victim = victim;
        for (client, node) in
            [(0, victim), (1, victim), (CLIENTS - 1, victim), (CLIENTS - 2, other)]
        {
            self.clients[client].only_node = Some(node);
            if self.clients[client].connection.is_some_and(|wire| wire.node != node) {
                self.leave(client, 0);
            }
        }
        for (subscriber, node) in self.subscribers.iter_mut().zip([victim, other]) {
            subscriber.only_node = Some(node);
            let left = subscriber.connection.take_if(|wire| wire.node != node);
            self.closing.extend(left.map(|wire| (self.now.monotonic, wire)));
        }
    }

    /// Lets the clients reach all nodes again, except those that are confined to this one.
    fn release_clients(&mut self, confined_to: Option<usize>) {
        let clients = self.clients.iter_mut().map(|it| &mut it.only_node);
        let subscribers = self.subscribers.iter_mut().map(|it| &mut it.only_node);
        for only_node in clients.chain(subscribers) {
            only_node.take_if(|node| Some(*node) != confined_to);
        }
    }

    /// Returns how long the outage lasts.
    fn begin_outage(&mut self, kind: OutageKind) -> Duration {
        let (now, victim) = (self.now.monotonic, self.outage.victim);
        // Some outlast the grace period of gRPC clients, which may have several nodes to try.
        let spread_ms = if kind.hits_group() { 44_000 } else { 28_000 };
        let duration = Duration::from_millis(6_000 + self.random.below(spread_ms));
        let duration = self.plan_second_fault(kind, duration);
        let (until, nodes) = (now + duration, self.processes.len());
        let others = (0..nodes).filter(|&node| node != victim);
        self.outage.began_at = now;
        self.mark_unstable(until);
        match kind {
            OutageKind::CutOff | OutageKind::CutOffWithClients => {
                self.split(vec![victim], until);
                self.mark_victim(until);
            }
            OutageKind::OneWayLink | OutageKind::OneWayDataLink => {
                let other = (victim + 1 + self.random.index(nodes - 1)) % nodes;
                let traffic =
                    if kind == OutageKind::OneWayLink { Traffic::All } else { Traffic::Data };
                let (from, to) =
                    if self.random.chance(500) { (victim, other) } else { (other, victim) };
                self.break_direction(from, to, traffic, until);
            }
            OutageKind::Undialable => {
                self.network.undialable = Some(victim);
                for (other, core) in others.flat_map(|other| CORES.map(|core| (other, core))) {
                    self.cut_link(other, core, victim);
                }
                self.mark_victim(until);
            }
            OutageKind::StalledCore => {
                let core = self.random.index(self.process(victim).workers.len());
                self.process_mut(victim).workers[core].stalled_since = Some(now);
                self.mark_faulty(victim, until);
                self.note_silence(now..until);
            }
            // The node's other roles must carry on.
            OutageKind::FullRaftDisk | OutageKind::FrozenRaftDisk => {}
            OutageKind::LostMajority => self.kill_majority(until),
            OutageKind::WipedMeta => self.wipe_meta_nodes(),
            OutageKind::SlowStop => self.begin_stop(victim, duration),
            _ => {
                let group = self.draw_group(kind);
                self.hit_group(kind, group, until);
            }
        }
        let confines_clients = kind == OutageKind::CutOffWithClients
            || kind.hits_group()
                && self.outage.cut_off.contains(&victim)
                && self.random.chance(500);
        self.release_clients(confines_clients.then_some(victim));
        for client in 0..CLIENTS {
            self.note_if_stranded(client);
        }
        duration
    }

    /// Of two nodes with data links, nobody can tell which one has the network fault.
    fn mark_victim(&mut self, until: Instant) {
        self.mark_faulty(self.outage.victim, until);
        let roles = (0..self.processes.len()).map(|it| (it, self.scenario.roles_of(it)));
        let linked = Vec::from_iter(roles.filter(|(_, it)| it.session || it.data));
        if linked.len() == 2 {
            linked.into_iter().for_each(|(node, _)| self.mark_faulty(node, until));
        }
    }

    /// The same holds once a second fault has left two of three nodes.
    pub(in crate::world) fn mark_remaining_pair(&mut self) {
        if self.processes.len() == 3 && self.network.undialable.is_some() {
            (0..3).for_each(|node| self.mark_faulty(node, self.outage.until));
        }
    }

    fn kill_majority(&mut self, until: Instant) {
        let (survivor, nodes) = (self.outage.victim, self.processes.len());
        let is_last = nodes <= 3 || self.random.chance(300);
        let count = if is_last { nodes } else { self.scenario.meta_nodes.div_ceil(2) };
        self.outage.cut_off.extend(is_last.then_some(survivor));
        let killed = Vec::from_iter((0..nodes).filter(|&node| node != survivor).take(count));
        self.kill_until(&killed, until);
    }

    fn wipe_meta_nodes(&mut self) {
        let (now, meta_nodes) = (self.now.monotonic, self.scenario.meta_nodes);
        for node in 0..meta_nodes {
            self.crash(node);
            self.wipe(node);
        }
        self.meta = SimMeta::founded(ClusterId(2), self.scenario.slots, now);
        self.links.reordered.clear();
        self.forget_history(&self.slots_where(|_| true));
        let status = LocalStatus {
            has_foreign_meta_nodes: self.omitted != Some(OmittedRule::ForeignClusterReported),
            ..LocalStatus::default()
        };
        for node in meta_nodes..self.processes.len() {
            self.notify(node, now + FOREIGN_CLUSTER_SEEN_AFTER, Event::Status(status.clone()));
        }
    }

    fn end_outage(&mut self) {
        self.release_clients(None);
        // The last dialer to leave its backoff has one silent link, and so has the victim.
        if self.network.undialable.is_some() {
            (0..self.processes.len()).for_each(|node| self.mark_faulty(node, self.now.monotonic));
        }
        self.network.undialable = None;
        self.outage.cut_off.clear();
        if let Some(process) = &mut self.processes[self.outage.victim] {
            process.workers.iter_mut().for_each(|it| it.stalled_since = None);
        }
    }

    /// The operator restarts the nodes that ask for it, because they belong to a lost cluster.
    fn restart_foreign_nodes(&mut self) {
        for node in self.scenario.meta_nodes..self.processes.len() {
            let process = self.processes[node].as_ref();
            if process.is_some_and(|it| {
                it.control().membership.problem() == Some(&Problem::ForeignCluster)
            }) {
                self.crash(node);
                // The new cluster refuses the links of the old one.
                self.links.reordered.clear();
            }
        }
    }
}
