//! The nodes, the network between them, and the loop that runs them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rollcall_core::cluster::link::Roles;
use rollcall_core::cluster::slots::{
    NodeState, SessionNode, SlotRow, SlotTable, SlotTableNode, TableVersion,
};
use rollcall_core::gateway::homes::{HomeCandidate, Homes};
use rollcall_core::gateway::leases::{LeaseClient, LeaseEvent, LeaseMessage};
use rollcall_core::gateway::{Caller, Protocol};
use rollcall_core::history::entries_in;
use rollcall_core::machine::{Instant, Now};
use rollcall_core::model::names::{CoreId, Incarnation, NodeCore, NodeId};

use super::clients::SimLeaseClient;
use super::faults::{FaultHistory, FaultStep, SESSION_NODES, random_fault};
use super::node::{CORES, LeaseNode, NodeInput, NodeOutput};
use crate::random::Random;

const DATA_NODE: NodeId = NodeId(9);
const CLIENTS: usize = 24;
const SLOTS: usize = 8;
const TICK_MS: u64 = 25;
const FAULTS: u64 = 8;
/// The time from one fault to the next, which lets each end first.
const FAULT_INTERVAL_MS: u64 = 40_000;
/// The share of the lease messages that is lost, per mille.
const LOSS: u64 = 5;
/// How long a handover may take: two offers at the longest backoff, and one that is lost.
const DUPLICATE_TIME_MAX: Duration = Duration::from_secs(17);

pub(super) struct LeaseWorld {
    /// A planted bug: no node receives another's offer of a lease.
    pub(super) drops_offers: bool,
    now: Now,
    random: Random,
    nodes: BTreeMap<NodeId, LeaseNode>,
    members: BTreeMap<NodeId, HomeCandidate>,
    table_version: TableVersion,
    /// The inputs on their way to a node, in order, with their time of arrival.
    in_flight: BTreeMap<(NodeId, NodeId), VecDeque<(Instant, NodeInput)>>,
    cut: Option<([NodeId; 2], Instant)>,
    /// The node that reaches no other.
    partitioned: Option<NodeId>,
    /// The node that has no link to the data node.
    unlinked: Option<NodeId>,
    steps: VecDeque<(Instant, FaultStep)>,
    faults: FaultHistory,
    clients: Vec<SimLeaseClient>,
    /// Since when each lease is published by two nodes.
    duplicates: BTreeMap<LeaseClient, Instant>,
    /// The client of each ticket.
    tickets: Vec<usize>,
}

impl LeaseWorld {
    pub(super) fn new(seed: u64) -> Self {
        let now = Now {
            monotonic: Instant(1_000_000_000),
            wall_ms: 1_800_000_000_000,
        };
        let mut random = Random::new(seed);
        let mut steps = VecDeque::new();
        for number in 1..=FAULTS {
            let start_ms = number * FAULT_INTERVAL_MS + random.below(5_000);
            let at = |delay_ms| now.monotonic + Duration::from_millis(start_ms + delay_ms);
            steps.extend(
                random_fault(&mut random)
                    .into_iter()
                    .map(|(ms, it)| (at(ms), it)),
            );
        }
        let mut world = Self {
            drops_offers: false,
            now,
            random,
            nodes: [(DATA_NODE, LeaseNode::new(DATA_NODE, Incarnation(1), now, 0))].into(),
            members: BTreeMap::new(),
            table_version: TableVersion::default(),
            in_flight: BTreeMap::new(),
            cut: None,
            partitioned: None,
            unlinked: None,
            steps,
            faults: FaultHistory::default(),
            clients: (0..CLIENTS).map(SimLeaseClient::new).collect(),
            duplicates: BTreeMap::new(),
            tickets: Vec::new(),
        };
        (1..=SESSION_NODES).for_each(|node| world.start(NodeId(node)));
        world
    }

    /// Returns the first violation of an invariant.
    pub(super) fn run(mut self) -> Result<(), String> {
        for _ in 0..(FAULTS + 1) * FAULT_INTERVAL_MS / TICK_MS {
            self.now.monotonic = self.now.monotonic + Duration::from_millis(TICK_MS);
            self.now.wall_ms += TICK_MS;
            while let Some(&(at, step)) = self.steps.front()
                && at <= self.now.monotonic
            {
                self.steps.pop_front();
                self.inject(step);
            }
            self.run_nodes();
            self.run_clients();
            let checked = self.check_lists().and_then(|()| self.check_duplicates());
            checked
                .map_err(|it| format!("at {:?}, {:?}: {it}", self.now.monotonic, self.faults))?;
        }
        Ok(())
    }

