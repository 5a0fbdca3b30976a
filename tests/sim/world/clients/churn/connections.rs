//! The network between the churning clients and the Bolt ports. It delays both directions, fills up,
//! and reports a close late and twice.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use rollcall_core::access::Principal;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::response::ClientResponse;
use rollcall_core::session::{self, ClosedBy, RefusalReason};
use rollcall_protocol::bolt::{self, Decoded};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{CoreId, RegisterId};
use rollcall_protocol::sofa::ReceivedData;

use super::client::TextsByZone;
use super::thieves::{HONEST, client_register_id, is_of_thief};
use super::{ConnectionKey, invariants};
use crate::world::bolt::BoltPeer;
use crate::world::checks::pushes::write_push;
use crate::world::nodes::SimWorld;
use crate::world::sockets::request_event;

/// Both ends of a client connection.
pub(super) struct SimConnection {
    pub(super) client: usize,
    /// The number of the connection, counted from 1 over the whole world.
    pub(super) number: u64,
    /// Whether the client still uses the connection.
    pub(super) is_used: bool,
    /// Why and when the server's end closed.
    pub(super) ended: Option<(ClosedBy, Instant)>,
    pub(super) closes_at: Option<(Instant, ClosedBy)>,
    to_server: VecDeque<(Instant, session::Event)>,
    to_client: VecDeque<(Instant, ServerOutput)>,

    full_until: Option<Instant>,
    /// The last version pushed to each subscriber.
    pub(super) pushed: BTreeMap<String, i64>,
    /// The registration ids sent on this connection.
    pub(super) requested: Vec<String>,
    /// The request ids of the pushes on this connection, in order.
    pub(super) sent: Vec<u32>,
}

enum ServerOutput {
    Answer(String, i64),
    Push(ReceivedPush),
}

/// A decoded push.
#[derive(Clone, Debug)]
pub(super) struct ReceivedPush {
    pub(super) request_id: u32,
    pub(super) version: i64,
    pub(super) service: usize,
    pub(super) scope: String,
    pub(super) zone: String,
    pub(super) register_ids: Vec<String>,
    pub(super) zones: TextsByZone,
}

impl SimConnection {
    pub(super) fn of(client: usize, number: u64) -> Self {
        Self {
            client,
            number,
            is_used: true,
            ended: None,
            closes_at: None,
            to_server: VecDeque::new(),
            to_client: VecDeque::new(),

            full_until: None,
            pushed: BTreeMap::new(),
            requested: Vec::new(),
            sent: Vec::new(),
        }
    }

    pub(super) fn send_to_server(&mut self, at: Instant, event: session::Event) {
        let at = self.to_server.back().map_or(at, |&(last, _)| last.max(at));
        self.to_server.push_back((at, event));
    }

    fn send_to_client(&mut self, at: Instant, message: ServerOutput) {
        let at = self.to_client.back().map_or(at, |&(last, _)| last.max(at));
        self.to_client.push_back((at, message));
    }
}

impl SimWorld {
    pub(super) fn connect_client(&mut self, client: usize, node: usize, core: u16) {
        let peer = BoltPeer {
            address: self.churn.clients[client].peer,
            stamp: self.stamp(node),
            principal: Some(Principal::key(HONEST, 1)),
        };
        let key = ConnectionKey { node, connect_id: self.accept(node, CoreId(core), peer) };
        self.churn.connected += 1;
        self.churn.connections.insert(key, SimConnection::of(client, self.churn.connected));
        self.churn.clients[client].on_connected(self.now.wall_ms, key);
    }

    /// The accept stamp of a new connection, on this node's clock. Now and then it is earlier than
    /// that of an older connection.
    fn stamp(&mut self, node: usize) -> u64 {
        let wall_ms = self.now_at(node).wall_ms;
        let early_ms =
            if !self.calm && self.random.chance(200) { self.random.below(3_000) } else { 0 };
        let clock = &mut self.churn.stamp_clocks[node];
        *clock = (*clock).max(wall_ms);
        (*clock - early_ms) << 16 | self.churn.connected
    }

