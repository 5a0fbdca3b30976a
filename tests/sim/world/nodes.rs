//! The state of a world: processes, the network between them, and clients that know what
//! they published.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_cluster::slots::plan::{self, Refill};
use rollcall_cluster::slots::{Epoch, Slot};
use rollcall_core::data::Data;
use rollcall_meta_core::cluster::ClusterId;
use rollcall_meta_core::membership::Action;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{
    CoreId, DEFAULT_DATA_CENTER, DataInfoId, Name, NodeId, RegisterId,
};
use rollcall_protocol::support::tables::Seed;

use super::checks::exemptions::Exemptions;
use super::checks::invariants::{ListsByVersion, PublisherId, PushedList, VersionedList};
use super::checks::serving::ServingChecks;
use super::clients::churn::{Churn, CrashTrigger, PlantedBug};
use super::clients::fleet::Fleet;
use super::clients::load::ClientLoad;
use super::clients::rust_client::SimRustClient;
use super::clients::{ClusterClient, ClusterConnection, ClusterPublisher, ClusterSubscriber};
use super::faults::omissions::OmittedRule;
use super::faults::outages::Outage;
use super::links::ClusterLinks;
use super::meta::SimMeta;
use super::network::ClusterNetwork;
use super::processes::{DownNode, SimProcess};
use super::remote_center::SimRemoteCenter;
use super::scenario::Scenario;
use super::sites::ExternalConnections;
use super::{Coverage, NODES_MAX, TICK};
use crate::random::Random;

pub(super) const SERVICES: usize = 6;
pub(super) const CLIENTS: usize = 8;

/// The difference between the id of a node and that of the node that replaces it.
const ID_STRIDE: u64 = 20;

/// The index of the node with this id, or of the one that has replaced it.
pub(super) fn node_index(id: NodeId) -> usize {
    ((id.0 - 1) % ID_STRIDE) as usize
}

/// The id that a node has after its data directory is wiped.
pub(super) fn successor_id(id: NodeId) -> NodeId {
    NodeId(id.0 + ID_STRIDE)
}

pub(super) struct SimWorld {
    pub(super) seed: u64,
    pub(super) scenario: Scenario,
    /// The hash seed, which must not affect the result.
    pub(super) hash_seed: Seed,
    pub(super) now: Now,
    /// The length of the current tick.
    pub(super) step: Duration,
    pub(super) trace: u64,
    /// `ROLLCALL_SIM_TRACE` is set.
    pub(super) is_traced: bool,
    pub(super) random: Random,
    pub(super) calm: bool,
    /// Messages and tables are late in the calm phase too, as on overloaded hosts.
    pub(super) is_overloaded: bool,
    pub(super) ids: Vec<DataInfoId>,
    pub(super) processes: Vec<Option<SimProcess>>,
    pub(super) node_ids: Vec<NodeId>,
    pub(super) down: Vec<Option<DownNode>>,
    pub(super) power_losses: [u8; NODES_MAX],
    pub(super) links: Box<ClusterLinks>,
    pub(super) network: ClusterNetwork,
    pub(super) meta: SimMeta,
    pub(super) outage: Outage,
    pub(super) serving: ServingChecks,
    /// The buffer for the actions of a membership machine.
    pub(super) actions: Vec<Action>,
    /// When all nodes crash in a late storm.
    pub(super) storm_at: Option<Instant>,
    /// Until this time a live node may be declared dead.
    pub(super) unstable_until: Instant,
    pub(super) clients: Vec<ClusterClient>,
    pub(super) subscribers: Vec<ClusterSubscriber>,
    pub(super) fleet: Fleet,
    pub(super) load: ClientLoad,
    pub(super) churn: Churn,
    pub(super) crash_trigger: CrashTrigger,
    pub(super) coverage: Coverage,
    /// The second data center, in some worlds.
    pub(super) remote_center: Option<SimRemoteCenter>,
    pub(super) data_center: Name,
    pub(super) external: ExternalConnections,
    /// Closed connections, and when their servers notice.
    pub(super) closing: Vec<(Instant, ClusterConnection)>,
    /// The number of Bolt connections so far.
    pub(super) accepted: u32,
    pub(super) versions: ListsByVersion,
    pub(super) last_number: u64,
    pub(super) exemptions: Exemptions,
    /// The number of crashes so far.
    pub(super) crashes: usize,
    /// When a process last exited.
    pub(super) exited_at: Instant,
    /// When a node last learned that a session node had left or joined.
    pub(super) sessions_changed_at: Instant,

    pub(super) skews_ms: Vec<u64>,
    /// The skews of a world that does not draw them.
    pub(super) fixed_skews_ms: Option<Vec<u64>>,
    /// The size limit of a list at its owner.
    pub(super) list_bytes_max: usize,
    pub(super) omitted: Option<OmittedRule>,
    pub(super) planted: Option<PlantedBug>,
    pub(super) interests_sent: BTreeMap<(usize, u64, DataInfoId), u32>,
    /// The slot epochs for which empty resyncs were forged.
    pub(super) forged: BTreeSet<(Slot, Epoch)>,
    /// Registrations whose connection ended, and when the protection that may have started with
    /// that expires.
    pub(super) protected: BTreeMap<(DataInfoId, RegisterId), Instant>,
    pub(super) violation: Option<String>,
}

