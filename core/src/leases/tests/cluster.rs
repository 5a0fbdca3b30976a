//! The fixture: nodes with an engine and a table of virtual connections each, and links that a test can delay or cut.
//!
//! In a cluster, `A` owns all slots, `B` is their first replica, `C` follows them, and `D` has no copy.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use rollcall_cluster::history::{BlockPool, Change, Recorder, entries_in};
use rollcall_cluster::peer_message::{PeerDecoder, PeerEncoder, PeerMessage, PeerPayload};
use rollcall_cluster::slots::{SessionNode, SlotFollower, SlotRow, SlotTable, TableVersion};
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::json::JsonList;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{
    ConnectId, CoreId, Incarnation, NodeCore, NodeId, RegisterId,
};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::Visibility;
use rollcall_protocol::support::budget::MemoryBudget;
use rollcall_protocol::support::tables::Seed;

use super::*;
use crate::access::{Grant, Guard};
use crate::engine::tests::fixture::{TestEngine, TestSetup, ZONE, member, run_engine, texts};
use crate::virtual_connections::{
    ClientKind, ClusterView, Reply, TableEffect, TableHost, TableOptions, VirtualConnections,
};

pub(super) const A: NodeId = NodeId(1);
pub(super) const B: NodeId = NodeId(2);
pub(super) const C: NodeId = NodeId(3);
pub(super) const D: NodeId = NodeId(4);
pub(super) const ALL: [NodeId; 4] = [A, B, C, D];

/// The call of a request that is not about a lease.
pub(super) const OTHER_CALL: usize = 0;
/// The time in which the effects of a request reach all nodes.
const SETTLING_MS: u64 = 200;

#[derive(Default)]
pub(super) struct Host {
    /// The calls whose clients have closed their connections.
    pub(super) abandoned: BTreeSet<usize>,
}

impl TableHost for Host {
    type Call = usize;
    type Permit = ();

    fn admit(&self, _: Option<IpAddr>, _: bool) -> Result<(), String> {
        Ok(())
    }

    fn is_waiting(&self, call: &usize) -> bool {
        !self.abandoned.contains(call)
    }

    fn has_room_for_response(&self, _: ConnectId) -> bool {
        true
    }

    fn has_room_for_push(&self, _: ConnectId) -> bool {
        true
    }
}

pub(super) struct Node {
    pub(super) table: VirtualConnections<Host>,
    pub(super) engine: TestEngine,
    /// How far its wall clock is behind.
    pub(super) clock_lag_ms: u64,
    /// The lists that its subscriber has received.
    pushes: Vec<Vec<String>>,
}

pub(super) struct TestCluster {
    now: Now,
    nodes: BTreeMap<NodeId, Node>,
    /// Empty on a single node.
    members: BTreeMap<NodeId, Incarnation>,
    /// The member that lacks the session role.
    data_node: Option<NodeId>,
    row: SlotRow,
    table_version: TableVersion,
    /// The links that drop their messages, by sender and receiver.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// The links that keep their messages.
    pub(super) delayed: BTreeSet<(NodeId, NodeId)>,
    in_flight: Vec<(NodeId, NodeId, Box<PeerMessage>)>,
    /// The messages that links have delivered.
    pub(super) delivered: Vec<PeerPayload>,
    last_call: usize,
    responses: BTreeMap<usize, Response>,
    /// Why nodes have asked for the end of overrides, without their repetitions.
    pub(super) end_reasons: Vec<EndReason>,
}

/// The row of a slot with these copies: the owner, the first replica, and the followers.
fn row(holders: &[NodeId]) -> SlotRow {
    let follower = |&node| SlotFollower { node, since: TableVersion::default(), is_learner: false };
    SlotRow {
        first_replica: holders.get(1).copied(),
        followers: holders.iter().skip(2).map(follower).collect(),
        ..SlotRow::owned_by(holders[0])
    }
}

pub(super) fn grant(permission: Permission) -> Grant {
    Guard::default().authorize(&anonymous(), permission, &service()).expect("there are no keys")
}

