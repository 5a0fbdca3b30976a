//! Drives a core's [`VirtualConnections`] for the front ends that do not speak Bolt.
//!
//! It gives the table the time, carries out its effects and wakes the worker. A front end reaches the
//! table only with a grant from the core's guard.

mod calls;
mod grpc_client;
mod outlets;
mod watcher;

use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::messages::PollMessage;
use rollcall_cluster::admission::connections::Admission;
use rollcall_core::access::Caller;
use rollcall_core::leases::{LeaseReply, LeaseRequest};
use rollcall_core::session::queries::TransportInfo;
use rollcall_core::virtual_connections::{
    CallResult, Reply, TableEffect, TableOptions, VirtualConnections,
};
use rollcall_io::clock::CoreClock;
use rollcall_io::executor::WakeHandle;
use rollcall_io::http::ClientSocket;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::{ConnectId, CoreId, Interner};
use rollcall_protocol::model::traffic::ClientTraffic;
use rollcall_protocol::nacos::datagram::DatagramEncoder;
use rollcall_protocol::nacos::push_order::PushKind;
use rollcall_protocol::nacos::{response, service_info};
use rollcall_protocol::refusal::Refusal;

use crate::auth::ClientAuth;
use calls::{PendingCall, WaitingCalls};

pub(crate) use calls::Call;
pub(crate) use grpc_client::{GrpcCall, GrpcClient, GrpcStream, ResponseKind};
pub(crate) use outlets::{Endpoints, ListSink, Outlet, Outlets};
pub(crate) use rollcall_core::virtual_connections::ListUpdate;
pub(crate) use watcher::ListWatcher;

pub(crate) type Table = VirtualConnections<Outlets>;

/// The gateway of one core.
pub(crate) struct Gateway {
    pub(crate) core: CoreId,
    /// Wakes the worker when there is something to handle.
    pub(crate) wake_handle: WakeHandle,
    pub(crate) auth: Rc<ClientAuth>,
    pub(crate) names: RefCell<Interner>,
    pub(crate) datagrams: RefCell<DatagramEncoder>,
    pub(crate) calls: Rc<WaitingCalls>,
    table: RefCell<Table>,
    /// The table's next timeout.
    due_at: Cell<Option<Instant>>,
    /// The worker has something to pass on.
    needs_turn: Cell<bool>,
    /// Effects are being carried out further up the stack.
    is_performing: Cell<bool>,
    poll_messages: RefCell<Vec<(CoreId, Box<PollMessage>)>>,
}

