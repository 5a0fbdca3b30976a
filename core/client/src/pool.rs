//! A pool of connections, and the calls that use them.
//!
//! Each member of the pool is a [`ClientMachine`] with at most one connection at a time. The
//! balancer gives a service to a member, which then owns all registrations of that service until
//! the last is removed. They therefore stay in order, and a member that reconnects resends them
//! under the same ids, exactly as a client with one connection does.

mod member;

use std::time::Duration;

use crate::limits;
use rollcall_protocol::bolt::{Frame, Kind};
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::sofa::Boxes;
use rollcall_protocol::sofa::packed::Compression;

use super::balance::Balancer;
use super::calls::{Awaited, CallEvent, CallFailure, CallId, CallTable};
use super::connection::HeartbeatTimeout;
use super::placement::Placement;
use super::registration::RegistrationKey;
use super::request::{Delivery, QueuedRequest, Request, RequestQueues, RequestRefusal, Response};
use super::{ClientIdentity, ClientMachine, InvalidServerMessage, ServerEvent};
use member::{Member, OnewayProgress};

const _: () = assert!(limits::CLIENT_CONNECTIONS_MAX <= u64::BITS as usize);

/// The options of a pool.
#[derive(Clone, Debug)]
pub struct PoolOptions {
    /// The number of members, from 1 to [`limits::CLIENT_CONNECTIONS_MAX`].
    pub size: usize,
    /// How a member is chosen.
    pub balancer: Balancer,
    /// The format that subscribers ask for.
    pub compression: Compression,
}

/// The protocol state of a client with several connections. Members are numbered from 0.
#[derive(Debug)]
pub struct ConnectionPool {
    members: Vec<Member>,
    placement: Placement,
    calls: CallTable,
    requests: RequestQueues<CallId>,
    /// One bit for each member whose driver has something new to do.
    woken: u64,
    /// Whether requests that no call waits for are reported as calls of their own.
    is_traced: bool,
    is_closed: bool,
}

impl ConnectionPool {
    /// Creates a pool without servers or connections.
    pub fn new(identity: &ClientIdentity, options: PoolOptions) -> Self {
        let size = options.size.clamp(1, limits::CLIENT_CONNECTIONS_MAX);
        let member = |member: usize| {
            // Registration ids use all but the lowest 16 bits.
            let id = identity.id.wrapping_add((member as u64) << 16);
            let identity = ClientIdentity { id, ..identity.clone() };
            let mut machine = ClientMachine::new(identity, limits::CLIENT_HEARTBEAT_INTERVAL);
            machine.compression = options.compression;
            Member::new(machine)
        };
        Self {
            members: (0..size).map(member).collect(),
            placement: Placement::new(size, options.balancer, identity.id),
            calls: CallTable::default(),
            requests: RequestQueues::new(size),
            woken: 0,
            is_traced: false,
            is_closed: false,
        }
    }

