//! Runs the lease machine of a core: publishes each subject's leases on a connection of its own,
//! answers the calls, and queues the messages for other cores and nodes.

use std::collections::BTreeMap;

use rollcall_cluster::history::Cause;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::machine::{Instant, Machine, Now};
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::lifetime::Lifetime;
use rollcall_protocol::model::names::{ConnectId, NodeCore};
use rollcall_protocol::refusal::Refusal;
use rollcall_protocol::support::budget::RemovalAllowance;
use slab::Slab;

use super::requests::{Outcome, Pending, Submitted, closed};
use super::{ClientKind, LeaseRoute, Reply, TableHost, VirtualConnections};
use crate::access::{Caller, Grant, HeldRegistration, check_name};
use crate::leases::homes::Homes;
use crate::leases::{
    LeaseClient, LeaseEffect, LeaseEvent, LeaseKey, LeaseMessage, LeaseReply, LeaseRequest, Leases,
    Listing, PublishError,
};
use crate::limits;
use crate::session::RefusalReason;
use crate::session::core_message::{Barrier, BarrierKind};
use crate::session::request::{ClientRequest, RegistrationInfo};

/// Most events have no more effects than this.
const USUAL_EFFECTS: usize = 4;

/// The lease machine, and the state around it.
pub(super) struct LeaseState<C> {
    pub(super) machine: Leases,
    /// The connection of each client that has a published lease.
    connections: BTreeMap<LeaseClient, ConnectId>,
    /// By ticket. The machine replies to every request, at once if it has too many.
    calls: Slab<LeaseCall<C>>,
    pub(super) outgoing: Vec<(LeaseRoute, Box<LeaseMessage>)>,
    /// An empty list, whose memory the next event reuses.
    spare_effects: Vec<LeaseEffect>,
    /// The machine's next timeout.
    pub(super) due_at: Option<Instant>,
}

struct LeaseCall<C> {
    call: C,
    grant: Grant,
    /// The lease that a deregistration names.
    ends: Option<Box<LeaseKey>>,
}

impl<C> LeaseState<C> {
    pub(super) fn memory_bytes(&self) -> usize {
        self.machine.memory_bytes()
    }

    /// The driver sets the homes before the core serves a client.
    pub(super) fn new(now: Now, allowance: RemovalAllowance) -> Self {
        Self {
            machine: Leases::new(now, Homes::new(NodeCore::default(), 1, Vec::new()))
                .with_allowance(allowance),
            connections: BTreeMap::new(),
            calls: Slab::new(),
            outgoing: Vec::new(),
            spare_effects: Vec::new(),
            due_at: None,
        }
    }
}

impl<H: TableHost> VirtualConnections<H> {
    /// Authorizes a request, and has the home of its lease carry it out.
    pub fn lease(&mut self, caller: &Caller, request: LeaseRequest, call: H::Call) {
        let grant = self.options.guard.authorize(caller, Permission::Publish, request.service());
        let names =
            request.names().into_iter().try_for_each(|(field, name)| check_name(field, name));
        let grant = match grant.and_then(|grant| names.map(|()| grant)) {
            Ok(grant) => grant,
            Err(refusal) => return self.respond(call, Err(refusal)),
        };
        let ends = LeaseKey::ended_by(&request, caller).map(Box::new);
        let ticket = self.leases.calls.insert(LeaseCall { call, grant, ends }) as u64;
        self.on_lease_event(LeaseEvent::Request { ticket, caller: caller.clone(), request });
    }

    /// Passes an event to the lease machine.
    pub fn on_lease_event(&mut self, event: LeaseEvent) {
        let now = self.now;
        self.run_leases(|machine, out| machine.handle(now, event, out));
    }

    /// Whether [`Self::take_lease_messages`] would return any.
    pub fn has_lease_messages(&self) -> bool {
        !self.leases.outgoing.is_empty()
    }

    /// Takes the messages that the driver must send.
    pub fn take_lease_messages(&mut self) -> Vec<(LeaseRoute, Box<LeaseMessage>)> {
        std::mem::take(&mut self.leases.outgoing)
    }

    /// This core's view of the nodes that can hold leases.
    pub fn homes(&self) -> &Homes {
        self.leases.machine.homes()
    }

    /// Whether renewals wait on this core, or for their homes.
    pub fn delays_renewals(&self) -> bool {
        self.leases.machine.delays_renewals(self.now.monotonic)
    }

    /// The clients whose leases this core publishes.
    pub fn lease_clients(&self) -> impl Iterator<Item = &LeaseClient> {
        self.leases.connections.keys()
    }

    /// See [`Leases::check_invariants`].
    pub fn check_lease_invariants(&self) -> Result<(), String> {
        self.leases.machine.check_invariants()
    }

    /// Ends the leases that were registered with a certificate whose name is revoked.
    pub fn end_leases_of_certificates(&mut self, is_revoked: impl Fn(&str) -> bool) {
        let has_ended = |holder: &Caller| {
            holder.principal.as_ref().is_some_and(|it| it.is_certificate() && is_revoked(&it.name))
        };
        self.run_leases(|machine, out| machine.retain(|holder, _| !has_ended(holder), out));
    }

