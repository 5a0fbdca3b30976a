//! Takes the response to a call back to its client: onto a gRPC stream, or to the task of an HTTP
//! connection on this core or another.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use rollcall_base::messages::PollMessage;
use rollcall_core::virtual_connections::{CallResult, Reply};
use rollcall_protocol::model::names::CoreId;

use super::grpc_client::GrpcCall;
use super::{Gateway, Table};

/// Where the response to a call goes.
pub(crate) enum Call {
    Grpc(GrpcCall),
    /// To the task with this ticket on this core.
    Task(usize),
    /// To the task with this ticket on another core.
    Forwarded(CoreId, usize),
    /// Nowhere.
    Ignored,
}

/// The state of a call that a task awaits.
pub(super) enum Waiter {
    Waiting(Option<Waker>),
    Answered(CallResult),
    /// The task has ended. The ticket stays taken until the response.
    Cancelled,
}

/// The response to a call.
pub(crate) struct PendingCall<'a> {
    gateway: &'a Gateway,
    pub(crate) ticket: usize,
}

impl Future for PendingCall<'_> {
    type Output = CallResult;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<CallResult> {
        match &mut self.gateway.waiters.borrow_mut()[self.ticket] {
            Waiter::Answered(result) => Poll::Ready(std::mem::replace(result, Ok(Reply::Done))),
            waiter => {
                *waiter = Waiter::Waiting(Some(context.waker().clone()));
                Poll::Pending
            }
        }
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let mut waiters = self.gateway.waiters.borrow_mut();
        let previous = std::mem::replace(&mut waiters[self.ticket], Waiter::Cancelled);
        if let Waiter::Answered(_) = previous {
            waiters.remove(self.ticket);
        }
    }
}

impl Gateway {
    /// Starts a call at once, and returns its response.
    pub(crate) fn call(&self, start: impl FnOnce(&mut Table, Call)) -> PendingCall<'_> {
        let pending = self.expect_response();
        self.update(|table| start(table, Call::Task(pending.ticket)));
        pending
    }

    /// Reserves a ticket, which must get exactly one response.
    pub(crate) fn expect_response(&self) -> PendingCall<'_> {
        let ticket = self.waiters.borrow_mut().insert(Waiter::Waiting(None));
        PendingCall { gateway: self, ticket }
    }

    pub(crate) fn respond(&self, call: Call, result: CallResult) {
        match call {
            Call::Grpc(call) => call.respond(self, result),
            Call::Task(ticket) => {
                let answered = Waiter::Answered(result);
                let previous = std::mem::replace(&mut self.waiters.borrow_mut()[ticket], answered);
                match previous {
                    Waiter::Waiting(Some(waker)) => waker.wake(),
                    Waiter::Cancelled => drop(self.waiters.borrow_mut().remove(ticket)),
                    Waiter::Waiting(None) | Waiter::Answered(_) => {}
                }
            }
            Call::Forwarded(core, ticket) => {
                let list = result.map(Reply::into_list);
                self.send_poll_message(core, PollMessage::Response { list, ticket });
            }
            Call::Ignored => {}
        }
    }

    pub(crate) fn send_poll_message(&self, core: CoreId, message: PollMessage) {
        // Bounded by the forwarded polls of all cores.
        self.poll_messages.borrow_mut().push((core, Box::new(message)));
        self.request_turn();
    }

    /// Takes the messages that the worker must send to other cores.
    pub fn take_poll_messages(&self) -> Vec<(CoreId, Box<PollMessage>)> {
        self.poll_messages.take()
    }
}
