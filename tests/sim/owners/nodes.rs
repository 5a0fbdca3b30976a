//! The state of a cluster world: processes, the network between them, and clients that know what
//! they published.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_core::cluster::slots::plan::{self, Refill};
use rollcall_core::cluster::slots::{Epoch, Slot};
use rollcall_core::machine::{Instant, Now};
use rollcall_core::model::names::{CoreId, DataInfoId, RegisterId};
use rollcall_core::support::tables::Seed;

use super::clients::{ClusterClient, ClusterConnection, ClusterPublisher, ClusterSubscriber};
use super::invariants::{ListsByVersion, PushedList};
use super::journals::SavedJournals;
use super::links::{ClusterLink, OneWayPartition};
use super::meta::SimMeta;
use super::omissions::OmittedRule;
use super::processes::SimProcess;
use super::remote_center::SimRemoteCenter;
use super::rust_client::SimRustClient;
use crate::random::Random;
use crate::world::node_index;

pub(super) const SERVICES: usize = 6;
pub(super) const CLIENTS: usize = 8;

pub(super) struct ClusterWorld {
    pub(super) seed: u64,
    /// The hash seed, which must not affect the result.
    pub(super) hash_seed: Seed,
    pub(super) now: Now,
    pub(super) trace: u64,
    /// `ROLLCALL_SIM_TRACE` is set.
    pub(super) is_traced: bool,
    pub(super) random: Random,
    pub(super) calm: bool,
    pub(super) ids: Vec<DataInfoId>,
    pub(super) processes: Vec<Option<SimProcess>>,
    /// When the others detect that each crashed node is down. `restarts_at` has the time at which
    /// it returns.
    pub(super) detected_at: BTreeMap<usize, Instant>,
    pub(super) restarts_at: BTreeMap<usize, Instant>,
    /// The journals of the crashed nodes.
    pub(super) journals: Vec<Option<SavedJournals>>,
    /// The links, by sending node, sending core and receiving node.
    pub(super) links: BTreeMap<(usize, CoreId, usize), ClusterLink>,
    pub(super) partitions: Vec<OneWayPartition>,
    pub(super) meta: SimMeta,
    /// The replication factor.
    pub(super) copies: usize,
    /// Whether all nodes may crash while one is already down.
    pub(super) has_storms: bool,
    /// Whether all nodes may crash after that node's successor has served for a while without meta
    /// knowing.
    pub(super) has_late_storms: bool,
    /// When that crash happens.
    pub(super) storm_at: Option<Instant>,
    /// Whether operators change the cluster. Some nodes of such a world have only one role.
    pub(super) has_operators: bool,
    /// Until this time a live node may be declared dead.
    pub(super) unstable_until: Instant,
    pub(super) clients: Vec<ClusterClient>,
    pub(super) subscribers: Vec<ClusterSubscriber>,
    /// The second data center, in some worlds.
    pub(super) remote_center: Option<SimRemoteCenter>,
    /// Closed connections, and when their servers notice.
    pub(super) closing: Vec<(Instant, ClusterConnection)>,
    pub(super) versions: ListsByVersion,
    pub(super) last_number: u64,
    /// When each node was last reachable.
    pub(super) seen_at: Vec<Instant>,
    /// Whether a listed node was silent so long that an owner may have taken over without its
    /// resync.
    pub(super) has_been_silent: bool,
    /// Whether a live process was declared dead.
    pub(super) has_rejoined: bool,
    /// The number of crashes so far.
    pub(super) crashes: usize,
    /// An unregistered publisher whose removal only crashed nodes recorded. The session with its
    /// half-open connection has seen it leave the list.
    pub(super) witnessed_removal: Option<String>,
    skews_ms: Vec<u64>,
    /// Messages that arrive out of order: arrival time, sender, receiver and bytes.
    pub(super) reordered: Vec<(Instant, usize, usize, Vec<u8>)>,
    pub(super) omitted: Option<OmittedRule>,
    pub(super) interests_sent: BTreeMap<(usize, u64, DataInfoId), u32>,
    /// The slot epochs for which empty resyncs were forged.
    pub(super) forged: BTreeSet<(Slot, Epoch)>,
    /// Registrations whose connection ended, and when the protection that may have started with
    /// that expires.
    pub(super) protected: BTreeMap<(DataInfoId, RegisterId), Instant>,
    pub(super) violation: Option<String>,
}

