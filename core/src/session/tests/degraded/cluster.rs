//! Three engines with one service, joined by links that deliver at once or are cut.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::link::Roles;
use crate::cluster::peer_message::PeerPayload;
use crate::cluster::slots::{
    NodeState, SessionNode, SlotRow, SlotTable, SlotTableNode, TableVersion,
};
use crate::data::Data;
use crate::data::journal::Journal;
use crate::engine::{ClientEffect, Engine, EngineOptions, NoObserver};
use crate::gateway::probes::{ClusterPorts, ProbeNetworks, ProbePolicy, ProbeResult};
use crate::gateway::stored::{ListingEffect, ListingOptions};
use crate::limits;
use crate::machine::{Instant, Now};
use crate::meta::MetaCommand;
use crate::model::boxes::Boxes;
use crate::model::names::{ConnectId, CoreId, Incarnation, NodeCore, NodeId, Scope};
use crate::model::version::DatumVersion;
use crate::session::request::ClientRequest;
use crate::session::response::ClientResponse;
use crate::session::tests::node::{ZONE, read, registration_info, request_event, service};
use crate::session::{ClosedBy, Event, Session, SessionIdentity, SessionOptions};
use crate::stats::Stats;
use crate::support::budget::MemoryBudget;
use crate::support::tables::Seed;

pub(super) const A: NodeId = NodeId(1);
pub(super) const B: NodeId = NodeId(2);
pub(super) const C: NodeId = NodeId(3);
pub(super) const LIST_BYTES_MAX: usize = 1_000;
const NODES: [NodeId; 3] = [A, B, C];
const SERVICE: &str = "s";

pub(super) type Client = (NodeId, ConnectId);

pub(super) struct TestCluster {
    now: Now,
    engines: BTreeMap<NodeId, Engine>,
    members: BTreeMap<NodeId, SlotTableNode>,
    row: SlotRow,
    table_version: TableVersion,
    cut: BTreeSet<NodeId>,
    connections: u32,
    responses: Vec<(Client, ClientResponse)>,
    lists: BTreeMap<Client, Vec<(DatumVersion, Vec<String>)>>,
    /// The number of requests to owners that a cut link has dropped.
    pub(super) lost_requests: usize,
    /// The sender of each request to end an override.
    pub(super) ending_nodes: Vec<NodeId>,
}

pub(super) fn replicated(owner: NodeId, replica: NodeId) -> SlotRow {
    SlotRow { first_replica: Some(replica), ..SlotRow::owned_by(owner) }
}

fn member(id: NodeId, incarnation: u64) -> SlotTableNode {
    SlotTableNode {
        id,
        incarnation: Incarnation(incarnation),
        roles: Roles::ALL,
        weight: 1,
        state: NodeState::Working,
        has_previous_data: true,
    }
}

impl TestCluster {
    /// A cluster in which every slot has this row.
    pub(super) fn new(row: SlotRow) -> Self {
        Self::with_list_limit(row, LIST_BYTES_MAX)
    }

    pub(super) fn with_list_limit(row: SlotRow, list_bytes_max: usize) -> Self {
        Self::with_limits(row, list_bytes_max, |_| MemoryBudget::new(usize::MAX))
    }

    pub(super) fn with_limits(
        row: SlotRow,
        list_bytes_max: usize,
        budget_of: impl Fn(NodeId) -> Arc<MemoryBudget>,
    ) -> Self {
        let now = Now { monotonic: Instant(1_000_000_000), wall_ms: 1_800_000_000_000 };
        let engine = |node| {
            let core = CoreId(0);
            let (me, cores, seed) = (NodeCore { node, core }, 1, Seed(1));
            let memory = budget_of(node);
            let options =
                SessionOptions { memory: Arc::clone(&memory), ..SessionOptions::default() };
            let session = Session::with_options(SessionIdentity::new(me, 7, cores), seed, options);
            let data = Data::new(seed, DatumVersion::UNKNOWN, Journal::off());
            let data = data.with_limits(list_bytes_max, memory);
            let options = EngineOptions { me, cores, seed };
            let mut engine = Engine::new(options, now, session, data, NoObserver);
            engine.stored().load(ListingOptions { zone: ZONE.into(), ..ListingOptions::default() });
            (node, engine)
        };
        let mut cluster = Self {
            now,
            engines: NODES.map(engine).into(),
            members: NODES.map(|node| (node, member(node, 7))).into(),
            row,
            table_version: TableVersion::default(),
            cut: BTreeSet::new(),
            connections: 0,
            responses: Vec::new(),
            lists: BTreeMap::new(),
            lost_requests: 0,
            ending_nodes: Vec::new(),
        };
        cluster.commit_table();
        cluster
    }

    pub(super) fn open(&mut self, node: NodeId) -> Client {
        self.open_with(node, 0, 0)
    }

    pub(super) fn open_grpc(&mut self, node: NodeId) -> Client {
        self.open_with(node, ConnectId::FIRST_GATEWAY_SLOT, ConnectId::GRPC_GENERATION_BIT)
    }