    fn inject(&mut self, step: FaultStep) {
        let now = self.now.monotonic;
        match step {
            FaultStep::Stop(node) => {
                self.members
                    .entry(node)
                    .and_modify(|it| it.is_stopping = true);
                for core in (0..CORES).map(CoreId) {
                    self.send(node, node, NodeInput::Lease(core, LeaseEvent::Stopping));
                }
                self.announce_members();
            }
            FaultStep::Exit(node) => {
                self.nodes.remove(&node);
                self.in_flight
                    .retain(|&(from, to), _| from != node && to != node);
                self.faults.lost_at = now;
                self.clients
                    .iter_mut()
                    .for_each(|it| it.on_node_lost(now, node));
            }
            FaultStep::Remove(node) => {
                self.members.remove(&node);
                self.announce_members();
            }
            FaultStep::Start(node) => self.start(node),
            FaultStep::Stall(node, length) => {
                self.nodes.get_mut(&node).expect("it runs").stalled_until = Some(now + length);
                (self.faults.resumed_at, self.faults.healed_at) = (now + length, now + length);
            }
            FaultStep::Cut(nodes, length) => {
                self.cut = Some((nodes, now + length));
                self.faults.healed_at = now + length;
            }
            FaultStep::Partition(node) => {
                (self.partitioned, self.unlinked) = (Some(node), Some(node));
                self.faults.lost_at = now;
            }
            FaultStep::Rejoin(node) => {
                let incarnation = Incarnation(self.random.next());
                self.nodes.get_mut(&node).expect("it runs").incarnation = incarnation;
                self.partitioned = None;
                self.add_member(node, incarnation);
                self.announce_members();
            }
            FaultStep::Relink(node) => {
                (self.unlinked, self.faults.healed_at) = (None, now);
                self.link(node);
            }
        }
    }

    fn start(&mut self, node: NodeId) {
        let (incarnation, skew_ms) = (Incarnation(self.random.next()), self.random.below(1_000));
        self.nodes
            .insert(node, LeaseNode::new(node, incarnation, self.now, skew_ms));
        self.add_member(node, incarnation);
        // A node serves no client before it knows the members.
        for core in (0..CORES).map(CoreId) {
            let members = self.members.values().copied().collect();
            let homes = Homes::new(NodeCore { node, core }, CORES, members);
            let inbox = &mut self.nodes.get_mut(&node).expect("it runs").inbox;
            inbox.push_back(NodeInput::Lease(core, LeaseEvent::Homes(homes)));
        }
        self.announce_members();
        self.link(node);
    }

    fn add_member(&mut self, node: NodeId, incarnation: Incarnation) {
        let member = HomeCandidate {
            node,
            incarnation,
            ..HomeCandidate::default()
        };
        self.members.insert(node, member);
    }

    fn link(&mut self, node: NodeId) {
        self.send(DATA_NODE, node, NodeInput::Linked(DATA_NODE));
        self.send(node, DATA_NODE, NodeInput::Linked(node));
    }

    /// Sends every node the slot table and the homes. The nodes get them at different times.
    fn announce_members(&mut self) {
        self.table_version = self.table_version.next();
        let table = Arc::new(self.table());
        let members = Vec::from_iter(self.members.values().copied());
        let reached = self
            .nodes
            .keys()
            .copied()
            .filter(|&it| Some(it) != self.partitioned);
        for node in Vec::from_iter(reached) {
            let inbox = &mut self.nodes.get_mut(&node).expect("it runs").inbox;
            inbox.push_back(NodeInput::Table(Arc::clone(&table)));
            for core in (0..CORES).map(CoreId).filter(|_| node != DATA_NODE) {
                let homes = Homes::new(NodeCore { node, core }, CORES, members.clone());
                let input = NodeInput::Lease(core, LeaseEvent::Homes(homes));
                let at = self.now.monotonic + Duration::from_millis(self.random.below(400));
                self.in_flight
                    .entry((node, node))
                    .or_default()
                    .push_back((at, input));
            }
        }
    }

    fn table(&self) -> SlotTable {
        let sessions = self.members.values().map(|it| SessionNode {
            node: it.node,
            incarnation: it.incarnation,
        });
        let all = sessions.clone().map(|it| (it.node, it.incarnation));
        let nodes = all
            .chain([(DATA_NODE, Incarnation(1))])
            .map(|(id, incarnation)| SlotTableNode {
                id,
                incarnation,
                roles: Roles {
                    session: id != DATA_NODE,
                    data: id == DATA_NODE,
                    meta: false,
                },
                weight: 1,
                state: NodeState::Working,
                has_previous_data: true,
            });
        let rows = (0..SLOTS).map(|_| SlotRow::owned_by(DATA_NODE)).collect();
        SlotTable::new(
            self.table_version,
            nodes.collect(),
            sessions.collect(),
            rows,
        )
    }

    fn send(&mut self, from: NodeId, to: NodeId, input: NodeInput) {
        if self.nodes.contains_key(&to) {
            let at = self.now.monotonic + Duration::from_millis(self.random.below(60));
            self.in_flight
                .entry((from, to))
                .or_default()
                .push_back((at, input));
        }
    }

