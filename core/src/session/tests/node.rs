//! A test node without sockets: one engine per core, and channels that deliver at once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::exchange::ToData;
use crate::data::journal::Journal;
use crate::data::journal::replay::ReplayedService;
use crate::data::{self, Data};
use crate::engine::{ClientEffect, Engine, EngineOptions, FederationEffect, Observer};
use crate::limits;
use crate::machine::{Instant, Now};
use crate::meta::overrides::Ending;
use crate::model::names::{
    ConnectId, CoreId, DataInfoId, Name, NodeCore, NodeId, RegisterId, Scope,
};
use crate::model::publisher::{Holder, Precedence, Publisher};
use crate::model::version::DatumVersion;
use crate::protocol::bolt::{self, Decoded, Protocol};
use crate::protocol::sofa::{Boxes, ReceivedConfigData, ReceivedData, received_config_data};
use crate::session::core_message::{CoreMessage, ToSocket};
use crate::session::request::{ClientRequest, RegistrationInfo};
use crate::session::response::{ClientResponse, RegistrationKind, ReplyTo};
use crate::session::{ClosedBy, Event, Session, SessionIdentity, SessionOptions};
use crate::stats::Stats;
use crate::support::tables::Seed;

/// The default zone of test clients.
pub(super) const ZONE: &str = "zone-a";

pub(super) struct TestSessionNode {
    pub(super) now: Now,
    pub(super) engines: Vec<Engine<OwnerFaults>>,
    /// Drops the messages to owners.
    pub(super) drops_owner_requests: bool,
    /// Drops the messages from owners.
    pub(super) drops_owner_replies: bool,
    /// The connections whose send buffer is full.
    pub(super) full: BTreeSet<ConnectId>,
    /// Pushes are never reported as written to the kernel.
    pub(super) kernel_is_stuck: bool,
    pub(super) responses: Vec<(ConnectId, ClientResponse)>,
    pub(super) pushes: Vec<DecodedPush>,
    pub(super) closed: Vec<ConnectId>,
    /// The clients whose registrations operators dropped.
    pub(super) dropped_clients: Vec<SocketAddr>,
    pub(super) resumed: Vec<ConnectId>,
    pub(super) ended_overrides: Vec<Ending>,
    /// The subscriptions in other data centers.
    pub(super) followed: BTreeSet<(Name, DataInfoId)>,
    pub(super) to_owners: Vec<ToData>,
    /// The number of bodies sent between cores.
    pub(super) bodies_sent: usize,
    /// The size of the latest push.
    pub(super) push_bytes: usize,
    pub(super) channels: VecDeque<(CoreId, CoreId, CoreMessage)>,
    /// Pauses all channels between cores.
    pub(super) channels_are_paused: bool,
    /// A core that does not read its channels.
    pub(super) stalled_core: Option<CoreId>,
    /// The pushes recorded by `settle_recording`.
    pub(super) history: Vec<DecodedPush>,
    slots: u32,
}

/// Records the messages to the owner shard, and drops messages in either direction on request.
#[derive(Default)]
pub(super) struct OwnerFaults {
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
            other => panic!("without a journal there is nothing else to do: {other:?}"),
        }
    }
}

/// A push as its client decodes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DecodedPush {
    pub(super) connect_id: ConnectId,
    pub(super) request_id: u32,
    pub(super) version: i64,
    pub(super) scope: String,
    /// The data center of the list.
    pub(super) segment: String,
    pub(super) register_ids: Vec<String>,
    /// The published strings by zone.
    pub(super) zones: BTreeMap<String, Vec<String>>,
    /// A configuration value.
    pub(super) value: Option<String>,
}

impl DecodedPush {
    /// The published strings of the default zone.
    pub(super) fn texts(&self) -> Vec<&str> {
        let texts = self.zones.get(ZONE).into_iter().flatten();
        texts.map(String::as_str).collect()
    }
}

impl TestSessionNode {
    pub(super) fn new(cores: u16) -> Self {
        Self::with_options(cores, &SessionOptions::default())
    }

