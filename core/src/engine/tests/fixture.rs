//! The fixture of the unit tests that need whole engines: the cores of one node, or several nodes
//! with one core each. Its channels and links deliver at once, unless a test pauses or cuts them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::exchange::ToData;
use rollcall_cluster::link::{HEADER_BYTES, Roles};
use rollcall_cluster::peer_message::{PeerDecoder, PeerEncoder, PeerMessage, PeerPayload};
use rollcall_cluster::slots::{
    NodeState, OwnerReport, SessionNode, SlotRow, SlotTable, SlotTableNode, TableVersion,
};
use rollcall_meta_core::overrides::Ending;
use rollcall_protocol::bolt::{self, Decoded};
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{
    ConnectId, CoreId, DataInfoId, Incarnation, Name, NodeCore, NodeId,
};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::sofa::{Boxes, ReceivedConfigData, ReceivedData, received_config_data};
use rollcall_protocol::support::tables::Seed;

use crate::data::journal::Journal;
use crate::data::{self, Data};
use crate::engine::{ClientEffect, Engine, EngineOptions, FederationEffect, Observer};
use crate::session::core_message::{BarrierResult, CoreMessage, Projection, ToSocket};
use crate::session::pushes::PushContent;
use crate::session::response::ClientResponse;
use crate::session::{Event, Session, SessionIdentity, SessionOptions};

const START: Now = Now { monotonic: Instant(1_000_000_000), wall_ms: 1_800_000_000_000 };

pub(crate) type TestEngine = Engine<OwnerFaults>;

/// What an engine without a journal is created with.
pub(crate) struct TestSetup {
    pub(crate) cores: u16,
    pub(crate) incarnation: Incarnation,
    pub(crate) session: SessionOptions,
    pub(crate) list_bytes_max: usize,
}

impl Default for TestSetup {
    fn default() -> Self {
        Self {
            cores: 1,
            incarnation: Incarnation(77),
            session: SessionOptions::default(),
            list_bytes_max: usize::MAX,
        }
    }
}

impl TestSetup {
    pub(crate) fn engine(&self, node: NodeId, core: u16) -> TestEngine {
        let me = NodeCore { node, core: CoreId(core) };
        let identity = SessionIdentity::new(me, self.incarnation.0, self.cores);
        let session = Session::with_options(identity, Seed(1), self.session.clone());
        let data = Data::new(Seed(2), DatumVersion::UNKNOWN, Journal::off())
            .with_limits(self.list_bytes_max, Arc::clone(&self.session.memory));
        let options = EngineOptions { me, cores: self.cores, seed: Seed(3) };
        Engine::new(options, START, session, data, OwnerFaults::default())
    }
}

/// The default zone of test clients.
pub(crate) const ZONE: &str = "zone-a";

/// Engines, and everything that they have put out. An engine is addressed by its index.
pub(crate) struct TestEngines {
    pub(crate) now: Now,
    pub(crate) engines: Vec<TestEngine>,
    /// Drops the messages to owners.
    pub(crate) drops_owner_requests: bool,
    /// Drops the messages from owners.
    pub(crate) drops_owner_replies: bool,
    /// The connections whose send buffer is full.
    pub(crate) full: BTreeSet<ConnectId>,
    /// Pushes are never reported as written to the kernel.
    pub(crate) kernel_is_stuck: bool,
    pub(crate) responses: Vec<(ConnectId, ClientResponse)>,
    pub(crate) pushes: Vec<DecodedPush>,
    /// The Nacos and JSON lists that were pushed. Their clients acknowledge them at once.
    pub(crate) json_pushes: Vec<(ConnectId, PushContent)>,
    pub(crate) barriers: Vec<BarrierResult>,
    pub(crate) closed: Vec<ConnectId>,
    /// The clients whose registrations operators dropped.
    pub(crate) dropped_clients: Vec<SocketAddr>,
    pub(crate) resumed: Vec<ConnectId>,
    pub(crate) ended_overrides: Vec<Ending>,
    /// The subscriptions in other data centers.
    pub(crate) followed: BTreeSet<(Name, DataInfoId)>,
    /// The remote lists that the other nodes were asked for.
    pub(crate) sought: BTreeSet<(Name, DataInfoId)>,
    pub(crate) to_owners: Vec<ToData>,
    /// The number of bodies sent between cores.
    pub(crate) bodies_sent: usize,
    /// The size of the latest push.
    pub(crate) push_bytes: usize,
    pub(crate) channels: VecDeque<(CoreId, CoreId, CoreMessage)>,
    /// Pauses all channels between cores.
    pub(crate) channels_are_paused: bool,
    /// A core that does not read its channels.
    pub(crate) stalled_core: Option<CoreId>,
    /// The pushes recorded by `settle_recording`.
    pub(crate) history: Vec<DecodedPush>,
    /// The number of connections so far, on all nodes.
    pub(crate) slots: u32,
    /// Each turn runs exactly one round of timeouts, due or not.
    pub(crate) runs_single_rounds: bool,
    /// Clients acknowledge each push at once.
    pub(crate) acknowledges_pushes: bool,
    /// The sender of each of `ended_overrides`.
    pub(crate) ending_nodes: Vec<NodeId>,
    pub(crate) owner_reports: Vec<OwnerReport>,
    pub(crate) links: TestLinks,
}

