//! The send queue of one gRPC client, which also carries the request to close its connection.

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

/// The connections that need flushing, each listed once.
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

/// A message waiting to be sent.
#[derive(Debug)]
pub(super) enum Word {
    /// A message on the client's stream, with an optional tag.
    Told(Message, Option<u32>),
    /// The response to a call.
    Answered(u32, Message),
}

/// The send queue of one client.
#[derive(Debug, Default)]
pub struct Line {
    /// Where to schedule a flush. `None` for a client without a connection.
    agenda: Option<(Rc<Agenda>, ConnectId)>,
    is_listed: Cell<bool>,
    waiting: RefCell<Vec<Word>>,
    /// The bytes of stream messages not yet written.
    owed: Cell<usize>,
    was_full: Cell<bool>,
    /// Since when the client has read nothing.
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

    /// Whether another message may be queued. If not, the service is notified when there is room.
    pub fn has_room(&self) -> bool {
        let has_room = self.owed.get() < limits::OWED_BYTES_MAX;
        self.was_full.set(self.was_full.get() || !has_room);
        has_room
    }

    /// Queues a stream message. If it has a `number`, the service is notified when it has been
    /// sent.
    pub fn say(&self, message: Message, number: Option<u32>) {
        self.owed.set(self.owed.get() + message.len());
        self.wait(Word::Told(message, number));
    }

    /// Queues the response to a call.
    pub(super) fn answer(&self, call: u32, message: Message) {
        self.wait(Word::Answered(call, message));
    }

    fn wait(&self, word: Word) {
        if self.cut_by.get().is_none() {
            // Bounded by the senders, which check for room first, and by the limit on calls.
            self.waiting.borrow_mut().push(word);
            self.list();
        }
    }

    /// Schedules this connection for the next flush.
    pub(super) fn list(&self) {
        if let Some((agenda, connection)) = &self.agenda
            && !self.is_listed.replace(true)
        {
            // Bounded by the connections: each is in it once.
            agenda.connections.borrow_mut().push(*connection);
            agenda.ringer.ring_if_asleep();
        }
    }

    /// Takes the queued messages and clears the scheduled flag.
    pub(super) fn take(&self) -> Vec<Word> {
        self.is_listed.set(false);
        self.waiting.take()
    }

    /// How long the client has read none of its pending output.
    pub fn stalled_for(&self) -> Duration {
        let since = self.waits_since.get();
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Closes the connection. The first reason is kept.
    pub fn cut(&self, ended_by: EndedBy) {
        if self.cut_by.get().is_none() {
            self.cut_by.set(Some(ended_by));
            self.list();
            if let Some(waker) = self.connection.take() {
                waker.wake();
            }
        }
    }

    /// Whether the connection is closed or closing.
    pub fn is_cut(&self) -> bool {
        self.cut_by.get().is_some()
    }

    pub(super) fn cut_by(&self) -> Option<EndedBy> {
        self.cut_by.get()
    }

    /// The future's output, or the reason if the connection closes first.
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

    /// Updates the stall timer from whether output is still pending and whether the client read
    /// any.
    pub(super) fn waits(&self, waits: bool, has_taken: bool) {
        match (waits, self.waits_since.get()) {
            (true, Some(_)) if !has_taken => {}
            (true, _) => self.waits_since.set(Some(Instant::now())),
            (false, _) => self.waits_since.set(None),
        }
    }

    /// Records that `bytes` were written. Returns true if a sender was waiting for the room.
    pub(super) fn took(&self, bytes: usize) -> bool {
        self.owed.set(self.owed.get() - bytes);
        self.owed.get() < limits::OWED_BYTES_MAX && self.was_full.replace(false)
    }
}
