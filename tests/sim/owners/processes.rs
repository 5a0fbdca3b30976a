//! The processes of a cluster world: one engine per core, the membership that they share, and the
//! turn that drives them.

use std::sync::Arc;

use rollcall_core::cluster::link::{Advertised, Roles};
use rollcall_core::cluster::peer_message::PeerMessage;
use rollcall_core::cluster::slots::SlotTable;
use rollcall_core::data;
use rollcall_core::engine::{ClientEffect, Engine, EngineOptions};
use rollcall_core::machine::Instant;
use rollcall_core::meta::cluster::NodeRecord;
use rollcall_core::model::names::{self, CoreId, Incarnation, NodeId};
use rollcall_core::session::{self, Session};

use super::journals::SavedJournals;
use super::members::ModelMember;
use super::nodes::ClusterWorld;
use super::omissions::{OmittedRule, OmittingObserver};
use crate::disk::{DiskResult, SimDisk};
use crate::world::{node_id, node_index};

/// The cores that a process may have. It starts with one, two or three.
pub(super) const CORES: [CoreId; 3] = [CoreId(0), CoreId(1), CoreId(2)];

/// One incarnation of a node.
pub(super) struct SimProcess {
    pub(super) member: ModelMember,
    pub(super) workers: Vec<SimWorker>,
    pub(super) number: u64,
    /// The last slot table installed on the cores, and the incarnation it was installed under.
    pub(super) installed: Option<(Arc<SlotTable>, Incarnation)>,
    pub(super) frozen_until: Instant,
    /// The last stamp given to a connection.
    stamp: u64,
}

/// One data core of a process.
pub(super) struct SimWorker {
    pub(super) engine: Engine<OmittingObserver>,
    pub(super) disk: SimDisk,
    /// Results of disk operations, which the engine gets in the next turn.
    completed: Vec<DiskResult>,
    /// How many connections the core has accepted.
    pub(super) connections: u32,
}

impl SimWorker {
    /// Runs the journal until the shard may serve, as the production worker does at startup.
    fn prepare(&mut self) {
        while !self.engine.data().journal().is_ready() {
            self.receive_from_disk();
            self.engine.handle_timeouts();
            self.submit_to_disk();
        }
        let now = self.engine.now().monotonic;
        self.engine.data_mut().serve(now);
    }

    fn receive_from_disk(&mut self) {
        for done in self.completed.drain(..) {
            self.engine.handle_data_event(done.into());
        }
        self.engine.route_data_effects();
    }

    /// The disk completes every operation at once.
    pub(super) fn submit_to_disk(&mut self) {
        for (lane, operation) in self.engine.output.disk.drain(..) {
            self.disk.submit(0, Instant::default(), lane, operation);
            self.completed.push(self.disk.finish(0));
        }
    }
}

impl SimProcess {
    /// The incarnation under which the process talks to peers.
    pub(super) fn incarnation(&self) -> Incarnation {
        Incarnation(self.member.me.incarnation)
    }

    /// The incarnation under which the cores accept links. `None` until they have a slot table.
    pub(super) fn listening_incarnation(&self) -> Option<Incarnation> {
        self.installed.is_some().then(|| self.incarnation())
    }

    /// The stamp of a new connection. Stamps increase even if the clock goes back.
    pub(super) fn stamp(&mut self, wall_ms: u64) -> u64 {
        self.stamp = (wall_ms << 16).max(self.stamp + 1);
        self.stamp
    }

    /// The core that accepts the connection with this number.
    pub(super) fn accepting_core(&self, number: u64) -> CoreId {
        let cores = u64::from(self.member.me.weight);
        CoreId(u16::try_from(number % cores).expect("few cores"))
    }

    pub(super) fn worker(&mut self, core: CoreId) -> &mut SimWorker {
        &mut self.workers[core.index()]
    }
}

fn listed(
    id: NodeId,
    roles: Roles,
    incarnation: u64,
    cores: u16,
    has_previous_data: bool,
) -> NodeRecord {
    NodeRecord {
        id,
        incarnation,
        name: format!("n{}", id.0).into(),
        roles,
        advertised: Advertised::default(),
        zone: "zone".into(),
        weight: cores,
        version: "1".into(),
        has_previous_data,
    }
}