/// The links between nodes.
#[derive(Default)]
pub(crate) struct TestLinks {
    /// The nodes whose links drop everything.
    pub(crate) cut: BTreeSet<NodeId>,
    /// The number of requests to owners that a cut link has dropped.
    pub(crate) lost_requests: usize,
    /// The links that encode their messages, by sender and receiver. Each message gets a frame of
    /// its own, which is the worst case.
    pub(crate) codecs: BTreeMap<(NodeId, NodeId), (PeerEncoder, PeerDecoder)>,
    /// The sender and payload of each encoded message.
    pub(crate) sent: Vec<(NodeId, PeerPayload)>,
    /// The size of their frames.
    pub(crate) sent_bytes: usize,
    /// The version of the latest slot table.
    pub(crate) table_version: TableVersion,
}

/// Records the messages to the owner shard, and drops messages in either direction on request.
#[derive(Default)]
pub(crate) struct OwnerFaults {
    drops_requests: bool,
    drops_replies: bool,
    requests: Vec<ToData>,
}

impl Observer for OwnerFaults {
    fn on_data_event(&mut self, _: Now, _: &Data, event: &mut data::Event) -> bool {
        let data::Event::FromSession { message, .. } = event else {
            return true;
        };
        self.requests.push(message.clone());
        !self.drops_requests
    }

    fn on_data_effect(&mut self, _: Now, effect: &mut data::Effect) -> bool {
        match effect {
            data::Effect::ToSession { .. } => !self.drops_replies,
            data::Effect::Report(_) => false,
            data::Effect::ToNode { .. } | data::Effect::ToMeta(_) => true,
            data::Effect::Disk { .. } => panic!("the journal is off"),
        }
    }
}

/// A push as its client decodes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DecodedPush {
    pub(crate) connect_id: ConnectId,
    pub(crate) request_id: u32,
    pub(crate) version: i64,
    pub(crate) scope: String,
    /// The data center of the list.
    pub(crate) segment: String,
    pub(crate) register_ids: Vec<String>,
    /// The published strings by zone.
    pub(crate) zones: BTreeMap<String, Vec<String>>,
    /// A configuration value.
    pub(crate) value: Option<String>,
}

impl DecodedPush {
    /// The published strings of the default zone.
    pub(crate) fn texts(&self) -> Vec<&str> {
        let texts = self.zones.get(ZONE).into_iter().flatten();
        texts.map(String::as_str).collect()
    }
}

impl TestEngines {
    pub(crate) fn join(engines: impl IntoIterator<Item = TestEngine>) -> Self {
        Self {
            now: START,
            engines: engines.into_iter().collect(),
            drops_owner_requests: false,
            drops_owner_replies: false,
            full: BTreeSet::new(),
            kernel_is_stuck: false,
            responses: Vec::new(),
            pushes: Vec::new(),
            json_pushes: Vec::new(),
            barriers: Vec::new(),
            closed: Vec::new(),
            dropped_clients: Vec::new(),
            resumed: Vec::new(),
            ended_overrides: Vec::new(),
            followed: BTreeSet::new(),
            sought: BTreeSet::new(),
            to_owners: Vec::new(),
            bodies_sent: 0,
            push_bytes: 0,
            channels: VecDeque::new(),
            channels_are_paused: false,
            stalled_core: None,
            history: Vec::new(),
            slots: 0,
            runs_single_rounds: false,
            acknowledges_pushes: false,
            ending_nodes: Vec::new(),
            owner_reports: Vec::new(),
            links: TestLinks::default(),
        }
    }

    /// The index of a node's engine.
    pub(crate) fn index_of(&self, node: NodeId) -> u16 {
        (0..self.count())
            .find(|&it| self.engines[usize::from(it)].me().node == node)
            .expect("a node")
    }

    /// The engine of a node, at the current time. Its output waits for its next turn.
    pub(crate) fn engine(&mut self, node: NodeId) -> &mut TestEngine {
        let index = usize::from(self.index_of(node));
        self.engines[index].set_time(self.now);
        &mut self.engines[index]
    }

