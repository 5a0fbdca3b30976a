//! One virtual connection: its queued events, its pending requests and its grants.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use futures_channel::oneshot;
use rollcall_core::gateway::{ConnectionIdentity, GrantTable, ListCalls};
use rollcall_core::history::CauseHint;
use rollcall_core::machine::{Instant, Now};
use rollcall_core::model::names::{ConnectId, DataInfoId, Name};
use rollcall_core::query::ClientInfo;
use rollcall_core::session::pushes::PushContent;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::response::ClientResponse;
use rollcall_io::datagrams::ConnectedUdpSocket;
use rollcall_io::grpc::GrpcSendQueue;
use rollcall_io::http;
use rollcall_io::net::{AppPermit, SocketEndedBy};

use super::list::ListSink;

/// The two addresses of a client connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Endpoints {
    /// The client's address.
    pub(crate) peer: SocketAddr,
    /// The address of this node that the client connected to.
    pub(crate) local: SocketAddr,
}

impl Endpoints {
    /// The endpoints of a client that has no socket on this node and is identified by `address`.
    pub(crate) fn both(address: SocketAddr) -> Self {
        Self {
            peer: address,
            local: address,
        }
    }

    /// The endpoints of the connection that carried an HTTP request.
    pub(crate) fn of(request: &http::HttpRequest) -> Self {
        Self {
            peer: request.peer,
            local: request.local,
        }
    }
}

/// An event of a gateway connection. The worker passes these to the session in order.
#[derive(Debug)]
pub enum GatewayEvent {
    /// The client connected.
    Opened {
        /// The client's address.
        peer: SocketAddr,
        /// The address at which the client reached this node.
        local: SocketAddr,
    },
    /// The client sent a request.
    Request {
        /// Matches the response to the request.
        number: u32,
        /// The decoded request.
        request: ClientRequest,
    },
    /// The cause of the registration that follows.
    Cause(DataInfoId, CauseHint),
    /// The client acknowledged a push.
    Acknowledged {
        /// Identifies the push.
        number: u32,
        /// Whether the client reported success.
        is_accepted: bool,
    },
    /// A push was written to the socket.
    Sent(u32),
    /// The connection has room for more pushes.
    Writable,
    /// The connection ended.
    Closed(SocketEndedBy),
}

pub struct GatewayConnection {
    pub id: ConnectId,
    pub(crate) peer: SocketAddr,
    /// The unique connection id that is reported to the client.
    pub(crate) name: String,
    pub(crate) app: RefCell<Name>,
    /// The keys and the certificate that a gRPC client has authenticated with.
    pub(super) identity: RefCell<ConnectionIdentity>,
    pub(super) has_operator_certificate: Cell<bool>,
    /// Its publishers and subscriptions, with their grants.
    pub(super) grants: RefCell<GrantTable>,
    /// The client version and labels that the client announced.
    pub(crate) client_info: RefCell<ClientInfo>,
    /// Counts this connection against the limit of its application.
    pub(crate) app_permit: RefCell<Option<AppPermit>>,
    /// When a client that was redirected to another server is disconnected.
    pub(crate) redirect_deadline: Cell<Option<Instant>>,
    /// Whether the client notices when this connection is closed, and so can reconnect elsewhere.
    pub(crate) notices_close: Cell<bool>,
    pub(crate) outbox: Rc<GrpcSendQueue>,
    /// The UDP socket for pushes to a connectionless client.
    pub(crate) datagrams: RefCell<Option<Rc<ConnectedUdpSocket>>>,
    /// Receives the connection's lists if its client is within this process.
    pub(crate) list_sink: RefCell<Option<Rc<dyn ListSink>>>,
    pub(crate) active_at: Cell<Instant>,
    /// When the unanswered liveness probe was sent, if there is one.
    pub(crate) probed_at: Cell<Option<Instant>>,
    /// The events that the worker has yet to handle.
    events: RefCell<VecDeque<GatewayEvent>>,
    /// The connection is in the gateway's queue, or waits for credit.
    is_scheduled: Cell<bool>,
    /// The worker has handled the close event, so no more responses will come.
    is_closed: Cell<bool>,
    last_number: Cell<u32>,
    /// The requests that await the session's response, by request number.
    pending_responses: RefCell<BTreeMap<u32, oneshot::Sender<ClientResponse>>>,
    /// The calls that are answered with a list.
    pub(crate) list_calls: RefCell<ListCalls<oneshot::Sender<Bytes>>>,
}