/// Whether half of the clients use the Rust client. This is so in some worlds of every kind.
fn has_rust_clients(seed: u64) -> bool {
    seed / 16 % 7 == 4
}

impl ClusterWorld {
    pub(super) fn new(
        seed: u64,
        nodes: usize,
        omitted: Option<OmittedRule>,
        hash_seed: Seed,
    ) -> Self {
        let now = Now {
            monotonic: Instant(1_000_000_000),
            wall_ms: 1_800_000_000_000,
        };
        let mut world = Self {
            seed,
            hash_seed,
            now,
            trace: 0,
            is_traced: std::env::var_os("ROLLCALL_SIM_TRACE").is_some(),
            random: Random::new(seed),
            calm: false,
            ids: (0..SERVICES)
                .map(|number| DataInfoId::new(&format!("service-{number}"), "", ""))
                .collect(),
            processes: (0..nodes).map(|_| None).collect(),
            detected_at: BTreeMap::new(),
            restarts_at: BTreeMap::new(),
            journals: (0..nodes).map(|_| None).collect(),
            links: BTreeMap::new(),
            partitions: Vec::new(),
            meta: SimMeta::founded(),
            copies: 2 + (seed % 2) as usize,
            has_storms: seed % 4 == 1,
            has_late_storms: seed % 64 == 38,
            storm_at: None,
            has_operators: seed % 8 == 7,
            unstable_until: now.monotonic,
            clients: Vec::new(),
            subscribers: Vec::new(),
            remote_center: None,
            closing: Vec::new(),
            versions: ListsByVersion::default(),
            last_number: nodes as u64,
            seen_at: vec![now.monotonic; nodes],
            has_been_silent: false,
            has_rejoined: false,
            crashes: 0,
            witnessed_removal: None,
            skews_ms: Vec::new(),
            reordered: Vec::new(),
            omitted,
            interests_sent: BTreeMap::new(),
            forged: BTreeSet::new(),
            protected: BTreeMap::new(),
            violation: None,
        };
        world.populate(nodes);
        world
    }

    /// Starts the nodes, their subscribers, the clients and, for some seeds, a remote center.
    fn populate(&mut self, nodes: usize) {
        self.skews_ms = (0..nodes).map(|_| self.random.below(120_000)).collect();
        for node in 0..nodes {
            self.start(node);
            self.subscribers.push(ClusterSubscriber {
                connection: None,
                reconnects_at: self.now.monotonic,
                seen: BTreeMap::new(),
                pushed: BTreeMap::new(),
            });
        }
        for number in 0..CLIENTS {
            self.add_client(number);
        }
        if self.seed % 16 == 11 {
            self.start_remote_center();
        }
    }

    fn add_client(&mut self, number: usize) {
        let mut client = ClusterClient {
            number,
            connection: None,
            reconnects_at: self.now.monotonic,
            publishers: Vec::new(),
            is_alive: true,
            closed_through: 0,
            timestamp: self.random.chance(300).then_some(self.now.wall_ms),
            rust_client: None,
        };
        if has_rust_clients(self.seed) && number.is_multiple_of(2) {
            let id = self.seed ^ (number as u64) << 32;
            client.rust_client = Some(SimRustClient::new(id, self.hash_seed));
        }
        for one in 0..2 {
            client.publishers.push(publisher(
                self.random.index(SERVICES),
                format!("p{number}-{one}"),
            ));
        }
        self.clients.push(client);
    }