    fn open_with(&mut self, node: NodeId, first_slot: u32, generation: u32) -> Client {
        self.connections += 1;
        let connect_id =
            ConnectId { core: CoreId(0), slot: first_slot + self.connections, generation };
        let opened = Event::Opened {
            connect_id,
            stamp: self.connections.into(),
            peer: ([10, 0, 0, 1], 4000).into(),
            local: ([10, 0, 0, 100], 9600).into(),
        };
        self.send(node, opened);
        (node, connect_id)
    }

    pub(super) fn close(&mut self, (node, connect_id): Client, closed_by: ClosedBy) {
        let closed = Event::Closed { connect_id, closed_by };
        self.send(node, closed);
    }

    /// Publishes the registration id as the provider's data.
    pub(super) fn publish(&mut self, client: Client, id: &str, version: i64) {
        self.register(client, id, version, Some([id].into_iter().collect()));
    }

    pub(super) fn unpublish(&mut self, client: Client, id: &str, version: i64) {
        self.register(client, id, version, None);
    }

    /// Removes a registration as the gateway does.
    pub(super) fn deregister(&mut self, client: Client, id: &str) {
        let request = ClientRequest::Deregister(registration_info(SERVICE, id, 1, ZONE));
        self.send(client.0, request_event(client.1, request));
    }

    /// Opens a connection that subscribes to the publishers' zone.
    pub(super) fn subscribe(&mut self, node: NodeId) -> Client {
        let client = self.open(node);
        let request = ClientRequest::Subscriber {
            info: registration_info(SERVICE, "sub", 1, ZONE),
            scope: Scope::Zone,
            compression: None,
            registers: true,
        };
        self.send(node, request_event(client.1, request));
        client
    }

    /// Has one node apply a change of the settings.
    pub(super) fn apply(&mut self, node: NodeId, command: MetaCommand) {
        self.engine(node).apply_setting(command);
        self.settle();
    }

    /// Lets the members probe for long enough to change a health. Returns those that sent probes.
    pub(super) fn probe(&mut self, result: ProbeResult) -> Vec<NodeId> {
        self.probe_from(&Vec::from_iter(self.members.keys().copied()), result)
    }

    pub(super) fn probe_from(&mut self, nodes: &[NodeId], result: ProbeResult) -> Vec<NodeId> {
        let policy =
            ProbePolicy { networks: ProbeNetworks::default(), cluster: ClusterPorts::default() };
        let mut senders = BTreeSet::new();
        for &node in nodes {
            self.engine(node).stored().run_round(None);
            self.engine(node).stored().poll();
            for _ in 0..limits::NACOS_HEALTH_CHECK_THRESHOLD {
                let mut stored = self.engine(node).stored();
                stored.run_round(Some(&policy));
                for effect in stored.poll() {
                    if let ListingEffect::Probe(probe) = effect {
                        senders.insert(node);
                        stored.on_probed(&probe, result);
                    }
                }
                self.advance(limits::NACOS_HEALTH_CHECK_INTERVAL);
            }
        }
        senders.into_iter().collect()
    }

    /// Declares the owner dead, and gives its slots to the nodes of this row.
    pub(super) fn fail_over(&mut self, next: SlotRow) {
        let failed = self.row.owner;
        self.row = SlotRow {
            epoch: self.row.epoch.next(),
            is_complete: false,
            is_clean_takeover: self.row.first_replica == Some(next.owner),
            ..next
        };
        self.cut(failed);
        self.remove(failed);
    }

    pub(super) fn responses(&self, client: Client) -> Vec<&ClientResponse> {
        let responses = self.responses.iter().filter(|(to, _)| *to == client);
        responses.map(|(_, response)| response).collect()
    }

    /// The versions and sorted lists that a subscriber has received.
    pub(super) fn history(&self, client: Client) -> &[(DatumVersion, Vec<String>)] {
        self.lists.get(&client).map_or(&[], Vec::as_slice)
    }

    pub(super) fn list(&self, client: Client) -> &[String] {
        &self.history(client).last().expect("a push").1
    }

    pub(super) fn version(&self, client: Client) -> DatumVersion {
        self.history(client).last().expect("a push").0
    }

    pub(super) fn owner_version(&self) -> DatumVersion {
        let datum = self.engines[&self.row.owner].data().datum(&service(SERVICE));
        datum.expect("a datum").version()
    }

    pub(super) fn stats(&mut self, node: NodeId) -> Stats {
        self.engine(node).session().refresh_stats().clone()
    }

    pub(super) fn cut(&mut self, node: NodeId) {
        self.cut.insert(node);
    }

    /// Cuts a node's links and lets it notice.
    pub(super) fn isolate(&mut self, node: NodeId) {
        self.cut(node);
        let others: Vec<_> = NODES.into_iter().filter(|&it| it != node).collect();
        self.set_unreachable(node, &others);
    }

    pub(super) fn set_unreachable(&mut self, node: NodeId, others: &[NodeId]) {
        self.engine(node).set_unreachable(others);
        self.settle();
    }