impl Node {
    fn new(id: NodeId, setup: &TestSetup) -> Self {
        let mut engine = setup.engine(id, 0);
        let pool = BlockPool::new(&MemoryBudget::new(1 << 30), 1);
        engine.data_mut().record_history(Recorder::new(pool));
        let options = TableOptions {
            core: CoreId(0),
            seed: Seed(1),
            zone: ZONE.into(),
            visibility: Visibility::default(),
            guard: Guard::default(),
            memory: Arc::clone(&setup.session.memory),
        };
        let table = VirtualConnections::new(engine.now(), Host::default(), options);
        Self { table, engine, clock_lag_ms: 0, pushes: Vec::new() }
    }

    fn next_timeout(&self) -> Option<Instant> {
        self.engine.next_timeout().into_iter().chain(self.table.next_timeout()).min()
    }

    /// Carries out the table's effects. Returns whether there were any.
    fn serve_clients(&mut self, responses: &mut BTreeMap<usize, Response>) -> bool {
        let mut has_worked = false;
        while let Some(effect) = self.table.next_effect() {
            has_worked = true;
            match effect {
                TableEffect::Respond(OTHER_CALL, result) => assert!(result.is_ok(), "{result:?}"),
                TableEffect::Respond(call, result) => {
                    let response = result.map_err(|it| it.kind).map(|reply| match reply {
                        Reply::Lease(reply) => reply,
                        other => panic!("{other:?}"),
                    });
                    assert_eq!(responses.insert(call, response), None, "a second response");
                }
                TableEffect::Push(id, list) => {
                    self.table.on_sent(id, list.number);
                    self.table.on_acknowledged(id, list.number, true);
                    let providers = JsonList::decode(&list.json).expect("a list").providers;
                    self.pushes.push(sorted(providers.iter().map(|it| it.value.to_string())));
                }
                TableEffect::Probe(id) => self.table.mark_active(id),
                TableEffect::Close(id, ended_by) => self.table.on_closed(id, ended_by),
                TableEffect::Ended(_) => {}
            }
        }
        has_worked
    }
}

fn sorted(texts: impl Iterator<Item = String>) -> Vec<String> {
    let mut texts = Vec::from_iter(texts);
    texts.sort();
    texts
}

impl TestCluster {
    pub(super) fn new() -> Self {
        Self::with_setup(&[A, B, C], TestSetup::default)
    }

    pub(super) fn single() -> Self {
        Self::with_setup(&[], TestSetup::default)
    }

    /// A cluster in which these nodes have the slots, or a single node if there are none.
    pub(super) fn with_setup(holders: &[NodeId], setup: impl Fn() -> TestSetup) -> Self {
        Self::with_nodes(holders, setup, |_| {})
    }

    /// The same, with a change to each node before it joins.
    pub(super) fn with_nodes(
        holders: &[NodeId],
        setup: impl Fn() -> TestSetup,
        prepare: impl FnMut(&mut Node),
    ) -> Self {
        let ids = if holders.is_empty() { &ALL[..1] } else { &ALL };
        let mut nodes = BTreeMap::from_iter(ids.iter().map(|&id| (id, Node::new(id, &setup()))));
        nodes.values_mut().for_each(prepare);
        let mut cluster = Self {
            now: nodes[&A].engine.now(),
            nodes,
            members: BTreeMap::new(),
            data_node: None,
            row: row(&[A]),
            table_version: TableVersion::default(),
            cut: BTreeSet::new(),
            delayed: BTreeSet::new(),
            in_flight: Vec::new(),
            delivered: Vec::new(),
            last_call: OTHER_CALL,
            responses: BTreeMap::new(),
            end_reasons: Vec::new(),
        };
        if !holders.is_empty() {
            cluster.members = ALL.map(|id| (id, setup().incarnation)).into();
            cluster.row = row(holders);
            cluster.commit_table();
            cluster.wait(2 * limits::RESYNC_TIMEOUT.as_millis() as u64);
        }
        cluster
    }

