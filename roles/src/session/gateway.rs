//! The shared layer between a core's session and its clients that do not speak Bolt.
//!
//! The session knows only connections, requests and pushes. The gateway gives each Nacos, HTTP or
//! DNS client a virtual connection, and queues that connection's events for the worker. The events
//! of one client are handled in order, and a request without credit waits for it, as on a Bolt
//! connection. The gateway also holds the core's access keys and its channel to the control
//! executor.

pub(crate) mod access;
mod connection;
mod connectionless;
mod control;
mod http_error;
mod list;
mod permit;
pub(crate) mod requests;
mod watcher;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_core::auth::Keys;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{ConnectId, CoreId, Interner, Name};
use rollcall_core::protocol::json;
use rollcall_core::protocol::nacos::{Message, Worlds};
use rollcall_core::session::Session;
use rollcall_core::session::lane::Slice;
use rollcall_core::session::pushes::BarePush;
use rollcall_core::session::questions::Facts;
use rollcall_core::support::tables::Seed;
use rollcall_io::clock::Clock;
use rollcall_io::executor::Ringer;
use rollcall_io::grpc::Line;
use rollcall_io::net::{Admission, EndedBy, Reason};
use slab::Slab;

use crate::session::permissions::SharedKeys;
use control::ControlClient;

pub(crate) use connection::{Connection, Endpoints, Heard};
pub(crate) use http_error::Refused;
pub(crate) use list::{List, Lists};
pub(crate) use permit::RequestPermit;
pub(crate) use watcher::Follower;

/// The most events of one connection that are handled before other connections get their turn.
const HEARD_PER_TURN: usize = 256;

/// What a gateway is created with.
pub(crate) struct GatewayOptions {
    /// The zone of publishers whose protocol has no zones.
    pub(crate) zone: Name,
    /// Which publishers are visible across protocols.
    pub(crate) worlds: Worlds,
    pub(crate) keys: Keys,
    /// The connection limits, shared with the Bolt listeners.
    pub(crate) admission: Arc<Admission>,
}

/// The virtual connections of one core.
pub(crate) struct Gateway {
    pub(crate) core: CoreId,
    /// Wakes the worker when there is something to handle.
    pub(crate) ringer: Ringer,
    pub(crate) admission: Arc<Admission>,
    pub(crate) names: RefCell<Interner>,
    pub(crate) control: ControlClient,
    zone: Name,
    worlds: Worlds,
    keys: SharedKeys,
    connections: RefCell<Slab<Rc<Connection>>>,
    /// The generation of the next connection id.
    next_generation: Cell<u32>,
    /// Connections with queued events, each at most once.
    unheard: RefCell<VecDeque<Rc<Connection>>>,
    /// The number of connectionless clients of each address.
    visitors: RefCell<BTreeMap<IpAddr, usize>>,
    /// The number of service list requests in progress.
    lists: Cell<usize>,
    /// The number of malformed or refused requests.
    refused_count: Cell<u64>,
    /// When this core last resumed after a stall. A client that disconnects soon afterwards may
    /// have timed out because of it.
    stood_still_at: Cell<Instant>,
}

impl Gateway {
    pub(crate) fn new(core: CoreId, ringer: Ringer, seed: Seed, options: GatewayOptions) -> Self {
        Self {
            core,
            control: ControlClient::new(core, ringer.clone()),
            ringer,
            admission: options.admission,
            names: RefCell::new(Interner::new(seed)),
            zone: options.zone,
            worlds: options.worlds,
            keys: Rc::new(RefCell::new(options.keys)),
            connections: RefCell::default(),
            next_generation: Cell::default(),
            unheard: RefCell::default(),
            visitors: RefCell::default(),
            lists: Cell::default(),
            refused_count: Cell::default(),
            stood_still_at: Cell::default(),
        }
    }

    /// Whether nothing is queued for the worker.
    pub(crate) fn is_quiet(&self) -> bool {
        self.unheard.borrow().is_empty() && self.control.is_idle()
    }

