//! A cluster of three nodes with one service: its clients, its members and its faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::slots::{NodeState, SlotRow, SlotTableNode};
use rollcall_cluster::stats::Stats;
use rollcall_meta_core::MetaCommand;
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::names::{ConnectId, CoreId, Incarnation, NodeId, Scope};
use rollcall_protocol::model::probe::ProbeResult;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::MemoryBudget;

use crate::engine::tests::fixture::{TestEngines, TestSetup, member};
use crate::limits;
use crate::persistent::probes::{ClusterPorts, ProbeNetworks, ProbePolicy};
use crate::persistent::{ListingEffect, ListingOptions};
use crate::session::request::ClientRequest;
use crate::session::response::ClientResponse;
use crate::session::tests::node::{ZONE, registration_info, request_event, service};
use crate::session::{ClosedBy, Event, SessionOptions};

pub(super) const A: NodeId = NodeId(1);
pub(super) const B: NodeId = NodeId(2);
pub(super) const C: NodeId = NodeId(3);
pub(super) const LIST_BYTES_MAX: usize = 1_000;
const NODES: [NodeId; 3] = [A, B, C];
const SERVICE: &str = "s";

pub(super) type Client = (NodeId, ConnectId);

pub(super) struct TestCluster {
    pub(super) nodes: TestEngines,
    members: BTreeMap<NodeId, SlotTableNode>,
    row: SlotRow,
    lists: BTreeMap<ConnectId, Vec<(DatumVersion, Vec<String>)>>,
}

pub(super) fn replicated(owner: NodeId, replica: NodeId) -> SlotRow {
    SlotRow { first_replica: Some(replica), ..SlotRow::owned_by(owner) }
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
        let incarnation = Incarnation(7);
        let engines = NODES.map(|node| {
            let session = SessionOptions { memory: budget_of(node), ..SessionOptions::default() };
            let setup = TestSetup { cores: 1, incarnation, session, list_bytes_max };
            let mut engine = setup.engine(node, 0);
            engine
                .persistent()
                .load(ListingOptions { zone: ZONE.into(), ..ListingOptions::default() });
            engine
        });
        let mut cluster = Self {
            nodes: TestEngines { acknowledges_pushes: true, ..TestEngines::join(engines) },
            members: NODES.map(|node| (node, member(node, incarnation))).into(),
            row,
            lists: BTreeMap::new(),
        };
        cluster.commit_table();
        cluster
    }

    pub(super) fn open(&mut self, node: NodeId) -> Client {
        self.open_with(node, 0, 0)
    }

    pub(super) fn open_grpc(&mut self, node: NodeId) -> Client {
        self.open_with(node, ConnectId::FIRST_VIRTUAL_SLOT, ConnectId::GRPC_GENERATION_BIT)
    }

    fn open_with(&mut self, node: NodeId, first_slot: u32, generation: u32) -> Client {
        self.nodes.slots += 1;
        let connect_id =
            ConnectId { core: CoreId(0), slot: first_slot + self.nodes.slots, generation };
        let opened = Event::Opened {
            connect_id,
            stamp: self.nodes.slots.into(),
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

    /// Removes a registration as a virtual connection does.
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
        self.nodes.engine(node).apply_setting(command);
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
            self.nodes.engine(node).persistent().run_round(None);
            self.nodes.engine(node).persistent().poll();
            for _ in 0..limits::NACOS_HEALTH_CHECK_THRESHOLD {
                let mut stored = self.nodes.engine(node).persistent();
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
        let responses = self.nodes.responses.iter().filter(|(to, _)| *to == client.1);
        responses.map(|(_, response)| response).collect()
    }

    /// The versions and sorted lists that a subscriber has received.
    pub(super) fn history(&self, client: Client) -> &[(DatumVersion, Vec<String>)] {
        self.lists.get(&client.1).map_or(&[], Vec::as_slice)
    }

    pub(super) fn list(&self, client: Client) -> &[String] {
        &self.history(client).last().expect("a push").1
    }

    pub(super) fn version(&self, client: Client) -> DatumVersion {
        self.history(client).last().expect("a push").0
    }

    pub(super) fn owner_version(&self) -> DatumVersion {
        let datum = self.nodes.data(self.row.owner).datum(&service(SERVICE));
        datum.expect("a datum").version()
    }

    pub(super) fn stats(&mut self, node: NodeId) -> Stats {
        self.nodes.engine(node).session().refresh_stats().clone()
    }

    pub(super) fn cut(&mut self, node: NodeId) {
        self.nodes.links.cut.insert(node);
    }

    /// Cuts a node's links and lets it notice.
    pub(super) fn isolate(&mut self, node: NodeId) {
        self.cut(node);
        let others: Vec<_> = NODES.into_iter().filter(|&it| it != node).collect();
        self.set_unreachable(node, &others);
    }

    pub(super) fn set_unreachable(&mut self, node: NodeId, others: &[NodeId]) {
        self.nodes.engine(node).set_unreachable(others);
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
        self.nodes.links.cut.remove(&node);
        for other in NODES.into_iter().filter(|&it| it != node) {
            self.nodes.engine(node).on_linked(other);
            self.nodes.engine(other).on_linked(node);
        }
        self.settle();
        self.members.entry(node).or_insert(member(node, Incarnation(8)));
        self.commit_table();
    }

    pub(super) fn heal(&mut self, node: NodeId) {
        self.reconnect(node);
        self.set_unreachable(node, &[]);
        self.advance(2 * limits::DEGRADED_SCAN_INTERVAL);
    }

    /// Advances the time, and records the pushes, whose versions must grow.
    pub(super) fn advance(&mut self, time: Duration) {
        self.nodes.run();
        self.nodes.advance(time);
        for push in self.nodes.sent() {
            let version = DatumVersion::new(push.version.cast_unsigned());
            let mut list: Vec<_> = push.texts().into_iter().map(str::to_owned).collect();
            list.sort();
            let history = self.lists.entry(push.connect_id).or_default();
            assert!(history.last().is_none_or(|(last, _)| *last < version));
            history.push((version, list));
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
        self.nodes.engine(node).enqueue(event);
        self.settle();
    }

    /// Lets merged changes and snapshots go out.
    fn settle(&mut self) {
        self.advance(5 * limits::DEGRADED_MERGE_INTERVAL);
    }

    fn commit_table(&mut self) {
        let members = self.members.values().cloned().collect();
        self.nodes.install_table(members, vec![self.row.clone(); 2]);
        self.settle();
    }
}