impl SimWorld {
    pub(super) fn of(
        scenario: Scenario,
        seed: u64,
        omitted: Option<OmittedRule>,
        hash_seed: Seed,
    ) -> Self {
        let mut world = Self { omitted, ..Self::empty(scenario, seed, hash_seed) };
        world.populate(scenario.nodes);
        world
    }

    /// Creates a world without processes and clients.
    pub(super) fn empty(scenario: Scenario, seed: u64, hash_seed: Seed) -> Self {
        let now = Now { monotonic: Instant(1_000_000_000), wall_ms: 1_800_000_000_000 };
        let mut random = Random::new(seed);
        let nodes = scenario.nodes;
        let outage_at = now.monotonic + Duration::from_millis(2_000 + random.below(4_000));
        Self {
            seed,
            scenario,
            step: TICK,
            hash_seed,
            now,
            trace: 0,
            is_traced: std::env::var_os("ROLLCALL_SIM_TRACE").is_some(),
            random,
            calm: false,
            is_overloaded: false,
            ids: (0..SERVICES)
                .map(|number| DataInfoId::new(&format!("service-{number}"), "", ""))
                .collect(),
            processes: (0..nodes).map(|_| None).collect(),
            node_ids: (1..=nodes as u64).map(NodeId).collect(),
            down: (0..nodes).map(|_| None).collect(),
            power_losses: [0; NODES_MAX],
            links: Box::default(),
            network: ClusterNetwork::new(seed),
            meta: SimMeta::founded(ClusterId(1), scenario.slots, now.monotonic),
            outage: Outage::new(scenario.outage, outage_at),
            serving: ServingChecks::default(),
            actions: Vec::new(),
            storm_at: None,
            unstable_until: now.monotonic,
            clients: Vec::new(),
            subscribers: Vec::new(),
            fleet: Fleet::new(seed, scenario.has_fleet, now.monotonic),
            load: ClientLoad::new(seed),
            churn: Churn::default(),
            crash_trigger: CrashTrigger::default(),
            coverage: Coverage::default(),
            remote_center: None,
            data_center: DEFAULT_DATA_CENTER.into(),
            external: ExternalConnections::default(),
            closing: Vec::new(),
            accepted: 0,
            versions: ListsByVersion::default(),
            last_number: nodes as u64,
            exemptions: Exemptions::default(),
            crashes: 0,
            exited_at: Instant::default(),
            sessions_changed_at: Instant::default(),

            skews_ms: vec![0; nodes],
            fixed_skews_ms: None,
            list_bytes_max: usize::MAX,
            omitted: None,
            planted: None,
            interests_sent: BTreeMap::new(),
            forged: BTreeSet::new(),
            protected: BTreeMap::new(),
            violation: None,
        }
    }

    /// Starts the nodes, their subscribers, the clients and, for some seeds, a remote center.
    pub(super) fn populate(&mut self, nodes: usize) {
        for node in 0..nodes {
            self.set_clock(node);
            self.start(node);
            if self.scenario.shape.is_none_or(|it| it.roles_of(node).session) {
                self.subscribers
                    .push(ClusterSubscriber::new(self.meta.cluster, self.now.monotonic));
            }
        }
        for number in 0..CLIENTS {
            self.add_client(number);
        }
        if self.scenario.has_remote_center {
            self.start_remote_center();
        }
    }

    fn add_client(&mut self, number: usize) {
        let mut client = ClusterClient {
            is_steady: self.scenario.outage.is_some() && number >= CLIENTS - 2,
            timestamp: self.random.chance(300).then_some(self.now.wall_ms),
            ..ClusterClient::default()
        };
        if self.scenario.has_rust_clients && number.is_multiple_of(2) {
            let id = self.seed ^ (number as u64) << 32;
            client.rust_client = Some(SimRustClient::new(id, self.hash_seed));
        }
        for one in 0..2 {
            let id = PublisherId { client: number, number: one };
            client.publishers.push(ClusterPublisher::new(self.random.index(SERVICES), id));
        }
        self.clients.push(client);
    }

    /// Prints a line for debugging if `ROLLCALL_SIM_TRACE` is set.
    pub(super) fn log(&self, what: impl FnOnce() -> String) {
        if self.is_traced {
            println!("{} ms  {}", self.now.monotonic.0 / 1_000_000, what());
        }
    }