impl Gateway {
    pub(crate) fn new(
        wake_handle: WakeHandle,
        auth: Rc<ClientAuth>,
        admission: Arc<Admission>,
        options: TableOptions,
    ) -> Self {
        let TableOptions { core, seed, .. } = options;
        let calls = Rc::<WaitingCalls>::default();
        Self {
            core,
            wake_handle,
            auth,
            names: RefCell::new(Interner::new(seed)),
            datagrams: RefCell::default(),
            calls: Rc::clone(&calls),
            table: RefCell::new(Table::new(
                CoreClock::now(),
                Outlets::new(admission, calls, seed),
                options,
            )),
            due_at: Cell::default(),
            needs_turn: Cell::default(),
            is_performing: Cell::default(),
            poll_messages: RefCell::default(),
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

    /// Starts a call at once, and returns its response.
    pub(crate) fn call(&self, start: impl FnOnce(&mut Table, Call)) -> PendingCall<'_> {
        let pending = self.calls.expect_response();
        self.update(|table| start(table, Call::task(pending.ticket)));
        pending
    }

    /// Authorizes a request, and has the owner of its lease carry it out.
    pub(crate) async fn lease(
        &self,
        caller: &Caller,
        client: ClientSocket,
        request: LeaseRequest,
    ) -> Result<LeaseReply, Refusal> {
        let pending = self.calls.expect_response();
        self.update(|table| table.lease(caller, request, Call::Task(pending.ticket, client)));
        match pending.await? {
            Reply::Lease(reply) => Ok(reply),
            Reply::Done | Reply::List(_) | Reply::Redated(..) => Ok(LeaseReply::Unknown),
        }
    }

    /// Refuses a repeated request while clients are asked to move.
    pub(crate) fn refuse_if_moving(&self) -> Result<(), Refusal> {
        self.update(|table| table.refuse_if_moving())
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

    pub(crate) fn respond(&self, call: Call, result: CallResult) {
        match call {
            Call::Grpc(call) => call.respond(self, result),
            Call::Task(ticket, _) => self.calls.answer(ticket, result),
            Call::Forwarded(core, ticket) => {
                let list = result.map(Reply::into_list);
                self.send_poll_message(core, PollMessage::Response { list, ticket });
            }
            Call::Ignored => {}
        }
    }

    fn push(&self, id: ConnectId, list: ListUpdate) {
        let (outlet, number) = (self.table.borrow().host.by_id.get(&id).cloned(), list.number);
        let is_acknowledged = match outlet {
            Some(Outlet::Grpc(client)) => {
                let sdk = client.sdk.get();
                let message = match list.ref_time {
                    None => response::notify(number, list.json, sdk),
                    Some(time) => response::notify_redated(number, list.json, time, sdk),
                };
                client.push_order.borrow_mut().on_push(PushKind::List, number.into());
                return client.outbox.send(message, Some(number));
            }
            Some(Outlet::Udp { socket, .. }) => {
                let message = self
                    .datagrams
                    .borrow_mut()
                    .encode(number, &service_info::standalone(&list.json));
                if let Some(message) = message.filter(|it| socket.send(it).is_ok()) {
                    let traffic = ClientTraffic::sent(message.len());
                    self.table.borrow_mut().count_traffic(id, traffic);
                    return self.table.borrow_mut().on_sent(id, number);
                }
                // The client polls again soon.
                true
            }
            Some(Outlet::Sink(sink)) => sink.on_list(list),
            None => true,
        };
        if is_acknowledged {
            self.table.borrow_mut().acknowledge(id, number);
        }
    }

    fn on_ended(&self, id: ConnectId) {
        let outlet = self.table.borrow_mut().host.by_id.remove(&id);
        if let Some(Outlet::Sink(sink)) = outlet {
            sink.on_closed();
        }
    }

    pub(crate) fn send_poll_message(&self, core: CoreId, message: PollMessage) {
        // Bounded by the forwarded polls of all cores.
        self.poll_messages.borrow_mut().push((core, Box::new(message)));
        self.request_turn();
    }

    /// Takes the messages that the worker must send to other cores.
    pub(crate) fn take_poll_messages(&self) -> Vec<(CoreId, Box<PollMessage>)> {
        self.poll_messages.take()
    }

    pub(crate) fn request_turn(&self) {
        self.needs_turn.set(true);
        self.wake_handle.wake_if_asleep();
    }

    /// Whether nothing is queued for the worker.
    pub(crate) fn is_idle(&self) -> bool {
        !self.needs_turn.get()
    }

    /// Records that the worker has taken the outgoing messages, and is about to take the table's events.
    pub(crate) fn on_turn(&self) {
        self.needs_turn.set(false);
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.due_at.get()
    }

    /// Closes a connection, if it is still open.
    pub(crate) fn close(&self, id: ConnectId, ended_by: SocketEndedBy) {
        self.update(|table| table.close(id, ended_by));
    }

    /// The details of a connection that the session does not track, for admin queries.
    pub(crate) fn connection_details(&self, id: ConnectId) -> TransportInfo {
        let (now, client) = (CoreClock::now(), self.grpc_client(id));
        let idle = self.table().active_at(id).map(|at| now.monotonic.since(at));
        TransportInfo {
            last_received_ms: idle.map(|it| now.wall_ms.saturating_sub(it.as_millis() as u64)),
            client_info: client.map(|it| it.client_info.borrow().clone()).unwrap_or_default(),
            protocol: self.table().protocol_of(id),
            traffic: self.table().traffic_of(id).unwrap_or_default(),
        }
    }
}
