//! One virtual connection: its queued events, its pending requests and its published instances.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use futures_channel::oneshot;
use rollcall_core::machine::{Instant, Now};
use rollcall_core::model::names::{ConnectId, DataInfoId, Name, RegisterId};
use rollcall_core::query::Introduction;
use rollcall_core::session::answer::Answer;
use rollcall_core::session::request::Request;
use rollcall_io::datagrams::Datagrams;
use rollcall_io::grpc::Line;
use rollcall_io::http;
use rollcall_io::net::{AppPlace, EndedBy};

use super::list::Lists;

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
    pub(crate) fn of(request: &http::Request) -> Self {
        Self {
            peer: request.peer,
            local: request.local,
        }
    }
}

/// An event of a gateway connection. The worker passes these to the session in order.
#[derive(Debug)]
pub(crate) enum Heard {
    /// The client connected.
    Opened { peer: SocketAddr, local: SocketAddr },
    /// The client sent a request.
    Asked { number: u32, request: Request },
    /// The client acknowledged a push.
    Acknowledged { number: u32, is_taken: bool },
    /// A push was written to the socket.
    Sent(u32),
    /// The connection has room for more pushes.
    Writable,
    /// The connection ended.
    Closed(EndedBy),
}

pub(crate) struct Connection {
    pub(crate) id: ConnectId,
    pub(crate) peer: SocketAddr,
    /// The unique connection id that is reported to the client.
    pub(crate) name: String,
    pub(crate) app: RefCell<Name>,
    /// The name of the key or certificate that the client authenticated with.
    pub(crate) who: RefCell<Option<Box<str>>>,
    /// The client version and labels that the client announced.
    pub(crate) told: RefCell<Introduction>,
    /// Counts this connection against the limit of its application.
    pub(crate) place: RefCell<Option<AppPlace>>,
    /// When a client that was redirected to another server is disconnected.
    pub(crate) leaves_by: Cell<Option<Instant>>,
    pub(crate) line: Rc<Line>,
    /// The UDP socket for pushes to a connectionless client.
    pub(crate) datagrams: RefCell<Option<Rc<Datagrams>>>,
    /// Receives the connection's lists if its client is within this process.
    pub(crate) reader: RefCell<Option<Rc<dyn Lists>>>,
    pub(crate) heard_at: Cell<Instant>,
    /// When the unanswered liveness probe was sent, if there is one.
    pub(crate) probed_at: Cell<Option<Instant>>,
    /// The events that the worker has yet to handle.
    unheard: RefCell<VecDeque<Heard>>,
    /// The connection is in the gateway's queue, or waits for credit.
    is_listed: Cell<bool>,
    /// The worker has handled the close event, so no more responses will come.
    is_over: Cell<bool>,
    numbers: Cell<u32>,
    /// The requests that await the session's response, by request number.
    answers: RefCell<BTreeMap<u32, oneshot::Sender<Answer>>>,
    /// The calls that await the first list of a subscription.
    lists: RefCell<BTreeMap<RegisterId, FirstList>>,
    /// The instances that the connection publishes, by service.
    published: RefCell<BTreeMap<DataInfoId, BTreeSet<RegisterId>>>,
}

struct FirstList {
    tell: oneshot::Sender<Bytes>,
    /// The client wants only this list, and no push.
    is_once: bool,
}

impl Connection {
    pub(super) fn new(id: ConnectId, peer: SocketAddr, line: Rc<Line>, now: Now) -> Self {
        Self {
            id,
            peer,
            name: format!("{}_{}_{}", now.wall_ms, peer.ip(), peer.port()),
            app: RefCell::new(Name::from("")),
            who: RefCell::default(),
            told: RefCell::default(),
            place: RefCell::default(),
            leaves_by: Cell::default(),
            line,
            datagrams: RefCell::default(),
            reader: RefCell::default(),
            heard_at: Cell::new(now.monotonic),
            probed_at: Cell::default(),
            unheard: RefCell::default(),
            is_listed: Cell::default(),
            is_over: Cell::default(),
            numbers: Cell::default(),
            answers: RefCell::default(),
            lists: RefCell::default(),
            published: RefCell::default(),
        }
    }

    pub(crate) fn be_heard(&self, now: Instant) {
        self.heard_at.set(now);
        self.probed_at.set(None);
    }

    /// Returns a new request number.
    pub(crate) fn next_number(&self) -> u32 {
        self.numbers.set(self.numbers.get().wrapping_add(1));
        self.numbers.get()
    }

    /// Fails all pending requests. This breaks a reference cycle: their tasks hold the connection,
    /// and it holds their senders.
    pub(super) fn end(&self) {
        self.is_over.set(true);
        self.answers.take();
        self.lists.take();
        if let Some(reader) = &*self.reader.borrow() {
            reader.end();
        }
    }

    /// Queues an event. Returns true if the caller must schedule the connection.
    pub(super) fn note(&self, heard: Heard) -> bool {
        if self.is_over.get() {
            return false;
        }
        // Bounded by the client's concurrent requests and its pushes.
        self.unheard.borrow_mut().push_back(heard);
        !self.is_listed.replace(true)
    }

    pub(super) fn next_heard(&self) -> Option<Heard> {
        let next = self.unheard.borrow_mut().pop_front();
        self.is_listed.set(next.is_some());
        next
    }

    pub(super) fn put_back(&self, heard: Heard) {
        // Bounded by the previous length: the event was just taken from this queue.
        self.unheard.borrow_mut().push_front(heard);
    }

    /// Records the connection's instances of a service, and returns the previous ones.
    pub(crate) fn replace(
        &self,
        service: &DataInfoId,
        instances: BTreeSet<RegisterId>,
    ) -> BTreeSet<RegisterId> {
        let mut published = self.published.borrow_mut();
        let former = if instances.is_empty() {
            published.remove(service)
        } else {
            published.insert(service.clone(), instances)
        };
        former.unwrap_or_default()
    }

    /// Returns a receiver for the session's response to request `number`.
    pub(super) fn await_answer(&self, number: u32) -> oneshot::Receiver<Answer> {
        let (tell, told) = oneshot::channel();
        if !self.is_over.get() {
            self.answers.borrow_mut().insert(number, tell);
        }
        told
    }

    pub(crate) fn answered(&self, number: u32, answer: Answer) {
        if let Some(waiting) = self.answers.borrow_mut().remove(&number) {
            // The caller may have stopped waiting.
            let _ = waiting.send(answer);
        }
    }

    /// Returns a receiver for the list in the first push of a subscription.
    pub(crate) fn await_list(
        &self,
        register_id: RegisterId,
        is_once: bool,
    ) -> oneshot::Receiver<Bytes> {
        let (tell, told) = oneshot::channel();
        let first = FirstList { tell, is_once };
        self.lists.borrow_mut().insert(register_id, first);
        told
    }

    /// Stops waiting for the first list of a subscription.
    pub(crate) fn forget_list(&self, register_id: &RegisterId) {
        self.lists.borrow_mut().remove(register_id);
    }

    /// Completes the calls that wait for this list. Returns true if all were one-time queries, so
    /// that no push is needed. A subscriber needs the push as well: after a reconnect it discards
    /// the response and relies on the push.
    pub(crate) fn give(&self, register_ids: &[RegisterId], list: &Bytes) -> bool {
        let mut lists = self.lists.borrow_mut();
        let mut is_all = true;
        for register_id in register_ids {
            is_all &= lists.remove(register_id).is_some_and(|first| {
                // The caller may have stopped waiting.
                let _ = first.tell.send(list.clone());
                first.is_once
            });
        }
        is_all
    }
}