    pub(super) fn end_denied_leases(&mut self) {
        let guard = self.options.guard.clone();
        self.run_leases(|machine, out| {
            machine.retain(
                |holder, service| guard.authorize(holder, Permission::Publish, service).is_ok(),
                out,
            );
        });
    }

    pub(super) fn handle_lease_timeouts(&mut self) {
        let now = self.now;
        if self.leases.due_at.is_some_and(|at| at <= now.monotonic) {
            self.run_leases(|machine, out| machine.handle_timeout(now, out));
        }
    }

    fn run_leases(&mut self, step: impl FnOnce(&mut Leases, &mut Vec<LeaseEffect>)) {
        let mut effects = std::mem::take(&mut self.leases.spare_effects);
        step(&mut self.leases.machine, &mut effects);
        self.leases.due_at = self.leases.machine.next_timeout();
        self.perform_lease_effects(effects);
    }

    /// The responses that follow a deregistration wait until the owner has it.
    pub(super) fn perform_lease_effects(&mut self, mut effects: Vec<LeaseEffect>) {
        let (mut deregistration, mut responses, mut results) = (None, Vec::new(), Vec::new());
        for effect in effects.drain(..) {
            match effect {
                response if deregistration.is_some() && response.is_response() => {
                    responses.push(response)
                }
                LeaseEffect::Reply(ticket, result) => self.on_lease_reply(ticket, result),
                LeaseEffect::ToCore(core, message) => {
                    self.send_lease(LeaseRoute::Core(core), message)
                }
                LeaseEffect::ToNode(node, message) => {
                    self.send_lease(LeaseRoute::Node(node), message)
                }
                LeaseEffect::Publish { number, key, holder, text, lifetime, cause } => {
                    match self.publish_lease(&key, &holder, &text, lifetime, cause) {
                        Ok(request) => drop(self.pending.insert(request, Pending::Lease(number))),
                        Err(refusal) => results.push(LeaseEvent::Published(
                            number,
                            Err(PublishError::Refused(refusal)),
                        )),
                    }
                }
                LeaseEffect::Check { key, holder, text, lifetime } => {
                    self.check_listed(&key, &holder, &text, lifetime);
                }
                LeaseEffect::FindListed { number, key, caller } => {
                    results.extend(self.find_listed(number, &key, &caller));
                }
                LeaseEffect::Remove { key, holder, cause } => {
                    let held = self.registration_of(&key, &holder);
                    let request = held
                        .and_then(|(id, grant)| self.remove(id, &grant, &key.register_id(), cause));
                    deregistration =
                        request.filter(|_| cause == Cause::Deregistered).or(deregistration);
                }
                LeaseEffect::EndAtOwner(ticket) => {
                    if let Some(call) = self.leases.calls.get(ticket as usize)
                        && let (grant, Some(key)) = (call.grant.clone(), call.ends.clone())
                    {
                        self.end_lease_grace(&grant, &key);
                    }
                }
                LeaseEffect::Close(client) => {
                    if let Some(id) = self.leases.connections.remove(&client) {
                        self.close(id, SocketEndedBy::Peer);
                    }
                }
            }
        }
        effects.shrink_to(USUAL_EFFECTS);
        self.leases.spare_effects = effects;
        if let Some(request) = deregistration {
            self.pending.insert(request, Pending::LeaseEnd(responses));
        }
        for event in results {
            self.on_lease_event(event);
        }
    }

    /// Asks the home core of the service. Returns the result if there is one at once.
    fn find_listed(&mut self, request: u64, key: &LeaseKey, caller: &Caller) -> Option<LeaseEvent> {
        let Ok(grant) = self.options.guard.authorize(caller, Permission::Publish, key.service())
        else {
            return Some(LeaseEvent::Listed(request, Listing::Unknown));
        };
        let kind = BarrierKind::Listing(Box::new(grant.scope(&key.register_id())));
        let number = self.next_number();
        self.pending.insert(number, Pending::Lease(request));
        self.barriers.push(Barrier { number, service: key.service().clone(), kind });
        None
    }

    pub(super) fn on_listing(&mut self, number: u32, listing: Listing) {
        if let Some(Pending::Lease(request)) = self.pending.remove(&number) {
            self.on_lease_event(LeaseEvent::Listed(request, listing));
        }
    }

