//! Many Bolt clients that change their instances without waiting for responses, and the checks of their
//! requests.
//!
//! A client gives a request up after 3 s, and retries after that or a refusal. Retries add to the offered
//! load. These clients have their own services and their own random numbers.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rollcall_core::session;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::response::ReplyTo;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};
use rollcall_protocol::sofa::Boxes;

use crate::random::Random;
use crate::world::clients::{ClusterConnection, declared};
use crate::world::cores::ClientInput;
use crate::world::nodes::{SimWorld, node_index};

const CLIENTS: usize = 180;
const INSTANCES: usize = 6 * CLIENTS;
const SERVICES: usize = 251;
const TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How often a change is sent. The last change of an instance is sent until it succeeds.
const TRIES: u32 = 3;
const DEREGISTRATIONS_PER_MILLE: u64 = 20;

/// What has happened to requests.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::world) struct LoadTally {
    /// Includes the retries.
    pub(in crate::world) sent: u64,
    pub(in crate::world) in_time: u64,
    /// The new changes that do not wait for the lagging node, and the timely responses to them.
    pub(in crate::world) independent: u64,
    pub(in crate::world) independent_in_time: u64,
    pub(in crate::world) refused: u64,
    pub(in crate::world) timed_out: u64,
    /// The refusals of admission control, to any client of the world.
    pub(in crate::world) shed: u64,
}

/// An instance. The id of each request for it is also the version of that request.
#[derive(Debug)]
struct LoadInstance {
    service: DataInfoId,
    name: String,
    is_wanted: bool,
    /// A node lags, but is not its session node, its owner or its first replica.
    is_independent: bool,
    last_sent: u32,
    last_deregistration: u32,
    last_acknowledged: u32,
}

#[derive(Clone, Copy)]
struct LoadAttempt {
    instance: usize,
    number: u32,
    /// When it times out, or before that, when it is sent.
    due_at: Instant,
}

/// It has no clients in a world without slow cores.
pub(in crate::world) struct ClientLoad {
    random: Random,
    instances: Vec<LoadInstance>,
    /// By client.
    wires: Vec<ClusterConnection>,
    /// For each connection, the last version of each instance that its core has started.
    started: BTreeMap<(usize, ConnectId), BTreeMap<RegisterId, i64>>,
    /// By request id, and so by age.
    open: BTreeMap<u32, LoadAttempt>,
    retries: VecDeque<LoadAttempt>,
    last_request: u32,
    /// Whether a change is retried although a newer one has followed. The SOFARegistry SDK never does that,
    /// because it keeps one task for each registration.
    pub(in crate::world) retries_superseded: bool,
    pub(in crate::world) tally: LoadTally,
}

impl ClientLoad {
    pub(in crate::world) fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed ^ 0x10ad),
            instances: Vec::new(),
            wires: Vec::new(),
            started: BTreeMap::new(),
            open: BTreeMap::new(),
            retries: VecDeque::new(),
            last_request: 0,
            retries_superseded: true,
            tally: LoadTally::default(),
        }
    }

    pub(in crate::world) fn has_clients(&self) -> bool {
        !self.wires.is_empty()
    }

    /// The changes that wait for a response or a retry.
    pub(in crate::world) fn unfinished(&self) -> usize {
        self.open.len() + self.retries.len()
    }

    /// Ignores responses to other clients, and to requests that were given up.
    pub(in crate::world) fn on_response(
        &mut self,
        now: Instant,
        connection: (usize, ConnectId),
        reply_to: ReplyTo,
        is_success: bool,
    ) {
        if !self.started.contains_key(&connection) {
            return;
        }
        let Some(attempt) = self.open.remove(&reply_to.request_id) else {
            return;
        };
        if is_success {
            self.tally.in_time += 1;
            let instance = &mut self.instances[attempt.instance];
            self.tally.independent_in_time += u64::from(instance.is_independent);
            instance.last_acknowledged = instance.last_acknowledged.max(reply_to.request_id);
        } else {
            self.tally.refused += 1;
            self.retry(now, reply_to.request_id, attempt);
        }
    }

    fn give_up_late_requests(&mut self, now: Instant) {
        while let Some(oldest) = self.open.first_entry().filter(|it| it.get().due_at <= now) {
            let (request_id, attempt) = oldest.remove_entry();
            self.tally.timed_out += 1;
            self.retry(now, request_id, attempt);
        }
    }

    fn retry(&mut self, now: Instant, request_id: u32, failed: LoadAttempt) {
        let is_latest = self.instances[failed.instance].last_sent == request_id;
        if is_latest || self.retries_superseded && failed.number < TRIES {
            self.retries.push_back(LoadAttempt {
                number: failed.number + 1,
                due_at: now + RETRY_PAUSE,
                ..failed
            });
        }
    }
}

