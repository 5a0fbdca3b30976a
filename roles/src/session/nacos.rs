//! Nacos clients of a data core: their calls become requests to the session of that core, its pushes become messages to them.
//!
//! ```text
//! gRPC call ──► Request ──► heard ──► Session ──► Answer ──► gRPC answer
//!                                        └──────► Push ────► the answer of whoever subscribes or asks, and the stream
//! ```
//!
//! The session does not know that there is another protocol. All that is said by one client is heard in order, and one whose request finds no
//! credit waits until there is some, as on a Bolt connection.
//!
//! Clients that speak HTTP hold no connection. Each has one all the same as far as the session knows, which ends when nothing is heard of it.

mod api;
mod beats;
mod calls;
mod changes;
mod connection;
mod follower;
mod home;
mod http;
mod leases;
mod packing;
pub(crate) mod persistent;
mod plain;
mod polls;
mod rights;
mod services;
mod visitors;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_channel::oneshot;
use rollcall_core::auth::Keys;
use rollcall_core::cluster::link::Secret;
use rollcall_core::limits;
use rollcall_core::machine::{Instant, Now};
use rollcall_core::model::names::{ConnectId, CoreId, DataInfoId, Interner, Name};
use rollcall_core::protocol::nacos::request::Said;
use rollcall_core::protocol::nacos::{Message, Worlds, datagram, response, service_info, settings};
use rollcall_core::query::Introduction;
use rollcall_core::session::lane::Slice;
use rollcall_core::session::questions::Facts;
use rollcall_core::session::{Effect, Session};
use rollcall_core::stats::Stats;
use rollcall_core::support::tables::Seed;
use rollcall_io::clock::Clock;
use rollcall_io::executor::{Ringer, rt};
use rollcall_io::grpc::{self, Line, Server};
use rollcall_io::http::{Http2, HttpListener, HttpServer, Passage};
use rollcall_io::net::{Admission, EndedBy, Reason, Settings, TransportKind};
use rollcall_io::tls::Shown;
use slab::Slab;

use crate::runtime::messages::{Ask, AskResponse, Neighbours, ToControl};
use crate::session::permissions::SharedKeys;
use beats::Providers;
use changes::Once;
use leases::Leases;
use packing::Packed;
use persistent::Kept;
use polls::Askers;

pub(crate) use connection::{Connection, Heard};
pub(crate) use follower::{Follower, List, Lists};
pub(crate) use home::Visit;
pub(crate) use plain::is_plain;

/// So much of what one client says is heard before others have their turn.
const HEARD_PER_TURN: usize = 256;

/// What operators have set about these clients.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    /// Of publishers whose client knows no zones.
    pub(crate) zone: Name,
    /// How they and others see each other.
    pub(crate) worlds: Worlds,
    /// What clients at these addresses ask is written to the log.
    pub(crate) traced: Arc<[IpAddr]>,
    /// Where operators ask what they ask other servers at the clients' port.
    pub(crate) operators_port: u16,
    /// From which the secrets of keys are reckoned.
    pub(crate) root: Option<Secret>,
    /// Whether nobody may do anything without a key.
    pub(crate) demands_keys: bool,
}

/// The Nacos clients of one core.
pub(crate) struct Nacos {
    core: CoreId,
    ringer: Ringer,
    rules: Rules,
    names: RefCell<Interner>,
    keys: SharedKeys,
    connections: RefCell<Slab<Rc<Connection>>>,
    opened: Cell<u32>,
    /// Connections of which something is to be heard, each once.
    unheard: RefCell<VecDeque<Rc<Connection>>>,
    /// Who waits for something that the control executor was asked, by its number.
    asked: RefCell<BTreeMap<u32, oneshot::Sender<Option<AskResponse>>>>,
    /// How many of them want a list of all services.
    lists: Cell<usize>,
    /// How many requests were not understood.
    refused: Cell<u64>,
    for_control: RefCell<Vec<ToControl>>,
    /// The other nodes, if there are some.
    neighbours: RefCell<Option<Arc<Neighbours>>>,
    looked_at: Cell<Instant>,
    /// When this core heard nobody for a while: whoever leaves soon after may do so because of that.
    stood_still_at: Cell<Instant>,
    admission: Arc<Admission>,
    server: RefCell<Option<Server<Self>>>,
    http: RefCell<Option<HttpServer>>,
    /// How many clients each address has that hold no connection.
    visitors: RefCell<BTreeMap<IpAddr, usize>>,
    providers: Providers,
    /// What those are told who follow services over plain HTTP, and lists that are packed.
    events: Once,
    packed: Packed,
    askers: Askers,
    leases: Leases,
    kept: Kept,
    /// What is set of services, by their names.
    settings: RefCell<BTreeMap<DataInfoId, settings::Settings>>,
    /// Services whose lists are to go out again.
    renewed: RefCell<Vec<DataInfoId>>,
}