    /// A node at the current time.
    pub(super) fn node(&mut self, id: NodeId) -> &mut Node {
        let node = self.nodes.get_mut(&id).expect("a node");
        let now = Now { wall_ms: self.now.wall_ms - node.clock_lag_ms, ..self.now };
        node.engine.set_time(now);
        node.table.set_time(now);
        node
    }

    /// Changes all nodes, and lets that take effect.
    pub(super) fn update_all(&mut self, mut update: impl FnMut(&mut Node)) {
        for id in Vec::from_iter(self.nodes.keys().copied()) {
            update(self.node(id));
        }
        self.run();
    }

    pub(super) fn apply(&mut self, command: &MetaCommand) {
        self.update_all(|node| node.engine.apply_setting(command.clone()));
        self.wait(SETTLING_MS);
    }

    /// Has a node read a request, without running it. Returns its call.
    pub(super) fn enqueue(&mut self, at: NodeId, caller: &Caller, request: LeaseRequest) -> usize {
        self.last_call += 1;
        let call = self.last_call;
        self.node(at).table.lease(caller, request, call);
        call
    }

    /// Sends a request, and returns its call.
    pub(super) fn start(&mut self, at: NodeId, request: LeaseRequest) -> usize {
        let call = self.enqueue(at, &anonymous(), request);
        self.run();
        call
    }

    pub(super) fn response(&self, call: usize) -> Option<Response> {
        self.responses.get(&call).copied()
    }

    /// Waits for the response to a call.
    pub(super) fn finish(&mut self, call: usize) -> Response {
        let response = (0..1_000).find_map(|step| {
            self.wait(if step == 0 { 0 } else { 10 });
            self.response(call)
        });
        response.expect("a response within 10 s")
    }

    pub(super) fn send_as(&mut self, at: NodeId, by: &Caller, request: LeaseRequest) -> Response {
        let call = self.enqueue(at, by, request);
        self.finish(call)
    }

    pub(super) fn send(&mut self, at: NodeId, request: LeaseRequest) -> Response {
        self.send_as(at, &anonymous(), request)
    }

    /// Sends a request that must not be refused.
    #[track_caller]
    pub(super) fn must_send_as(&mut self, at: NodeId, by: &Caller, request: LeaseRequest) {
        assert_eq!(self.send_as(at, by, request).err(), None);
    }

    #[track_caller]
    pub(super) fn must_send(&mut self, at: NodeId, request: LeaseRequest) {
        self.must_send_as(at, &anonymous(), request);
    }

    /// Opens the subscriber of a node.
    pub(super) fn watch(&mut self, at: NodeId) {
        let (table, peer) = (&mut self.node(at).table, ([10, 0, 0, 99], 4_000).into());
        let id = table.open(ClientKind::Watch, peer, peer).expect("there is no limit");
        table.watch(id, &grant(Permission::Subscribe), RegisterId::new("watch"), OTHER_CALL);
        self.wait(SETTLING_MS);
    }

    /// All lists that the subscriber of a node has received, once the pushes that are due have arrived.
    pub(super) fn pushes(&mut self, at: NodeId) -> Vec<Vec<String>> {
        self.wait(1_000);
        self.nodes[&at].pushes.clone()
    }

    /// The latest of those.
    pub(super) fn pushed(&mut self, at: NodeId) -> Vec<String> {
        self.pushes(at).pop().expect("a push")
    }

    /// The published strings in a node's copy.
    pub(super) fn listed_at(&self, node: NodeId) -> Vec<String> {
        let datum = self.nodes[&node].engine.data().datum(&service());
        let publishers = datum.into_iter().flat_map(|datum| datum.publishers().iter());
        sorted(publishers.flat_map(|it| texts(&it.boxes)))
    }

    pub(super) fn listed(&self) -> Vec<String> {
        self.listed_at(self.row.owner)
    }

    pub(super) fn version(&self) -> DatumVersion {
        self.nodes[&self.row.owner].engine.data().datum(&service()).expect("a list").version()
    }