    fn send_lease(&mut self, from: NodeCore, to: NodeId, message: Box<LeaseMessage>) {
        let is_cut = self.cut.is_some_and(|(nodes, until)| {
            self.now.monotonic < until && nodes.contains(&from.node) && nodes.contains(&to)
        });
        let is_cut = is_cut
            || self
                .partitioned
                .is_some_and(|it| it == from.node || it == to);
        let is_dropped = self.drops_offers && format!("{message:?}").contains("Offer(");
        if is_cut || !self.nodes.contains_key(&to) {
            let unsent = NodeInput::Lease(from.core, LeaseEvent::Unsent(message));
            self.nodes
                .get_mut(&from.node)
                .expect("it runs")
                .inbox
                .push_back(unsent);
        } else if !is_dropped && !self.random.chance(LOSS) {
            self.send(
                from.node,
                to,
                NodeInput::Lease(from.core, LeaseEvent::Message(message)),
            );
        }
    }

    fn run_nodes(&mut self) {
        for ((_, to), queue) in &mut self.in_flight {
            let due = queue.iter().take_while(|(at, _)| *at <= self.now.monotonic);
            let due = due.count();
            if let Some(node) = self.nodes.get_mut(to) {
                node.inbox
                    .extend(queue.drain(..due).map(|(_, input)| input));
            }
        }
        for node in Vec::from_iter(self.nodes.keys().copied()) {
            for output in self.nodes.get_mut(&node).expect("it runs").turn(self.now) {
                match output {
                    NodeOutput::Reply(ticket, reply) => {
                        let client = &mut self.clients[self.tickets[ticket as usize]];
                        assert_eq!(client.waits_for, Some(node), "one reply for each request");
                        client.on_reply(self.now.monotonic, reply, &self.faults);
                    }
                    NodeOutput::Lease(core, to, message) => {
                        self.send_lease(NodeCore { node, core }, to, message);
                    }
                    NodeOutput::Peer(to, _)
                        if self.unlinked.is_some_and(|it| it == node || it == to) => {}
                    NodeOutput::Peer(to, message) => {
                        self.send(node, to, NodeInput::Peer(node, message));
                    }
                }
            }
        }
    }

    fn run_clients(&mut self) {
        for (index, client) in self.clients.iter_mut().enumerate() {
            let node = NodeId(1 + self.random.below(SESSION_NODES));
            let is_open = self.members.get(&node).is_some_and(|it| !it.is_stopping);
            let Some(process) = self.nodes.get_mut(&node).filter(|_| is_open) else {
                continue;
            };
            let Some(request) = client.next_request(self.now.monotonic, &mut self.random) else {
                continue;
            };
            client.waits_for = Some(node);
            let event = LeaseEvent::Request {
                ticket: self.tickets.len() as u64,
                caller: Caller::anonymous(([10, 0, 0, 1], 5_000).into(), Protocol::V1),
                request,
            };
            self.tickets.push(index);
            let core = CoreId(self.random.below(CORES.into()) as u16);
            process.inbox.push_back(NodeInput::Lease(core, event));
        }
    }

    fn check_lists(&mut self) -> Result<(), String> {
        let data = self
            .nodes
            .get_mut(&DATA_NODE)
            .expect("it runs")
            .engine
            .data_mut();
        let blocks: Vec<_> = data.history().expect("it is on").take_blocks().collect();
        let entries = blocks.iter().flat_map(|it| entries_in(it.records()));
        let entries: Vec<_> = entries.collect();
        for client in &mut self.clients {
            let datum = data.datum(&client.service);
            let publisher = datum.and_then(|it| it.find(&client.register_id));
            let text = publisher.and_then(|it| it.boxes.texts().flatten().next());
            let text = text.map(|it| it.to_string_lossy().into_owned());
            client.check_history(text.is_some(), &entries)?;
            client.check(self.now.monotonic, text.as_deref(), &self.faults)?;
        }
        Ok(())
    }

    /// Checks that no lease stays published by two nodes after the faults have ended.
    fn check_duplicates(&mut self) -> Result<(), String> {
        let (now, mut seen) = (self.now.monotonic, BTreeSet::new());
        let clients = self.nodes.values().flat_map(|it| it.connections.keys());
        let duplicates = clients.filter(|&client| !seen.insert(client));
        let since = |client| self.duplicates.get(client).copied().unwrap_or(now);
        self.duplicates = duplicates.map(|it| (it.clone(), since(it))).collect();
        for (client, since) in &self.duplicates {
            if now.since(self.faults.healed_at.max(*since)) > DUPLICATE_TIME_MAX {
                return Err(format!("published by two nodes: {client:?}"));
            }
        }
        Ok(())
    }
}