    /// The client abandons its connection. The server notices after the given time.
    pub(super) fn abandon_connection(
        &mut self,
        client: usize,
        after: Duration,
        ended_by: ClosedBy,
    ) {
        let Some(key) = self.churn.clients[client].connection.take() else {
            return;
        };
        let at = self.now.monotonic + after;
        if let Some(connection) = self.churn.connections.get_mut(&key) {
            connection.is_used = false;
            connection.closes_at.get_or_insert((at, ended_by));
        }
    }

    /// Closes the server's end of a connection.
    pub(in crate::world) fn end_connection(&mut self, key: ConnectionKey, closed_by: ClosedBy) {
        let at = self.now.monotonic;
        let Some(connection) = self.churn.connections.get_mut(&key) else {
            return;
        };
        if connection.ended.is_some() {
            return;
        }
        connection.ended = Some((closed_by, at));
        let client = connection.client;
        if std::mem::take(&mut connection.is_used)
            && self.churn.clients[client].connection == Some(key)
        {
            self.churn.clients[client].connection = None;
            let pause = Duration::from_millis(20 + self.random.below(600));
            self.churn.clients[client].reconnects_at = at + pause;
        }

        self.repeat_close(key, closed_by);
        let closed = session::Event::Closed { connect_id: key.connect_id, closed_by };
        self.enqueue(key.node, key.connect_id.core, closed);
    }

    pub(super) fn send_churning_requests(&mut self) {
        for client in 0..self.churn.clients.len() {
            let Some(key) = self.churn.clients[client].connection else {
                continue;
            };
            let requests = self.churn.clients[client].requests(self.now.monotonic, &self.ids);
            let owner = self.owner_of_clients();
            for mut request in requests {
                let at = self.later(250);
                let Some(connection) = self.churn.connections.get_mut(&key) else {
                    continue;
                };
                connection.requested.push(register_id(&request));
                request.scope_id(owner);
                connection.send_to_server(at, request_event(key.connect_id, 1, request));
            }
        }
    }

    /// Gives the cores what has arrived on their sockets.
    pub(super) fn deliver_to_servers(&mut self) {
        let now = self.now.monotonic;
        let mut events = Vec::new();
        let mut closes = Vec::new();
        for (&key, connection) in &mut self.churn.connections {
            if connection.full_until.take_if(|until| *until <= now).is_some() {
                events.push((key, session::Event::Writable(key.connect_id)));
            }
            while let Some((_, event)) = connection.to_server.pop_front_if(|(at, _)| *at <= now) {
                events.push((key, event));
            }
            closes.extend(
                connection.closes_at.take_if(|(at, _)| *at <= now).map(|(_, by)| (key, by)),
            );
        }
        for (key, mut event) in events {
            self.tamper_with_event(key.node, &mut event);
            self.enqueue(key.node, key.connect_id.core, event);
        }
        for (key, closed_by) in closes {
            self.end_connection(key, closed_by);
        }
    }

    /// Schedules a second close event. The session must not apply late events to the next
    /// connection in the slot.
    pub(super) fn repeat_close(&mut self, key: ConnectionKey, closed_by: ClosedBy) {
        let at = self.later(600);
        let connect_id = key.connect_id;
        let closed = session::Event::Closed { connect_id, closed_by };
        if let Some(connection) = self.churn.connections.get_mut(&key) {
            connection
                .to_server
                .retain(|(_, event)| !matches!(event, session::Event::Request { .. }));

            connection.full_until = None;
            connection.send_to_server(at, closed);
        }
    }

    pub(in crate::world) fn answer_churning(
        &mut self,
        key: ConnectionKey,
        mut answer: ClientResponse,
    ) {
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
            && !self.scenario.is_standalone
        {
            return;
        }
        let ClientResponse::Registered { register_id, version, .. } = answer else {
            self.report(format!("{answer:?} is no answer to what is asked here"));
            return;
        };
        if is_of_thief(version) {
            return;
        }
        let at = self.later(80);
        let Some(connection) = self.churn.connections.get_mut(&key) else {
            return;
        };
        let register_id = register_id.to_string();
        if connection.ended.is_some() {
            return;
        }
        if !connection.requested.contains(&register_id) {
            self.report(format!("{key:?} is answered what it never asked"));
            return;
        }
        let client = connection.client;
        connection.send_to_client(at, ServerOutput::Answer(register_id.clone(), version));
        self.digest_effect(register_id.as_bytes());
        self.narrate(format_args!("c{client} answered {register_id} version {version}"));
    }

