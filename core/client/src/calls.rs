//! The open calls of a client: what each waits for, its request in flight, and its deadline.
//!
//! A call finishes exactly once. A call on a registration may take several requests, because
//! registrations are retried, and several calls may share a request, because changes are coalesced.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_protocol::bolt::{Frame, Status};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::sofa::server_exception;

use super::registration::RegistrationKey;
use super::request::{Delivery, Response};
use super::{RegistrationOutcome, RequestStep};

/// Identifies a call within its client. Later calls have higher ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(u64);

impl CallId {
    const FIRST: Self = Self(0);
    const LAST: Self = Self(u64::MAX);
}

/// The progress of a call.
#[derive(Debug, PartialEq, Eq)]
pub enum CallEvent {
    /// A traced request that no call waits for has become a call of its own.
    Started {
        /// The registration of the request.
        registration: RegistrationKey,
        /// Whether the request unregisters.
        is_removal: bool,
        /// Whether the request gets a response.
        delivery: Delivery,
    },
    /// A request was written.
    Sent {
        /// The connection of the pool.
        member: usize,
        /// The id in the frame.
        request_id: u32,
    },
    /// The response to that request arrived.
    Received(Status),
    /// The call has ended. Only a general request has a response with content.
    Finished(Result<Response, CallFailure>),
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallFailure {
    /// The server refused the registration permanently, for this reason.
    Refused(String),
    /// The server refused a request temporarily, for this reason.
    Rejected(String),
    /// The server responded with an error status, and possibly a message.
    Status(Status, Option<String>),
    /// The deadline passed.
    TimedOut,
    /// The connection closed before the response.
    Disconnected,
    /// The caller gave up, or the registration was removed.
    Cancelled,
}

/// What ends a call.
#[derive(Debug)]
pub(super) enum Awaited {
    /// A server's final decision on the latest state of this registration.
    Registration(RegistrationKey),
    /// The outcome of one request.
    Request,
}

/// The member of the pool, and the request id on its connection.
type RequestKey = (usize, u32);

#[derive(Debug)]
struct OpenCall {
    awaited: Awaited,
    deadline: Option<Instant>,
    in_flight: Option<RequestKey>,
}

#[derive(Debug, Default)]
pub(super) struct CallTable {
    last: u64,
    open: BTreeMap<CallId, OpenCall>,
    by_registration: BTreeSet<(RegistrationKey, CallId)>,
    by_request: BTreeSet<(RequestKey, CallId)>,
    by_deadline: BTreeSet<(Instant, CallId)>,
    /// The events that the client has not taken yet.
    pub(super) events: Vec<(CallId, CallEvent)>,
}

impl CallTable {
    pub(super) fn open(&mut self, awaited: Awaited, deadline: Option<Instant>) -> CallId {
        self.last += 1;
        let id = CallId(self.last);
        if let Awaited::Registration(registration) = &awaited {
            self.by_registration.insert((registration.clone(), id));
        }
        self.by_deadline.extend(deadline.map(|at| (at, id)));
        let call = OpenCall { awaited, deadline, in_flight: None };
        self.open.insert(id, call);
        id
    }

    /// Ends a call, unless it has ended.
    pub(super) fn finish(&mut self, id: CallId, outcome: Result<Response, CallFailure>) {
        let Some(call) = self.open.remove(&id) else {
            return;
        };
        if let Awaited::Registration(registration) = call.awaited {
            self.by_registration.remove(&(registration, id));
        }
        if let Some(request) = call.in_flight {
            self.by_request.remove(&(request, id));
        }
        if let Some(deadline) = call.deadline {
            self.by_deadline.remove(&(deadline, id));
        }
        self.events.push((id, CallEvent::Finished(outcome)));
    }

    /// The call whose deadline is first.
    pub(super) fn next_deadline(&self) -> Option<(Instant, CallId)> {
        self.by_deadline.first().copied()
    }

