//! A world of one standalone node, or of several nodes with a fixed slot table. Only the engines
//! are real; channels, links, sockets, disks and clients are simulated from a seed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rollcall_core::cluster::exchange::ToSession;
use rollcall_core::cluster::slots::{self, SlotCount};
use rollcall_core::data::Data;
use rollcall_core::data::journal::{self, DiskOperation, Durability, Journal};
use rollcall_core::engine::{ClientEffect, Engine, EngineOptions};
use rollcall_core::limits;
use rollcall_core::machine::{Instant, Now};
use rollcall_core::model::names::{ConnectId, CoreId, DataInfoId, Incarnation, NodeCore, NodeId};
use rollcall_core::model::version::DatumVersion;
use rollcall_core::session::{self, ClosedBy, Session};
use rollcall_core::support::tables::Seed;

use crate::client::SimClient;
use crate::cores::{SimCore, table_of};
use crate::crash_points::{CrashTrigger, OperationStage};
use crate::crashes::INTERVAL;
use crate::disk::SimDisk;
use crate::invariants::{self, OwnerHistory, OwnerState};
use crate::network::PeerLink;
use crate::observer::{Observation, ShardObserver};
use crate::planted::PlantedBug;
use crate::random::Random;
use crate::sockets::SimConnection;

/// Identifies a connection in the world. A `ConnectId` is unique only on its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionKey {
    pub(crate) node: usize,
    pub(crate) connect_id: ConnectId,
}

/// The number of nodes and of cores per node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorldSize {
    pub(crate) nodes: usize,
    pub(crate) cores: u16,
}

pub(crate) struct SimWorld {
    pub(crate) seed: u64,
    pub(crate) size: WorldSize,
    pub(crate) hash_seed: Seed,
    pub(crate) random: Random,
    pub(crate) now: Now,
    /// The number of process restarts. `boot` counts the power losses.
    pub(crate) restarts: u64,
    pub(crate) boot: u64,
    pub(crate) durability: Durability,
    pub(crate) services: Vec<DataInfoId>,
    pub(crate) cores: Vec<SimCore>,
    pub(crate) clients: Vec<SimClient>,
    pub(crate) connections: BTreeMap<ConnectionKey, SimConnection>,
    pub(crate) history: OwnerHistory,
    pub(crate) planted: Option<PlantedBug>,
    /// Whether fault injection has stopped.
    pub(crate) calm: bool,
    /// Whether clients try to unregister the publishers of others.
    pub(crate) has_thieves: bool,
    /// The links between nodes, by sending core and receiving node.
    pub(crate) links: BTreeMap<(usize, usize), PeerLink>,
    /// The slot table, which never changes. A single node runs standalone, without one.
    table: Option<Arc<slots::SlotTable>>,
    /// The monotonic clock of each node for connection stamps.
    stamp_clocks: [u64; 3],
    /// The number of connections so far.
    pub(crate) connected: u64,
    /// The number of registrations so far, which makes their ids unique.
    pub(crate) registered: u64,
    pub(crate) steps: CrashTrigger,
    /// Registrations lost in a power loss. They may be missing until their client reconnects.
    pub(crate) lost: BTreeSet<String>,
    /// Whether a journal had a gap, after which only the clock keeps new versions above those
    /// already pushed.
    pub(crate) relies_on_clock: bool,
    /// A readable log of what clients receive, if a script is running.
    pub(crate) script_trace: Option<Vec<String>>,
    /// Whether to skip computing the digest.
    pub(crate) is_untraced: bool,
    traced: Option<String>,
    /// A digest of all effects so far.
    pub(crate) trace: u64,
    /// The first violated invariant.
    pub(crate) violation: Option<String>,
}