    pub(super) fn with_options(cores: u16, options: &SessionOptions) -> Self {
        Self::with_list_limit(cores, options, limits::LIST_BYTES_DEFAULT)
    }

    /// A node with this size limit for provider lists.
    pub(super) fn with_list_limit(
        cores: u16,
        rules: &SessionOptions,
        list_bytes_max: usize,
    ) -> Self {
        let now = Now { monotonic: Instant(1_000_000_000), wall_ms: 1_800_000_000_000 };
        let engine = |core| {
            let me = NodeCore { node: NodeId(1), core: CoreId(core) };
            let session =
                Session::with_options(SessionIdentity::new(me, 77, cores), Seed(1), rules.clone());
            let data = Data::new(Seed(2), DatumVersion::UNKNOWN, Journal::off());
            let data = data.with_limits(list_bytes_max, Arc::clone(&rules.memory));
            let options = EngineOptions { me, cores, seed: Seed(3) };
            Engine::new(options, now, session, data, OwnerFaults::default())
        };
        Self {
            now,
            engines: (0..cores).map(engine).collect(),
            drops_owner_requests: false,
            drops_owner_replies: false,
            full: BTreeSet::new(),
            kernel_is_stuck: false,
            responses: Vec::new(),
            pushes: Vec::new(),
            closed: Vec::new(),
            dropped_clients: Vec::new(),
            resumed: Vec::new(),
            ended_overrides: Vec::new(),
            followed: BTreeSet::new(),
            to_owners: Vec::new(),
            bodies_sent: 0,
            push_bytes: 0,
            channels: VecDeque::new(),
            channels_are_paused: false,
            stalled_core: None,
            history: Vec::new(),
            slots: 0,
        }
    }

    /// Recovers a service as after a restart, with one publisher per string. All have the same
    /// address, and their index as their id.
    pub(super) fn recover(&mut self, id: &str, texts: &[String]) {
        let publishers = texts.iter().enumerate().map(|(number, text)| Publisher {
            register_id: RegisterId::new(&number.to_string()),
            holder: Holder::RESTORED,
            precedence: Precedence { version: 1, timestamp: 5, stamp: 1 },
            zone: ZONE.into(),
            app: "app".into(),
            address: SocketAddr::from(([10, 0, 0, 1], 4000)).into(),
            registered_ms: 0,
            boxes: [text.as_str()].into_iter().collect(),
        });
        let service = ReplayedService {
            data_info_id: service(id),
            version: DatumVersion::new(7),
            publishers: publishers.map(Arc::new).collect(),
        };
        let owner = self.session(0).home(&service.data_info_id);
        let (now, grace) = (self.now.monotonic, limits::RESTART_GRACE);
        let data = self.engines[owner.index()].data_mut();
        data.recover(now, grace, vec![service]);
        data.serve(now);
    }

    pub(super) fn open(&mut self, core: u16) -> ConnectId {
        let slot = self.slots + 1;
        self.open_from(core, &format!("10.0.{}.{}:4000", slot / 250, slot % 250))
    }

    pub(super) fn open_from(&mut self, core: u16, peer: &str) -> ConnectId {
        self.slots += 1;
        let connect_id = ConnectId { core: CoreId(core), slot: self.slots, generation: 0 };
        let opened = Event::Opened {
            connect_id,
            stamp: u64::from(self.slots),
            peer: peer.parse().expect("an address"),
            local: SocketAddr::from(([10, 0, 0, 100], 9600)),
        };
        self.send(core, opened);
        connect_id
    }

    pub(super) fn close(&mut self, connect_id: ConnectId, closed_by: ClosedBy) {
        let closed = Event::Closed { connect_id, closed_by };
        self.send(connect_id.core.0, closed);
        self.run();
    }

    pub(super) fn publish(&mut self, on: ConnectId, id: &str, version: i64, text: &str) {
        self.publish_in(ZONE, on, id, version, text);
    }

