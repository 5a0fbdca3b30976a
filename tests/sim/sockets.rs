//! Simulated client sockets: requests and acknowledgements to the server, responses and pushes to
//! the client.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rollcall_core::machine::Instant;
use rollcall_core::model::names::RegisterId;
use rollcall_core::protocol::bolt::{self, Decoded, Protocol};
use rollcall_core::protocol::sofa::ReceivedData;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::response::{ClientResponse, ReplyTo};
use rollcall_core::session::{self, ClosedBy, RefusalReason};

use crate::client::TextsByZone;
use crate::invariants;
use crate::thieves::{client_register_id, is_of_thief};
use crate::world::{ConnectionKey, SimWorld};

/// Both ends of a client connection.
pub(crate) struct SimConnection {
    pub(crate) client: usize,
    /// The number of the connection, counted from 1 over the whole world.
    pub(crate) number: u64,
    /// Whether the client still uses the connection.
    pub(crate) is_used: bool,
    /// Why and when the server's end closed.
    pub(crate) ended: Option<(ClosedBy, Instant)>,
    pub(crate) closes_at: Option<(Instant, ClosedBy)>,
    to_server: VecDeque<(Instant, session::Event)>,
    to_client: VecDeque<(Instant, ClientInput)>,
    pub(crate) is_parked: bool,
    full_until: Option<Instant>,
    /// The last version pushed to each subscriber.
    pub(crate) pushed: BTreeMap<String, i64>,
    /// The registration ids sent on this connection.
    pub(crate) requested: Vec<String>,
    /// The request ids of the pushes on this connection, in order.
    pub(crate) sent: Vec<u32>,
}

enum ClientInput {
    Answer(String, i64),
    Push(ReceivedPush),
}

/// A decoded push.
#[derive(Clone, Debug)]
pub(crate) struct ReceivedPush {
    pub(crate) request_id: u32,
    pub(crate) version: i64,
    pub(crate) service: usize,
    pub(crate) scope: String,
    pub(crate) zone: String,
    pub(crate) register_ids: Vec<String>,
    pub(crate) zones: TextsByZone,
}

impl SimConnection {
    pub(crate) fn of(client: usize, number: u64) -> Self {
        Self {
            client,
            number,
            is_used: true,
            ended: None,
            closes_at: None,
            to_server: VecDeque::new(),
            to_client: VecDeque::new(),
            is_parked: false,
            full_until: None,
            pushed: BTreeMap::new(),
            requested: Vec::new(),
            sent: Vec::new(),
        }
    }

    /// The server crashed, and everything in flight is lost.
    pub(crate) fn on_crash(&mut self, now: Instant, ended_by: ClosedBy) {
        self.is_used = false;
        self.to_server.clear();
        self.to_client.clear();
        self.is_parked = false;
        self.full_until = None;
        self.ended = Some((ended_by, now));
    }

    pub(crate) fn send_to_server(&mut self, at: Instant, event: session::Event) {
        let at = self.to_server.back().map_or(at, |&(last, _)| last.max(at));
        self.to_server.push_back((at, event));
    }

    fn send_to_client(&mut self, at: Instant, message: ClientInput) {
        let at = self.to_client.back().map_or(at, |&(last, _)| last.max(at));
        self.to_client.push_back((at, message));
    }
}

impl SimWorld {
    pub(crate) fn send_requests(&mut self) {
        for client in 0..self.clients.len() {
            let Some(key) = self.clients[client].connection else {
                continue;
            };
            let requests = self.clients[client].requests(self.now.monotonic, &self.services);
            let owner = self.owner_of_clients();
            for mut request in requests {
                let at = self.delay(250);
                let Some(connection) = self.connections.get_mut(&key) else {
                    continue;
                };
                connection.requested.push(register_id(&request));
                request.scope_id(owner);
                let reply_to =
                    ReplyTo { protocol: Protocol::V1, codec: 1, request_id: 1, one_way: false };
                let event =
                    session::Event::Request { connect_id: key.connect_id, reply_to, request };
                connection.send_to_server(at, event);
            }
        }
    }

