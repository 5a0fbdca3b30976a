//! Drives a core's [`VirtualConnections`] for the front ends that do not speak Bolt.
//!
//! It gives the table the time, carries out its effects and wakes the worker. A front end reaches the
//! table only with a grant from the core's guard. The gateway also holds the channel to the control
//! executor, and the config entries.

pub(crate) mod access;
mod admission;
mod calls;
mod catalog_body;
mod config_store;
mod control;
mod credentials;
mod cut_offs;
mod grpc_client;
mod history;
mod http_error;
mod leases;
mod logins;
mod outlets;
mod overrides;
mod permit;
mod recent_names;
mod service_lists;
mod shared_scans;
mod stored;
mod stored_requests;
mod transfers;
mod watcher;

use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::config_store::feed::ConfigStoreFeed;
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::messages::PollMessage;
use rollcall_cluster::admission::connections::Admission;
use rollcall_core::access::{EstablishedKeys, Guard, KeyChange};
use rollcall_core::limits;
use rollcall_core::session::WriteEpoch;
use rollcall_core::session::queries::TransportInfo;
use rollcall_core::virtual_connections::{TableEffect, TableOptions, VirtualConnections};
use rollcall_io::clock::CoreClock;
use rollcall_io::executor::WakeHandle;
use rollcall_io::log_limit::LogLimiter;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::{ConnectId, CoreId, Interner, Name};
use rollcall_protocol::nacos::datagram::DatagramEncoder;
use rollcall_protocol::nacos::{Visibility, response};
use rollcall_protocol::support::tables::Seed;
use rollcall_protocol::support::transfer_memory::TransferMemory;
use slab::Slab;

use crate::permissions::SharedGuard;
use calls::Waiter;
use config_store::ServedConfigs;
use control::ControlClient;
use service_lists::ServiceScans;

pub(crate) use admission::HttpWork;
pub use admission::{HeldCall, HeldRequest, SharedAdmission};
pub(crate) use calls::Call;
pub(crate) use catalog_body::catalog_response;
pub(crate) use config_store::{
    CloneItem, CloneRequest, ImportFailure, ImportOutcome, ImportUpload,
};
pub(crate) use grpc_client::{GrpcCall, GrpcClient, GrpcStream, ResponseKind};
pub(crate) use http_error::HttpError;
pub(crate) use outlets::{Endpoints, ListSink, Outlet, Outlets};
pub(crate) use rollcall_core::virtual_connections::ListUpdate;
pub use stored::StoredInstances;
pub(crate) use transfers::{off_core, off_core_if_large};
pub(crate) use watcher::ListWatcher;

pub(crate) type Table = VirtualConnections<Outlets>;

/// What a gateway is created with.
pub(crate) struct GatewayOptions {
    pub(crate) config_feed: Arc<ConfigStoreFeed>,
    pub(crate) transfer_memory: Arc<TransferMemory>,
    pub(crate) writes: Option<Arc<WriteEpoch>>,
    /// The zone of publishers whose protocol has no zones.
    pub(crate) zone: Name,
    /// Which publishers are visible across protocols.
    pub(crate) visibility: Visibility,
    /// The policy of the admin ports, which also decides who is an operator here.
    pub(crate) access: AccessPolicy,
    /// The connection limits, shared with the Bolt listeners.
    pub(crate) admission: Arc<Admission>,
    pub(crate) requests: SharedAdmission,
}

/// The gateway of one core.
pub struct Gateway {
    pub(crate) core: CoreId,
    /// Wakes the worker when there is something to handle.
    pub(crate) wake_handle: WakeHandle,
    pub(crate) admission: Arc<Admission>,
    pub(crate) transfer_memory: Arc<TransferMemory>,
    /// Decides when the requests of all protocols start.
    pub requests: SharedAdmission,
    pub(crate) names: RefCell<Interner>,
    pub(crate) datagrams: RefCell<DatagramEncoder>,
    /// Sends requests to the control executor.
    pub control: ControlClient,
    visibility: Visibility,
    pub(crate) access: AccessPolicy,
    guard: SharedGuard,
    established: RefCell<EstablishedKeys>,
    /// Counts the changes of the access keys.
    keys_version: Cell<u64>,
    table: RefCell<Table>,
    /// The table's next timeout.
    due_at: Cell<Option<Instant>>,
    /// The worker has something to pass on.
    needs_turn: Cell<bool>,
    /// Effects are being carried out further up the stack.
    is_performing: Cell<bool>,
    /// The calls that tasks await, by ticket.
    waiters: RefCell<Slab<Waiter>>,
    poll_messages: RefCell<Vec<(CoreId, Box<PollMessage>)>>,
    configs: ServedConfigs,
    service_scans: ServiceScans,
    /// The number of malformed or refused requests.
    refused_count: Cell<u64>,
    stored_log: LogLimiter,
}

