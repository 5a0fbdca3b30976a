//! The shared layer between a core's session and its clients that do not speak Bolt.
//!
//! The session knows only connections, requests and pushes. The gateway gives each Nacos, HTTP or
//! DNS client a virtual connection, and queues that connection's events for the worker. The events
//! of one client are handled in order, and a request without credit waits for it, as on a Bolt
//! connection. A front end reaches the session only with a grant from the core's guard. The gateway
//! also holds the channel to the control executor.

pub(crate) mod access;
mod config;
mod connection;
mod connectionless;
mod control;
mod credentials;
mod history;
mod http_error;
mod leases;
mod list;
mod moving;
mod overrides;
mod permit;
pub(crate) mod requests;
mod revocation;
mod service_lists;
mod stored;
mod stored_requests;
mod watcher;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::http::access::AccessPolicy;
use rollcall_core::gateway::Guard;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{ConnectId, CoreId, Interner, Name};
use rollcall_core::protocol::json;
use rollcall_core::protocol::nacos::{GrpcMessage, Visibility};
use rollcall_core::query::topic::Projection;
use rollcall_core::session::Session;
use rollcall_core::session::pushes::PushContent;
use rollcall_core::session::queries::TransportInfo;
use rollcall_core::support::tables::Seed;
use rollcall_io::clock::Clock;
use rollcall_io::executor::WakeHandle;
use rollcall_io::grpc::GrpcSendQueue;
use rollcall_io::net::{Admission, CloseReason, SocketEndedBy};
use slab::Slab;

use crate::permissions::SharedGuard;
use config::ServedConfigs;
use control::ControlClient;
use leases::LeaseDriver;
use service_lists::ServiceScans;

pub use connection::GatewayEvent;
pub(crate) use connection::{Endpoints, GatewayConnection};
pub(crate) use http_error::HttpError;
pub use leases::LeaseRoute;
pub(crate) use list::{ListSink, ListUpdate};
pub use stored::StoredInstances;
pub(crate) use watcher::ListWatcher;

/// The most events of one connection that are handled before other connections get their turn.
const EVENTS_PER_TURN: usize = 256;

/// What a gateway is created with.
pub(crate) struct GatewayOptions {
    /// The zone of publishers whose protocol has no zones.
    pub(crate) zone: Name,
    /// Which publishers are visible across protocols.
    pub(crate) visibility: Visibility,
    /// The policy of the admin ports, which also decides who is an operator here.
    pub(crate) access: AccessPolicy,
    /// The connection limits, shared with the Bolt listeners.
    pub(crate) admission: Arc<Admission>,
}

/// The virtual connections of one core.
pub struct Gateway {
    pub(crate) core: CoreId,
    /// Wakes the worker when there is something to handle.
    pub(crate) wake_handle: WakeHandle,
    pub(crate) admission: Arc<Admission>,
    pub(crate) names: RefCell<Interner>,
    /// Sends requests to the control executor.
    pub control: ControlClient,
    zone: Name,
    visibility: Visibility,
    access: AccessPolicy,
    guard: SharedGuard,
    /// Counts the changes of the access keys.
    keys_version: Cell<u64>,
    leases: LeaseDriver,
    configs: ServedConfigs,
    connections: RefCell<Slab<Rc<GatewayConnection>>>,
    /// The generation of the next connection id.
    next_generation: Cell<u32>,
    /// Connections with queued events, each at most once.
    ready: RefCell<VecDeque<Rc<GatewayConnection>>>,
    service_scans: ServiceScans,
    /// The number of malformed or refused requests.
    refused_count: Cell<u64>,
    /// When this core last resumed after a stall. A client that disconnects soon afterwards may
    /// have timed out because of it.
    stalled_at: Cell<Option<Instant>>,
    /// When connectionless clients were last asked to move to another node.
    asked_to_move_at: Cell<Option<Instant>>,
    /// The node is isolated, and other session nodes may be up.
    is_cut_off: Cell<bool>,
}