    pub(crate) fn data(&self, node: NodeId) -> &Data {
        self.engines[usize::from(self.index_of(node))].data()
    }

    /// Gives the next slot table to the members that are not cut off.
    pub(crate) fn install_table(&mut self, members: Vec<SlotTableNode>, rows: Vec<SlotRow>) {
        self.links.table_version = self.links.table_version.next();
        let sessions = members
            .iter()
            .map(|it| SessionNode { node: it.id, incarnation: it.incarnation })
            .collect();
        let table =
            Arc::new(SlotTable::new(self.links.table_version, members.clone(), sessions, rows));
        for member in members {
            if !self.links.cut.contains(&member.id) {
                self.engine(member.id).install_table(member.incarnation, &table);
            }
        }
    }

    pub(crate) fn send(&mut self, index: u16, event: Event) {
        self.drive(index, |engine| engine.enqueue(event));
    }

    /// Runs turns until nothing is due.
    pub(crate) fn run(&mut self) {
        loop {
            let mut is_quiet = true;
            while !self.channels_are_paused
                && let Some(next) =
                    (self.channels.iter()).position(|(_, to, _)| Some(*to) != self.stalled_core)
                && let Some((from, to, message)) = self.channels.remove(next)
            {
                is_quiet = false;
                let message = Event::FromCore { core: from, message };
                self.send(to.0, message);
            }
            for index in 0..self.count() {
                is_quiet &= !self.turn(index);
            }
            if is_quiet {
                return;
            }
        }
    }

    /// Advances the time, and fires each timer at its deadline.
    pub(crate) fn advance(&mut self, time: Duration) {
        let end = self.now.monotonic + time;
        while let Some(next) = self.next_timeout().filter(|&next| next <= end) {
            self.set_time(next.max(self.now.monotonic));
            self.run();
        }
        self.set_time(end);
        self.run();
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.engines.iter().filter_map(Engine::next_timeout).min()
    }

    pub(crate) fn count(&self) -> u16 {
        u16::try_from(self.engines.len()).expect("few engines")
    }

    pub(crate) fn set_time(&mut self, to: Instant) {
        let passed = to.since(self.now.monotonic);
        self.now.monotonic = to;
        self.now.wall_ms += u64::try_from(passed.as_millis()).expect("a short test");
    }

    /// Runs one turn of an engine. Returns whether it had work.
    pub(crate) fn turn(&mut self, index: u16) -> bool {
        if self.runs_single_rounds {
            let due = self.engines[usize::from(index)].next_timeout();
            self.drive(index, Engine::handle_timeouts);
            return due.is_some_and(|at| at <= self.now.monotonic);
        }
        self.drive(index, |engine| {
            run_engine(engine)
                || !engine.output.peers.is_empty()
                || !engine.output.clients.is_empty()
        })
    }

    /// Gives an input to an engine, and carries out its output.
    pub(crate) fn drive<T>(&mut self, index: u16, input: impl FnOnce(&mut TestEngine) -> T) -> T {
        let engine = &mut self.engines[usize::from(index)];
        engine.set_time(self.now);
        engine.observer.drops_requests = self.drops_owner_requests;
        engine.observer.drops_replies = self.drops_owner_replies;
        let result = input(engine);
        engine.settle();
        self.to_owners.append(&mut engine.observer.requests);
        let me = engine.me();
        let output = std::mem::take(&mut engine.output);
        self.dropped_clients.extend(output.taken_offline.concat());
        self.ending_nodes.extend(output.ended_overrides.iter().map(|_| me.node));
        self.ended_overrides.extend(output.ended_overrides);
        self.barriers.extend(output.barriers.into_iter().map(|(_, result)| result));
        self.owner_reports.extend(output.owner_reports);
        for (to, message) in output.peers {
            self.send_to_peer(me.node, to, message);
        }
        for (to, message) in output.cores {
            self.bodies_sent +=
                usize::from(matches!(message, CoreMessage::ToSocket(ToSocket::Body { .. })));
            self.channels.push_back((me.core, to, message));
        }
        for effect in output.federation {
            match effect {
                FederationEffect::Follow { center, data_info_id } => {
                    self.followed.insert((center, data_info_id))
                }
                FederationEffect::Seek(center, id) => self.sought.insert((center, id)),
                FederationEffect::Unfollow { center, data_info_id } => {
                    self.followed.remove(&(center, data_info_id))
                }
            };
        }
        for effect in output.clients {
            match effect {
                ClientEffect::Response { connect_id, response, .. } => {
                    self.responses.push((connect_id, response))
                }
                ClientEffect::Push { connect_id, request_id } => {
                    self.push(index, connect_id, request_id)
                }
                ClientEffect::Resume(connect_id) => self.resumed.push(connect_id),
                ClientEffect::Close(connect_id) => self.closed.push(connect_id),
            }
        }
        result
    }

