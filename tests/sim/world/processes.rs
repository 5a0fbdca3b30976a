//! The processes of a world: one engine per core, the membership that they share, and how
//! they start and exit.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::admission::connections::Admission;
use rollcall_cluster::history::{BlockPool, Recorder};
use rollcall_cluster::link::Advertised;
use rollcall_cluster::slots::SlotTable;
use rollcall_core::engine::{Engine, EngineOptions};
use rollcall_core::follower::Follower;
use rollcall_core::persistent::ListingOptions;
use rollcall_core::session::{self, Session, SessionOptions};
use rollcall_core::worker::WorkerOptions;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::cluster::{ClusterId, NodeRecord};
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{CoreId, Incarnation, NodeCore, NodeId};

use super::channels::SlowChannel;
use super::clients::fleet::{SimFrontend, VirtualSockets};
use super::control::SimControl;
use super::cores::SimCore;
use super::faults::memory::SimMemory;
use super::faults::omissions::{CoreObserver, OmittedRule};
use super::journals::SavedJournals;
use super::nodes::{SimWorld, node_index};

/// The cores that a process may have. It starts with one, two or three.
pub(super) const CORES: [CoreId; 3] = [CoreId(0), CoreId(1), CoreId(2)];

/// One run of a node.
pub(super) struct SimProcess {
    /// `None` on a standalone node.
    pub(super) control: Option<SimControl>,
    pub(super) workers: Vec<SimCore>,
    pub(super) memory: SimMemory,
    pub(super) number: u64,
    pub(super) cluster: ClusterId,
    /// The last slot table sent to the cores, and the incarnation it was sent under.
    pub(super) installed: Option<(Arc<SlotTable>, Incarnation)>,
    pub(super) frozen: Range<Instant>,
    pub(super) ready_since: Option<Instant>,
    /// The last time in degraded mode. It has no end while the mode lasts.
    pub(super) degraded: Option<Range<Instant>>,
    pub(super) stamps: Stamps,
    /// The counts of the connection limits.
    connections: Arc<Admission>,
}

/// The stamps of a process's connections. They increase even if the clock goes back.
#[derive(Clone, Default)]
pub(super) struct Stamps(Rc<Cell<u64>>);

impl Stamps {
    pub(super) fn next(&self, wall_ms: u64) -> u64 {
        self.0.update(|last| (wall_ms << 16).max(last + 1));
        self.0.get()
    }
}

/// A node whose process has exited.
pub(super) struct DownNode {
    /// When the others find that its port refuses connections.
    pub(super) detected_at: Option<Instant>,
    /// Whether its port refuses connections. That of a dead host does not.
    pub(super) is_host_up: bool,
    pub(super) restarts_at: Instant,
    pub(super) journals: Option<SavedJournals>,
}

impl SimProcess {
    pub(super) fn control(&self) -> &SimControl {
        self.control.as_ref().expect("it is a cluster node")
    }

    pub(super) fn control_mut(&mut self) -> &mut SimControl {
        self.control.as_mut().expect("it is a cluster node")
    }

    pub(super) fn cores(&self) -> u16 {
        self.workers.len() as u16
    }

    pub(super) fn me(&self) -> &NodeRecord {
        self.control().membership.me()
    }

    /// The incarnation under which the process talks to peers.
    pub(super) fn incarnation(&self) -> Incarnation {
        Incarnation(self.me().incarnation)
    }

    /// The identity under which the cores accept links. `None` until they have a slot table.
    pub(super) fn listener(&self) -> Option<(NodeId, Incarnation)> {
        let identity = (self.me().id, self.incarnation());
        self.installed.is_some().then_some(identity)
    }

    /// Whether the cores have the cluster's slot table, or else the saved one.
    pub(super) fn has_table(&self) -> bool {
        self.installed.is_some() || self.control().membership.serves_saved_data()
    }

    /// A node serves clients from its first slot table until it drains.
    pub(super) fn accepts_clients(&self) -> bool {
        self.control
            .as_ref()
            .is_none_or(|it| self.has_table() && self.me().roles.session && !it.is_draining())
    }

    /// The core that accepts the connection with this number.
    pub(super) fn accepting_core(&self, number: u64) -> CoreId {
        CORES[(number % self.workers.len() as u64) as usize]
    }

