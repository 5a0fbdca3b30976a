//! The processes of a cluster world: one engine per core, the membership that they share, and how
//! they start and exit.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rollcall_core::cluster::link::Advertised;
use rollcall_core::cluster::slots::SlotTable;
use rollcall_core::engine::{Engine, EngineOptions};
use rollcall_core::gateway::stored::ListingOptions;
use rollcall_core::history::{BlockPool, Recorder};
use rollcall_core::machine::Instant;
use rollcall_core::meta::cluster::{ClusterId, NodeRecord};
use rollcall_core::model::names::{CoreId, Incarnation, NodeCore, NodeId};
use rollcall_core::session::{self, Session, SessionOptions};
use rollcall_core::support::budget::MemoryBudget;

use super::control::SimControl;
use super::fleet::SimGateway;
use super::journals::SavedJournals;
use super::memory::SimMemory;
use super::nodes::{ClusterWorld, node_index};
use super::omissions::{OmittedRule, OmittingObserver};
use super::workers::SimWorker;

/// The cores that a process may have. It starts with one, two or three.
pub(super) const CORES: [CoreId; 3] = [CoreId(0), CoreId(1), CoreId(2)];

/// One run of a node.
pub(super) struct SimProcess {
    pub(super) control: SimControl,
    pub(super) workers: Vec<SimWorker>,
    pub(super) memory: SimMemory,
    pub(super) number: u64,
    pub(super) cluster: ClusterId,
    /// The last slot table sent to the cores, and the incarnation it was sent under.
    pub(super) installed: Option<(Arc<SlotTable>, Incarnation)>,
    pub(super) frozen: Range<Instant>,
    pub(super) ready_since: Option<Instant>,
    /// The last time in degraded mode. It has no end while the mode lasts.
    pub(super) degraded: Option<Range<Instant>>,
    /// The last stamp given to a connection.
    pub(super) stamp: u64,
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
    pub(super) fn me(&self) -> &NodeRecord {
        self.control.membership.me()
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
        self.installed.is_some() || self.control.membership.serves_saved_data()
    }

    /// A node serves clients from its first slot table until it drains.
    pub(super) fn accepts_clients(&self) -> bool {
        self.has_table() && self.me().roles.session && !self.control.is_draining()
    }

    /// The stamp of a new connection. Stamps increase even if the clock goes back.
    pub(super) fn stamp(&mut self, wall_ms: u64) -> u64 {
        self.stamp = (wall_ms << 16).max(self.stamp + 1);
        self.stamp
    }

    /// The core that accepts the connection with this number.
    pub(super) fn accepting_core(&self, number: u64) -> CoreId {
        CORES[(number % self.workers.len() as u64) as usize]
    }

    /// The core that accepts the links of this core of a peer.
    pub(super) fn core_for(&self, remote: CoreId) -> CoreId {
        CoreId(remote.0 % self.me().weight)
    }

    pub(super) fn worker(&mut self, core: CoreId) -> &mut SimWorker {
        &mut self.workers[core.index()]
    }
}

impl ClusterWorld {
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
        (0..process.map_or(0, |process| process.me().weight)).map(CoreId)
    }

    pub(super) fn start(&mut self, node: usize) {
        let fresh = self.next_number();
        let cores = 1 + CORES[self.random.index(CORES.len())].0;
        let saved = self.down[node].take().and_then(|down| down.journals);
        let mut me = NodeRecord {
            id: self.node_ids[node],
            incarnation: self.starting_incarnation(node, fresh),
            name: format!("n{}", node + 1).into(),
            roles: self.scenario.roles_of(node),
            advertised: Advertised {
                links: format!("10.0.1.{}:9614", node + 1).into(),
                clients: None,
            },
            zone: format!("zone-{}", self.zone_of(node)).into(),
            weight: cores,
            version: "1".into(),
            has_previous_data: saved.is_some()
                && self.omitted != Some(OmittedRule::PreviousReplicasFirst),
        };
        let mut saved = saved.unwrap_or_default();
        let restored_publishers = saved.publisher_count();
        let memory = SimMemory::new(&self.scenario);
        let workers =
            (0..cores).map(|core| self.start_worker(&me, CoreId(core), &mut saved, &memory.budget));
        let workers: Vec<_> = workers.collect();
        let mut journals = workers.iter().map(|it| it.engine.data().journal());
        me.has_previous_data &= journals.all(|journal| match self.omitted {
            Some(OmittedRule::UnsyncedJournalsCount) => journal.survives_restart(),
            _ => journal.restores_lists(),
        });
        self.log(|| format!("n{} starts as {me:?}", node + 1));
        self.processes[node] = Some(SimProcess {
            number: me.incarnation,
            control: self.start_control(me, restored_publishers),
            workers,
            memory,
            cluster: self.meta.cluster,
            installed: None,
            frozen: Range::default(),
            ready_since: None,
            degraded: None,
            stamp: 0,
        });
        self.announce_links(node);
    }

    /// Starts one core from its part of the journal.
    fn start_worker(
        &self,
        node: &NodeRecord,
        core: CoreId,
        saved: &mut SavedJournals,
        memory: &Arc<MemoryBudget>,
    ) -> SimWorker {
        let index = node_index(node.id);
        let (cores, seed) = (node.weight, self.hash_seed);
        let me = NodeCore { node: node.id, core };
        let (mut data, disk) = self.recover(index, core, cores, saved, memory);
        if self.scenario.is_drill {
            data.record_history(Recorder::new(BlockPool::new(memory, 1)));
        }
        let session = Session::with_options(
            session::SessionIdentity::new(me, node.incarnation, cores),
            seed,
            SessionOptions {
                memory: Arc::clone(memory),
                is_cluster_node: true,
                pacing: self.scenario.pacing(),
                ..SessionOptions::default()
            },
        );
        let observer = OmittingObserver {
            omitted: self.omitted,
            first_incarnation: None,
            snapshot_entries: 0,
            received_publishers: 0,
            stream_points: BTreeMap::new(),
            trace_label: self.is_traced.then(|| format!("n{} {core:?}", index + 1)),
        };
        let options = EngineOptions { me, cores, seed };
        let mut engine = Engine::new(options, self.now_at(index), session, data, observer);
        engine.stored().load(ListingOptions { zone: "zone".into(), ..ListingOptions::default() });
        let gateway = || SimGateway::new(engine.now(), core, seed);
        let gateway = self.scenario.has_fleet.then(gateway);
        SimWorker::start(engine, disk, gateway)
    }

    /// One turn of a process that is not frozen.
    pub(super) fn run(&mut self, node: usize) {
        if !self.is_running(node) {
            return;
        }
        self.run_control(node);
        if self.are_cores_held(node) {
            return;
        }
        self.dial(node);
        self.receive_from_nodes(node);
        for core in self.cores_of(node) {
            self.run_core(node, core);
        }
        self.advance_stop(node);
    }

    /// Ends a process and its connections. Only its journals survive, and it returns within a few
    /// seconds.
    pub(super) fn exit(&mut self, node: usize, journals: SavedJournals) -> &mut DownNode {
        let now = self.now.monotonic;
        let restarts_at = now + Duration::from_millis(100 + self.random.below(6_000));
        self.mark_faulty(node, restarts_at);
        self.exited_at = now;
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