impl GatewayConnection {
    pub(super) fn new(
        id: ConnectId,
        peer: SocketAddr,
        outbox: Rc<GrpcSendQueue>,
        now: Now,
    ) -> Self {
        Self {
            id,
            peer,
            name: format!("{}_{}_{}", now.wall_ms, peer.ip(), peer.port()),
            app: RefCell::new(Name::from("")),
            identity: RefCell::default(),
            has_operator_certificate: Cell::default(),
            grants: RefCell::default(),
            client_info: RefCell::default(),
            app_permit: RefCell::default(),
            redirect_deadline: Cell::default(),
            notices_close: Cell::new(true),
            outbox,
            datagrams: RefCell::default(),
            list_sink: RefCell::default(),
            active_at: Cell::new(now.monotonic),
            probed_at: Cell::default(),
            events: RefCell::default(),
            is_scheduled: Cell::default(),
            is_closed: Cell::default(),
            last_number: Cell::default(),
            pending_responses: RefCell::default(),
            list_calls: RefCell::default(),
        }
    }

    pub(crate) fn mark_active(&self, now: Instant) {
        self.active_at.set(now);
        self.probed_at.set(None);
    }

    /// Returns a new request number.
    pub(crate) fn next_number(&self) -> u32 {
        self.last_number.set(self.last_number.get().wrapping_add(1));
        self.last_number.get()
    }

    /// Fails all pending requests. This breaks a reference cycle: their tasks hold the connection,
    /// and it holds their senders.
    pub(super) fn end(&self) {
        self.is_closed.set(true);
        self.pending_responses.take();
        self.list_calls.take();
        self.grants.take();
        if let Some(sink) = &*self.list_sink.borrow() {
            sink.on_closed();
        }
    }

    /// Queues an event. Returns true if the caller must schedule the connection.
    pub(super) fn push_event(&self, event: GatewayEvent) -> bool {
        if self.is_closed.get() {
            return false;
        }
        // Bounded by the client's concurrent requests and its pushes.
        self.events.borrow_mut().push_back(event);
        !self.is_scheduled.replace(true)
    }

    pub(super) fn queued_events(&self) -> usize {
        self.events.borrow().len()
    }

    pub(super) fn pop_event(&self) -> Option<GatewayEvent> {
        let next = self.events.borrow_mut().pop_front();
        self.is_scheduled.set(next.is_some());
        next
    }

    pub(super) fn put_back(&self, event: GatewayEvent) {
        // Bounded by the previous length: the event was just taken from this queue.
        self.events.borrow_mut().push_front(event);
    }

    /// Returns a receiver for the session's response to request `number`.
    pub(super) fn await_response(&self, number: u32) -> oneshot::Receiver<ClientResponse> {
        let (sender, receiver) = oneshot::channel();
        if !self.is_closed.get() {
            self.pending_responses.borrow_mut().insert(number, sender);
        }
        receiver
    }

    pub(crate) fn on_response(&self, number: u32, answer: ClientResponse) {
        let is_refused = matches!(&answer, ClientResponse::Refused(it) if !it.refusal.is_stored());
        self.grants.borrow_mut().on_response(number, !is_refused);
        if let Some(waiting) = self.pending_responses.borrow_mut().remove(&number) {
            // The caller may have stopped waiting.
            let _ = waiting.send(answer);
        }
    }

    /// Completes the calls that wait for this list. Returns whether it must be pushed too.
    pub(crate) fn deliver_list(&self, now: Instant, push: &PushContent, list: &Bytes) -> bool {
        let (mut calls, service) = (self.list_calls.borrow_mut(), &push.key.data_info_id);
        let mut is_pushed = false;
        for id in &push.register_ids {
            // The session may not have handled the end of a subscription or query yet.
            if self.grants.borrow().subscription(service, id).is_some() {
                let respond = |sender: oneshot::Sender<_>| drop(sender.send(list.clone()));
                is_pushed |=
                    calls.on_list(now, (service.clone(), id.clone()), push.version, respond);
            }
        }
        is_pushed
    }
}