impl Gateway {
    pub(crate) fn new(
        core: CoreId,
        wake_handle: WakeHandle,
        seed: Seed,
        options: GatewayOptions,
    ) -> Self {
        Self {
            core,
            control: ControlClient::new(core, wake_handle.clone()),
            wake_handle,
            admission: options.admission,
            names: RefCell::new(Interner::new(seed)),
            zone: options.zone,
            visibility: options.visibility,
            guard: Rc::new(RefCell::new(Guard::new(options.access.empty_keys()))),
            access: options.access,
            keys_version: Cell::default(),
            leases: LeaseDriver::new(),
            configs: ServedConfigs::default(),
            connections: RefCell::default(),
            next_generation: Cell::default(),
            ready: RefCell::default(),
            service_scans: ServiceScans::default(),
            refused_count: Cell::default(),
            stalled_at: Cell::default(),
            asked_to_move_at: Cell::default(),
            is_cut_off: Cell::default(),
        }
    }

    /// Whether nothing is queued for the worker.
    pub(crate) fn is_idle(&self) -> bool {
        self.ready.borrow().is_empty() && self.control.is_idle() && self.leases.is_idle()
    }

    /// Opens a virtual connection. Only a gRPC client has a `line` for its output.
    pub(crate) fn opened(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        line: Option<Rc<GrpcSendQueue>>,
    ) -> Rc<GatewayConnection> {
        let mut connections = self.connections.borrow_mut();
        let entry = connections.vacant_entry();
        let slot = u32::try_from(entry.key()).expect("the connection count fits in u32");
        let generation = self.next_generation.get();
        self.next_generation
            .set((generation + 1) % ConnectId::GRPC_GENERATION_BIT);
        let (generation, line) = match line {
            Some(line) => (generation | ConnectId::GRPC_GENERATION_BIT, line),
            None => (generation, Rc::default()),
        };
        let id = ConnectId {
            core: self.core,
            slot: ConnectId::FIRST_GATEWAY_SLOT + slot,
            generation,
        };
        let connection = Rc::new(GatewayConnection::new(id, peer, line, Clock::now()));
        entry.insert(Rc::clone(&connection));
        drop(connections);
        self.queue_event(&connection, GatewayEvent::Opened { peer, local });
        connection
    }

    /// Queues the end of a connection for the session.
    pub(crate) fn on_closed(&self, connection: &GatewayConnection, ended_by: SocketEndedBy) {
        let is_recent = |at: Instant| Clock::monotonic() < at + limits::CATCH_UP_MAX;
        let ended_by = match ended_by {
            SocketEndedBy::Peer if self.stalled_at.get().is_some_and(is_recent) => {
                SocketEndedBy::PeerDuringStall
            }
            // The client obeyed a redirect and will register on another node.
            SocketEndedBy::Peer if connection.redirect_deadline.get().is_some() => {
                SocketEndedBy::Us(CloseReason::Drain)
            }
            ended_by => ended_by,
        };
        if let Some(connection) = self.find(connection.id) {
            self.queue_event(&connection, GatewayEvent::Closed(ended_by));
        }
    }

    pub(crate) fn find(&self, id: ConnectId) -> Option<Rc<GatewayConnection>> {
        let slot = id.slot - ConnectId::FIRST_GATEWAY_SLOT;
        let connections = self.connections.borrow();
        let connection = connections.get(slot as usize)?;
        (connection.id == id).then(|| Rc::clone(connection))
    }

    /// Closes a connection, if it is still open.
    pub fn close(&self, id: ConnectId, ended_by: SocketEndedBy) {
        if let Some(connection) = self.find(id) {
            connection.outbox.close(ended_by);
        }
    }

    /// The details of a connection that the session does not track, for admin queries.
    pub fn connection_details(&self, id: ConnectId) -> TransportInfo {
        let Some(connection) = self.find(id) else {
            return TransportInfo::default();
        };
        let now = Clock::now();
        let idle_ms = now.monotonic.since(connection.active_at.get()).as_millis() as u64;
        TransportInfo {
            last_received_ms: Some(now.wall_ms.saturating_sub(idle_ms)),
            client_info: connection.client_info.borrow().clone(),
            ..TransportInfo::default()
        }
    }

    /// The number of open connections.
    pub fn connections(&self) -> usize {
        self.connections.borrow().len()
    }

    /// The ids of the connections on this core.
    pub fn open_connections(&self) -> Vec<ConnectId> {
        let connections = self.connections.borrow();
        connections.iter().map(|(_, it)| it.id).collect()
    }

    /// The number of malformed or refused requests.
    pub fn refused(&self) -> u64 {
        self.refused_count.get()
    }

    /// Queues an event of a connection and wakes the worker.
    pub(crate) fn queue_event(&self, connection: &Rc<GatewayConnection>, event: GatewayEvent) {
        if connection.push_event(event) {
            self.schedule(Rc::clone(connection));
        }
        self.wake_handle.wake_if_asleep();
    }

