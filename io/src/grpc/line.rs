//! What is to be said to one client by itself, and the word that its connection is over.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use rollcall_core::limits;
use rollcall_core::model::names::ConnectId;
use rollcall_core::protocol::nacos::Message;

use crate::executor::Ringer;
use crate::net::EndedBy;

/// Connections for which there is something to do, each once.
#[derive(Debug)]
pub(super) struct Agenda {
    ringer: Ringer,
    connections: RefCell<Vec<ConnectId>>,
}

impl Agenda {
    pub(super) fn new(ringer: Ringer) -> Self {
        Self {
            ringer,
            connections: RefCell::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.connections.borrow().is_empty()
    }

    pub(super) fn take(&self) -> Vec<ConnectId> {
        self.connections.take()
    }
}

/// Something to say.
#[derive(Debug)]
pub(super) enum Word {
    /// On the client's stream.
    Told(Message, Option<u32>),
    /// To a question.
    Answered(u32, Message),
}

/// The way to one client.
#[derive(Debug, Default)]
pub struct Line {
    /// Where it says that it has something to say; nowhere for a client that holds no connection.
    agenda: Option<(Rc<Agenda>, ConnectId)>,
    is_listed: Cell<bool>,
    waiting: RefCell<Vec<Word>>,
    /// Bytes that it is to be told.
    owed: Cell<usize>,
    was_full: Cell<bool>,
    /// Since when the client takes nothing.
    waits_since: Cell<Option<Instant>>,
    cut_by: Cell<Option<EndedBy>>,
    connection: RefCell<Option<Waker>>,
}

impl Line {
    pub(super) fn new(agenda: Rc<Agenda>, connection: ConnectId) -> Self {
        Self {
            agenda: Some((agenda, connection)),
            ..Self::default()
        }
    }

    /// Whether more may be said before the client took some of it. If not, the service hears when it may.
    pub fn has_room(&self) -> bool {
        let has_room = self.owed.get() < limits::OWED_BYTES_MAX;
        self.was_full.set(self.was_full.get() || !has_room);
        has_room
    }

    /// Says something; the service hears when what has a number has left.
    pub fn say(&self, message: Message, number: Option<u32>) {
        self.owed.set(self.owed.get() + message.len());
        self.wait(Word::Told(message, number));
    }

    /// Answers a question.
    pub(super) fn answer(&self, call: u32, message: Message) {
        self.wait(Word::Answered(call, message));
    }

    fn wait(&self, word: Word) {
        if self.cut_by.get().is_none() {
            // Bounded by whoever asks for room first, and by the calls.
            self.waiting.borrow_mut().push(word);
            self.list();
        }
    }

    /// Has the server look at this connection.
    pub(super) fn list(&self) {
        if let Some((agenda, connection)) = &self.agenda
            && !self.is_listed.replace(true)
        {
            // Bounded by the connections: each is in it once.
            agenda.connections.borrow_mut().push(*connection);
            agenda.ringer.ring_if_asleep();
        }
    }

    /// What is to be said; it is listed no more.
    pub(super) fn take(&self) -> Vec<Word> {
        self.is_listed.set(false);
        self.waiting.take()
    }

    /// How long the client has taken nothing of what is said to it.
    pub fn stalled_for(&self) -> Duration {
        let since = self.waits_since.get();
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Ends the connection. The first word counts.
    pub fn cut(&self, ended_by: EndedBy) {
        if self.cut_by.get().is_none() {
            self.cut_by.set(Some(ended_by));
            self.list();
            if let Some(waker) = self.connection.take() {
                waker.wake();
            }
        }
    }

    /// Whether the connection is over, or about to be.
    pub fn is_cut(&self) -> bool {
        self.cut_by.get().is_some()
    }

    pub(super) fn cut_by(&self) -> Option<EndedBy> {
        self.cut_by.get()
    }

    /// The future's output, or whose doing it is that the connection ended before.
    pub async fn unless_cut<T>(&self, future: impl Future<Output = T>) -> Result<T, EndedBy> {
        let mut future = pin!(future);
        poll_fn(|context| {
            if let Some(ended_by) = self.cut_by.get() {
                return Poll::Ready(Err(ended_by));
            }
            self.connection.replace(Some(context.waker().clone()));
            future.as_mut().poll(context).map(Ok)
        })
        .await
    }

    /// Whether something waits for the client, which took some of what there was if it `has_taken`.
    pub(super) fn waits(&self, waits: bool, has_taken: bool) {
        match (waits, self.waits_since.get()) {
            (true, Some(_)) if !has_taken => {}
            (true, _) => self.waits_since.set(Some(Instant::now())),
            (false, _) => self.waits_since.set(None),
        }
    }

    /// So many bytes less are owed. True if somebody waits for that.
    pub(super) fn took(&self, bytes: usize) -> bool {
        self.owed.set(self.owed.get() - bytes);
        self.owed.get() < limits::OWED_BYTES_MAX && self.was_full.replace(false)
    }
}
