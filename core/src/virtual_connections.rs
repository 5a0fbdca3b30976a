//! The clients of one core that do not speak Bolt, as a state machine.
//!
//! The session knows only connections, requests and pushes. The table gives each Nacos, HTTP or DNS
//! client a connection, turns its calls into requests, and answers each call exactly once. Calls may
//! overlap. One that its client has cancelled runs to its end, and the driver drops the response.
//!
//! ```text
//! front end ──call──► VirtualConnections ──feed──► Engine ──ClientEffect──► VirtualConnections ──TableEffect──► front end
//! ```
//!
//! The events of one connection reach the session in order, and a request without credit waits for
//! it. After every input, the driver takes the effects from [`VirtualConnections::next_effect`].

mod batches;
mod connection;
mod effect;
mod leases;
mod lists;
mod liveness;
mod pinned;
mod polls;
mod pushes;
mod queries;
mod queue;
mod ref_times;
mod repeats;
mod requests;
mod revocation;
mod traffic;
mod writes;

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rollcall_protocol::machine::{Instant, Now, earliest};
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::memory;
use rollcall_protocol::model::names::{ConnectId, CoreId, Interner, Name};
use rollcall_protocol::nacos::Visibility;
use rollcall_protocol::nacos::sdk::Sdk;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::budget::MemoryBudget;
use rollcall_protocol::support::tables::{Seed, SeededMap};

use crate::access::Guard;
use crate::access::list_times::ListClock;
use crate::engine::ClientEffect;
use crate::limits;
use crate::sdk_answers;
use crate::session::Session;
use crate::session::core_message::Barrier;

pub use connection::ClientKind;
use connection::{Connections, QueuedEvent};
pub use effect::{CallResult, ConnectionChange, ListUpdate, Reply, TableEffect};
use lists::ListCalls;
pub use liveness::ClusterView;
use liveness::NodeCondition;
use queries::PendingLookup;
use requests::Pending;
use writes::WriteCalls;

/// What the table needs from its driver while it handles an input.
pub trait TableHost {
    /// Says where the response to a call goes.
    type Call;
    /// Counts a connection against the node's limits until it is dropped.
    type Permit;

    /// Admits a client that has no socket of its own, or says which limit is reached.
    /// Without an address, only the limit of the node applies. A client that `holds_file` keeps
    /// an HTTP connection or a UDP socket open.
    fn admit(&self, address: Option<IpAddr>, holds_file: bool) -> Result<Self::Permit, String>;
    /// Whether the client of a call still waits for its response.
    fn is_waiting(&self, call: &Self::Call) -> bool;
    /// Whether a connection can take another response that has a list.
    fn has_room_for_response(&self, connection: ConnectId) -> bool;
    /// Whether it can take another push. If not, [`VirtualConnections::on_writable`] must follow.
    fn has_room_for_push(&self, connection: ConnectId) -> bool;
}

/// What a table is created with.
#[derive(Debug)]
pub struct TableOptions {
    /// The core that runs the table.
    pub core: CoreId,
    /// Seeds its hash tables.
    pub seed: Seed,
    /// The zone of publishers whose protocol has no zones.
    pub zone: Name,
    /// Which publishers are visible across protocols.
    pub visibility: Visibility,
    /// The access keys.
    pub guard: Guard,
    /// The node's memory budget.
    pub memory: Arc<MemoryBudget>,
}

/// The virtual connections of one core, with their calls.
pub struct VirtualConnections<H: TableHost> {
    /// The driver's side of the connections.
    pub host: H,
    now: Now,
    options: TableOptions,
    names: Interner,
    connections: Connections<H::Permit>,
    /// Numbers the requests and barriers of all connections.
    last_number: u32,
    /// The requests and barriers whose result something waits for.
    pending: SeededMap<u32, Pending<H::Call>>,
    /// Barriers of no connection, for the session. Bounded by the calls.
    barriers: Vec<Barrier>,
    writes: WriteCalls<H::Call>,
    lists: ListCalls<H::Call>,
    list_clock: ListClock,
    lookups: SeededMap<u32, PendingLookup<H::Call>>,
    /// The requests about leases that are in progress.
    lease_calls: usize,
    cluster: ClusterView,
    condition: NodeCondition,
    swept_at: Instant,
    effects: VecDeque<TableEffect<H::Call>>,
}