impl ClusterWorld {
    pub(super) fn start(&mut self, node: usize) {
        let (fresh, cores) = (
            self.next_number(),
            1 + CORES[self.random.index(CORES.len())].0,
        );
        let incarnation = self.starting_incarnation(node, fresh);
        let saved = self.journals[node].take();
        let remembers = saved.is_some() && self.omitted != Some(OmittedRule::PreviousReplicasFirst);
        let roles = self.roles_of(node);
        let me = listed(node_id(node), roles, incarnation, cores, remembers);
        let consensus = self.meta.log.start(me.id);
        let mut saved = saved.unwrap_or_default();
        let workers = (0..cores).map(|core| self.start_worker(&me, CoreId(core), &mut saved));
        let workers = workers.collect();
        self.log(|| format!("n{} starts as {incarnation} with {cores} cores", node + 1));
        self.processes[node] = Some(SimProcess {
            member: ModelMember::new(consensus, me, self.copies),
            workers,
            number: incarnation,
            installed: None,
            frozen_until: Instant::default(),
            stamp: 0,
        });
    }

    /// In a world with operators the fourth node has no data role and the fifth no session role.
    fn roles_of(&self, node: usize) -> Roles {
        let is_one_of_each = self.has_operators;
        Roles {
            session: !is_one_of_each || node != 4,
            data: !is_one_of_each || node != 3,
            meta: true,
        }
    }

    /// Starts one core from its part of the journal.
    fn start_worker(
        &self,
        node: &NodeRecord,
        core: CoreId,
        saved: &mut SavedJournals,
    ) -> SimWorker {
        let index = node_index(node.id);
        let (cores, seed) = (node.weight, self.hash_seed);
        let me = names::NodeCore {
            node: node.id,
            core,
        };
        let (data, disk) = self.recover(index, core, cores, saved);
        let session = Session::new(
            session::SessionIdentity::new(me, node.incarnation, cores),
            seed,
        );
        let observer = OmittingObserver {
            omitted: self.omitted,
            first_incarnation: None,
            trace_label: self.is_traced.then(|| format!("n{} {core:?}", index + 1)),
        };
        let options = EngineOptions { me, cores, seed };
        let mut worker = SimWorker {
            engine: Engine::new(options, self.now_at(index), session, data, observer),
            disk,
            completed: Vec::new(),
            connections: 0,
        };
        worker.prepare();
        worker
    }

    /// The engine of a core, set to its node's current time. `None` while the node is down.
    pub(super) fn engine(
        &mut self,
        node: usize,
        core: CoreId,
    ) -> Option<&mut Engine<OmittingObserver>> {
        let now = self.now_at(node);
        let engine = &mut self.processes[node].as_mut()?.worker(core).engine;
        engine.set_time(now);
        Some(engine)
    }

    /// One turn of every core of a process that is not frozen, in the order of the production worker: disk, clients, slot table and peers, what
    /// is due, then the output.
    pub(super) fn run(&mut self, node: usize) {
        self.receive_reordered(node);
        if !self.is_running(node) {
            return;
        }
        let now = self.now_at(node);
        for worker in &mut self.processes[node].as_mut().expect("it runs").workers {
            worker.engine.set_time(now);
            worker.receive_from_disk();
            worker.engine.handle_queued();
        }
        self.run_control(node);
        self.dial(node);
        for from in 0..self.processes.len() {
            self.receive_from_node(from, node);
        }
        for core in self.cores_of(node) {
            let worker = self.processes[node].as_mut().expect("it runs").worker(core);
            worker.engine.settle();
            worker.engine.handle_due();
            worker.submit_to_disk();
            self.perform(node, core);
        }
    }

    /// The cores of a node; none while it is down.
    pub(super) fn cores_of(&self, node: usize) -> impl Iterator<Item = CoreId> + use<> {
        let process = self.processes[node].as_ref();
        let cores = process.map_or(0, |process| process.member.me.weight);
        (0..cores).map(CoreId)
    }