    /// The core that accepts the links of this core of a peer.
    pub(super) fn core_for(&self, remote: CoreId) -> CoreId {
        CoreId(remote.0 % self.cores())
    }

    pub(super) fn worker(&mut self, core: CoreId) -> &mut SimCore {
        &mut self.workers[core.index()]
    }
}

impl SimWorld {
    pub(super) fn process(&self, node: usize) -> &SimProcess {
        self.processes[node].as_ref().expect("it runs")
    }

    pub(super) fn process_mut(&mut self, node: usize) -> &mut SimProcess {
        self.processes[node].as_mut().expect("it runs")
    }

    pub(super) fn is_running(&self, node: usize) -> bool {
        let process = self.processes[node].as_ref();
        process.is_some_and(|process| process.frozen.end <= self.now.monotonic)
    }

    /// Since when a core has done nothing, because it has stalled or its process is frozen. For a
    /// core of a peer, this is about the core that accepts its links.
    pub(super) fn paused_since(&self, node: usize, core: CoreId) -> Option<Instant> {
        let process = self.processes[node].as_ref()?;
        if self.now.monotonic < process.frozen.end {
            return Some(process.frozen.start);
        }
        process.workers[process.core_for(core).index()].stalled_since
    }

    /// The cores of a node; none while it is down.
    pub(super) fn cores_of(&self, node: usize) -> impl Iterator<Item = CoreId> + use<> {
        let process = self.processes[node].as_ref();
        (0..process.map_or(0, |process| process.cores())).map(CoreId)
    }

    /// Starts a node from what its last process has left on disk.
    pub(super) fn start(&mut self, node: usize) {
        let saved = self.down[node].take().and_then(|down| down.journals);
        let restored_publishers = saved.as_ref().map(SavedJournals::publisher_count);
        self.launch(node, saved.unwrap_or_default());
        self.start_cores(node);
        if self.scenario.is_standalone {
            self.process_mut(node).ready_since = Some(self.now.monotonic);
            return;
        }
        let me = self.record_of(node, restored_publishers.is_some());
        self.log(|| format!("n{} starts as {me:?}", node + 1));
        self.process_mut(node).control =
            Some(self.start_control(me, restored_publishers.unwrap_or(0)));
        self.announce_links(node);
    }

    /// Creates a process that has read its journals, and has written nothing yet.
    pub(super) fn launch(&mut self, node: usize, mut saved: SavedJournals) {
        let fresh = self.next_number();
        let roles = self.scenario.roles_of(node);
        let fixed_cores = if roles.session || roles.data { self.scenario.cores } else { Some(1) };
        let cores = fixed_cores.unwrap_or_else(|| 1 + CORES[self.random.index(CORES.len())].0);
        self.processes[node] = Some(SimProcess {
            number: self.starting_incarnation(node, fresh),
            control: None,
            workers: Vec::with_capacity(cores.into()),
            memory: SimMemory::new(&self.scenario),
            cluster: self.meta.cluster,
            installed: None,
            frozen: Range::default(),
            ready_since: None,
            degraded: None,
            stamps: Stamps::default(),
            connections: Admission::new(self.connection_limits()),
        });
        for core in (0..cores).map(CoreId) {
            let created =
                self.create_core(NodeCore { node: self.node_ids[node], core }, cores, &mut saved);
            self.process_mut(node).workers.push(created);
        }
    }

    pub(super) fn start_cores(&mut self, node: usize) {
        for core in self.cores_of(node) {
            self.start_core(node, core);
        }
    }

    /// What a node reports about itself when it joins.
    fn record_of(&self, node: usize, has_journals: bool) -> NodeRecord {
        let process = self.process(node);
        let restores_lists = |core: &SimCore| match self.omitted {
            Some(OmittedRule::PreviousReplicasFirst) => false,
            Some(OmittedRule::UnsyncedJournalsCount) => {
                core.engine.data().journal().survives_restart()
            }
            _ => core.engine.data().journal().restores_lists(),
        };
        NodeRecord {
            id: self.node_ids[node],
            incarnation: process.number,
            name: format!("n{}", node + 1).into(),
            roles: self.scenario.roles_of(node),
            advertised: Advertised {
                links: format!("10.0.1.{}:9614", node + 1).into(),
                clients: None,
            },
            zone: format!("zone-{}", self.zone_of(node)).into(),
            weight: process.cores(),
            version: "1".into(),
            has_previous_data: has_journals && process.workers.iter().all(restores_lists),
        }
    }