    /// Records a violated invariant, unless there is an earlier one.
    pub(super) fn report(&mut self, what: String) {
        self.violation.get_or_insert(what);
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// The time on a node. The wall clocks of the nodes differ.
    pub(super) fn now_at(&self, node: usize) -> Now {
        let wall_ms = self.now.wall_ms + self.skews_ms[node];
        Now { wall_ms, ..self.now }
    }

    /// Stands for the leader's comparison of the clocks, which leaves them within the tolerance.
    pub(super) fn clock_correction_ms(&self, node: usize) -> i64 {
        let skew_ms = self.skews_ms[node].cast_signed();
        skew_ms % rollcall_core::limits::DEREGISTRATION_SKEW_MS - skew_ms
    }

    /// Steps the wall clock of a node forward or back.
    pub(super) fn set_clock(&mut self, node: usize) {
        self.skews_ms[node] = match &self.fixed_skews_ms {
            Some(skews_ms) => skews_ms[node],
            None => self.random.below(self.scenario.clock_skew_ms_max()),
        };
    }

    pub(super) fn is_everyone_ready(&self) -> bool {
        let mut processes = self.processes.iter();
        processes.all(|it| it.as_ref().is_some_and(|it| it.ready_since.is_some()))
    }

    pub(super) fn is_prompt(&self) -> bool {
        self.calm && !self.is_overloaded
    }

    pub(super) fn later(&mut self, up_to_ms: u64) -> Instant {
        let up_to = if self.is_prompt() { 10 } else { up_to_ms };
        self.now.monotonic + Duration::from_millis(self.random.below(up_to))
    }

    pub(super) fn tick(&mut self, step: Duration) -> Result<(), String> {
        self.step = step;
        self.now.monotonic = self.now.monotonic + step;
        self.now.wall_ms += u64::try_from(step.as_millis()).expect("a short step");
        self.advance_outage();
        self.run_scheduled_faults();
        self.expire_partitions();
        self.run_meta();
        self.connect_all();
        self.send_requests();
        self.close_all();
        self.run_fleet();
        self.run_churning_clients();
        self.receive_reordered();
        for node in 0..self.processes.len() {
            self.run(node);
        }
        if self.remote_center.is_some() {
            self.run_remote_center();
        }
        self.check_serving();
        self.verdict()
    }

    /// Returns the violated invariant, if there is one.
    pub(super) fn verdict(&mut self) -> Result<(), String> {
        let at = self.now.monotonic.0 / 1_000_000;
        let seed = self.seed;
        self.violation.take().map_or(Ok(()), |what| Err(format!("seed={seed} at {at} ms: {what}")))
    }

    /// Checks after the calm phase that every node is ready, every owner is complete, and every list
    /// matches what the clients publish.
    pub(super) fn check_quiet(&mut self) -> Result<(), String> {
        let checked =
            self.check_nodes().and_then(|()| self.check_plan()).and_then(|()| self.check_lists());
        checked.map_err(|what| format!("seed={}: {what}", self.seed))
    }

    fn check_nodes(&mut self) -> Result<(), String> {
        for (process, node) in self.processes.iter_mut().zip(1..) {
            let process = process.as_mut().ok_or(format!("n{node} is down"))?;
            if let Some(problem) = process.control.as_ref().and_then(|it| it.membership.problem()) {
                return Err(format!("n{node} is not ready: {problem}"));
            }
            for worker in &mut process.workers {
                let repaired = worker.engine.data_mut().refresh_stats().divergences_repaired;
                if repaired > 0 {
                    return Err(format!(
                        "n{node} held something else than sessions had said {repaired} times"
                    ));
                }
            }
        }
        self.check_takeovers()
    }

    fn check_plan(&self) -> Result<(), String> {
        let Some(table) = self.meta.table() else {
            return Ok(());
        };
        let copies = self.meta.state().settings().replicas().unwrap_or(self.scenario.copies);
        let zones = self.meta.state().zones();
        let planned = plan::next(&table, &zones, usize::from(copies), Refill::All);
        if !planned.is_empty() {
            return Err(format!("{planned:?} is left to be done"));
        }
        Ok(())
    }

    /// The node and the core that own a service. `None` while that node is down.
    pub(super) fn owner_of(&self, id: &DataInfoId) -> Option<(usize, CoreId)> {
        let slot = self.scenario.slots.slot_of(id.ring_hash());
        let node = if self.scenario.is_standalone {
            0
        } else {
            node_index(self.meta.table()?.row(slot).owner)
        };
        Some((node, slot.core(self.processes[node].as_ref()?.cores())))
    }

    /// The shard of that core.
    pub(super) fn shard_of(&self, id: &DataInfoId) -> Option<&Data> {
        self.owner_of(id).map(|(node, core)| self.core(node, core).engine.data())
    }

    fn check_lists(&self) -> Result<(), String> {
        for (service, id) in self.ids.iter().enumerate() {
            if !self.shard_of(id).is_some_and(|it| it.is_complete(id)) {
                return Err(format!("the owner of {id} is not complete"));
            }
            let clients = self.clients.iter();
            let expected: PushedList = clients.flat_map(|it| it.published(service)).collect();
            for (index, subscriber) in self.subscribers.iter().enumerate() {
                let is_known = |it: &&VersionedList| !self.is_lost_version(it.datum_version());
                let held = subscriber.held.get(&service).filter(is_known);
                let held = held.or(subscriber.pushed.get(&service)).cloned().unwrap_or_default();
                if *held.list != expected {
                    return Err(format!(
                        "s{index} holds {held:?} of service {service}, not {expected:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}