impl SimWorld {
    pub(crate) fn new(
        seed: u64,
        size: WorldSize,
        planted: Option<PlantedBug>,
        hash_seed: Seed,
    ) -> Self {
        let mut world = Self {
            seed,
            size,
            hash_seed,
            restarts: 0,
            boot: 0,
            durability: INTERVAL,
            random: Random::new(seed),
            now: Now { monotonic: Instant(1_000_000_000), wall_ms: 1_800_000_000_000 },
            services: (0..5)
                .map(|number| DataInfoId::new(&format!("service-{number}"), "", ""))
                .collect(),
            cores: Vec::new(),
            clients: Vec::new(),
            connections: BTreeMap::new(),
            history: OwnerHistory::new(5),
            planted,
            calm: false,
            has_thieves: false,
            links: BTreeMap::new(),
            table: (size.nodes > 1).then(|| Arc::new(table_of(size))),
            stamp_clocks: [0; 3],
            connected: 0,
            registered: 0,
            steps: CrashTrigger::default(),
            lost: BTreeSet::new(),
            relies_on_clock: false,
            script_trace: None,
            is_untraced: false,
            traced: std::env::var("ROLLCALL_SIM_TRACE").ok(),
            trace: 0,
            violation: None,
        };
        for node in (0..size.nodes).map(node_id) {
            for core in (0..size.cores).map(CoreId) {
                let member = NodeCore { node, core };
                let data = Data::new(hash_seed, DatumVersion::UNKNOWN, Journal::off());
                let engine = world
                    .start_engine(member, data.with_protection(limits::LIST_PROTECTION_PERIOD));
                world.cores.push(SimCore::new(member, size, engine));
            }
        }
        world
    }

    /// Creates the engine of a core. In a world of several nodes it joins the cluster.
    pub(crate) fn start_engine(&self, me: NodeCore, data: Data) -> Engine<ShardObserver> {
        let index = self.core_of(me);
        let services = self.services.iter().cloned().enumerate();
        let owned = services.filter(|(_, id)| self.owner_of(id) == index);
        let random = Random::new(!self.seed ^ (index as u64) << 32);
        let observer =
            ShardObserver::new(me, owned.collect(), self.planted, random, !self.is_untraced);
        let listed = self.table.as_ref().and_then(|table| table.session(me.node));
        let incarnation = listed.unwrap_or(Incarnation(self.seed ^ self.restarts ^ me.node.0));
        let (cores, seed) = (self.size.cores, self.hash_seed);
        let session = Session::new(session::SessionIdentity::new(me, incarnation.0, cores), seed);
        let mut engine =
            Engine::new(EngineOptions { me, cores, seed }, self.now, session, data, observer);
        if let Some(table) = &self.table {
            engine.install_table(incarnation, table);
        }
        engine
    }

    /// The engine of a core, set to the current time.
    pub(crate) fn engine(&mut self, core: usize) -> &mut Engine<ShardObserver> {
        let engine = &mut self.cores[core].engine;
        engine.set_time(self.now);
        engine
    }

    /// Creates a world whose nodes have journals.
    pub(crate) fn with_disks(
        seed: u64,
        size: WorldSize,
        planted: Option<PlantedBug>,
        hash_seed: Seed,
        durability: Durability,
    ) -> Self {
        let mut world = Self::without_start(seed, size, hash_seed);
        world.planted = planted;
        world.durability = durability;
        for core in 0..world.cores.len() {
            world.restart(core);
            world.finish_start(core);
        }
        world
    }

    /// Creates a world with empty disks whose nodes are not started yet.
    pub(crate) fn without_start(seed: u64, size: WorldSize, hash_seed: Seed) -> Self {
        let mut world = Self::new(seed, size, None, hash_seed);
        for core in &mut world.cores {
            core.disk = Some(SimDisk::new(core.member.core.0 == 0));
        }
        world
    }

    /// Whether the world has a single node, so that no message to an owner can be lost.
    pub(crate) fn is_lossless(&self) -> bool {
        self.size.nodes == 1
    }

    pub(crate) fn report_violation(&mut self, what: String) {
        let seed = self.seed;
        let at = self.now.monotonic.0 / 1_000_000;
        self.violation.get_or_insert_with(|| format!("seed={seed} at {at} ms: {what}"));
    }