/// Where Nacos clients of a core arrive.
#[derive(Debug, Default)]
pub(crate) struct Listeners {
    pub(crate) grpc: Vec<TcpListener>,
    /// On one core of a node: what is kept alive by beats must be known where they arrive.
    pub(crate) http: Vec<HttpListener>,
    /// On the same: by it come those who ask for services at the operators' port.
    pub(crate) from_operators: Option<Passage>,
}

/// One of a few places, free again however whoever has it ends: clients may leave while they wait.
struct Seat<'a>(&'a Cell<usize>);

impl<'a> Seat<'a> {
    /// One more, if there may be.
    fn take(taken: &'a Cell<usize>, limit: usize) -> Option<Self> {
        let is_free = taken.get() < limit;
        is_free.then(|| {
            taken.set(taken.get() + 1);
            Self(taken)
        })
    }
}

impl Drop for Seat<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// Both ends of a connection: the client's, and ours.
type Ends = (SocketAddr, SocketAddr);

impl Nacos {
    /// Nobody yet. Whoever says something rings.
    pub(crate) fn new(
        core: CoreId,
        ringer: Ringer,
        (seed, rules): (Seed, Rules),
        admission: Arc<Admission>,
    ) -> Rc<Self> {
        let keys = match rules.demands_keys {
            true => Keys::demanded(rules.root.clone()),
            false => Keys::new(rules.root.clone()),
        };
        Rc::new(Self {
            core,
            ringer,
            admission,
            names: RefCell::new(Interner::new(seed)),
            keys: Rc::new(RefCell::new(keys)),
            rules,
            connections: RefCell::default(),
            opened: Cell::default(),
            unheard: RefCell::default(),
            asked: RefCell::default(),
            lists: Cell::default(),
            refused: Cell::default(),
            for_control: RefCell::default(),
            neighbours: RefCell::default(),
            looked_at: Cell::default(),
            stood_still_at: Cell::default(),
            server: RefCell::default(),
            http: RefCell::default(),
            visitors: RefCell::default(),
            providers: Providers::default(),
            events: Once::default(),
            packed: Packed::default(),
            askers: Askers::default(),
            leases: Leases::default(),
            kept: Kept::default(),
            settings: RefCell::default(),
            renewed: RefCell::default(),
        })
    }

    /// Accepts from here on.
    pub(crate) fn serve(
        self: &Rc<Self>,
        Listeners {
            grpc,
            http,
            from_operators,
        }: Listeners,
        network: (TransportKind, Settings),
    ) -> std::io::Result<()> {
        let has_none = grpc.is_empty() && http.is_empty();
        if let Some(from_operators) = from_operators {
            self.http
                .replace(Some(http::start(http, from_operators, self)?));
        }
        if has_none {
            return Ok(());
        }
        let admission = Arc::clone(&self.admission);
        let service = Rc::clone(self);
        let server = Server::new(self.core, grpc, network, &self.ringer, admission, service)?;
        self.server.replace(Some(server));
        Ok(())
    }