    pub(in crate::world) fn push_to_churning(&mut self, key: ConnectionKey, request_id: u32) {
        let is_full = !self.calm && self.random.chance(80);
        let until = self.later(800);
        let Some(connection) = self.churn.connections.get_mut(&key) else {
            return;
        };
        if connection.ended.is_some() {
            return;
        }
        if connection.full_until.is_some() || is_full {
            connection.full_until.get_or_insert(until);
            self.core_mut(key.node, key.connect_id.core)
                .engine
                .session()
                .on_blocked(key.connect_id, request_id);
            return;
        }

        let session = self.core_mut(key.node, key.connect_id.core).engine.session();
        let Some((bytes, [sent, _])) = write_push(session, key.connect_id, request_id) else {
            return;
        };
        self.digest_effect(&bytes);
        let push = self.read_push(&bytes);
        self.log(|| format!("{key:?} {push:?}"));
        let key = self.tamper_with_target(key);
        if let Err(what) = invariants::check_push(self, key, &push) {
            self.report(what);
        }
        self.narrate_push(key, &push);
        let (sent_at, arrives_at) = (self.later(40), self.later(100));
        let connection = self.churn.connections.get_mut(&key).expect("it was there");
        connection.sent.push(request_id);
        connection.send_to_server(sent_at, sent);
        connection.send_to_client(arrives_at, ServerOutput::Push(push));
    }

    fn narrate_push(&mut self, key: ConnectionKey, push: &ReceivedPush) {
        let Some(connection) =
            self.churn.connections.get(&key).filter(|_| self.churn.script_trace.is_some())
        else {
            return;
        };
        let client = connection.client;
        let version = self.churn.history.ordinal(push.service, push.version);
        let (to, scope, zones) = (push.register_ids.join(" "), &push.scope, &push.zones);
        self.narrate(format_args!(
            "c{client} pushed to {to}, {scope}, version #{version}: {zones:?}"
        ));
    }

    /// Adds a line to the trace of a script.
    fn narrate(&mut self, what: fmt::Arguments<'_>) {
        let at = (self.now.monotonic.0 - 1_000_000_000) / 1_000_000;
        if let Some(story) = &mut self.churn.script_trace {
            story.push(format!("{at:>6} ms  {what}"));
        }
    }

    fn read_push(&self, bytes: &[u8]) -> ReceivedPush {
        let Ok(Decoded::Frame { frame, .. }) = bolt::decode(bytes) else {
            panic!("seed={}: a push is not a frame", self.seed);
        };
        let push = ReceivedData::decode(frame.content).expect("a push");
        let service = self.ids.iter().position(|id| id.data_id() == push.data_id);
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
    pub(super) fn deliver_all(&mut self) {
        let now = self.now.monotonic;
        let connections = self.churn.connections.values_mut();
        for (at, _) in connections.flat_map(|connection| &mut connection.to_client) {
            *at = now;
        }
        self.receive_at_clients();
    }

    pub(super) fn receive_at_clients(&mut self) {
        let now = self.now.monotonic;
        let receiving =
            self.churn.connections.iter().filter(|(_, it)| it.is_used && !it.to_client.is_empty());
        let keys: Vec<_> = receiving.map(|(&key, _)| key).collect();
        for key in keys {
            while let Some(connection) = self.churn.connections.get_mut(&key)
                && connection.is_used
                && connection.to_client.front().is_some_and(|(at, _)| *at <= now)
                && let Some((_, message)) = connection.to_client.pop_front()
            {
                let client = connection.client;
                match message {
                    ServerOutput::Answer(register_id, version) => {
                        self.churn.history.on_response(
                            &self.churn.clients[client],
                            &register_id,
                            version,
                        );
                        self.churn.clients[client].on_answer(key, &register_id, version);
                    }
                    ServerOutput::Push(push) => self.take_push(key, client, push),
                }
            }
        }
        self.churn.connections.retain(|_, connection| {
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
            self.churn.clients[client].on_push(&push.register_ids, push.version, &push.zones);
        }
        let at = self.later(300);
        let request_id = self.tamper_with_acknowledgement(key, push.request_id);
        let Some(connection) = self.churn.connections.get_mut(&key) else {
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