    /// Replaces the servers, each given as `host:port` with an optional `?weight=`.
    pub fn replace_servers<'a>(&mut self, now: Instant, servers: impl Iterator<Item = &'a str>) {
        let had_servers = self.placement.has_servers();
        self.placement.replace_servers(servers);
        if !had_servers && self.placement.has_servers() {
            // Until now, all work waited at the first member.
            self.move_unsent(now, 0);
        }
    }

    /// Returns the member that owns the registrations of a service.
    pub fn owner(&self, service: &DataInfoId) -> Option<usize> {
        match &self.members[..] {
            [_] => Some(0),
            members => members.iter().position(|it| it.has_service(service)),
        }
    }

    /// Adds a registration, or updates a publisher's strings. Returns whether a request will follow.
    pub fn register(
        &mut self,
        now: Instant,
        registration: &RegistrationKey,
        boxes: Boxes,
        delivery: Delivery,
    ) -> bool {
        let service = registration.service();
        let owner = self.owner(service);
        let member = owner.or_else(|| self.placement.pick(service.data_id())).unwrap_or(0);
        // The change replaces an earlier one, whose call still needs a response.
        let is_awaited = || !self.calls.waiting_for(registration).is_empty();
        let delivery = match delivery {
            Delivery::Oneway if is_awaited() => Delivery::Acknowledged,
            delivery => delivery,
        };
        self.wake(member);
        let machine = &mut self.members[member].machine;
        machine.register_as(now, registration.clone(), boxes, delivery)
    }

    /// Removes a registration, and cancels the calls that wait for it to be accepted.
    pub fn unregister(&mut self, now: Instant, registration: &RegistrationKey, delivery: Delivery) {
        let Some(member) = self.owner(registration.service()) else {
            return;
        };
        let machine = &mut self.members[member].machine;
        let count = machine.registration_count();
        machine.unregister_as(now, registration, delivery);
        if machine.registration_count() < count {
            self.calls.settle(registration, Some(CallFailure::Cancelled));
            self.wake(member);
        }
    }

    /// Returns whether a registration exists and is not being removed.
    pub fn is_registered(&self, registration: &RegistrationKey) -> bool {
        let mut machines = self.members.iter().map(|member| &member.machine);
        machines.any(|machine| machine.find_active(registration).is_some())
    }

    /// Returns whether the removal of this registration still has to reach a server.
    pub fn is_unregistering(&self, registration: &RegistrationKey) -> bool {
        let mut machines = self.members.iter().map(|member| &member.machine);
        machines.any(|machine| machine.is_unregistering(registration))
    }

    /// Opens a call that ends when a server accepts or permanently refuses the latest state of a
    /// registration.
    pub fn await_registration(
        &mut self,
        registration: RegistrationKey,
        deadline: Option<Instant>,
    ) -> CallId {
        self.calls.open(Awaited::Registration(registration), deadline)
    }

    /// Queues a general request, and opens its call. `timeout` is what the frame tells the server.
    pub fn submit(
        &mut self,
        request: Request,
        delivery: Delivery,
        timeout: Duration,
        deadline: Option<Instant>,
    ) -> Result<CallId, RequestRefusal> {
        let queued = QueuedRequest { request, delivery, timeout };
        self.requests.admit(&queued)?;
        let call = self.calls.open(Awaited::Request, deadline);
        self.enqueue(call, queued);
        Ok(call)
    }

    fn enqueue(&mut self, call: CallId, queued: QueuedRequest) {
        let member = self.placement.pick(queued.request.key()).unwrap_or(0);
        self.requests.insert(member, call, queued);
        self.wake(member);
    }

    /// Ends a call, unless it has ended. A general request that is still queued is never sent.
    pub fn finish(&mut self, call: CallId, outcome: Result<Response, CallFailure>) {
        if let Some(member) = self.requests.remove(&call) {
            self.wake(member);
        }
        self.calls.finish(call, outcome);
    }

    /// Ends the calls whose deadline has passed, and returns the next deadline.
    pub fn expire_calls(&mut self, now: Instant) -> Option<Instant> {
        loop {
            let (deadline, call) = self.calls.next_deadline()?;
            if now < deadline {
                return Some(deadline);
            }
            self.finish(call, Err(CallFailure::TimedOut));
        }
    }

    /// Takes the progress of all calls since the last time, in order.
    pub fn take_call_events(&mut self) -> Vec<(CallId, CallEvent)> {
        std::mem::take(&mut self.calls.events)
    }

    /// Takes the members whose drivers must run.
    pub fn take_woken(&mut self) -> impl Iterator<Item = usize> + use<> {
        let woken = std::mem::take(&mut self.woken);
        (0..self.members.len()).filter(move |member| (woken >> member) & 1 == 1)
    }

    fn wake(&mut self, member: usize) {
        self.woken |= 1 << member;
    }

    /// Sets whether requests that no call waits for are reported as calls of their own.
    pub fn set_traced(&mut self, is_traced: bool) {
        self.is_traced = is_traced;
    }

    /// Returns whether a member must connect: it has work, or it is down and therefore gets none.
    pub fn needs_server(&self, member: usize) -> bool {
        let machine = &self.members[member].machine;
        let has_registrations = machine.registration_count() > 0 || machine.has_pending_removals();
        let is_missed = self.members.len() > 1 && self.placement.is_down(member);
        has_registrations || self.requests.has_requests(member) || is_missed
    }

    /// Returns the address that a member dials next.
    pub fn next_server(&mut self, member: usize) -> Option<&str> {
        self.placement.next_server(member)
    }

    /// Starts a member's connection, on which all its registrations will be sent.
    pub fn on_connected(&mut self, now: Instant, member: usize) {
        self.placement.on_connected(member);
        self.members[member].machine.on_connected(now);
        self.members[member].connected_at = Some(now);
        // While all members were down, new work waited at the first.
        if self.placement.is_down(0) {
            self.move_unsent(now, 0);
        }
    }

    /// Ends a member's connection or its attempt to connect. Returns the delay before the next attempt.
    pub fn on_disconnected(&mut self, now: Instant, member: usize) -> Duration {
        let state = &mut self.members[member];
        state.machine.on_disconnected();
        state.oneway = OnewayProgress::Read;
        let connected_at = state.connected_at.take();
        let was_healthy =
            connected_at.is_some_and(|at| now.since(at) >= limits::LINK_HEALTHY_AFTER);
        let delay = self.placement.on_disconnected(member, was_healthy);
        self.calls.on_disconnected(member);
        self.move_unsent(now, member);
        delay
    }

    /// Balances again what a member without a connection has never sent.
    fn move_unsent(&mut self, now: Instant, member: usize) {
        // The drivers of a closed pool may have ended.
        if self.members.len() == 1 || self.is_closed {
            return;
        }
        for unsent in self.members[member].take_unsent() {
            self.register(now, &unsent.registration, unsent.boxes, unsent.delivery);
        }
        let queued: Vec<_> = std::iter::from_fn(|| self.requests.pop(member)).collect();
        for (call, queued) in queued {
            self.enqueue(call, queued);
        }
    }

    /// Appends the frames that are due on a member's connection; only heartbeats while its socket is
    /// congested. Returns when to call this again if nothing else happens first.
    pub fn poll_transmit(
        &mut self,
        now: Now,
        member: usize,
        is_congested: bool,
        out: &mut Vec<u8>,
    ) -> Result<Option<Instant>, HeartbeatTimeout> {
        let state = &mut self.members[member];
        if state.connected_at.is_none() {
            return Ok(None);
        }
        state.set_congested(is_congested);
        state.machine.poll_transmit(now, out)?;
        for step in state.drain_steps() {
            self.calls.on_step(member, step, self.is_traced);
        }
        while !is_congested
            && out.len() < limits::CLIENT_UNSENT_BYTES_MAX
            && let Some((call, queued)) = self.requests.pop(member)
        {
            let request_id = state.write_request(&queued, out);
            self.calls.on_sent(call, (member, request_id), queued.delivery);
        }
        if self.is_closed {
            state.confirm_oneway(out);
        }
        if !is_congested && self.requests.has_requests(member) {
            return Ok(Some(now.monotonic));
        }
        Ok(state.machine.next_timeout())
    }

    /// Handles a frame on a member's connection, and appends a response if the frame needs one.
    pub fn on_frame(
        &mut self,
        now: Instant,
        member: usize,
        frame: &Frame<'_>,
        out: &mut Vec<u8>,
    ) -> Result<Option<ServerEvent>, InvalidServerMessage> {
        let state = &mut self.members[member];
        let event = state.machine.on_frame(now, frame, out)?;
        for step in state.drain_steps() {
            self.calls.on_step(member, step, self.is_traced);
        }
        match frame.kind {
            Kind::Response { status } => self.calls.on_response(member, status, frame),
            Kind::HeartbeatAck { .. }
                if state.oneway == OnewayProgress::Confirming(frame.request_id) =>
            {
                state.oneway = OnewayProgress::Read;
            }
            _ => {}
        }
        match &event {
            Some(ServerEvent::Accepted(registration)) => self.calls.settle(registration, None),
            Some(ServerEvent::Refused { registration, reason, is_permanent: true }) => {
                let failure = CallFailure::Refused(reason.clone());
                self.calls.settle(registration, Some(failure));
            }
            _ => {}
        }
        Ok(event)
    }

    /// Shuts the pool down once the pending removals and oneway requests have reached their servers.
    pub fn close(&mut self) {
        self.is_closed = true;
        self.woken = u64::MAX;
    }

    /// Returns whether a member's driver has nothing more to do.
    pub fn has_ended(&self, member: usize) -> bool {
        let state = &self.members[member];
        let is_delivered =
            !state.machine.has_pending_removals() && state.oneway == OnewayProgress::Read;
        self.is_closed
            && !self.requests.has_requests(member)
            && (state.connected_at.is_none() || is_delivered)
    }
}

#[cfg(test)]
mod tests;