impl<H: TableHost> VirtualConnections<H> {
    /// Creates a table without connections.
    pub fn new(now: Now, host: H, options: TableOptions) -> Self {
        Self {
            host,
            now,
            names: Interner::new(options.seed),
            connections: Connections::new(options.core),
            last_number: 0,
            pending: options.seed.map(),
            barriers: Vec::new(),
            writes: WriteCalls::new(options.seed),
            lists: ListCalls::new(options.seed),
            list_clock: ListClock::new(now),
            lookups: options.seed.map(),
            lease_calls: 0,
            cluster: ClusterView::default(),
            condition: NodeCondition::default(),
            swept_at: Instant::default(),
            effects: VecDeque::new(),
            options,
        }
    }

    /// Sets the time of the inputs that follow, unless the table has a later one.
    pub fn set_time(&mut self, now: Now) {
        if now.monotonic >= self.now.monotonic {
            self.now = now;
        }
    }

    /// Takes the next thing that the driver must do.
    pub fn next_effect(&mut self) -> Option<TableEffect<H::Call>> {
        self.effects.pop_front()
    }

    /// Adds a gRPC connection, which its listener has admitted.
    pub fn open_grpc(&mut self, peer: SocketAddr, local: SocketAddr) -> ConnectId {
        self.connections.open(self.now, ClientKind::Grpc, (peer, local), None)
    }

    /// Opens a connection for a client that has none of its own.
    pub fn open(
        &mut self,
        kind: ClientKind,
        peer: SocketAddr,
        local: SocketAddr,
    ) -> Result<ConnectId, Refusal> {
        let address = (kind != ClientKind::Cache).then_some(peer.ip());
        let holds_file = match kind {
            ClientKind::Grpc | ClientKind::Watch => true,
            ClientKind::Poller => peer.port() != 0,
            ClientKind::Cache => false,
        };
        let permit = self.host.admit(address, holds_file);
        let permit = permit.map_err(|reason| Refusal::new(RefusalKind::Busy, reason))?;
        Ok(self.connections.open(self.now, kind, (peer, local), Some(permit)))
    }

    /// The application that a client has named, or an empty text.
    pub fn app(&self, id: ConnectId) -> &str {
        self.connections.get(id).map_or("", |it| &it.app)
    }

    /// Records the application that a client has named.
    pub fn set_app(&mut self, id: ConnectId, app: &str) {
        if let Some(connection) = self.connections.get_mut(id) {
            connection.app = self.names.intern(app);
        }
    }

    /// Records the SDK of a gRPC client that has registered nothing yet, and returns the id that its
    /// connection has from here on. An id carries the class of its client, so another class needs
    /// another connection.
    pub fn set_sdk(&mut self, id: ConnectId, sdk: Sdk, local: SocketAddr) -> ConnectId {
        let Some(connection) = self.connections.open_mut(id) else {
            return id;
        };
        connection.sdk = sdk;
        if sdk_answers::closes_after_failed_redo(sdk) {
            connection.reregistration.gives_up_until =
                self.now.monotonic + limits::NACOS_REDO_PERIOD;
        }
        if !sdk_answers::extends_grace(sdk) {
            return id;
        }
        let (peer, name) = (connection.peer, connection.name.clone());
        self.on_closed(id, SocketEndedBy::Peer);
        let opened = self.open_grpc(peer, local);
        if let Some(connection) = self.connections.get_mut(opened) {
            connection.sdk = sdk;
            connection.name = name;
        }
        self.connections.mark_slow(opened)
    }

    /// The SDK that a gRPC client has reported.
    pub fn sdk_of(&self, id: ConnectId) -> Sdk {
        self.connections.get(id).map_or(Sdk::Unknown, |it| it.sdk)
    }

    /// Closes a connection, if it is still open. A gRPC connection ends when its socket has.
    pub fn close(&mut self, id: ConnectId, ended_by: SocketEndedBy) {
        let Some(connection) = self.connections.get_mut(id).filter(|it| !it.is_closing) else {
            return;
        };
        connection.is_closing = true;
        match connection.kind {
            ClientKind::Grpc => self.emit(TableEffect::Close(id, ended_by)),
            _ => self.on_closed(id, ended_by),
        }
    }