    /// Publishes with the registration id `pub`.
    pub(super) fn publish_in(
        &mut self,
        zone: &str,
        on: ConnectId,
        id: &str,
        version: i64,
        text: &str,
    ) {
        self.publish_as("pub", zone, on, id, version, text);
    }

    pub(super) fn publish_as(
        &mut self,
        register_id: &str,
        zone: &str,
        on: ConnectId,
        id: &str,
        version: i64,
        text: &str,
    ) {
        let units: Vec<u16> = text.encode_utf16().collect();
        let request = ClientRequest::Publisher {
            info: registration_info(id, register_id, version, zone),
            boxes: Some(Boxes::from_utf16([units.as_slice()])),
        };
        self.request(on, request);
        self.run();
    }

    pub(super) fn unpublish(&mut self, on: ConnectId, id: &str, version: i64) {
        let request = ClientRequest::Publisher {
            info: registration_info(id, "pub", version, ZONE),
            boxes: None,
        };
        self.request(on, request);
        self.run();
    }

    pub(super) fn subscribe(&mut self, on: ConnectId, id: &str, register_id: &str) {
        self.subscribe_in(Scope::DataCenter, ZONE, on, id, register_id);
    }

    pub(super) fn subscribe_in(
        &mut self,
        scope: Scope,
        zone: &str,
        on: ConnectId,
        id: &str,
        register_id: &str,
    ) {
        let request = ClientRequest::Subscriber {
            info: registration_info(id, register_id, 1, zone),
            scope,
            compression: None,
            registers: true,
        };
        self.request(on, request);
        self.run();
    }

    pub(super) fn unsubscribe(&mut self, on: ConnectId, id: &str, register_id: &str) {
        let request = ClientRequest::Subscriber {
            info: registration_info(id, register_id, 2, ZONE),
            scope: Scope::DataCenter,
            compression: None,
            registers: false,
        };
        self.request(on, request);
        self.run();
    }

    pub(super) fn configure(&mut self, on: ConnectId, id: &str, register_id: &str) {
        let request = ClientRequest::Configurator {
            info: registration_info(id, register_id, 0, ZONE),
            registers: true,
        };
        self.request(on, request);
        self.run();
    }

    pub(super) fn request(&mut self, on: ConnectId, request: ClientRequest) {
        self.send(on.core.0, request_event(on, request));
    }

    pub(super) fn acknowledge(&mut self, push: &DecodedPush) {
        self.respond_to_push(push, true);
    }

    pub(super) fn refuse(&mut self, push: &DecodedPush) {
        self.respond_to_push(push, false);
    }

    fn respond_to_push(&mut self, push: &DecodedPush, delivered: bool) {
        self.respond_without_turns(push, delivered);
        self.run();
    }

    /// Acknowledges and returns the pushes so far, without those that the acknowledgements trigger.
    pub(super) fn delivered(&mut self) -> Vec<DecodedPush> {
        let pushes = std::mem::take(&mut self.pushes);
        for push in &pushes {
            self.acknowledge(push);
        }
        pushes
    }

    /// Acknowledges pushes until every subscriber has the latest version.
    pub(super) fn settle(&mut self) {
        while !self.delivered().is_empty() {}
    }

    /// Returns the pushes so far without acknowledging them.
    pub(super) fn sent(&mut self) -> Vec<DecodedPush> {
        std::mem::take(&mut self.pushes)
    }

    pub(super) fn last_response(&self) -> &ClientResponse {
        let (_, response) = self.responses.last().expect("an answer");
        response
    }

    pub(super) fn send_to_all(&mut self, event: impl Fn() -> Event) {
        for core in 0..self.core_count() {
            self.send(core, event());
        }
        self.run();
    }

    pub(super) fn send(&mut self, core: u16, event: Event) {
        self.drive(core, |engine| engine.enqueue(event));
    }

    pub(super) fn session(&self, core: usize) -> &Session {
        self.engines[core].peek_session()
    }

    /// The numbers of subscribers and configurators of a core, from a walk over all groups.
    pub(super) fn recount(&self, core: usize) -> [u64; 2] {
        self.session(core).connection_side.queries().recount()
    }