    /// Prints a line for debugging if `ROLLCALL_SIM_TRACE` is set.
    pub(super) fn log(&self, what: impl FnOnce() -> String) {
        if self.is_traced {
            println!("{} ms  {}", self.now.monotonic.0 / 1_000_000, what());
        }
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// The time on a node. The wall clocks of two nodes differ by up to two minutes.
    pub(super) fn now_at(&self, node: usize) -> Now {
        let wall_ms = self.now.wall_ms + self.skews_ms[node];
        Now {
            wall_ms,
            ..self.now
        }
    }

    /// Steps the wall clock of a node forward or back.
    pub(super) fn set_clock(&mut self, node: usize) {
        self.skews_ms[node] = self.random.below(120_000);
    }

    pub(super) fn is_running(&self, node: usize) -> bool {
        let process = self.processes[node].as_ref();
        process.is_some_and(|process| process.frozen_until <= self.now.monotonic)
    }

    pub(super) fn later(&mut self, up_to_ms: u64) -> Instant {
        let up_to = if self.calm { 10 } else { up_to_ms };
        self.now.monotonic + Duration::from_millis(self.random.below(up_to))
    }

    pub(super) fn tick(&mut self, step: Duration) -> Result<(), String> {
        self.now.monotonic = self.now.monotonic + step;
        self.now.wall_ms += u64::try_from(step.as_millis()).expect("a short step");
        self.run_scheduled_faults();
        self.expire_partitions();
        self.run_meta();
        self.connect_all();
        self.send_requests();
        self.close_all();
        for node in 0..self.processes.len() {
            self.run(node);
        }
        if self.remote_center.is_some() {
            self.run_remote_center();
        }
        self.verdict()
    }

    /// Returns the violated invariant, if there is one.
    pub(super) fn verdict(&mut self) -> Result<(), String> {
        let at = self.now.monotonic.0 / 1_000_000;
        let seed = self.seed;
        self.violation.take().map_or(Ok(()), |what| {
            Err(format!("seed={seed} at {at} ms: {what}"))
        })
    }

    /// Checks after the calm phase that every list matches what the clients publish and every owner
    /// is complete.
    pub(super) fn check_quiet(&mut self) -> Result<(), String> {
        let seed = self.seed;
        for (node, process) in self.processes.iter_mut().enumerate() {
            let process = process.as_mut().expect("all are back");
            for stats in process
                .workers
                .iter_mut()
                .map(|it| it.engine.data_mut().refresh_stats())
            {
                let (repaired, missed) = (
                    stats.divergences_repaired,
                    stats.takeovers_without_a_session,
                );
                if repaired > 0 {
                    return Err(format!(
                        "seed={seed}: {node} held something else than sessions had said {repaired} times"
                    ));
                }
                if missed > 0 && !self.has_been_silent {
                    return Err(format!(
                        "seed={seed}: {node} went on without a session {missed} times, and none was silent"
                    ));
                }
            }
        }
        let table = self.meta.table().expect("there is one").clone();
        let copies = self.meta.state().settings().replicas();
        let copies = copies.map_or(self.copies, usize::from);
        let planned = plan::next(&table, copies, Refill::All);
        if !planned.is_empty() {
            return Err(format!("seed={seed}: {planned:?} is left to be done"));
        }
        for (service, id) in self.ids.iter().enumerate() {
            let slot = table.slot_of(id);
            let row = table.row(slot);
            let owner = self.processes[node_index(row.owner)]
                .as_mut()
                .expect("it is back");
            let core = slot.core(owner.member.me.weight);
            if !owner.worker(core).engine.data().is_complete(id) {
                return Err(format!("seed={seed}: {row:?} of {id} is not complete"));
            }
            let clients = self.clients.iter();
            let expected: PushedList = clients.flat_map(|it| it.published(service)).collect();
            for (index, subscriber) in self.subscribers.iter().enumerate() {
                let list = subscriber.seen.get(&service).map(|seen| &seen.list);
                let list = list.cloned().unwrap_or_default();
                if list != expected {
                    return Err(format!(
                        "seed={seed}: s{index} holds {list:?} of service {service}, not {expected:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}

pub(super) fn publisher(service: usize, id: String) -> ClusterPublisher {
    ClusterPublisher {
        service,
        id,
        version: 1,
        is_registered: true,
        sent_at: None,
        is_repeated: false,
        is_answered: false,
        confirmed: None,
    }
}

impl ClusterPublisher {
    pub(super) fn resend(&mut self) {
        self.is_answered = false;
        self.sent_at = None;
    }
}