    /// Advances time and runs one turn of every core.
    pub(crate) fn tick(&mut self, step: Duration) {
        self.now.monotonic = self.now.monotonic + step;
        self.now.wall_ms += u64::try_from(step.as_millis()).expect("a short step");
        self.send_requests();
        for core in 0..self.cores.len() {
            self.turn(core);
        }
        self.receive_at_clients();
        invariants::check(self);
    }

    /// Connects a client to a core.
    pub(crate) fn connect(&mut self, client: usize, node: usize, core: u16) -> ConnectionKey {
        let stamp = self.stamp(node);
        self.connected += 1;
        let index = self.core_index(node, core);
        let (slot, generation) = self.cores[index].take_slot();
        let connect_id = ConnectId { core: CoreId(core), slot, generation };
        let key = ConnectionKey { node, connect_id };
        let opened = session::Event::Opened {
            connect_id,
            stamp,
            peer: self.clients[client].peer,
            local: SocketAddr::from(([127, 0, 0, 1], 9600)),
        };
        self.connections.insert(key, SimConnection::of(client, self.connected));
        self.enqueue(index, opened);
        self.clients[client].on_connected(self.now.wall_ms, key);
        key
    }

    /// The accept stamp of a new connection, on this node's clock. Now and then it is earlier than
    /// that of an older connection.
    fn stamp(&mut self, node: usize) -> u64 {
        let skew_ms = [10_000, 15_000, 5_000][node];
        let early_ms =
            if !self.calm && self.random.chance(200) { self.random.below(3_000) } else { 0 };
        let clock = &mut self.stamp_clocks[node];
        *clock = (*clock).max(self.now.wall_ms + skew_ms);
        (*clock - early_ms) << 16 | self.connected
    }

    /// The client abandons its connection. The server notices after the given time.
    pub(crate) fn leave(&mut self, client: usize, after: Duration, ended_by: ClosedBy) {
        let Some(key) = self.clients[client].connection.take() else {
            return;
        };
        let at = self.now.monotonic + after;
        if let Some(connection) = self.connections.get_mut(&key) {
            connection.is_used = false;
            connection.closes_at.get_or_insert((at, ended_by));
        }
    }

    /// Closes the server's end of a connection.
    pub(crate) fn end(&mut self, key: ConnectionKey, closed_by: ClosedBy) {
        let at = self.now.monotonic;
        let Some(connection) = self.connections.get_mut(&key) else {
            return;
        };
        if connection.ended.is_some() {
            return;
        }
        connection.ended = Some((closed_by, at));
        let client = connection.client;
        if std::mem::take(&mut connection.is_used) && self.clients[client].connection == Some(key) {
            self.clients[client].connection = None;
            let pause = Duration::from_millis(20 + self.random.below(600));
            self.clients[client].reconnects_at = at + pause;
        }
        let index = self.core_index(key.node, key.connect_id.core.0);
        self.cores[index].free.push(key.connect_id.slot);
        self.repeat_close(key, closed_by);
        let closed = session::Event::Closed { connect_id: key.connect_id, closed_by };
        self.enqueue(index, closed);
    }

    pub(crate) fn enqueue(&mut self, core: usize, event: session::Event) {
        if self.steps.is_down {
            return;
        }
        let Some(event) = self.tamper_with_event(core, event) else {
            return;
        };
        self.engine(core).enqueue(event);
    }

    pub(crate) fn core_index(&self, node: usize, core: u16) -> usize {
        node * usize::from(self.size.cores) + usize::from(core)
    }

    pub(crate) fn core_of(&self, member: NodeCore) -> usize {
        self.core_index(node_index(member.node), member.core.0)
    }

    /// The core that owns a service.
    pub(crate) fn owner_of(&self, id: &DataInfoId) -> usize {
        let (node, slot) = match &self.table {
            Some(table) => {
                let slot = table.slot_of(id);
                (node_index(table.row(slot).owner), slot)
            }
            None => (0, SlotCount::DEFAULT.slot_of(id.ring_hash())),
        };
        self.core_index(node, slot.core(self.size.cores).0)
    }

    pub(crate) fn delay(&mut self, up_to_ms: u64) -> Instant {
        let up_to = if self.calm { 10 } else { up_to_ms };
        self.now.monotonic + Duration::from_millis(self.random.below(up_to))
    }