    /// Runs turns until nothing is due.
    pub(super) fn run(&mut self) {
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
            for core in 0..self.core_count() {
                is_quiet &= !self.turn(core);
            }
            if is_quiet {
                return;
            }
        }
    }

    /// Advances the time, and fires each timer at its deadline.
    pub(super) fn advance(&mut self, time: Duration) {
        let end = self.now.monotonic + time;
        while let Some(next) = self.next_timeout().filter(|&next| next <= end) {
            self.set_time(next.max(self.now.monotonic));
            self.run();
        }
        self.set_time(end);
        self.run();
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.engines.iter().filter_map(Engine::next_timeout).min()
    }

    pub(super) fn stats(&mut self) -> Stats {
        let mut sum = Stats::default();
        for engine in &mut self.engines {
            sum.add(engine.session().refresh_stats());
            sum.add(engine.data_mut().refresh_stats());
        }
        sum
    }

    /// The published strings that the owner stores.
    pub(super) fn stored(&self, id: &str) -> Vec<String> {
        let id = service(id);
        let owner = self.session(0).home(&id);
        let Some(datum) = self.engines[owner.index()].data().datum(&id) else {
            return Vec::new();
        };
        let publishers = datum.publishers().iter();
        publishers.flat_map(|publisher| texts(&publisher.boxes)).collect()
    }

    pub(super) fn version(&self, id: &str) -> i64 {
        let id = service(id);
        let owner = self.session(0).home(&id);
        let datum = self.engines[owner.index()].data().datum(&id).expect("a datum");
        datum.version().wire()
    }

    /// A service whose home is this core.
    pub(super) fn service_at(&self, core: u16) -> String {
        let mut names = (0..).map(|number| format!("service-{number}"));
        names
            .find(|name| self.session(0).home(&service(name)) == CoreId(core))
            .expect("every core is the home of some")
    }

    /// Publishes without running a turn.
    pub(super) fn publish_without_turns(
        &mut self,
        on: ConnectId,
        id: &str,
        version: i64,
        text: &str,
    ) {
        let units: Vec<u16> = text.encode_utf16().collect();
        let request = ClientRequest::Publisher {
            info: registration_info(id, "pub", version, ZONE),
            boxes: Some(Boxes::from_utf16([units.as_slice()])),
        };
        self.request(on, request);
    }

    /// Responds to a push without running a turn.
    pub(super) fn respond_without_turns(&mut self, push: &DecodedPush, is_delivered: bool) {
        let acknowledged = Event::Acknowledged {
            connect_id: push.connect_id,
            request_id: push.request_id,
            is_delivered,
        };
        self.send(push.connect_id.core.0, acknowledged);
    }

    /// Like `settle`, but records the pushes.
    pub(super) fn settle_recording(&mut self) {
        loop {
            let pushes = self.delivered();
            if pushes.is_empty() {
                return;
            }
            self.history.extend(pushes);
        }
    }

    /// The first string of the latest recorded push to a client.
    pub(super) fn last_pushed_to(&self, client: ConnectId) -> Option<&str> {
        let mut pushes = self.history.iter().rev();
        let last = pushes.find(|push| push.connect_id == client)?;
        last.texts().first().copied()
    }

    /// Opens a connection in the slot of a closed one.
    pub(super) fn reopen(&mut self, ended: ConnectId) -> ConnectId {
        let connect_id = ConnectId { generation: ended.generation + 1, ..ended };
        let opened = Event::Opened {
            connect_id,
            stamp: 1_000_000,
            peer: SocketAddr::from(([10, 0, 0, 99], 4000)),
            local: SocketAddr::from(([10, 0, 0, 100], 9600)),
        };
        self.send(ended.core.0, opened);
        connect_id
    }

    fn core_count(&self) -> u16 {
        u16::try_from(self.engines.len()).expect("few cores")
    }

    fn set_time(&mut self, to: Instant) {
        let passed = to.since(self.now.monotonic);
        self.now.monotonic = to;
        self.now.wall_ms += u64::try_from(passed.as_millis()).expect("a short test");
    }

    /// Runs one round of timeouts on a core. Returns whether anything was due.
    pub(super) fn turn(&mut self, core: u16) -> bool {
        let due = self.engines[usize::from(core)].next_timeout();
        self.drive(core, Engine::handle_timeouts);
        due.is_some_and(|at| at <= self.now.monotonic)
    }

    /// Gives an input to the engine of a core, and carries out its output.
    fn drive(&mut self, core: u16, input: impl FnOnce(&mut Engine<OwnerFaults>)) {
        let engine = &mut self.engines[usize::from(core)];
        engine.set_time(self.now);
        engine.observer.drops_requests = self.drops_owner_requests;
        engine.observer.drops_replies = self.drops_owner_replies;
        input(engine);
        engine.settle();
        self.to_owners.append(&mut engine.observer.requests);
        let output = std::mem::take(&mut engine.output);
        assert!(output.peers.is_empty(), "this node is standalone");
        self.dropped_clients.extend(output.taken_offline.concat());
        self.ended_overrides.extend(output.ended_overrides);
        for (to, message) in output.cores {
            self.bodies_sent +=
                usize::from(matches!(message, CoreMessage::ToSocket(ToSocket::Body { .. })));
            self.channels.push_back((CoreId(core), to, message));
        }
        for effect in output.federation {
            match effect {
                FederationEffect::Follow { center, data_info_id } => {
                    self.followed.insert((center, data_info_id))
                }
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
                    self.push(core, connect_id, request_id)
                }
                ClientEffect::Resume(connect_id) => self.resumed.push(connect_id),
                ClientEffect::Close(connect_id) => self.closed.push(connect_id),
            }
        }
    }

    /// Delivers a delayed message to the shard on the session's core.
    pub(super) fn send_to_shard(&mut self, session: NodeCore, message: ToData) {
        self.drive(session.core.0, |engine| {
            engine.handle_data_event(data::Event::FromSession { session, message });
            engine.route_data_effects();
        });
    }

    fn push(&mut self, core: u16, connect_id: ConnectId, request_id: u32) {
        let session = self.engines[usize::from(core)].session();
        if self.full.contains(&connect_id) {
            session.on_blocked(connect_id, request_id);
            return;
        }
        let mut bytes = Vec::new();
        let Some(written) = session.write_push(connect_id, request_id, &mut bytes) else {
            return;
        };
        bytes.extend_from_slice(&written.body);
        bytes.extend(written.checksum.into_iter().flatten());
        self.push_bytes = bytes.len();
        self.pushes.push(read(connect_id, &bytes));
        if !self.kernel_is_stuck {
            let sent = Event::Sent { connect_id, request_id };
            self.send(core, sent);
        }
    }
}