impl Gateway {
    pub(crate) fn new(
        core: CoreId,
        wake_handle: WakeHandle,
        seed: Seed,
        options: GatewayOptions,
    ) -> Self {
        let GatewayOptions {
            config_feed,
            transfer_memory,
            writes,
            zone,
            visibility,
            access,
            admission,
            requests,
        } = options;
        let (guard, outlets) =
            (Guard::new(access.empty_keys()), Outlets::new(Arc::clone(&admission), seed));
        let memory = Arc::clone(transfer_memory.budget());
        let options = TableOptions { core, seed, zone, visibility, guard: guard.clone(), memory };
        Self {
            core,
            control: ControlClient::new(core, wake_handle.clone()),
            wake_handle,
            admission,
            requests,
            transfer_memory,
            names: RefCell::new(Interner::new(seed)),
            visibility,
            guard: Rc::new(RefCell::new(guard)),
            access,
            established: RefCell::default(),
            datagrams: RefCell::default(),
            keys_version: Cell::default(),
            table: RefCell::new(Table::new(CoreClock::now(), outlets, options)),
            due_at: Cell::default(),
            needs_turn: Cell::default(),
            is_performing: Cell::default(),
            waiters: RefCell::default(),
            poll_messages: RefCell::default(),
            configs: ServedConfigs::new(config_feed),
            service_scans: ServiceScans::new(writes),
            refused_count: Cell::default(),
            stored_log: LogLimiter::new(limits::PROBE_LOG_LINES_MAX, limits::REFUSAL_LOG_INTERVAL),
        }
    }

    pub(crate) fn table(&self) -> Ref<'_, Table> {
        self.table.borrow()
    }

    /// Gives the table an input, and carries out its effects.
    pub(crate) fn update<T>(&self, input: impl FnOnce(&mut Table) -> T) -> T {
        self.update_at(CoreClock::now(), input)
    }

    pub(crate) fn update_at<T>(&self, now: Now, input: impl FnOnce(&mut Table) -> T) -> T {
        self.table.borrow_mut().set_time(now);
        self.update_untimed(input)
    }

    /// Like [`Self::update`], for an input that needs no time or follows one that has set it.
    pub(crate) fn update_untimed<T>(&self, input: impl FnOnce(&mut Table) -> T) -> T {
        let result = input(&mut self.table.borrow_mut());
        self.perform_effects();
        result
    }

    fn perform_effects(&self) {
        // A sink may give the table an input while it takes a list.
        if self.is_performing.replace(true) {
            return;
        }
        let next = || self.table.borrow_mut().next_effect();
        std::iter::from_fn(next).for_each(|effect| self.perform(effect));
        self.is_performing.set(false);
        let due_at = self.table().next_timeout();
        let previous = self.due_at.replace(due_at);
        let is_earlier = due_at.is_some_and(|at| previous.is_none_or(|it| at < it));
        if !self.table().is_idle() {
            self.request_turn();
        } else if is_earlier {
            // A worker that is awake reads the timeout before it sleeps.
            self.wake_handle.wake_if_asleep();
        }
    }

    fn perform(&self, effect: TableEffect<Call>) {
        match effect {
            TableEffect::Respond(call, result) => self.respond(call, result),
            TableEffect::Push(id, list) => self.push(id, list),
            TableEffect::Probe(id) => {
                if let Some(client) = self.grpc_client(id) {
                    client.outbox.send(response::liveness_probe(), None);
                }
            }
            TableEffect::Close(id, ended_by) => {
                if let Some(client) = self.grpc_client(id) {
                    client.outbox.close(ended_by);
                }
            }
            TableEffect::Ended(id) => self.on_ended(id),
        }
    }

    fn request_turn(&self) {
        self.needs_turn.set(true);
        self.wake_handle.wake_if_asleep();
    }

    /// Whether nothing is queued for the worker.
    pub(crate) fn is_idle(&self) -> bool {
        !self.needs_turn.get() && self.control.is_idle()
    }

    /// Records that the worker has taken the outgoing messages, and is about to take the table's events.
    pub(crate) fn on_turn(&self) {
        self.needs_turn.set(false);
    }

    /// Checks further requests against these keys, and reviews the logins of the open connections.
    pub(crate) fn set_keys(&self, guard: &Guard) {
        let before = self.guard.replace(guard.clone());
        self.keys_version.update(|version| version + 1);
        self.review_logins(&KeyChange { before, after: guard.clone() });
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.due_at.get()
    }

    /// Closes a connection, if it is still open.
    pub fn close(&self, id: ConnectId, ended_by: SocketEndedBy) {
        self.update(|table| table.close(id, ended_by));
    }

    /// The details of a connection that the session does not track, for admin queries.
    pub fn connection_details(&self, id: ConnectId) -> TransportInfo {
        let (now, client) = (CoreClock::now(), self.grpc_client(id));
        let idle = self.table().active_at(id).map(|at| now.monotonic.since(at));
        TransportInfo {
            last_received_ms: idle.map(|it| now.wall_ms.saturating_sub(it.as_millis() as u64)),
            client_info: client.map(|it| it.client_info.borrow().clone()).unwrap_or_default(),
            protocol: self.table().protocol_of(id),
            traffic: self.table().traffic_of(id).unwrap_or_default(),
        }
    }

    /// The number of malformed or refused requests.
    pub fn refused(&self) -> u64 {
        self.refused_count.get()
    }
}
