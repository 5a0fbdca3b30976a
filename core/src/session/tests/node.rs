//! The Bolt clients of a test node, as calls on the fixture of engines.

use std::net::SocketAddr;
use std::sync::Arc;

use rollcall_cluster::exchange::ToData;
use rollcall_cluster::stats::Stats;
use rollcall_protocol::bolt::Protocol;
use rollcall_protocol::model::lifetime::{Lifetime, Registered};
use rollcall_protocol::model::names::{
    ConnectId, CoreId, DataInfoId, NodeCore, NodeId, RegisterId, Scope,
};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::sofa::Boxes;

use crate::data::journal::replay::ReplayedService;
use crate::engine::tests::fixture::{TestEngines, TestSetup, texts};
use crate::session::request::{ClientRequest, RegistrationInfo};
use crate::session::response::{ClientResponse, RegistrationKind, ReplyTo};
use crate::session::{ClosedBy, Event, Session, SessionOptions};
use crate::{data, limits};

pub(super) use crate::engine::tests::fixture::{DecodedPush, ZONE};

/// The engines of one standalone node, whose turns each run one round of timeouts.
pub(super) type TestSessionNode = TestEngines;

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
        let setup =
            TestSetup { cores, session: rules.clone(), list_bytes_max, ..TestSetup::default() };
        let engines = (0..cores).map(|core| setup.engine(NodeId(1), core));
        Self { runs_single_rounds: true, ..Self::join(engines) }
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
            registered: Registered(0),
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
        let request = ClientRequest::Publisher {
            info: registration_info(id, register_id, version, zone),
            boxes: Some(Boxes::from_iter([text])),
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
        for core in 0..self.count() {
            self.send(core, event());
        }
        self.run();
    }

    pub(super) fn session(&self, core: usize) -> &Session {
        self.engines[core].peek_session()
    }

    /// The numbers of subscribers and configurators of a core, from a walk over all groups.
    pub(super) fn recount(&self, core: usize) -> [u64; 2] {
        self.session(core).connection_side.queries().recount()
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
        let request = ClientRequest::Publisher {
            info: registration_info(id, "pub", version, ZONE),
            boxes: Some(Boxes::from_iter([text])),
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

    /// Delivers a delayed message to the shard on the session's core.
    pub(super) fn send_to_shard(&mut self, session: NodeCore, message: ToData) {
        self.drive(session.core.0, |engine| {
            engine.handle_data_event(data::Event::FromSession { session, message });
            engine.route_data_effects();
        });
    }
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
        lifetime: Lifetime::Default,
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
