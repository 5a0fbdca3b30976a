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
use crate::model::names::{ConnectId, CoreId, DataInfoId, Member, Name, NodeId, RegisterId, Scope};
use crate::model::publisher::{Holder, Order, Publisher};
use crate::model::version::DatumVersion;
use crate::protocol::bolt::{self, Decoded, Protocol};
use crate::protocol::sofa::{Boxes, ReceivedConfigData, ReceivedData, received_config_data};
use crate::session::answer::{Answer, Kind, ReplyTo};
use crate::session::lane::{Lane, ToSocket};
use crate::session::request::{Declared, Request};
use crate::session::{EndedBy, Event, Place, Rules, Session};
use crate::stats::Stats;
use crate::support::tables::Seed;

/// The default zone of test clients.
pub(super) const ZONE: &str = "zone-a";

pub(super) struct Node {
    pub(super) now: Now,
    pub(super) engines: Vec<Engine<OwnerFaults>>,
    /// Drops the messages to owners.
    pub(super) owner_is_silent: bool,
    /// Drops the messages from owners.
    pub(super) owner_is_mute: bool,
    /// The connections whose send buffer is full.
    pub(super) full: BTreeSet<ConnectId>,
    /// Pushes are never reported as written to the kernel.
    pub(super) kernel_is_stuck: bool,
    pub(super) answers: Vec<(ConnectId, Answer)>,
    pub(super) pushes: Vec<Push>,
    pub(super) closed: Vec<ConnectId>,
    /// The clients whose registrations operators dropped.
    pub(super) taken_off: Vec<SocketAddr>,
    pub(super) resumed: Vec<ConnectId>,
    /// The subscriptions in other data centers.
    pub(super) followed: BTreeSet<(Name, DataInfoId)>,
    pub(super) to_owners: Vec<ToData>,
    /// The number of bodies sent between cores.
    pub(super) bodies_sent: usize,
    /// The size of the latest push.
    pub(super) push_bytes: usize,
    pub(super) lanes: VecDeque<(CoreId, CoreId, Lane)>,
    /// Pauses all channels between cores.
    pub(super) lanes_are_held: bool,
    /// A core that does not read its channels.
    pub(super) silent: Option<CoreId>,
    /// The pushes recorded by `settle_recording`.
    pub(super) history: Vec<Push>,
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
pub(super) struct Push {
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

impl Push {
    /// The published strings of the default zone.
    pub(super) fn texts(&self) -> Vec<&str> {
        let texts = self.zones.get(ZONE).into_iter().flatten();
        texts.map(String::as_str).collect()
    }
}

impl Node {
    pub(super) fn new(cores: u16) -> Self {
        Self::with_rules(cores, &Rules::default())
    }

    pub(super) fn with_rules(cores: u16, rules: &Rules) -> Self {
        Self::with_lists_of(cores, rules, limits::LIST_BYTES)
    }

    /// A node with this size limit for provider lists.
    pub(super) fn with_lists_of(cores: u16, rules: &Rules, list_bytes_max: usize) -> Self {
        let now = Now {
            monotonic: Instant(1_000_000_000),
            wall_ms: 1_800_000_000_000,
        };
        let engine = |core| {
            let me = Member {
                node: NodeId(1),
                core: CoreId(core),
            };
            let session = Session::with_rules(Place::alone(me, 77, cores), Seed(1), rules.clone());
            let data = Data::new(Seed(2), DatumVersion::NOTHING_KNOWN, Journal::off());
            let data = data.within(list_bytes_max, Arc::clone(&rules.memory));
            let options = EngineOptions {
                me,
                cores,
                seed: Seed(3),
            };
            Engine::new(options, now, session, data, OwnerFaults::default())
        };
        Self {
            now,
            engines: (0..cores).map(engine).collect(),
            owner_is_silent: false,
            owner_is_mute: false,
            full: BTreeSet::new(),
            kernel_is_stuck: false,
            answers: Vec::new(),
            pushes: Vec::new(),
            closed: Vec::new(),
            taken_off: Vec::new(),
            resumed: Vec::new(),
            followed: BTreeSet::new(),
            to_owners: Vec::new(),
            bodies_sent: 0,
            push_bytes: 0,
            lanes: VecDeque::new(),
            lanes_are_held: false,
            silent: None,
            history: Vec::new(),
            slots: 0,
        }
    }