    /// The calls that wait for a registration.
    pub(super) fn waiting_for(&self, registration: &RegistrationKey) -> Vec<CallId> {
        let range = (registration.clone(), CallId::FIRST)..=(registration.clone(), CallId::LAST);
        self.by_registration.range(range).map(|(_, id)| *id).collect()
    }

    /// Ends all calls that wait for a registration.
    pub(super) fn settle(&mut self, registration: &RegistrationKey, failure: Option<CallFailure>) {
        for id in self.waiting_for(registration) {
            self.finish(id, failure.clone().map_or(Ok(Response::default()), Err));
        }
    }

    /// Records that a request of a call was written. That ends a oneway call.
    pub(super) fn on_sent(&mut self, id: CallId, request: RequestKey, delivery: Delivery) {
        let Some(call) = self.open.get_mut(&id) else {
            return;
        };
        if let Some(earlier) = call.in_flight.replace(request) {
            self.by_request.remove(&(earlier, id));
        }
        self.by_request.insert((request, id));
        let (member, request_id) = request;
        self.events.push((id, CallEvent::Sent { member, request_id }));
        if delivery == Delivery::Oneway {
            self.finish(id, Ok(Response::default()));
        }
    }

    /// Follows the request of a registration. If `is_traced`, a request that no call waits for
    /// becomes a call.
    pub(super) fn on_step(&mut self, member: usize, step: RequestStep, is_traced: bool) {
        match step {
            RequestStep::Sent { request_id, registration, is_removal, delivery } => {
                let mut calls = self.waiting_for(&registration);
                if calls.is_empty() && is_traced {
                    let id = self.open(Awaited::Request, None);
                    let started = CallEvent::Started { registration, is_removal, delivery };
                    self.events.push((id, started));
                    calls.push(id);
                }
                for id in calls {
                    self.on_sent(id, (member, request_id), delivery);
                }
            }
            RequestStep::Answered { request_id, status, outcome } => {
                let request = (member, request_id);
                self.end_requests(request, request, Some(status), || match &outcome {
                    RegistrationOutcome::Accepted => Ok(Response::default()),
                    RegistrationOutcome::Retry(why) => Err(CallFailure::Rejected(why.clone())),
                    RegistrationOutcome::Refused(why) => Err(CallFailure::Refused(why.clone())),
                });
            }
            RequestStep::TimedOut { request_id } => {
                let request = (member, request_id);
                self.end_requests(request, request, None, || Err(CallFailure::TimedOut));
            }
        }
    }

    /// Handles a response that belongs to no registration.
    pub(super) fn on_response(&mut self, member: usize, status: Status, frame: &Frame<'_>) {
        let request = (member, frame.request_id);
        self.end_requests(request, request, Some(status), || match status {
            Status::Success => Ok(Response::of(frame)),
            _ => Err(CallFailure::Status(status, server_exception::message(frame.content))),
        });
    }

    pub(super) fn on_disconnected(&mut self, member: usize) {
        let closed = || Err(CallFailure::Disconnected);
        self.end_requests((member, 0), (member, u32::MAX), None, closed);
    }

    /// Ends a range of requests, with the status of their response if they got one. A call on a
    /// registration stays open.
    fn end_requests(
        &mut self,
        first: RequestKey,
        last: RequestKey,
        status: Option<Status>,
        outcome: impl Fn() -> Result<Response, CallFailure>,
    ) {
        let range = (first, CallId::FIRST)..=(last, CallId::LAST);
        while let Some(&(request, id)) = self.by_request.range(range.clone()).next() {
            self.by_request.remove(&(request, id));
            let Some(call) = self.open.get_mut(&id) else {
                continue;
            };
            call.in_flight = None;
            self.events.extend(status.map(|it| (id, CallEvent::Received(it))));
            if matches!(call.awaited, Awaited::Request) {
                self.finish(id, outcome());
            }
        }
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        let indexed = self.by_registration.len() + self.by_request.len() + self.by_deadline.len();
        self.open.len() + indexed == 0
    }
}