    /// A client speaks gRPC where HTTP is served.
    fn take_over(&self, connection: Http2) {
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.take_over(connection);
        }
    }

    /// Takes up what clients say by gRPC. False if they say nothing.
    pub(crate) fn hear_calls(&self, now: Now) -> bool {
        let mut server = self.server.borrow_mut();
        server.as_mut().is_some_and(|server| server.poll(now))
    }

    /// Sends them what they are told.
    pub(crate) fn flush(&self) {
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.flush();
        }
    }

    /// Adds to the counters of this core what went through their connections.
    pub(crate) fn tell_traffic(&self, stats: &mut Stats) {
        if let Some(server) = &*self.server.borrow() {
            server.tell_traffic(stats);
        }
    }

    /// Whether this core may sleep as far as they are concerned: whatever they say from here on wakes it.
    pub(crate) fn prepare_sleep(&self, now: Now, deadline: Option<Instant>) -> bool {
        let mut server = self.server.borrow_mut();
        self.is_quiet()
            && server
                .as_mut()
                .is_none_or(|server| server.prepare_sleep(now, deadline))
    }

    pub(crate) fn stop_accepting(&self) {
        self.let_go();
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.stop_accepting();
        }
        if let Some(http) = self.http.take() {
            rt::spawn(async {
                // Clients that were cut ask another node.
                let _ = http.stop(limits::NACOS_LIST_MAX).await;
            });
        }
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.unheard.borrow().is_empty()
            && self.for_control.borrow().is_empty()
            && self.renewed.borrow().is_empty()
    }

    /// What is known of a client beside what the session knows.
    pub(crate) fn facts(&self, id: ConnectId) -> Facts {
        let Some(connection) = self.find(id) else {
            return Facts::default();
        };
        let now = Clock::now();
        let silent_for = now.monotonic.since(connection.heard_at.get()).as_millis() as u64;
        Facts {
            heard_ms: Some(now.wall_ms.saturating_sub(silent_for)),
            told: connection.told.borrow().clone(),
            ..Facts::default()
        }
    }

    /// Asks a client to go to this server, `host:port`. Whoever does not understand that is cut a little later.
    pub(crate) fn redirect(&self, id: ConnectId, to: &str) {
        let (Some(connection), Some((host, port))) = (self.find(id), to.rsplit_once(':')) else {
            return self.close(id, EndedBy::Us(Reason::Drain));
        };
        let leaves_by = Clock::monotonic() + limits::NACOS_PROBE_MAX;
        connection.leaves_by.set(Some(leaves_by));
        connection.line.say(response::reset(host, port), None);
    }

    /// What the control executor is to be told.
    pub(crate) fn take_for_control(&self) -> Vec<ToControl> {
        self.for_control.take()
    }

    /// These are the other nodes from here on. True if clients that hold no connection may have other homes by that.
    pub(crate) fn be_among(&self, neighbours: Arc<Neighbours>) -> bool {
        let table = Arc::clone(&neighbours.table);
        let former = self.neighbours.replace(Some(neighbours));
        former.is_none_or(|former| former.table.sessions() != table.sessions())
    }

    /// The control executor has answered.
    pub(crate) fn told(&self, number: u32, answer: Option<AskResponse>) {
        if let Some(waiting) = self.asked.borrow_mut().remove(&number) {
            // Whoever asked may have given up.
            let _ = waiting.send(answer);
        }
    }

    /// What others know; nothing if they do not tell, or too much is asked at a time.
    async fn ask_control(&self, ask: Ask) -> Option<AskResponse> {
        let (tell, told) = oneshot::channel();
        {
            let mut asked = self.asked.borrow_mut();
            if asked.len() >= limits::NACOS_ASKS_MAX {
                return None;
            }
            // Each is answered once, and used again only after that.
            let last = asked.last_key_value();
            let number = last.map_or(0, |(&last, _)| last.wrapping_add(1));
            asked.insert(number, tell);
            self.tell_control(ToControl::Asked(self.core, number, ask));
        }
        told.await.ok().flatten()
    }

    fn tell_control(&self, message: ToControl) {
        // Bounded by those who wait, here or on another node.
        self.for_control.borrow_mut().push(message);
        self.ringer.ring_if_asleep();
    }

    /// How many connections there are.
    pub(crate) fn connections(&self) -> usize {
        self.connections.borrow().len()
    }

    /// How many requests were not understood.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.get()
    }

    fn count_refused(&self) {
        self.refused.set(self.refused.get() + 1);
    }

    pub(crate) fn open_connections(&self) -> Vec<ConnectId> {
        let connections = self.connections.borrow();
        connections.iter().map(|(_, it)| it.id).collect()
    }

    pub(crate) fn close(&self, id: ConnectId, ended_by: EndedBy) {
        if let Some(connection) = self.find(id) {
            connection.line.cut(ended_by);
        }
    }

    /// The connections that said something since this was asked last.
    pub(crate) fn take_unheard(&self) -> VecDeque<Rc<Connection>> {
        self.unheard.take()
    }

    /// Has what a connection says heard, one after the other as long as each is taken.
    pub(crate) fn hear(
        &self,
        connection: &Rc<Connection>,
        mut is_taken: impl FnMut(Heard) -> Result<(), Heard>,
    ) {
        for _ in 0..HEARD_PER_TURN {
            let Some(heard) = connection.next_heard() else {
                return;
            };
            let is_over = matches!(heard, Heard::Closed(_));
            if let Err(heard) = is_taken(heard) {
                // It stays listed until there is credit.
                return connection.put_back(heard);
            }
            if is_over {
                connection.end();
                let slot = connection.id.slot - ConnectId::FOREIGN_SLOTS;
                self.connections.borrow_mut().remove(slot as usize);
                return;
            }
        }
        self.list(Rc::clone(connection));
    }

    fn list(&self, connection: Rc<Connection>) {
        // Bounded by the connections: each is there once.
        self.unheard.borrow_mut().push_back(connection);
    }

    /// Carries out what the session wants of one of these connections.
    pub(crate) fn perform(&self, effect: Effect, session: &mut Session) {
        let connection = effect.connect_id().and_then(|id| self.find(id));
        let Some(connection) = connection else {
            return;
        };
        match effect {
            Effect::Answer {
                reply_to, answer, ..
            } => connection.answered(reply_to.request_id, answer),
            Effect::Push { request_id, .. } => self.push(&connection, request_id, session),
            Effect::Resume(_) => self.list(connection),
            Effect::Close(_) => connection.line.cut(EndedBy::Operator),
            other => unreachable!("{other:?} is about no connection"),
        }
    }

    /// Gives a list to those calls that wait for it, and says it to the client unless all of them wanted it once.
    fn push(&self, connection: &Rc<Connection>, number: u32, session: &mut Session) {
        if !connection.line.has_room() {
            return session.no_room(connection.id, number);
        }
        let Some(push) = session.bare_push(connection.id, number) else {
            return;
        };
        if let Some(reader) = &*connection.reader.borrow() {
            let json = match push.key.slice {
                Slice::Plain => push.body,
                _ => plain::nothing(&push.key.data_info_id, push.version),
            };
            let is_taken = reader.put(List {
                number,
                version: push.version,
                json,
                register_ids: push.register_ids,
            });
            if is_taken {
                self.settle(connection, number);
            }
            return;
        }
        let service = match push.key.slice {
            Slice::Instances(_) => push.body,
            // Whoever may not subscribe is shown nothing, in its own words.
            _ => service_info::encode_empty(&push.key.data_info_id, push.version).into(),
        };
        if connection.give(&push.register_ids, &service) {
            return self.settle(connection, number);
        }
        let Some(datagrams) = connection.datagrams.borrow().clone() else {
            let message = response::notify(number, service);
            return connection.line.say(message, Some(number));
        };
        let message = datagram::tell(number, &service_info::alone(&service));
        match message.is_some_and(|message| datagrams.send(&message).is_ok()) {
            true => self.note(connection, Heard::Sent(number)),
            // Whoever is told by datagram asks again soon.
            false => self.settle(connection, number),
        }
    }

    /// A push needs no answer of the client.
    fn settle(&self, connection: &Rc<Connection>, number: u32) {
        self.note(connection, Heard::Sent(number));
        let is_taken = true;
        self.note(connection, Heard::Acknowledged { number, is_taken });
    }

    /// Asks whoever has been silent whether it lives, and ends those that do not answer or take nothing.
    pub(crate) fn look(self: &Rc<Self>, now: Instant) {
        if self.connections.borrow().is_empty()
            || now.since(self.looked_at.get()) < limits::NACOS_LOOK_EVERY
        {
            return;
        }
        self.looked_at.set(now);
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.look(now);
        }
        self.look_at_providers(now);
        self.look_at_askers(now);
        self.look_at_kept(now);
        self.look_at_leases(now);
        self.events.forget();
        self.packed.forget();
        for (_, connection) in &*self.connections.borrow() {
            if connection.reader.borrow().is_some() {
                // It lives as long as the HTTP connection of whoever reads.
                connection.be_heard(now);
            }
            if connection.line.stalled_for() > limits::WRITE_STALL_MAX {
                connection.line.cut(EndedBy::Us(Reason::Stalled));
            }
            if connection.leaves_by.get().is_some_and(|at| at <= now) {
                connection.line.cut(EndedBy::Us(Reason::Drain));
            }
            match connection.probed_at.get() {
                Some(at) if now.since(at) >= limits::NACOS_PROBE_MAX => {
                    connection.line.cut(EndedBy::Silent);
                }
                None if now.since(connection.heard_at.get()) >= limits::NACOS_SILENCE_MAX => {
                    connection.probed_at.set(Some(now));
                    connection.line.say(response::detect(), None);
                }
                _ => {}
            }
        }
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        let has_some = !self.connections.borrow().is_empty();
        has_some.then(|| self.looked_at.get() + limits::NACOS_LOOK_EVERY)
    }

    /// Nobody's silence counts that this core could not hear.
    pub(crate) fn stood_still(&self, now: Now) {
        if let Some(server) = &mut *self.server.borrow_mut() {
            server.stood_still(now);
        }
        let now = now.monotonic;
        self.stood_still_at.set(now);
        for (_, connection) in &*self.connections.borrow() {
            connection.be_heard(now);
        }
    }

    fn find(&self, id: ConnectId) -> Option<Rc<Connection>> {
        let slot = id.slot - ConnectId::FOREIGN_SLOTS;
        let connections = self.connections.borrow();
        let connection = connections.get(slot as usize)?;
        (connection.id == id).then(|| Rc::clone(connection))
    }

    /// Has the core hear this of a connection.
    fn note(&self, connection: &Rc<Connection>, heard: Heard) {
        if connection.note(heard) {
            self.list(Rc::clone(connection));
        }
        self.ringer.ring_if_asleep();
    }
}