    /// Checks that the list stays as it is until shortly before this time has passed, and then has these strings.
    #[track_caller]
    pub(super) fn assert_changes_after(&mut self, ms: u64, expected: &[&str]) {
        let before = self.listed();
        self.wait(ms - 1);
        assert_eq!(self.listed(), before, "too early");
        self.wait(1);
        assert_eq!(self.listed(), expected);
    }

    /// The entries of the owner's history since the last call.
    pub(super) fn take_changes(&mut self) -> Vec<(Change, Cause)> {
        let history = self.node(self.row.owner).engine.data_mut().history().expect("it is on");
        let mut changes = Vec::new();
        for block in history.take_blocks() {
            changes.extend(entries_in(block.records()).map(|it| (it.change, it.cause)));
        }
        changes
    }

    /// The causes of the removals among those.
    pub(super) fn take_removals(&mut self) -> Vec<Cause> {
        let changes = self.take_changes().into_iter();
        changes.filter(|(change, _)| *change == Change::Removed).map(|(_, cause)| cause).collect()
    }

    /// Drops all messages from and to a node. It does not notice.
    pub(super) fn cut(&mut self, node: NodeId) {
        self.cut.extend(ALL.into_iter().flat_map(|other| [(node, other), (other, node)]));
    }

    /// Cuts a node off, and lets it notice. Unless it `is_cut_off`, it knows that the others have exited.
    pub(super) fn isolate(&mut self, id: NodeId, is_cut_off: bool) {
        self.cut(id);
        let others = Vec::from_iter(ALL.into_iter().filter(|&it| it != id));
        self.set_isolation(id, &others, is_cut_off);
    }

    fn set_isolation(&mut self, id: NodeId, unreachable: &[NodeId], is_cut_off: bool) {
        let node = self.node(id);
        node.engine.set_unreachable(unreachable);
        node.engine.set_cut_off(is_cut_off);
        node.table.set_cut_off(is_cut_off);
        self.wait(SETTLING_MS);
    }

    /// Restores the links of a node, except to those that are down. If it was removed, it rejoins.
    pub(super) fn heal(&mut self, node: NodeId) {
        let is_up = |id: &NodeId| *id != node && !self.cut.contains(&(*id, *id));
        for other in Vec::from_iter(ALL.into_iter().filter(is_up)) {
            for (at, peer) in [(node, other), (other, node)] {
                self.cut.remove(&(at, peer));
                self.node(at).engine.on_linked(peer);
                self.node(at).engine.on_linked_from(NodeCore { node: peer, core: CoreId(0) });
            }
        }
        self.cut.remove(&(node, node));
        self.members.entry(node).or_insert(Incarnation(self.now.wall_ms));
        self.commit_table();
        self.set_isolation(node, &[], false);
    }

    /// Cuts these nodes off, and declares them dead. The slots get these holders.
    pub(super) fn lose(&mut self, nodes: &[NodeId], holders: &[NodeId]) {
        for node in nodes {
            self.cut(*node);
            self.members.remove(node);
        }
        let (previous, is_failover) = (self.row.clone(), self.row.owner != holders[0]);
        self.row = SlotRow { epoch: previous.epoch, ..row(holders) };
        if is_failover {
            self.row.epoch = previous.epoch.next();
            self.row.is_clean_takeover = previous.first_replica == Some(holders[0]);
        }
        self.row.is_complete = !is_failover;
        self.commit_table();
    }

    /// Moves the slots from their owner to their first replica.
    pub(super) fn hand_over(&mut self) {
        let (former, row) = (self.row.owner, &mut self.row);
        row.owner = row.first_replica.replace(former).expect("a first replica");
        (row.handoff_from, row.epoch) = (Some(former), row.epoch.next());
        (row.is_complete, row.is_clean_takeover) = (false, true);
        self.commit_table();
    }

    pub(super) fn remove_session_role(&mut self, node: NodeId) {
        self.data_node = Some(node);
        self.commit_table();
    }

