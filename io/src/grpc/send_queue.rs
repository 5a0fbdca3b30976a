//! The send queue of one gRPC client, which also carries the request to close its connection.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use rollcall_cluster::limits;
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::nacos::GrpcMessage;
use smallvec::SmallVec;

use crate::executor::WakeHandle;

/// The connections that need flushing, each listed once.
#[derive(Debug)]
pub(super) struct FlushList {
    wake_handle: WakeHandle,
    connections: RefCell<Vec<ConnectId>>,
}

impl FlushList {
    pub(super) fn new(wake_handle: WakeHandle) -> Self {
        Self { wake_handle, connections: RefCell::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.connections.borrow().is_empty()
    }

    pub(super) fn take(&self) -> Vec<ConnectId> {
        self.connections.take()
    }

    /// Reuses the memory of a list that was taken.
    pub(super) fn recycle(&self, mut taken: Vec<ConnectId>) {
        if self.is_empty() {
            taken.clear();
            self.connections.replace(taken);
        }
    }
}

/// A message waiting to be sent.
#[derive(Debug)]
pub(super) enum PendingGrpcMessage {
    /// A message on the client's stream, with an optional tag.
    Stream(GrpcMessage, Option<u32>),
    /// The response to a call.
    Response(u32, GrpcMessage),
}

/// The send queue of one client.
#[derive(Debug)]
pub struct GrpcSendQueue {
    flush_list: Rc<FlushList>,
    pub(super) connection: ConnectId,
    is_scheduled: Cell<bool>,
    /// Most turns have at most one message for a client.
    waiting: RefCell<SmallVec<PendingGrpcMessage, 1>>,
    /// All messages that have not been written in full.
    unwritten: Backlog,
    /// The responses among them.
    responses: Backlog,
    /// Since when the client has read nothing.
    blocked_since: Cell<Option<Instant>>,
    closed_by: Cell<Option<SocketEndedBy>>,
}

impl GrpcSendQueue {
    pub(super) fn new(flush_list: Rc<FlushList>, connection: ConnectId) -> Self {
        Self {
            flush_list,
            connection,
            is_scheduled: Cell::default(),
            waiting: RefCell::default(),
            unwritten: Backlog::default(),
            responses: Backlog::default(),
            blocked_since: Cell::default(),
            closed_by: Cell::default(),
        }
    }

    /// Whether another list may be queued, as a push or as a response. If not, the service is notified when there is room.
    pub fn has_room(&self) -> bool {
        self.unwritten.has_room()
    }

    /// Like [`Self::has_room`], but pushes do not count. Each call has its own flow control window,
    /// so a client that is behind with its pushes still reads responses.
    pub fn has_room_for_response(&self) -> bool {
        self.responses.has_room()
    }

    /// Queues a stream message. If it has a `number`, the service is notified when it has been
    /// sent.
    pub fn send(&self, message: GrpcMessage, number: Option<u32>) {
        self.enqueue(PendingGrpcMessage::Stream(message, number));
    }

    /// Queues the response to a call.
    pub fn respond(&self, call: u32, message: GrpcMessage) {
        self.responses.bytes.update(|bytes| bytes + message.len());
        self.enqueue(PendingGrpcMessage::Response(call, message));
    }

    fn enqueue(&self, message: PendingGrpcMessage) {
        if self.closed_by.get().is_none() {
            let (PendingGrpcMessage::Stream(content, _) | PendingGrpcMessage::Response(_, content)) =
                &message;
            self.unwritten.bytes.update(|bytes| bytes + content.len());
            // Bounded by the senders, which check for room first, and by the limit on calls.
            self.waiting.borrow_mut().push(message);
            self.schedule_flush();
        }
    }

    /// Schedules this connection for the next flush.
    pub(super) fn schedule_flush(&self) {
        if !self.is_scheduled.replace(true) {
            // Bounded by the connections: each is in it once.
            self.flush_list.connections.borrow_mut().push(self.connection);
            self.flush_list.wake_handle.wake_if_asleep();
        }
    }

    /// Takes the queued messages and clears the scheduled flag.
    pub(super) fn take(&self) -> SmallVec<PendingGrpcMessage, 1> {
        self.is_scheduled.set(false);
        self.waiting.take()
    }

    /// How long the client has read none of its pending output.
    pub fn stalled_for(&self) -> Duration {
        let since = self.blocked_since.get();
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Closes the connection. The first reason is kept.
    pub fn close(&self, ended_by: SocketEndedBy) {
        if self.closed_by.get().is_none() {
            self.closed_by.set(Some(ended_by));
            self.schedule_flush();
        }
    }

    /// Whether the connection is closed or closing.
    pub fn is_closed(&self) -> bool {
        self.closed_by.get().is_some()
    }

    pub(super) fn closed_by(&self) -> Option<SocketEndedBy> {
        self.closed_by.get()
    }

    /// Updates the stall timer from whether output is still pending and whether the client read
    /// any.
    pub(super) fn update_blocked(&self, is_pending: bool, has_written: bool) {
        match (is_pending, self.blocked_since.get()) {
            (true, Some(_)) if !has_written => {}
            (true, _) => self.blocked_since.set(Some(Instant::now())),
            (false, _) => self.blocked_since.set(None),
        }
    }

    /// Restarts the stall timer, if it runs.
    pub(super) fn restart_timer(&self) {
        self.blocked_since.update(|since| since.map(|_| Instant::now()));
    }

    /// Records how much of what was taken is still unwritten. Returns true if a sender was waiting
    /// for the room.
    pub(super) fn on_written(&self, unwritten_bytes: usize, response_bytes: usize) -> bool {
        self.unwritten.set(unwritten_bytes) | self.responses.set(response_bytes)
    }
}

/// Unwritten bytes, and whether a sender waits for them to fall below the limit.
#[derive(Debug, Default)]
struct Backlog {
    bytes: Cell<usize>,
    was_full: Cell<bool>,
}

impl Backlog {
    fn has_room(&self) -> bool {
        let has_room = self.bytes.get() < limits::SEND_QUEUE_BYTES_MAX;
        self.was_full.set(self.was_full.get() || !has_room);
        has_room
    }

    /// Returns true if a sender was waiting for the room.
    fn set(&self, bytes: usize) -> bool {
        self.bytes.set(bytes);
        bytes < limits::SEND_QUEUE_BYTES_MAX && self.was_full.replace(false)
    }
}
