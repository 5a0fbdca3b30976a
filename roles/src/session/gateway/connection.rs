//! One Nacos client: what it publishes, what it waits for, and what the core has yet to hear of it.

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

/// What a core hears of one of these clients, in order.
#[derive(Debug)]
pub(crate) enum Heard {
    /// It connected.
    Opened { peer: SocketAddr, local: SocketAddr },
    /// It asks something.
    Asked { number: u32, request: Request },
    /// It answered a push.
    Acknowledged { number: u32, is_taken: bool },
    /// A push has left.
    Sent(u32),
    /// It takes further pushes.
    Writable,
    /// It is gone.
    Closed(EndedBy),
}

pub(crate) struct Connection {
    pub(crate) id: ConnectId,
    pub(crate) peer: SocketAddr,
    /// What it is told to be called, another for each connection there ever was.
    pub(crate) name: String,
    pub(crate) app: RefCell<Name>,
    /// By whose key or certificate it came.
    pub(crate) who: RefCell<Option<Box<str>>>,
    /// What else it told of itself.
    pub(crate) told: RefCell<Introduction>,
    /// It is one of those that its application may have.
    pub(crate) place: RefCell<Option<AppPlace>>,
    /// It was asked to go to another server, and has until then.
    pub(crate) leaves_by: Cell<Option<Instant>>,
    pub(crate) line: Rc<Line>,
    /// How it is told of what it follows, if it holds no connection.
    pub(crate) datagrams: RefCell<Option<Rc<Datagrams>>>,
    /// Whoever reads its lists here.
    pub(crate) reader: RefCell<Option<Rc<dyn Lists>>>,
    pub(crate) heard_at: Cell<Instant>,
    /// It was asked whether it lives.
    pub(crate) probed_at: Cell<Option<Instant>>,
    /// What the core has yet to hear.
    unheard: RefCell<VecDeque<Heard>>,
    /// Somebody will look at `unheard`.
    is_listed: Cell<bool>,
    /// The core has heard of its end: nothing is answered any more.
    is_over: Cell<bool>,
    numbers: Cell<u32>,
    /// Who waits for what the session answers.
    answers: RefCell<BTreeMap<u32, oneshot::Sender<Answer>>>,
    /// Who waits for a first list, by the registration that it comes for.
    lists: RefCell<BTreeMap<RegisterId, FirstList>>,
    /// Its instances.
    published: RefCell<BTreeMap<DataInfoId, BTreeSet<RegisterId>>>,
}

struct FirstList {
    tell: oneshot::Sender<Bytes>,
    /// That is all the client wants.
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

    /// Another number than all before.
    pub(crate) fn next_number(&self) -> u32 {
        self.numbers.set(self.numbers.get().wrapping_add(1));
        self.numbers.get()
    }

    /// Lets go whoever waits for something: their calls hold the connection, and it holds what they wait for.
    pub(super) fn end(&self) {
        self.is_over.set(true);
        self.answers.take();
        self.lists.take();
        if let Some(reader) = &*self.reader.borrow() {
            reader.end();
        }
    }

    /// True if nobody was going to look.
    pub(super) fn note(&self, heard: Heard) -> bool {
        if self.is_over.get() {
            return false;
        }
        // Bounded by what it may ask at a time, and by its pushes.
        self.unheard.borrow_mut().push_back(heard);
        !self.is_listed.replace(true)
    }

    pub(super) fn next_heard(&self) -> Option<Heard> {
        let next = self.unheard.borrow_mut().pop_front();
        self.is_listed.set(next.is_some());
        next
    }

    pub(super) fn put_back(&self, heard: Heard) {
        // Bounded by what it held before: it was taken from there.
        self.unheard.borrow_mut().push_front(heard);
    }

    /// These are its instances of a service from here on; gives those that were.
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

    /// What the session will answer to the request of this number.
    pub(super) fn await_answer(&self, number: u32) -> oneshot::Receiver<Answer> {
        let (tell, told) = oneshot::channel();
        if !self.is_over.get() {
            self.answers.borrow_mut().insert(number, tell);
        }
        told
    }

    pub(crate) fn answered(&self, number: u32, answer: Answer) {
        if let Some(waiting) = self.answers.borrow_mut().remove(&number) {
            // Whoever asked may have given up.
            let _ = waiting.send(answer);
        }
    }

    /// The list that the first push of this subscription shows.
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

    /// Nobody waits for it any more.
    pub(crate) fn forget_list(&self, register_id: &RegisterId) {
        self.lists.borrow_mut().remove(register_id);
    }

    /// Gives a list to those who wait for it. True if nobody else is to be told: a client that subscribes anew after it lost its connection
    /// throws the answer away and goes by what it is pushed.
    pub(crate) fn give(&self, register_ids: &[RegisterId], list: &Bytes) -> bool {
        let mut lists = self.lists.borrow_mut();
        let mut is_all = true;
        for register_id in register_ids {
            is_all &= lists.remove(register_id).is_some_and(|first| {
                // Whoever asked may have given up.
                let _ = first.tell.send(list.clone());
                first.is_once
            });
        }
        is_all
    }
}