    pub(crate) fn schedule(&self, connection: Rc<GatewayConnection>) {
        // Bounded by the connections: each is queued at most once.
        self.ready.borrow_mut().push_back(connection);
    }

    /// Takes the connections that have queued events.
    pub fn take_ready(&self) -> VecDeque<Rc<GatewayConnection>> {
        self.ready.take()
    }

    /// Passes a connection's events to `handle` in order, until `handle` returns one for lack of
    /// credit.
    pub fn drain_events(
        &self,
        connection: &Rc<GatewayConnection>,
        mut handle: impl FnMut(GatewayEvent) -> Result<(), GatewayEvent>,
    ) {
        for _ in 0..EVENTS_PER_TURN {
            let Some(event) = connection.pop_event() else {
                return;
            };
            let is_closed = matches!(event, GatewayEvent::Closed(_));
            if let Err(event) = handle(event) {
                // The connection stays marked as scheduled. The session resumes it when there is
                // credit.
                return connection.put_back(event);
            }
            if is_closed {
                connection.end();
                let slot = connection.id.slot - ConnectId::FIRST_GATEWAY_SLOT;
                self.connections.borrow_mut().remove(slot as usize);
                return;
            }
        }
        self.schedule(Rc::clone(connection));
    }

    /// Takes a push from the session and delivers it to the connection's watcher. If there is no
    /// watcher, returns the push for the front end to send.
    pub(crate) fn take_push(
        &self,
        connection: &Rc<GatewayConnection>,
        number: u32,
        session: &mut Session,
    ) -> Option<PushContent> {
        if !connection.outbox.has_room_for_response() {
            session.on_blocked(connection.id, number);
            return None;
        }
        let push = session.push_content(connection.id, number)?;
        let Some(sink) = &*connection.list_sink.borrow() else {
            return Some(push);
        };
        let json = match push.key.projection {
            Projection::Json => push.body,
            // A client that may not subscribe receives an empty list.
            _ => json::encode(&push.key.data_info_id, push.version, std::iter::empty()).into(),
        };
        let is_acknowledged = sink.on_list(ListUpdate {
            number,
            version: push.version,
            json,
            register_ids: push.register_ids,
        });
        if is_acknowledged {
            self.acknowledge(connection, number);
        }
        None
    }

    /// Marks a push as sent and acknowledged, when no acknowledgement from the client will come.
    pub(crate) fn acknowledge(&self, connection: &Rc<GatewayConnection>, number: u32) {
        self.queue_event(connection, GatewayEvent::Sent(number));
        let is_accepted = true;
        self.queue_event(
            connection,
            GatewayEvent::Acknowledged {
                number,
                is_accepted,
            },
        );
    }

    /// Sends `probe` to idle clients, and cuts those that do not answer, do not read, or have
    /// ignored a redirect.
    pub(crate) fn check_liveness(&self, now: Instant, probe: fn() -> GrpcMessage) {
        for (_, connection) in &*self.connections.borrow() {
            if connection.list_sink.borrow().is_some() || !connection.notices_close.get() {
                // A connectionless client sends nothing. It lives until its owner, such as a lease
                // or an HTTP response, ends it.
                connection.mark_active(now);
            }
            if connection.outbox.stalled_for() > limits::WRITE_STALL_MAX {
                connection
                    .outbox
                    .close(SocketEndedBy::Us(CloseReason::Stalled));
            }
            if connection
                .redirect_deadline
                .get()
                .is_some_and(|at| at <= now)
            {
                connection
                    .outbox
                    .close(SocketEndedBy::Us(CloseReason::Drain));
            }
            match connection.probed_at.get() {
                Some(at) if now.since(at) >= limits::NACOS_PROBE_TIMEOUT => {
                    connection.outbox.close(SocketEndedBy::Silent);
                }
                None if now.since(connection.active_at.get()) >= limits::NACOS_IDLE_TIMEOUT => {
                    connection.probed_at.set(Some(now));
                    connection.outbox.send(probe(), None);
                }
                _ => {}
            }
        }
    }

    /// Restarts all idle timers after a stall, during which this core could not read from its
    /// clients.
    pub(crate) fn on_stall(&self, now: Instant) {
        self.stalled_at.set(Some(now));
        for (_, connection) in &*self.connections.borrow() {
            connection.mark_active(now);
        }
    }
}