    /// Gives a core what has arrived on its sockets. A request without credit blocks its
    /// connection.
    pub(crate) fn receive_sockets(&mut self, core: usize) {
        let (node, core_id) = (self.node_of(core), self.cores[core].member.core);
        let keys: Vec<ConnectionKey> = self
            .connections
            .iter()
            .filter(|(key, connection)| {
                let is_here = key.node == node && key.connect_id.core == core_id;
                is_here && (connection.ended.is_none() || !connection.to_server.is_empty())
            })
            .map(|(&key, _)| key)
            .collect();
        for key in keys {
            self.receive_socket(core, key);
        }
    }

    /// Schedules a second close event. The session must not apply late events to the next
    /// connection in the slot.
    pub(crate) fn repeat_close(&mut self, key: ConnectionKey, closed_by: ClosedBy) {
        let at = self.delay(600);
        let connect_id = key.connect_id;
        let closed = session::Event::Closed { connect_id, closed_by };
        if let Some(connection) = self.connections.get_mut(&key) {
            connection
                .to_server
                .retain(|(_, event)| !matches!(event, session::Event::Request { .. }));
            connection.is_parked = false;
            connection.full_until = None;
            connection.send_to_server(at, closed);
        }
    }

    fn receive_socket(&mut self, core: usize, key: ConnectionKey) {
        let now = self.now.monotonic;
        loop {
            let Some(connection) = self.connections.get_mut(&key) else {
                return;
            };
            if connection.full_until.is_some_and(|until| until <= now) {
                connection.full_until = None;
                self.enqueue(core, session::Event::Writable(key.connect_id));
                continue;
            }
            let is_there = connection.to_server.front().is_some_and(|(at, _)| *at <= now);
            if !is_there || connection.is_parked {
                break;
            }
            if let Some((_, session::Event::Request { request, .. })) = connection.to_server.front()
                && let Some(id) = request.data_info_id()
                && !self.cores[core].engine.admit(key.connect_id, id)
            {
                connection.is_parked = true;
                break;
            }
            let Some((_, event)) = connection.to_server.pop_front() else {
                return;
            };
            self.enqueue(core, event);
        }
        let connection = self.connections.get(&key);
        let open = connection.filter(|connection| connection.ended.is_none());
        let closes_at = open.and_then(|connection| connection.closes_at);
        if let Some((_, ended_by)) = closes_at.filter(|&(at, _)| at <= now) {
            self.end(key, ended_by);
        }
    }

    pub(crate) fn answer(&mut self, key: ConnectionKey, mut answer: ClientResponse) {
        if let Some(id) = answer.publisher_id_mut() {
            *id = RegisterId::new(&client_register_id(id));
        }
        if let ClientResponse::Refused(refused) = &answer
            && matches!(refused.refusal, RefusalReason::Superseded { .. })
        {
            // The client sends the request again.
            return;
        }
        // A request that was overtaken before a remote owner confirmed it is not a success.
        if let ClientResponse::Refused(refused) = &answer
            && refused.refusal == RefusalReason::Unconfirmed
            && !self.is_lossless()
        {
            return;
        }
        let ClientResponse::Registered { register_id, version, .. } = answer else {
            self.report_violation(format!("{answer:?} is no answer to what is asked here"));
            return;
        };
        if is_of_thief(version) {
            return;
        }
        let at = self.delay(80);
        let Some(connection) = self.connections.get_mut(&key) else {
            return;
        };
        let register_id = register_id.to_string();
        if connection.ended.is_some() {
            return;
        }
        if !connection.requested.contains(&register_id) {
            self.report_violation(format!("{key:?} is answered what it never asked"));
            return;
        }
        let client = connection.client;
        let what = format!("c{client} answered {register_id} version {version}");
        connection.send_to_client(at, ClientInput::Answer(register_id, version));
        self.narrate(&what);
    }

    pub(crate) fn push(&mut self, core: usize, key: ConnectionKey, request_id: u32) {
        let is_full = !self.calm && self.random.chance(80);
        let until = self.delay(800);
        let Some(connection) = self.connections.get_mut(&key) else {
            return;
        };
        if connection.ended.is_some() {
            return;
        }
        if connection.full_until.is_some() || is_full {
            connection.full_until.get_or_insert(until);
            self.engine(core).session().on_blocked(key.connect_id, request_id);
            return;
        }
        let mut bytes = Vec::new();
        let session = self.engine(core).session();
        let Some(written) = session.write_push(key.connect_id, request_id, &mut bytes) else {
            return;
        };
        bytes.extend_from_slice(&written.body);
        bytes.extend(written.checksum.into_iter().flatten());
        let push = self.read(&bytes);
        self.note(format_args!("{key:?} {push:?}"));
        let key = self.tamper_with_target(key);
        if let Err(what) = invariants::check_push(self, key, &push) {
            self.report_violation(what);
        }
        self.narrate_push(key, &push);
        let (sent_at, arrives_at) = (self.delay(40), self.delay(100));
        let connection = self.connections.get_mut(&key).expect("it was there");
        connection.sent.push(request_id);
        let connect_id = key.connect_id;
        connection.send_to_server(sent_at, session::Event::Sent { connect_id, request_id });
        connection.send_to_client(arrives_at, ClientInput::Push(push));
    }