    /// Opens a virtual connection whose output goes to `line`.
    pub(crate) fn opened(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        line: Rc<Line>,
    ) -> Rc<Connection> {
        let mut connections = self.connections.borrow_mut();
        let place = connections.vacant_entry();
        let slot = u32::try_from(place.key()).expect("fewer than descriptors");
        let generation = self.next_generation.get();
        self.next_generation.set(generation.wrapping_add(1));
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

    /// Queues the end of a connection for the session.
    pub(crate) fn closed(&self, connection: &Connection, ended_by: EndedBy) {
        let ended_by = match ended_by {
            EndedBy::Peer
                if Clock::monotonic() < self.stood_still_at.get() + limits::CATCH_UP_MAX =>
            {
                EndedBy::PeerUnheard
            }
            // The client obeyed a redirect and will register on another node.
            EndedBy::Peer if connection.leaves_by.get().is_some() => EndedBy::Us(Reason::Drain),
            ended_by => ended_by,
        };
        if let Some(connection) = self.find(connection.id) {
            self.note(&connection, Heard::Closed(ended_by));
        }
    }

    pub(crate) fn find(&self, id: ConnectId) -> Option<Rc<Connection>> {
        let slot = id.slot - ConnectId::FOREIGN_SLOTS;
        let connections = self.connections.borrow();
        let connection = connections.get(slot as usize)?;
        (connection.id == id).then(|| Rc::clone(connection))
    }

    pub(crate) fn close(&self, id: ConnectId, ended_by: EndedBy) {
        if let Some(connection) = self.find(id) {
            connection.line.cut(ended_by);
        }
    }

    /// The details of a connection that the session does not track, for admin queries.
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

    /// The number of open connections.
    pub(crate) fn connections(&self) -> usize {
        self.connections.borrow().len()
    }

    pub(crate) fn open_connections(&self) -> Vec<ConnectId> {
        let connections = self.connections.borrow();
        connections.iter().map(|(_, it)| it.id).collect()
    }

    /// The number of malformed or refused requests.
    pub(crate) fn refused(&self) -> u64 {
        self.refused_count.get()
    }

    pub(crate) fn count_refused(&self) {
        self.refused_count.set(self.refused_count.get() + 1);
    }

    /// Queues an event of a connection and wakes the worker.
    pub(crate) fn note(&self, connection: &Rc<Connection>, heard: Heard) {
        if connection.note(heard) {
            self.list(Rc::clone(connection));
        }
        self.ringer.ring_if_asleep();
    }

    pub(crate) fn list(&self, connection: Rc<Connection>) {
        // Bounded by the connections: each is queued at most once.
        self.unheard.borrow_mut().push_back(connection);
    }

    /// Takes the connections that have queued events.
    pub(crate) fn take_unheard(&self) -> VecDeque<Rc<Connection>> {
        self.unheard.take()
    }

    /// Passes a connection's events to `handle` in order, until `handle` returns one for lack of
    /// credit.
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
                // The connection stays marked as scheduled. The session resumes it when there is
                // credit.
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

    /// Takes a push from the session and delivers it to the connection's watcher. If there is no
    /// watcher, returns the push for the front end to send.
    pub(crate) fn take_push(
        &self,
        connection: &Rc<Connection>,
        number: u32,
        session: &mut Session,
    ) -> Option<BarePush> {
        if !connection.line.has_room() {
            session.no_room(connection.id, number);
            return None;
        }
        let push = session.bare_push(connection.id, number)?;
        let Some(reader) = &*connection.reader.borrow() else {
            return Some(push);
        };
        let json = match push.key.slice {
            Slice::Plain => push.body,
            // A client that may not subscribe receives an empty list.
            _ => json::encode(&push.key.data_info_id, push.version, std::iter::empty()).into(),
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
        None
    }

    /// Marks a push as sent and acknowledged, when no acknowledgement from the client will come.
    pub(crate) fn settle(&self, connection: &Rc<Connection>, number: u32) {
        self.note(connection, Heard::Sent(number));
        let is_taken = true;
        self.note(connection, Heard::Acknowledged { number, is_taken });
    }

    /// Sends `probe` to idle clients, and cuts those that do not answer, do not read, or have
    /// ignored a redirect.
    pub(crate) fn check_liveness(&self, now: Instant, probe: fn() -> Message) {
        for (_, connection) in &*self.connections.borrow() {
            if connection.reader.borrow().is_some() {
                // A watcher sends nothing. It lives until its owner, such as an HTTP response,
                // drops it.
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
                    connection.line.say(probe(), None);
                }
                _ => {}
            }
        }
    }

    /// Restarts all idle timers after a stall, during which this core could not read from its
    /// clients.
    pub(crate) fn stood_still(&self, now: Instant) {
        self.stood_still_at.set(now);
        for (_, connection) in &*self.connections.borrow() {
            connection.be_heard(now);
        }
    }

    /// When this core last resumed after a stall. Heartbeat and lease timeouts count from then at
    /// the earliest.
    pub(crate) fn last_stall(&self) -> Instant {
        self.stood_still_at.get()
    }
}