    fn on_lease_reply(&mut self, ticket: u64, result: Result<LeaseReply, Refusal>) {
        let Some(LeaseCall { call, grant, ends }) = self.leases.calls.try_remove(ticket as usize)
        else {
            return;
        };
        let has_peers = self.homes().peers().next().is_some();
        match (result, ends) {
            // It counts here, and the client repeats it at a node that reaches the others.
            (Ok(_), Some(key)) if self.condition.is_cut_off => {
                self.end_lease_grace(&grant, &key);
                self.respond(call, self.refuse_if_cut_off().map(|()| Reply::Done));
            }
            (Ok(reply @ (LeaseReply::Registered { .. } | LeaseReply::Ended)), _) if has_peers => {
                self.note_write(grant.service().clone(), call, Reply::Lease(reply));
            }
            // The lease may have been lost with its home, and still be listed.
            (Ok(LeaseReply::Unknown), Some(key)) => match self.end_lease_grace(&grant, &key) {
                Some((id, request)) => {
                    self.await_result(id, request, Pending::HomelessLeaseEnd(call))
                }
                None => self.respond(call, Ok(Reply::Lease(LeaseReply::Unknown))),
            },
            (result, _) => self.respond(call, result.map(Reply::Lease)),
        }
    }

    /// Ends the grace period of a lease, on a connection that is opened for this request.
    fn end_lease_grace(&mut self, grant: &Grant, key: &LeaseKey) -> Option<(ConnectId, Submitted)> {
        let (kind, peer) = (ClientKind::Lease(Box::new(key.client().clone())), grant.caller().peer);
        let id = self.open(kind, peer, peer).ok()?;
        let request = self.end_grace(id, grant, &key.register_id());
        self.close(id, SocketEndedBy::Peer);
        Some((id, request))
    }

    fn send_lease(&mut self, route: LeaseRoute, message: Box<LeaseMessage>) {
        if self.leases.outgoing.len() < limits::LEASE_OUTBOX_MESSAGES_MAX {
            self.leases.outgoing.push((route, message));
        }
    }

    fn publish_lease(
        &mut self,
        key: &LeaseKey,
        holder: &Caller,
        text: &str,
        lifetime: Lifetime,
        cause: Cause,
    ) -> Result<u32, Refusal> {
        let grant = self.options.guard.authorize(holder, Permission::Publish, key.service())?;
        let (id, name) = (self.lease_connection(key.client(), holder)?, key.register_id());
        self.explain_publish(id, &grant, &name, cause);
        let (number, held) = (self.next_number(), HeldRegistration::publisher(&grant, &name));
        Ok(self.register(id, number, &name, held, |info| ClientRequest::Publisher {
            info: RegistrationInfo { lifetime, ..info },
            boxes: Some([text].into_iter().collect()),
        })?)
    }

    pub(super) fn on_lease_published(&mut self, id: ConnectId, number: u64, outcome: Outcome) {
        let result = match outcome {
            _ if self.connections.get(id).is_none() => Err(PublishError::Refused(closed())),
            Ok(()) => Ok(()),
            Err(reason @ RefusalReason::Unconfirmed) => {
                Err(PublishError::Unconfirmed(reason.into()))
            }
            Err(reason @ RefusalReason::Superseded { .. }) => {
                Err(PublishError::Superseded(reason.into()))
            }
            Err(reason) => Err(PublishError::Refused(reason.into())),
        };
        self.on_lease_event(LeaseEvent::Published(number, result));
    }

    /// Has the session publish a lease again if it is not listed.
    fn check_listed(
        &mut self,
        key: &LeaseKey,
        holder: &Caller,
        text: &str,
        lifetime: Lifetime,
    ) -> Option<u32> {
        let (id, grant) = self.registration_of(key, holder)?;
        let connection = self.connections.get(id);
        let connection =
            connection.filter(|it| it.events.len() < limits::LEASE_CHECK_BACKLOG_MAX)?;
        let session_id =
            connection.grants.publisher(&grant, &key.register_id())?.session_id.clone();
        let (number, boxes) = (self.next_number(), [text].into_iter().collect());
        let request = self.submit(id, number, key.service(), session_id, |info| {
            ClientRequest::CheckLease(RegistrationInfo { lifetime, ..info }, boxes)
        });
        request.ok()
    }

    /// The connection and the grant of a lease. A registration that has lost either has ended.
    fn registration_of(&self, key: &LeaseKey, holder: &Caller) -> Option<(ConnectId, Grant)> {
        let grant = self.options.guard.authorize(holder, Permission::Publish, key.service());
        self.leases.connections.get(key.client()).copied().zip(grant.ok())
    }

    /// The connection of a client. It has the address of the caller that needed it first.
    fn lease_connection(
        &mut self,
        client: &LeaseClient,
        caller: &Caller,
    ) -> Result<ConnectId, Refusal> {
        if let Some(&id) = self.leases.connections.get(client) {
            return Ok(id);
        }
        let id = self.open_counted(
            ClientKind::Lease(Box::new(client.clone())),
            (caller.peer, caller.peer),
            (!client.is_imported_by(caller)).then_some(caller.peer.ip()),
        )?;
        self.leases.connections.insert(client.clone(), id);
        Ok(id)
    }

    pub(super) fn on_lease_connection_closed(&mut self, id: ConnectId, client: LeaseClient) {
        // The machine has forgotten a connection that it closed itself.
        if self.leases.connections.get(&client) == Some(&id) {
            self.leases.connections.remove(&client);
            self.on_lease_event(LeaseEvent::Closed(client));
        }
    }
}