    /// Runs the control executor: follows the log and installs the latest slot table on the cores.
    fn run_control(&mut self, node: usize) {
        let now = self.now.monotonic;
        let process = self.processes[node].as_mut().expect("it runs");
        if process.member.poll(now) {
            // Peers that are still in the old generation are refused.
            (0..self.processes.len()).for_each(|other| self.cut(node, other));
        }
        let process = self.processes[node].as_mut().expect("it runs");
        let renewed = process.member.check_leases(now).map(node_index);
        let (id, incarnation) = (process.member.me.id, process.incarnation().0);
        let new_table = process.member.take_new_table();
        if let Some(leader) = renewed.filter(|&leader| !self.is_partitioned(node, leader))
            && let Some(leader) = &mut self.processes[leader]
        {
            leader.member.leases.renew(now, id, incarnation);
        }
        if let Some(table) = new_table {
            self.install_table(node, &table);
        }
    }

    /// Installs a slot table on all cores.
    fn install_table(&mut self, node: usize, table: &Arc<SlotTable>) {
        self.log(|| format!("n{} learns table {}", node + 1, table.version().number));
        self.update_links(node, table);
        self.report_in_sync_early(node, table);
        let installed = self.table_for_engines(table);
        let process = self.processes[node].as_mut().expect("it runs");
        let incarnation = process.incarnation();
        let former = process.installed.replace((Arc::clone(table), incarnation));
        self.has_rejoined |= former
            .as_ref()
            .is_some_and(|(_, former)| *former != incarnation);
        for core in self.cores_of(node) {
            let engine = self.engine(node, core).expect("it runs");
            engine.observer.first_incarnation.get_or_insert(incarnation);
            engine.install_table(incarnation, &installed);
            if former.is_some() {
                self.forge_resyncs(node, core, table);
                self.end_graces(node, core);
            }
        }
    }

    /// Passes a peer's message to the core of its slot.
    pub(super) fn on_peer_message(
        &mut self,
        node: usize,
        from: NodeId,
        mut message: Box<PeerMessage>,
    ) {
        self.relabel_incarnation(node, from, &mut message);
        if self.is_answered_by_former(node, from, &message) {
            return;
        }
        let Some(process) = &self.processes[node] else {
            return;
        };
        if self.is_fenced_by_epoch(node, &message) {
            return;
        }
        let core = message.slot.core(process.member.me.weight);
        if let Some(engine) = self.engine(node, core) {
            engine.on_peer_message(from, message);
        }
    }

    /// Queues an event for the session of a core, unless the node is down.
    pub(super) fn enqueue(&mut self, node: usize, core: CoreId, event: session::Event) {
        if let Some(engine) = self.engine(node, core) {
            engine.enqueue(event);
        }
    }

    /// Gives the shard of a core an event that only an omitted rule produces.
    pub(super) fn inject(&mut self, node: usize, core: CoreId, event: data::Event) {
        if let Some(engine) = self.engine(node, core) {
            engine.handle_data_event(event);
        }
    }

    /// Carries out the output of a core's engine.
    fn perform(&mut self, node: usize, core: CoreId) {
        let output = std::mem::take(&mut self.engine(node, core).expect("it runs").output);
        let has_admin_effects = !output.federation.is_empty() || !output.taken_offline.is_empty();
        assert!(!has_admin_effects, "no operator acts on clients");
        for effect in output.clients {
            match effect {
                ClientEffect::Response {
                    connect_id,
                    reply_to,
                    response,
                } => self.on_answer(node, connect_id, reply_to, &response),
                ClientEffect::Push {
                    connect_id,
                    request_id,
                } => {
                    for event in self
                        .push(node, connect_id, request_id)
                        .into_iter()
                        .flatten()
                    {
                        self.enqueue(node, core, event);
                    }
                }
                ClientEffect::Resume(_) | ClientEffect::Close(_) => {
                    panic!("no connection is parked or closed here: {effect:?}")
                }
            }
        }
        for (to, message) in output.cores {
            self.enqueue(node, to, session::Event::FromCore { core, message });
        }
        for report in output.owner_reports {
            if !self.is_lost_in_storm() {
                let process = self.processes[node].as_mut().expect("it runs");
                process.member.reports.add(report);
            }
        }
        for (to, parcel) in output.peers {
            if let Some(forged) = self.forged(to, &parcel) {
                self.inject(node, core, forged);
            }
            self.send(node, core, node_index(to), &parcel);
        }
    }
}