    /// Declares a node dead that holds no slot.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.members.remove(&node);
        self.commit_table();
    }

    pub(super) fn set_state(&mut self, node: NodeId, state: NodeState) {
        self.members.get_mut(&node).expect("a member").state = state;
        self.commit_table();
    }

    /// Restores a node's links. A node that was declared dead rejoins as a new incarnation.
    pub(super) fn reconnect(&mut self, node: NodeId) {
        self.cut.remove(&node);
        for other in NODES.into_iter().filter(|&it| it != node) {
            self.engine(node).on_linked(other);
            self.engine(other).on_linked(node);
        }
        self.settle();
        self.members.entry(node).or_insert(member(node, 8));
        self.commit_table();
    }

    pub(super) fn heal(&mut self, node: NodeId) {
        self.reconnect(node);
        self.set_unreachable(node, &[]);
        self.advance(2 * limits::DEGRADED_SCAN_INTERVAL);
    }

    /// Advances the time, and fires each timer at its deadline.
    pub(super) fn advance(&mut self, time: Duration) {
        let end = self.now.monotonic + time;
        loop {
            self.run();
            if self.now.monotonic == end {
                return;
            }
            let timeouts = self.engines.values().filter_map(Engine::next_timeout);
            let next = timeouts.min().map_or(end, |at| at.min(end));
            let passed = next.since(self.now.monotonic).as_millis();
            self.now.wall_ms += u64::try_from(passed).expect("a short test");
            self.now.monotonic = next;
        }
    }

    pub(super) fn register(
        &mut self,
        client: Client,
        id: &str,
        version: i64,
        boxes: Option<Boxes>,
    ) {
        let info = registration_info(SERVICE, id, version, ZONE);
        let request = ClientRequest::Publisher { info, boxes };
        self.send(client.0, request_event(client.1, request));
    }

    pub(super) fn send(&mut self, node: NodeId, event: Event) {
        self.engine(node).enqueue(event);
        self.settle();
    }

    /// Lets merged changes and snapshots go out.
    fn settle(&mut self) {
        self.advance(5 * limits::DEGRADED_MERGE_INTERVAL);
    }

    fn engine(&mut self, node: NodeId) -> &mut Engine {
        let engine = self.engines.get_mut(&node).expect("a node");
        engine.set_time(self.now);
        engine
    }

    /// Sends the next table to the members that are not cut off.
    fn commit_table(&mut self) {
        self.table_version = self.table_version.next();
        let nodes: Vec<_> = self.members.values().cloned().collect();
        let sessions =
            nodes.iter().map(|node| SessionNode { node: node.id, incarnation: node.incarnation });
        let rows = vec![self.row.clone(); 2];
        let table = SlotTable::new(self.table_version, nodes.clone(), sessions.collect(), rows);
        let table = Arc::new(table);
        for node in nodes {
            if !self.cut.contains(&node.id) {
                self.engine(node.id).install_table(node.incarnation, &table);
            }
        }
        self.settle();
    }

    /// Runs turns until no node has work.
    fn run(&mut self) {
        while NODES.map(|node| self.turn(node)).contains(&true) {}
    }

    fn turn(&mut self, node: NodeId) -> bool {
        let engine = self.engine(node);
        engine.route_data_effects();
        engine.settle();
        let was_due = engine.handle_due();
        let output = std::mem::take(&mut engine.output);
        let has_worked = was_due || !output.peers.is_empty() || !output.clients.is_empty();
        self.ending_nodes.extend(output.ended_overrides.iter().map(|_| node));
        for (to, message) in output.peers {
            if self.cut.contains(&node) || self.cut.contains(&to) {
                self.lost_requests +=
                    usize::from(matches!(message.content, PeerPayload::ToData(_)));
            } else {
                self.engine(to).on_peer_message(node, message);
            }
        }
        for effect in output.clients {
            match effect {
                ClientEffect::Response { connect_id, response, .. } => {
                    self.responses.push(((node, connect_id), response))
                }
                ClientEffect::Push { connect_id, request_id } => {
                    self.push((node, connect_id), request_id)
                }
                ClientEffect::Resume(_) | ClientEffect::Close(_) => {}
            }
        }
        has_worked
    }

    /// Delivers and acknowledges a push, whose version must grow.
    fn push(&mut self, client: Client, request_id: u32) {
        let (node, connect_id) = client;
        let (engine, mut bytes) = (self.engine(node), Vec::new());
        let Some(written) = engine.session().write_push(connect_id, request_id, &mut bytes) else {
            return;
        };
        bytes.extend_from_slice(&written.body);
        engine.enqueue(Event::Sent { connect_id, request_id });
        engine.enqueue(Event::Acknowledged { connect_id, request_id, is_delivered: true });
        let push = read(connect_id, &bytes);
        let version = DatumVersion::new(push.version.cast_unsigned());
        let mut list: Vec<_> = push.texts().into_iter().map(str::to_owned).collect();
        list.sort();
        let history = self.lists.entry(client).or_default();
        assert!(history.last().is_none_or(|(last, _)| *last < version));
        history.push((version, list));
    }
}