impl SimWorld {
    /// Connects the clients, and registers their instances.
    pub(in crate::world) fn start_load(&mut self) {
        self.load.wires = (0..CLIENTS).map(|_| self.connect_load_client()).collect();
        for instance in 0..INSTANCES {
            self.load.instances.push(LoadInstance {
                service: DataInfoId::new(&format!("load-{}", instance % SERVICES), "", ""),
                name: format!("i{instance}"),
                is_wanted: true,
                is_independent: false,
                last_sent: 0,
                last_deregistration: 0,
                last_acknowledged: 0,
            });
            self.send_attempt(instance, 1);
        }
    }

    /// Reconnects the clients of these connections. They repeat all their instances at once.
    pub(in crate::world) fn move_load(&mut self, is_closed: impl Fn(ClusterConnection) -> bool) {
        for client in 0..self.load.wires.len() {
            let wire = self.load.wires[client];
            if is_closed(wire) {
                self.load.started.remove(&(wire.node, wire.connect_id));
                self.load.wires[client] = self.connect_load_client();
                for instance in (client..INSTANCES).step_by(CLIENTS) {
                    self.send_attempt(instance, 1);
                }
            }
        }
    }

    /// Marks the instances whose confirmations do not wait for this node.
    pub(in crate::world) fn mark_independent_of(&mut self, node: usize) {
        let table = self.meta.table().expect("the cluster was founded");
        for (instance, one) in self.load.instances.iter_mut().enumerate() {
            let mut awaited = table.row(table.slot_of(&one.service)).holders().take(2);
            one.is_independent = self.load.wires[instance % CLIENTS].node != node
                && awaited.all(|it| node_index(it) != node);
        }
    }

    /// Sends the retries that are due, and this many new changes.
    pub(in crate::world) fn send_load(&mut self, changes: u64) {
        let now = self.now.monotonic;
        self.load.give_up_late_requests(now);
        while let Some(retry) = self.load.retries.pop_front_if(|it| it.due_at <= now) {
            self.send_attempt(retry.instance, retry.number);
        }
        for _ in 0..changes {
            let instance = self.load.random.index(INSTANCES);
            self.load.instances[instance].is_wanted =
                !self.load.random.chance(DEREGISTRATIONS_PER_MILLE);
            self.send_attempt(instance, 1);
        }
    }

    fn connect_load_client(&mut self) -> ClusterConnection {
        loop {
            let (node, number) = (self.load.random.index(self.processes.len()), self.next_number());
            if let Some(wire) = self.open_at(node, number) {
                self.load.started.insert((node, wire.connect_id), BTreeMap::new());
                return wire;
            }
        }
    }

    /// Sends the current state of an instance, as the SDKs do in a retry.
    fn send_attempt(&mut self, instance: usize, number: u32) {
        let load = &mut self.load;
        load.last_request += 1;
        load.tally.sent += 1;
        let (request_id, due_at) = (load.last_request, self.now.monotonic + TIMEOUT);
        load.open.insert(request_id, LoadAttempt { instance, number, due_at });
        let (wire, one) = (load.wires[instance % CLIENTS], &mut load.instances[instance]);
        load.tally.independent += u64::from(one.is_independent && number == 1);
        one.last_sent = request_id;
        if !one.is_wanted {
            one.last_deregistration = request_id;
        }
        let content: Vec<u16> = request_id.to_string().encode_utf16().collect();
        let request = ClientRequest::Publisher {
            info: declared(&one.service, &one.name, request_id.into(), self.now.wall_ms),
            boxes: one.is_wanted.then(|| Boxes::from_utf16([content.as_slice()])),
        };
        self.send_request(wire, request_id, request);
    }

    /// Checks that a connection's requests for one instance reach the engine in order. The lists would not
    /// show a violation, because Bolt requests have versions. Those of Nacos have none.
    pub(in crate::world) fn check_start_order(&mut self, node: usize, input: &ClientInput) {
        if let ClientInput::Bolt(session::Event::Request { connect_id, request, .. }) = input
            && let ClientRequest::Publisher { info, .. } = request
            && let Some(started) = self.load.started.get_mut(&(node, *connect_id))
            && let Some(previous) = started.insert(info.register_id.clone(), info.version)
            && previous >= info.version
        {
            self.report(format!("{info:?} starts after version {previous}"));
        }
    }

    /// Checks that every complete owner has the acknowledged changes that no later request may have undone.
    pub(in crate::world) fn check_acknowledged(&self) -> Result<(), String> {
        let table = self.meta.table().expect("the cluster was founded");
        for one in &self.load.instances {
            let slot = table.slot_of(&one.service);
            let Some(owner) = &self.processes[node_index(table.row(slot).owner)] else {
                continue;
            };
            let data = owner.workers[slot.core(owner.cores()).index()].engine.data();
            let stored =
                data.datum(&one.service).and_then(|it| it.find(&RegisterId::new(&one.name)));
            let version = stored.map(|it| it.precedence.version);
            let is_right = match version {
                Some(version) => version >= one.last_acknowledged.into(),
                None => one.last_deregistration >= one.last_acknowledged,
            };
            if !is_right && data.is_complete(&one.service) {
                return Err(format!(
                    "an acknowledged change is lost: the owner has version {version:?} of {one:?}"
                ));
            }
        }
        Ok(())
    }
}