    fn send_to_peer(&mut self, from: NodeId, to: NodeId, message: Box<PeerMessage>) {
        assert_ne!(self.links.table_version, TableVersion::default(), "this node is standalone");
        let links = &mut self.links;
        if links.cut.contains(&from) || links.cut.contains(&to) {
            links.lost_requests += usize::from(matches!(message.content, PeerPayload::ToData(_)));
            return;
        }
        let Some((encoder, decoder)) = links.codecs.get_mut(&(from, to)) else {
            return self.engine(to).on_peer_message(from, message);
        };
        let mut frame = Vec::new();
        encoder.encode(&message, &mut frame);
        links.sent_bytes += HEADER_BYTES + frame.len();
        links.sent.push((from, message.content));
        let mut decoded = Vec::new();
        assert_eq!(decoder.decode(&frame, |it| decoded.push(it)), Ok(()));
        for message in decoded {
            self.engine(to).on_peer_message(from, message.into());
        }
    }

    fn push(&mut self, index: u16, connect_id: ConnectId, request_id: u32) {
        let engine = &mut self.engines[usize::from(index)];
        if self.full.contains(&connect_id) {
            engine.session().on_blocked(connect_id, request_id);
            return;
        }
        let is_json = |it: &PushContent| {
            matches!(it.key.projection, Projection::Instances(_) | Projection::Json)
        };
        if let Some(content) = engine.session().push_content(connect_id, request_id).filter(is_json)
        {
            self.json_pushes.push((connect_id, content));
            engine.enqueue(Event::Sent { connect_id, request_id });
            return engine.enqueue(Event::Acknowledged {
                connect_id,
                request_id,
                is_delivered: true,
            });
        }
        let mut bytes = Vec::new();
        let Some(written) = engine.session().write_push(connect_id, request_id, &mut bytes) else {
            return;
        };
        bytes.extend_from_slice(&written.body);
        bytes.extend(written.checksum.into_iter().flatten());
        self.push_bytes = bytes.len();
        self.pushes.push(read(connect_id, &bytes));
        let sent = Event::Sent { connect_id, request_id };
        if self.acknowledges_pushes {
            engine.enqueue(sent);
            engine.enqueue(Event::Acknowledged { connect_id, request_id, is_delivered: true });
        } else if !self.kernel_is_stuck {
            self.send(index, sent);
        }
    }
}

/// Runs an engine as a turn of the event loop does. Returns whether anything was due.
pub(crate) fn run_engine(engine: &mut TestEngine) -> bool {
    engine.route_data_effects();
    engine.settle();
    engine.handle_due()
}

/// A working node with all roles and one core.
pub(crate) fn member(id: NodeId, incarnation: Incarnation) -> SlotTableNode {
    SlotTableNode {
        id,
        incarnation,
        roles: Roles::ALL,
        weight: 1,
        state: NodeState::Working,
        has_previous_data: true,
    }
}

fn read(connect_id: ConnectId, bytes: &[u8]) -> DecodedPush {
    let Ok(Decoded::Frame { frame, len }) = bolt::decode(bytes) else {
        panic!("a push is not a frame");
    };
    assert_eq!(len, bytes.len());
    let request_id = frame.request_id;
    if frame.class == received_config_data::CLASS.as_bytes() {
        let push = ReceivedConfigData::decode(frame.content).expect("a value");
        return DecodedPush {
            connect_id,
            request_id,
            version: push.version.expect("never null"),
            scope: String::new(),
            segment: String::new(),
            register_ids: push.configurator_regist_ids,
            zones: BTreeMap::new(),
            value: push.value,
        };
    }
    let push = ReceivedData::decode(frame.content).expect("a push");
    let zones = push.data.iter();
    let register_ids = push.subscriber_regist_ids.into_iter();
    DecodedPush {
        connect_id,
        request_id,
        version: push.version.expect("never null"),
        scope: push.scope.into_owned(),
        segment: push.segment.into_owned(),
        register_ids: register_ids.map(String::from).collect(),
        zones: zones.map(|(zone, boxes)| (zone.clone(), texts(boxes))).collect(),
        value: None,
    }
}

pub(crate) fn texts(boxes: &Boxes) -> Vec<String> {
    let texts = boxes.texts().flatten();
    texts.map(|text| text.to_str().expect("plain text").into_owned()).collect()
}