impl grpc::Service for Nacos {
    type Connection = Connection;

    fn opened(&self, peer: SocketAddr, local: SocketAddr, line: Rc<Line>) -> Rc<Connection> {
        let mut connections = self.connections.borrow_mut();
        let place = connections.vacant_entry();
        let slot = u32::try_from(place.key()).expect("fewer than descriptors");
        let generation = self.opened.get();
        self.opened.set(generation.wrapping_add(1));
        let id = ConnectId {
            core: self.core,
            slot: ConnectId::FOREIGN_SLOTS + slot,
            generation,
        };
        let connection = Rc::new(Connection::new(id, peer, line, Clock::now()));
        place.insert(Rc::clone(&connection));
        drop(connections);
        self.note(&connection, Heard::Opened { peer, local });
        connection
    }

    fn introduced(&self, connection: &Connection, shown: &Shown) {
        connection.who.replace(Some(shown.name.clone()));
    }

    async fn answer(self: Rc<Self>, connection: Rc<Connection>, message: Bytes) -> Message {
        connection.be_heard(Clock::monotonic());
        self.call(&connection, &message).await
    }

    fn heard(&self, connection: &Connection, message: &[u8]) {
        connection.be_heard(Clock::monotonic());
        let said = Said::of(message);
        match said {
            Ok(Said::Setup {
                app,
                client_version,
                labels,
                asks_abilities,
            }) => {
                let mut names = self.names.borrow_mut();
                let labels = labels.iter();
                let labels = labels.map(|(name, value)| (names.intern(name), names.intern(value)));
                let told = Introduction {
                    labels: labels.collect(),
                    client_version: Some(names.intern(&client_version)),
                    connection: Some(connection.name.as_str().into()),
                };
                connection.told.replace(told);
                connection.app.replace(names.intern(&app));
                if asks_abilities {
                    connection.line.say(response::abilities(), None);
                }
                match self.admission.place_of_app(&app) {
                    Ok(place) => drop(connection.place.replace(Some(place))),
                    Err(reason) => {
                        tracing::warn!(target: "rollcall::nacos", peer = %connection.peer, %reason, "gRPC connection refused");
                        connection.line.cut(EndedBy::Us(Reason::Limit));
                    }
                }
            }
            Ok(Said::Answer {
                request_id,
                is_taken,
            }) => {
                if let (Ok(number), Some(connection)) =
                    (request_id.parse(), self.find(connection.id))
                {
                    self.note(&connection, Heard::Acknowledged { number, is_taken });
                }
            }
            Err(error) => {
                let connection = connection.id;
                tracing::debug!(target: "rollcall::nacos", %connection, %error, "ignoring an unrecognized message on a Nacos client stream");
            }
        }
    }

    fn sent(&self, connection: &Connection, number: u32) {
        if let Some(connection) = self.find(connection.id) {
            self.note(&connection, Heard::Sent(number));
        }
    }

    fn has_room(&self, connection: &Connection) {
        if let Some(connection) = self.find(connection.id) {
            self.note(&connection, Heard::Writable);
        }
    }

    fn closed(&self, connection: &Connection, ended_by: EndedBy) {
        let ended_by = match ended_by {
            EndedBy::Peer
                if Clock::monotonic() < self.stood_still_at.get() + limits::CATCH_UP_MAX =>
            {
                EndedBy::PeerUnheard
            }
            // It did as it was asked, and registers again elsewhere.
            EndedBy::Peer if connection.leaves_by.get().is_some() => EndedBy::Us(Reason::Drain),
            ended_by => ended_by,
        };
        if let Some(connection) = self.find(connection.id) {
            self.note(&connection, Heard::Closed(ended_by));
        }
    }
}