    /// One turn of a core, in the order of the production worker: disk, sockets, peers, other cores, what is due, then the output.
    fn turn(&mut self, core: usize) {
        let completed = self.receive_from_disk(core, self.now.monotonic);
        if self.steps.is_down {
            return;
        }
        self.replay(core);
        self.receive_sockets(core);
        self.engine(core).handle_queued();
        self.receive_from_peers(core);
        self.receive_from_cores(core);
        self.engine(core).settle();
        self.engine(core).handle_due();
        self.end_turn(core, completed);
        self.flush_channels(core);
    }

    /// Carries out the output of a core's engine. `completed` numbers the disk operations whose results this turn has handled.
    pub(crate) fn end_turn(&mut self, core: usize, completed: Vec<usize>) {
        self.read_observations(core);
        let output = std::mem::take(&mut self.cores[core].engine.output);
        let has_admin_effects = !output.federation.is_empty() || !output.taken_offline.is_empty();
        assert!(!has_admin_effects, "this world has no operators");
        for (queue, operation) in output.disk {
            if !self.steps.is_down {
                self.submit_to_disk(core, queue, operation);
            }
        }
        if self.steps.is_down {
            return;
        }
        let member = self.cores[core].member;
        for effect in output.clients {
            self.note(format_args!("{member:?} {effect:?}"));
            self.perform(core, effect);
        }
        for (to, message) in output.cores {
            self.note(format_args!("{member:?} to {to:?} {message:?}"));
            let message = self.tamper_with_core_message(core, message);
            self.cores[core].channels[to.index()].outbox.push_back(message);
        }
        for (to, message) in output.peers {
            self.note(format_args!("{member:?} to {to:?} {message:?}"));
            self.send_to_peer(core, to, &message);
        }
        for number in completed {
            self.steps.pass(number, OperationStage::Handled);
        }
    }

    fn perform(&mut self, core: usize, effect: ClientEffect) {
        let key = ConnectionKey { node: self.node_of(core), connect_id: effect.connect_id() };
        match effect {
            ClientEffect::Response { response, .. } => self.answer(key, response),
            ClientEffect::Push { request_id, .. } => self.push(core, key, request_id),
            ClientEffect::Resume(_) => {
                if let Some(connection) = self.connections.get_mut(&key) {
                    connection.is_parked = false;
                }
            }
            ClientEffect::Close(_) => self.end(key, ClosedBy::Server),
        }
    }

    /// Reads the log of a core's observer, then records the current state of the core's services.
    fn read_observations(&mut self, core: usize) {
        for observation in std::mem::take(&mut self.cores[core].engine.observer.log) {
            match observation {
                Observation::State(service, state) => self.record(service, state),
                Observation::Trace(line) => self.note(format_args!("{line}")),
                Observation::Misrouted(id) => {
                    self.report_violation(format!(
                        "{id:?} was sent to a core that does not own it"
                    ));
                }
                Observation::ForgedDone(session, token) => {
                    let done = ToSession::Done { token, refused: None };
                    self.enqueue(self.core_of(session), session::Event::FromData(done));
                }
            }
        }
        for service in 0..self.services.len() {
            let (id, data) = (&self.services[service], self.cores[core].data());
            if self.owner_of(id) == core
                && data.is_complete(id)
                && let Some(datum) = data.datum(id)
            {
                self.record(service, OwnerState::of(datum));
            }
        }
    }

    fn record(&mut self, service: usize, state: OwnerState) {
        if let Err(what) = self.history.record(service, state) {
            self.report_violation(what);
        }
    }

    fn submit_to_disk(&mut self, core: usize, queue: journal::DiskQueue, operation: DiskOperation) {
        self.note(format_args!("{core} {queue:?} {operation:?}"));
        let disk = self.cores[core].disk.as_mut().expect("a world with disks");
        let at = self.now.monotonic + disk.delay(&mut self.random);
        let is_early = self.planted == Some(PlantedBug::WriteAnsweredEarly);
        let number = self.steps.next();
        if is_early && queue == journal::DiskQueue::Foreground {
            self.answer_early(core, number, operation);
        } else {
            disk.submit(number, at, queue, operation);
        }
        self.steps.pass(number, OperationStage::Submitted);
    }

