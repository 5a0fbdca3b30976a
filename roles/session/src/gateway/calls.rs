//! Takes the response to a call back to its client: onto a gRPC stream, or to the task of an HTTP
//! connection on this core or another.

use std::cell::RefCell;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use rollcall_core::virtual_connections::{CallResult, Reply};
use rollcall_io::http::ClientSocket;
use rollcall_protocol::model::names::CoreId;
use slab::Slab;

use super::grpc_client::GrpcCall;

/// Where the response to a call goes.
pub(crate) enum Call {
    Grpc(GrpcCall),
    /// To the task with this ticket on this core, which serves this socket.
    Task(usize, ClientSocket),
    /// To the task with this ticket on another core.
    Forwarded(CoreId, usize),
    /// Nowhere.
    Ignored,
}

impl Call {
    /// A call of a task that is never repeated.
    pub(crate) fn task(ticket: usize) -> Self {
        Self::Task(ticket, ClientSocket::default())
    }
}

/// The calls that tasks await, by ticket.
#[derive(Default)]
pub(crate) struct WaitingCalls(RefCell<Slab<Waiter>>);

/// The state of a call that a task awaits.
enum Waiter {
    Waiting(Option<Waker>),
    Answered(CallResult),
    /// The task has ended. The ticket stays taken until the response.
    Cancelled,
}

/// The response to a call.
pub(crate) struct PendingCall<'a> {
    calls: &'a WaitingCalls,
    pub(crate) ticket: usize,
}

impl Future for PendingCall<'_> {
    type Output = CallResult;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<CallResult> {
        match &mut self.calls.0.borrow_mut()[self.ticket] {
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
        let mut waiters = self.calls.0.borrow_mut();
        let previous = std::mem::replace(&mut waiters[self.ticket], Waiter::Cancelled);
        if let Waiter::Answered(_) = previous {
            waiters.remove(self.ticket);
        }
    }
}

impl WaitingCalls {
    /// Whether the task of a call still waits, and so keeps its connection.
    pub(super) fn is_waiting(&self, ticket: usize) -> bool {
        matches!(self.0.borrow().get(ticket), Some(Waiter::Waiting(_)))
    }

    /// Reserves a ticket, which must get exactly one response.
    pub(crate) fn expect_response(&self) -> PendingCall<'_> {
        let ticket = self.0.borrow_mut().insert(Waiter::Waiting(None));
        PendingCall { calls: self, ticket }
    }

    pub(super) fn answer(&self, ticket: usize, result: CallResult) {
        let answered = Waiter::Answered(result);
        let previous = std::mem::replace(&mut self.0.borrow_mut()[ticket], answered);
        match previous {
            Waiter::Waiting(Some(waker)) => waker.wake(),
            Waiter::Cancelled => drop(self.0.borrow_mut().remove(ticket)),
            Waiter::Waiting(None) | Waiter::Answered(_) => {}
        }
    }
}