    /// Creates one core from its part of the journals.
    fn create_core(&self, me: NodeCore, cores: u16, saved: &mut SavedJournals) -> SimCore {
        let node = node_index(me.node);
        let process = self.process(node);
        let memory = &process.memory.budget;
        let seed = self.hash_seed;
        let is_cluster_node = !self.scenario.is_standalone;
        let (data, disk) = self.recover(node, me.core, cores, saved, memory);
        let mut data = data.with_admission(Arc::clone(&process.connections));
        if self.scenario.is_drill {
            data.record_history(Recorder::new(BlockPool::new(memory, 1)));
        }

        // A cluster node gets its settings from the log.
        let settings = if is_cluster_node {
            MetaState::default()
        } else {
            self.meta.state().settings().clone()
        };
        let sockets = VirtualSockets::new(Arc::clone(&process.connections), self.omitted);
        let frontend =
            SimFrontend::new(self.now_at(node), me.core, seed, sockets, &settings, memory);
        let options = SessionOptions {
            memory: Arc::clone(memory),
            is_cluster_node,
            pacing: self.scenario.pacing(),
            data_center: self.data_center.clone(),
            ..SessionOptions::default()
        };
        options.cluster.set(process.cluster);
        let follower = Follower::new(&options, me.core == CoreId(0), process.number ^ self.seed);
        let identity = session::SessionIdentity::new(me, process.number, cores);
        let session = Session::with_options(identity, seed, options).with_settings(settings);
        let observer = CoreObserver {
            omitted: self.omitted,
            trace_label: self.is_traced.then(|| format!("n{} {:?}", node + 1, me.core)),
            ..CoreObserver::default()
        };
        let mut engine = Engine::new(
            EngineOptions { me, cores, seed },
            self.now_at(node),
            session,
            data,
            observer,
        );
        engine
            .persistent()
            .load(ListingOptions { zone: "zone".into(), ..ListingOptions::default() });

        let stamps = process.stamps.clone();
        let stamp = Box::new(move |now: Now| stamps.next(now.wall_ms));
        let mut core = SimCore::new(
            WorkerOptions { cores, is_cluster_node, stamp },
            engine,
            frontend,
            follower,
            disk,
            seed,
        );
        if self.scenario.is_churning {
            core.channels.resize_with(cores.into(), SlowChannel::default);
        }
        core
    }

    /// One turn of a process that is not frozen.
    pub(super) fn run(&mut self, node: usize) {
        if !self.is_running(node) {
            return;
        }
        if self.scenario.is_standalone {
            return self.run_cores(node);
        }
        self.run_control(node);
        self.balance_clients(node);
        if self.are_cores_held(node) {
            return;
        }
        self.dial(node);
        self.receive_from_nodes(node);
        self.run_cores(node);
        // A forwarded message must not wait for the next tick, which may be long.
        if self.scenario.forwards_arrivals {
            self.run_cores(node);
        }
        self.advance_stop(node);
    }

    fn run_cores(&mut self, node: usize) {
        if self.scenario.is_churning {
            self.deliver_batches(node);
        }
        for core in self.cores_of(node) {
            self.run_core(node, core);
        }
    }

    /// Ends a process and its connections. Only its journals survive, and it returns within a few
    /// seconds.
    pub(super) fn exit(&mut self, node: usize, journals: SavedJournals) -> &mut DownNode {
        let now = self.now.monotonic;
        let restarts_at = now + Duration::from_millis(100 + self.random.below(6_000));
        self.mark_faulty(node, restarts_at);
        self.exited_at = now;
        self.note_exit(node);
        self.end_links(node);
        self.disconnect_all(node);
        let detected_at = Some(self.later(1_500));
        self.down[node].insert(DownNode {
            detected_at,
            is_host_up: true,
            restarts_at,
            journals: Some(journals),
        })
    }
}