    /// Recovers a service as after a restart, with one publisher per string. All have the same
    /// address, and their index as their id.
    pub(super) fn recover(&mut self, id: &str, texts: &[String]) {
        let publishers = texts.iter().enumerate().map(|(number, text)| Publisher {
            register_id: RegisterId::new(&number.to_string()),
            holder: Holder::NOBODY,
            order: Order {
                version: 1,
                timestamp: 5,
                stamp: 1,
            },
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
        let (now, grace) = (self.now.monotonic, limits::RETURN_GRACE);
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
        let connect_id = ConnectId {
            core: CoreId(core),
            slot: self.slots,
            generation: 0,
        };
        let opened = Event::Opened {
            connect_id,
            stamp: u64::from(self.slots),
            peer: peer.parse().expect("an address"),
            local: SocketAddr::from(([10, 0, 0, 100], 9600)),
        };
        self.tell(core, opened);
        connect_id
    }

    pub(super) fn close(&mut self, connect_id: ConnectId, ended_by: EndedBy) {
        let closed = Event::Closed {
            connect_id,
            ended_by,
        };
        self.tell(connect_id.core.0, closed);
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
        let request = Request::Publisher {
            declared: declared(id, register_id, version, zone),
            boxes: Some(Boxes::from_utf16([units.as_slice()])),
        };
        self.ask(on, request);
        self.run();
    }

    pub(super) fn unpublish(&mut self, on: ConnectId, id: &str, version: i64) {
        let request = Request::Publisher {
            declared: declared(id, "pub", version, ZONE),
            boxes: None,
        };
        self.ask(on, request);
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
        let request = Request::Subscriber {
            declared: declared(id, register_id, 1, zone),
            scope,
            takes_packed: false,
            registers: true,
        };
        self.ask(on, request);
        self.run();
    }

    pub(super) fn unsubscribe(&mut self, on: ConnectId, id: &str, register_id: &str) {
        let request = Request::Subscriber {
            declared: declared(id, register_id, 2, ZONE),
            scope: Scope::DataCenter,
            takes_packed: false,
            registers: false,
        };
        self.ask(on, request);
        self.run();
    }

    pub(super) fn configure(&mut self, on: ConnectId, id: &str, register_id: &str) {
        let request = Request::Configurator {
            declared: declared(id, register_id, 0, ZONE),
            registers: true,
        };
        self.ask(on, request);
        self.run();
    }

    pub(super) fn ask(&mut self, on: ConnectId, request: Request) {
        self.tell(on.core.0, asked(on, request));
    }

    pub(super) fn acknowledge(&mut self, push: &Push) {
        self.answer_push(push, true);
    }

    pub(super) fn refuse(&mut self, push: &Push) {
        self.answer_push(push, false);
    }

    fn answer_push(&mut self, push: &Push, delivered: bool) {
        self.answer_without_turns(push, delivered);
        self.run();
    }

    /// Acknowledges and returns the pushes so far, without those that the acknowledgements trigger.
    pub(super) fn delivered(&mut self) -> Vec<Push> {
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
    pub(super) fn sent(&mut self) -> Vec<Push> {
        std::mem::take(&mut self.pushes)
    }

    pub(super) fn last_answer(&self) -> &Answer {
        let (_, answer) = self.answers.last().expect("an answer");
        answer
    }

    pub(super) fn tell_all(&mut self, event: impl Fn() -> Event) {
        for core in 0..self.core_count() {
            self.tell(core, event());
        }
        self.run();
    }

    pub(super) fn tell(&mut self, core: u16, event: Event) {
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
            while !self.lanes_are_held
                && let Some(next) =
                    (self.lanes.iter()).position(|(_, to, _)| Some(*to) != self.silent)
                && let Some((from, to, message)) = self.lanes.remove(next)
            {
                is_quiet = false;
                let message = Event::FromCore {
                    core: from,
                    message,
                };
                self.tell(to.0, message);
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
    pub(super) fn pass(&mut self, time: Duration) {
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
            sum.add(engine.session().gauge());
            sum.add(engine.data_mut().gauge());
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
        publishers
            .flat_map(|publisher| texts(&publisher.boxes))
            .collect()
    }

    pub(super) fn version(&self, id: &str) -> i64 {
        let id = service(id);
        let owner = self.session(0).home(&id);
        let datum = self.engines[owner.index()]
            .data()
            .datum(&id)
            .expect("a datum");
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
        let request = Request::Publisher {
            declared: declared(id, "pub", version, ZONE),
            boxes: Some(Boxes::from_utf16([units.as_slice()])),
        };
        self.ask(on, request);
    }

    /// Responds to a push without running a turn.
    pub(super) fn answer_without_turns(&mut self, push: &Push, delivered: bool) {
        let acknowledged = Event::Acknowledged {
            connect_id: push.connect_id,
            request_id: push.request_id,
            delivered,
        };
        self.tell(push.connect_id.core.0, acknowledged);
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
    pub(super) fn held_by(&self, client: ConnectId) -> Option<&str> {
        let mut pushes = self.history.iter().rev();
        let last = pushes.find(|push| push.connect_id == client)?;
        last.texts().first().copied()
    }

    /// Opens a connection in the slot of a closed one.
    pub(super) fn reopen(&mut self, ended: ConnectId) -> ConnectId {
        let connect_id = ConnectId {
            generation: ended.generation + 1,
            ..ended
        };
        let opened = Event::Opened {
            connect_id,
            stamp: 1_000_000,
            peer: SocketAddr::from(([10, 0, 0, 99], 4000)),
            local: SocketAddr::from(([10, 0, 0, 100], 9600)),
        };
        self.tell(ended.core.0, opened);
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
        engine.observer.drops_requests = self.owner_is_silent;
        engine.observer.drops_replies = self.owner_is_mute;
        input(engine);
        engine.settle();
        self.to_owners.append(&mut engine.observer.requests);
        let output = std::mem::take(&mut engine.output);
        assert!(output.peers.is_empty(), "this node is standalone");
        self.taken_off.extend(output.taken_offline.concat());
        for (to, message) in output.cores {
            self.bodies_sent +=
                usize::from(matches!(message, Lane::ToSocket(ToSocket::Body { .. })));
            self.lanes.push_back((CoreId(core), to, message));
        }
        for effect in output.federation {
            match effect {
                FederationEffect::Follow {
                    center,
                    data_info_id,
                } => self.followed.insert((center, data_info_id)),
                FederationEffect::Unfollow {
                    center,
                    data_info_id,
                } => self.followed.remove(&(center, data_info_id)),
            };
        }
        for effect in output.clients {
            match effect {
                ClientEffect::Answer {
                    connect_id, answer, ..
                } => self.answers.push((connect_id, answer)),
                ClientEffect::Push {
                    connect_id,
                    request_id,
                } => self.push(core, connect_id, request_id),
                ClientEffect::Resume(connect_id) => self.resumed.push(connect_id),
                ClientEffect::Close(connect_id) => self.closed.push(connect_id),
            }
        }
    }

    /// Delivers a delayed message to the shard on the session's core.
    pub(super) fn tell_data(&mut self, session: Member, message: ToData) {
        self.drive(session.core.0, |engine| {
            engine.handle_data_event(data::Event::FromSession { session, message });
            engine.route_data_effects();
        });
    }

    fn push(&mut self, core: u16, connect_id: ConnectId, request_id: u32) {
        let session = self.engines[usize::from(core)].session();
        if self.full.contains(&connect_id) {
            session.no_room(connect_id, request_id);
            return;
        }
        let mut bytes = Vec::new();
        let Some(written) = session.write_push(connect_id, request_id, &mut bytes) else {
            return;
        };
        bytes.extend_from_slice(&written.body);
        bytes.extend(written.tail.into_iter().flatten());
        self.push_bytes = bytes.len();
        self.pushes.push(read(connect_id, &bytes));
        if !self.kernel_is_stuck {
            let sent = Event::Sent {
                connect_id,
                request_id,
            };
            self.tell(core, sent);
        }
    }
}

fn read(connect_id: ConnectId, bytes: &[u8]) -> Push {
    let Ok(Decoded::Frame { frame, len }) = bolt::decode(bytes) else {
        panic!("a push is not a frame");
    };
    assert_eq!(len, bytes.len());
    let request_id = frame.request_id;
    if frame.class == received_config_data::CLASS.as_bytes() {
        let push = ReceivedConfigData::decode(frame.content).expect("a value");
        return Push {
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
    Push {
        connect_id,
        request_id,
        version: push.version.expect("never null"),
        scope: push.scope.into_owned(),
        segment: push.segment.into_owned(),
        register_ids: register_ids.map(String::from).collect(),
        zones: zones
            .map(|(zone, boxes)| (zone.clone(), texts(boxes)))
            .collect(),
        value: None,
    }
}

fn texts(boxes: &Boxes) -> Vec<String> {
    let texts = boxes.texts().flatten();
    texts
        .map(|text| text.to_str().expect("plain text").into_owned())
        .collect()
}

pub(super) fn service(name: &str) -> DataInfoId {
    DataInfoId::new(name, "", "")
}

/// The event for a client request.
pub(super) fn asked(on: ConnectId, request: Request) -> Event {
    Event::Asked {
        connect_id: on,
        reply_to: ReplyTo {
            protocol: Protocol::V1,
            codec: 1,
            request_id: 9,
            one_way: false,
        },
        request,
    }
}

pub(super) fn declared(id: &str, register_id: &str, version: i64, zone: &str) -> Declared {
    Declared {
        data_info_id: service(id),
        register_id: RegisterId::new(register_id),
        version,
        timestamp: 5,
        zone: zone.into(),
        app: "app".into(),
    }
}

/// The response to an accepted publisher.
pub(super) fn taken(register_id: &str, version: i64) -> Answer {
    Answer::registered(Kind::Publisher, RegisterId::new(register_id), version)
}