pub(super) fn read(connect_id: ConnectId, bytes: &[u8]) -> DecodedPush {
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

fn texts(boxes: &Boxes) -> Vec<String> {
    let texts = boxes.texts().flatten();
    texts.map(|text| text.to_str().expect("plain text").into_owned()).collect()
}

pub(super) fn service(name: &str) -> DataInfoId {
    DataInfoId::new(name, "", "")
}

/// The event for a client request.
pub(super) fn request_event(on: ConnectId, request: ClientRequest) -> Event {
    Event::Request {
        connect_id: on,
        reply_to: ReplyTo { protocol: Protocol::V1, codec: 1, request_id: 9, one_way: false },
        request,
    }
}

pub(super) fn registration_info(
    id: &str,
    register_id: &str,
    version: i64,
    zone: &str,
) -> RegistrationInfo {
    RegistrationInfo {
        data_info_id: service(id),
        register_id: RegisterId::new(register_id),
        version,
        timestamp: 5,
        zone: zone.into(),
        app: "app".into(),
    }
}

/// The response to an accepted publisher.
pub(super) fn accepted(register_id: &str, version: i64) -> ClientResponse {
    ClientResponse::Registered {
        kind: RegistrationKind::Publisher,
        register_id: RegisterId::new(register_id),
        version,
    }
}