    fn commit_table(&mut self) {
        self.table_version = self.table_version.next();
        let members = Vec::from_iter(self.members.iter().map(|(&id, &it)| member(id, it)));
        let sessions = members
            .iter()
            .filter(|it| Some(it.id) != self.data_node)
            .map(|it| SessionNode { node: it.id, incarnation: it.incarnation });
        let (sessions, rows) = (sessions.collect(), vec![self.row.clone(); 2]);
        let table = Arc::new(SlotTable::new(self.table_version, members.clone(), sessions, rows));
        let view =
            ClusterView { cores: 1, is_cluster: true, has_peers: true, ..ClusterView::default() };
        for member in members {
            if !self.cut.contains(&(member.id, member.id)) {
                self.node(member.id).engine.install_table(member.incarnation, &table);
                self.node(member.id).table.set_cluster(view);
            }
        }
        self.run();
    }

    /// Delivers the messages of all delayed links.
    pub(super) fn release(&mut self) {
        self.delayed.clear();
        self.run();
    }

    /// Lets time pass, and fires each timer at its deadline.
    pub(super) fn wait(&mut self, ms: u64) {
        let end = self.now.monotonic + Duration::from_millis(ms);
        self.run();
        while self.now.monotonic < end {
            let next = self.nodes.values().filter_map(Node::next_timeout).fold(end, Instant::min);
            self.skip((next.since(self.now.monotonic).as_millis() as u64).max(1));
            self.run();
        }
    }

    /// Lets time pass in which no node runs.
    pub(super) fn skip(&mut self, ms: u64) {
        self.now.monotonic = self.now.monotonic + Duration::from_millis(ms);
        self.now.wall_ms += ms;
    }

    /// Runs turns until nothing is due, and checks the invariants.
    pub(super) fn run(&mut self) {
        let ids = Vec::from_iter(self.nodes.keys().copied());
        let is_quiet = (0..1_000).any(|_| {
            let working = ids.iter().filter(|&&id| self.turn(id)).count();
            self.deliver() + working == 0
        });
        assert!(is_quiet, "the nodes never rest");
        for (id, node) in &self.nodes {
            assert_eq!(node.engine.data().check_invariants(), Ok(()), "{id:?}");
            assert_eq!(node.engine.check_session_invariants(), Ok(()), "{id:?}");
        }
    }

    /// Returns whether the node had work.
    fn turn(&mut self, id: NodeId) -> bool {
        let stamp = self.node(id).engine.now().wall_ms << 16;
        let node = self.nodes.get_mut(&id).expect("a node");
        node.table.handle_timeout();
        node.table.feed(&mut node.engine, || stamp);
        let has_worked = run_engine(&mut node.engine) || node.engine.has_pending();
        let output = std::mem::take(&mut node.engine.output);
        for (number, result) in output.barriers {
            node.table.on_barrier(number, result);
        }
        for effect in output.clients {
            node.table.on_effect(effect, node.engine.session());
        }
        self.end_reasons.extend(output.ended_overrides.iter().map(|it| it.reason));
        self.end_reasons.dedup();
        self.in_flight.extend(output.peers.into_iter().map(|(to, message)| (id, to, message)));
        node.serve_clients(&mut self.responses) || has_worked
    }

    /// Returns the number of messages that have arrived.
    fn deliver(&mut self) -> usize {
        let before = self.delivered.len();
        for (from, to, message) in std::mem::take(&mut self.in_flight) {
            if self.cut.contains(&(from, to)) {
                continue;
            }
            if self.delayed.contains(&(from, to)) {
                self.in_flight.push((from, to, message));
                continue;
            }
            let (mut frame, engine) = (Vec::new(), &mut self.node(to).engine);
            PeerEncoder::default().encode(&message, &mut frame);
            let receive = |decoded: PeerMessage| engine.on_peer_message(from, decoded.into());
            assert_eq!(PeerDecoder::default().decode(&frame, receive), Ok(()));
            self.delivered.push(message.content);
        }
        self.delivered.len() - before
    }
}
