//! Sends requests from the control executor to the data cores and matches their replies.
//!
//! Every request carries a ticket. A request that stays unanswered for too long is dropped, so a
//! hung core fails the admin request instead of blocking it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_admin::QueryError;
use rollcall_base::messages::{ControlResponse, MeshMessage, ToControl};
use rollcall_core::worker::{CoreReport, Ticket, ToCore};
use rollcall_io::clock::Clock;
use rollcall_io::executor::mesh::{Mesh, MeshAddress};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message;
use rollcall_protocol::model::names::CoreId;

/// A core that does not reply within this time is reported as unresponsive.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The pending replies to a request that was sent to every core.
pub(crate) type CoreReplies = Vec<(CoreId, oneshot::Receiver<ToControl>)>;

/// The control executor's end of the channels to the data cores.
pub(crate) struct CoreClient {
    mesh: RefCell<Mesh<MeshMessage>>,
    cores: u16,
    pending: RefCell<BTreeMap<Ticket, PendingCoreRequest>>,
    next_ticket: Cell<u64>,
}

/// A request that awaits its reply.
struct PendingCoreRequest {
    sent_at: Instant,
    reply: oneshot::Sender<ToControl>,
}

impl CoreClient {
    pub(crate) fn new(mesh: Mesh<MeshMessage>, cores: u16) -> Self {
        Self {
            mesh: RefCell::new(mesh),
            cores,
            pending: RefCell::default(),
            next_ticket: Cell::new(0),
        }
    }

    /// Sends a message that needs no reply.
    pub(crate) fn send(&self, core: CoreId, message: ToCore) {
        let mut mesh = self.mesh.borrow_mut();
        mesh.send(MeshAddress::Core(core), MeshMessage::ToCore(message));
        mesh.flush();
    }

    /// Responds to the request `number` of a core.
    pub(crate) fn respond(&self, core: CoreId, number: u32, response: Option<ControlResponse>) {
        let mut mesh = self.mesh.borrow_mut();
        mesh.send(MeshAddress::Core(core), MeshMessage::Response(number, response));
        mesh.flush();
    }

    /// Sends every core a message that needs no reply.
    pub(crate) fn broadcast(&self, mut message: impl FnMut() -> ToCore) {
        let mut mesh = self.mesh.borrow_mut();
        for core in 0..self.cores {
            mesh.send(MeshAddress::Core(CoreId(core)), MeshMessage::ToCore(message()));
        }
        mesh.flush();
    }

    /// Sends a request and returns the receiver of its reply.
    pub(crate) fn request(
        &self,
        core: CoreId,
        request: impl FnOnce(Ticket) -> ToCore,
    ) -> oneshot::Receiver<ToControl> {
        let (ticket, reply) = self.register();
        let (mut mesh, core) = (self.mesh.borrow_mut(), MeshAddress::Core(core));
        match request(ticket) {
            query @ ToCore::Query(..) => {
                // A core whose channel is full counts as unresponsive at once.
                if mesh.try_send(core, MeshMessage::ToCore(query)).is_err() {
                    self.pending.borrow_mut().remove(&ticket);
                }
            }
            command => mesh.send(core, MeshMessage::ToCore(command)),
        }
        mesh.flush();
        reply
    }

    /// Sends a request to every core.
    pub(crate) fn request_all(&self, request: impl Fn(Ticket) -> ToCore) -> CoreReplies {
        let cores = (0..self.cores).map(CoreId);
        cores.map(|core| (core, self.request(core, &request))).collect()
    }

    /// Sends the control executor a reply from itself, which arrives in its next loop iteration.
    pub(crate) fn ping_self(&self) -> oneshot::Receiver<ToControl> {
        let (ticket, reply) = self.register();
        let message = MeshMessage::ToControl(ToControl::Report(CoreReport::Done(ticket, 0)));
        let mut mesh = self.mesh.borrow_mut();
        mesh.send(MeshAddress::Control, message);
        mesh.flush();
        reply
    }

    /// Passes each received message to `on_message`, which must not send.
    pub(crate) fn receive(&self, mut on_message: impl FnMut(ToControl)) {
        let mut mesh = self.mesh.borrow_mut();
        mesh.receive(|from, message| match message {
            MeshMessage::ToControl(message) => on_message(message),
            other => unreachable!("unexpected {other:?} from {from:?} to the control executor"),
        });
    }

    /// Delivers a reply to its requester.
    pub(crate) fn complete(&self, ticket: Ticket, reply: ToControl) {
        if let Some(request) = self.pending.borrow_mut().remove(&ticket) {
            // The requester may have been cancelled.
            let _ = request.reply.send(reply);
        }
    }

    /// Fails the requests that have timed out.
    pub(crate) fn expire_requests(&self) {
        let now = Clock::monotonic();
        let mut pending = self.pending.borrow_mut();
        while let Some(oldest) = pending.first_entry()
            && now.since(oldest.get().sent_at) > REPLY_TIMEOUT
        {
            oldest.remove();
        }
    }

    /// Fails all pending requests.
    pub(crate) fn cancel_requests(&self) {
        drop(self.pending.take());
    }

    /// The number of requests that await a reply.
    pub(crate) fn pending_count(&self) -> usize {
        self.pending.borrow().len()
    }

    /// Whether a message still waits for room in a core's channel.
    pub(crate) fn has_unsent(&self) -> bool {
        let mesh = self.mesh.borrow();
        (0..self.cores).any(|core| mesh.queued(MeshAddress::Core(CoreId(core))) > 0)
    }

    /// Whether the control executor may sleep.
    pub(crate) fn is_idle(&self) -> bool {
        self.mesh.borrow().is_quiet()
    }

    pub(crate) fn flush(&self) {
        self.mesh.borrow_mut().flush();
    }

    /// Allocates a ticket and the channel for its reply.
    fn register(&self) -> (Ticket, oneshot::Receiver<ToControl>) {
        let ticket = Ticket(self.next_ticket.replace(self.next_ticket.get() + 1));
        let (reply, receiver) = oneshot::channel();
        let sent_at = Clock::monotonic();
        let request = PendingCoreRequest { sent_at, reply };
        self.pending.borrow_mut().insert(ticket, request);
        (ticket, receiver)
    }
}

/// Adds up the connections that a command affected on all cores.
pub(crate) async fn total_affected(replies: CoreReplies) -> Result<u64, QueryError> {
    let mut total = 0;
    for (core, reply) in replies {
        match reply.await {
            Ok(ToControl::Report(CoreReport::Done(_, affected))) => total += affected,
            Ok(_) | Err(oneshot::Canceled) => return Err(timed_out(core)),
        }
    }
    Ok(total)
}

/// The error for a core that did not reply.
pub(crate) fn timed_out(core: CoreId) -> QueryError {
    QueryError {
        core: Some(core),
        why: message!(
            "timed_out",
            "timed out after {seconds} s",
            seconds = REPLY_TIMEOUT.as_secs()
        ),
    }
}