    fn narrate_push(&mut self, key: ConnectionKey, push: &ReceivedPush) {
        let Some(connection) = self.connections.get(&key).filter(|_| self.script_trace.is_some())
        else {
            return;
        };
        let client = connection.client;
        let version = self.history.ordinal(push.service, push.version);
        let (to, scope, zones) = (push.register_ids.join(" "), &push.scope, &push.zones);
        self.narrate(&format!("c{client} pushed to {to}, {scope}, version #{version}: {zones:?}"));
    }

    fn read(&self, bytes: &[u8]) -> ReceivedPush {
        let Ok(Decoded::Frame { frame, .. }) = bolt::decode(bytes) else {
            panic!("seed={}: a push is not a frame", self.seed);
        };
        let push = ReceivedData::decode(frame.content).expect("a push");
        let service = self.services.iter().position(|id| id.data_id() == push.data_id);
        let zones = push.data.iter().map(|(zone, boxes)| {
            let texts = boxes.texts().flatten();
            let texts = texts.map(|text| text.to_str().expect("plain").into_owned());
            (zone.clone(), texts.collect())
        });
        let register_ids = push.subscriber_regist_ids.into_iter();
        ReceivedPush {
            request_id: frame.request_id,
            version: push.version.expect("never null"),
            service: service.expect("a known service"),
            zones: zones.collect(),
            scope: push.scope.into_owned(),
            zone: push.local_zone.into_owned(),
            register_ids: register_ids.map(String::from).collect(),
        }
    }

    /// Delivers everything that is in flight to clients.
    pub(crate) fn deliver_all(&mut self) {
        let now = self.now.monotonic;
        let connections = self.connections.values_mut();
        for (at, _) in connections.flat_map(|connection| &mut connection.to_client) {
            *at = now;
        }
        self.receive_at_clients();
    }

    pub(crate) fn receive_at_clients(&mut self) {
        let now = self.now.monotonic;
        let keys: Vec<ConnectionKey> = self.connections.keys().copied().collect();
        for key in keys {
            while let Some(connection) = self.connections.get_mut(&key)
                && connection.is_used
                && connection.to_client.front().is_some_and(|(at, _)| *at <= now)
                && let Some((_, message)) = connection.to_client.pop_front()
            {
                let client = connection.client;
                match message {
                    ClientInput::Answer(register_id, version) => {
                        self.history.on_response(&self.clients[client], &register_id, version);
                        self.clients[client].on_answer(key, &register_id, version);
                    }
                    ClientInput::Push(push) => self.take_push(key, client, push),
                }
            }
        }
        self.connections.retain(|_, connection| {
            connection.is_used
                || connection.ended.is_none_or(|(_, at)| now.since(at) < Duration::from_secs(20))
        });
    }

    /// The client accepts a push, rejects it, or drops it without a response.
    fn take_push(&mut self, key: ConnectionKey, client: usize, push: ReceivedPush) {
        let roll = if self.calm { 999 } else { self.random.below(1000) };
        if roll < 80 {
            return;
        }
        let is_delivered = roll >= 160;
        if is_delivered {
            self.clients[client].on_push(&push.register_ids, push.version, &push.zones);
        }
        let at = self.delay(300);
        let request_id = self.tamper_with_acknowledgement(key, push.request_id);
        let Some(connection) = self.connections.get_mut(&key) else {
            return;
        };
        connection.send_to_server(
            at,
            session::Event::Acknowledged { connect_id: key.connect_id, request_id, is_delivered },
        );
    }
}

fn register_id(request: &ClientRequest) -> String {
    match request {
        ClientRequest::Publisher { info, .. }
        | ClientRequest::Subscriber { info, .. }
        | ClientRequest::Configurator { info, .. } => info.register_id.to_string(),
        _ => String::new(),
    }
}