    /// Handles the end of a connection's socket.
    pub fn on_closed(&mut self, id: ConnectId, ended_by: SocketEndedBy) {
        let Some(connection) = self.connections.get_mut(id) else {
            return;
        };
        connection.is_closing = true;
        let ended_by = match ended_by {
            SocketEndedBy::Peer | SocketEndedBy::Unreachable
                if self.condition.has_stalled(self.now.monotonic) =>
            {
                SocketEndedBy::PeerDuringStall
            }
            // The client obeyed a redirect and will register on another node.
            SocketEndedBy::Peer | SocketEndedBy::Unreachable
                if connection.redirect_deadline.is_some() =>
            {
                SocketEndedBy::Us(CloseReason::Drain)
            }
            ended_by => ended_by,
        };
        let calls = std::mem::take(&mut connection.calls);
        self.connections.queue(id, QueuedEvent::Closed(ended_by));
        for (_, number) in calls {
            self.fail_list_call(number, requests::closed());
        }
    }

    /// Applies an effect of the session to a connection of this table.
    pub fn on_effect(&mut self, effect: ClientEffect, session: &mut Session) {
        match effect {
            ClientEffect::Response { connect_id, reply_to, response } => {
                self.on_response(connect_id, reply_to.request_id, response);
            }
            ClientEffect::Push { connect_id, request_id } => {
                self.on_push(connect_id, request_id, session)
            }
            ClientEffect::Resume(id) => self.connections.schedule(id),
            ClientEffect::Close(id) => self.close(id, SocketEndedBy::Operator),
        }
    }

    /// When [`Self::handle_timeout`] is due.
    pub fn next_timeout(&self) -> Option<Instant> {
        let timeouts = [self.sweeps_at(), self.lists.next_timeout()];
        earliest(timeouts)
    }

    /// Handles what is due. After a stall, [`Self::on_stall`] must come first.
    pub fn handle_timeout(&mut self) {
        let now = self.now.monotonic;
        self.handle_list_timeouts();
        if self.sweeps_at().is_some_and(|at| at <= now) {
            self.swept_at = now;
            let remote = self.connections.iter();
            let remote =
                remote.filter(|it| matches!(it.kind, ClientKind::Grpc | ClientKind::Poller));
            for id in Vec::from_iter(remote.map(|it| it.id)) {
                self.expire_polls(id);
                self.repeat_pushes(id);
                self.check_liveness(id);
            }
            self.check_unconfirmed();
            self.close_for_reregistration();
        }
    }

    fn sweeps_at(&self) -> Option<Instant> {
        (self.connection_count() > 0).then(|| self.swept_at + limits::NACOS_IDLE_CHECK_INTERVAL)
    }

    /// The number of connections that the session knows, or is about to.
    pub fn connection_count(&self) -> usize {
        self.connections.len()
    }

    /// An estimate of the memory of the connections and their grants.
    pub fn memory_bytes(&self) -> usize {
        let grants: usize = self.connections.iter().map(|it| it.grants.memory_bytes()).sum();
        self.connections.len() * memory::VIRTUAL_CONNECTION_BYTES + grants
    }

    pub fn connection_ids(&self) -> impl Iterator<Item = ConnectId> {
        self.connections.iter().map(|it| it.id)
    }

    /// Whether a connection exists and is not closing.
    pub fn is_open(&self, id: ConnectId) -> bool {
        self.connections.get(id).is_some_and(|it| !it.is_closing)
    }

    /// Whether closing a connection makes its client reconnect. Closing any other only loses its
    /// registrations.
    pub fn can_move(&self, id: ConnectId) -> bool {
        self.connections.get(id).is_some_and(|it| it.kind.notices_close())
    }

    /// The name of a connection, as sent to its client. It is empty for an unknown one.
    pub fn name_of(&self, id: ConnectId) -> &str {
        self.connections.get(id).map_or("", |it| &it.name)
    }

    fn next_number(&mut self) -> u32 {
        self.last_number = self.last_number.wrapping_add(1);
        self.last_number
    }

    fn emit(&mut self, effect: TableEffect<H::Call>) {
        // Bounded by one input: the driver takes all effects after each.
        self.effects.push_back(effect);
    }

    fn respond(&mut self, call: H::Call, result: CallResult) {
        self.emit(TableEffect::Respond(call, result));
    }
}

impl<H: TableHost> std::fmt::Debug for VirtualConnections<H> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("VirtualConnections")
            .field("connections", &self.connection_count())
            .field("pending", &self.pending.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