    /// Gives a shard the results of the disk operations that are due by `until`. Returns their numbers.
    pub(crate) fn receive_from_disk(&mut self, core: usize, until: Instant) -> Vec<usize> {
        let disk = self.cores[core].disk.as_ref();
        let due = disk.map_or_else(Vec::new, |disk| disk.due(until));
        for &number in &due {
            if self.steps.pass(number, OperationStage::Due) {
                return Vec::new();
            }
            let done = self.cores[core].disk_mut().finish(number);
            self.engine(core).handle_data_event(done.into());
        }
        if let Some(done) = self.cores[core].early_result.take() {
            self.engine(core).handle_data_event(done.into());
        }
        self.engine(core).route_data_effects();
        self.note_degraded(core);
        due
    }

    /// Records the time if the journal is degraded, since pushes may then get ahead of the disk.
    pub(crate) fn note_degraded(&mut self, core: usize) {
        if self.cores[core].data().journal().is_bypassed() {
            self.cores[core].degraded_at = Some(self.now.monotonic);
        }
    }

    fn receive_from_cores(&mut self, core: usize) {
        let node = self.node_of(core);
        for from in 0..self.size.cores {
            let sender = self.core_index(node, from);
            let to = self.cores[core].member.core.index();
            let queue = &mut self.cores[sender].channels[to];
            let Some((_, batch)) = queue.slot.take_if(|(at, _)| *at <= self.now.monotonic) else {
                continue;
            };
            let is_relieved = std::mem::take(&mut queue.is_congested);
            for message in self.tamper_with_batch(batch) {
                let core_id = CoreId(from);
                let event = session::Event::FromCore { core: core_id, message };
                self.enqueue(core, event);
            }
            if is_relieved {
                self.notify_congestion(sender, core, false);
            }
        }
    }

    /// Moves each outbox into its channel if that is empty. Otherwise the channel is congested.
    fn flush_channels(&mut self, core: usize) {
        let node = self.node_of(core);
        for to in 0..self.size.cores {
            let at = self.delay(60);
            let queue = &mut self.cores[core].channels[usize::from(to)];
            if queue.outbox.is_empty() {
                continue;
            }
            if queue.slot.is_none() {
                let batch = queue.outbox.drain(..).collect();
                queue.slot = Some((at, batch));
            } else if !std::mem::replace(&mut queue.is_congested, true) {
                let receiver = self.core_index(node, to);
                self.notify_congestion(core, receiver, true);
            }
        }
    }

    fn notify_congestion(&mut self, sender: usize, receiver: usize, is_full: bool) {
        let core = self.cores[receiver].member.core;
        self.enqueue(sender, session::Event::Congested { core, is_full });
    }

    pub(crate) fn node_of(&self, core: usize) -> usize {
        core / usize::from(self.size.cores)
    }

    /// Adds a line to the trace of a script.
    pub(crate) fn narrate(&mut self, what: &str) {
        let at = (self.now.monotonic.0 - 1_000_000_000) / 1_000_000;
        if let Some(story) = &mut self.script_trace {
            story.push(format!("{at:>6} ms  {what}"));
        }
    }

    /// Adds an effect to the digest. `ROLLCALL_SIM_TRACE=<text>` prints the effects that contain
    /// the text.
    pub(crate) fn note(&mut self, what: fmt::Arguments<'_>) {
        if self.is_untraced {
            return;
        }
        let what = what.to_string();
        if self.traced.as_ref().is_some_and(|text| what.contains(text)) {
            println!("{:>6} ms  {what}", self.now.monotonic.0 / 1_000_000);
        }
        for byte in what.bytes() {
            self.trace = (self.trace ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
}

/// The id of the node with this index.
pub(crate) fn node_id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

/// The index of the node with this id.
pub(crate) fn node_index(node: NodeId) -> usize {
    usize::try_from(node.0 - 1).expect("few nodes")
}
