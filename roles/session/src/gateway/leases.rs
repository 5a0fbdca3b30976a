//! Drives the lease machine of one core. It publishes leases on virtual connections, completes the
//! waiting requests, and queues the messages that the worker sends to other cores and nodes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::rc::Rc;

use futures_channel::oneshot;
use rollcall_core::auth::Permission;
use rollcall_core::gateway::homes::{Homes, LeaseSubject};
use rollcall_core::gateway::leases::{
    LeaseClient, LeaseEffect, LeaseEvent, LeaseKey, LeaseMessage, LeaseReply, LeaseRequest, Leases,
    PublishError,
};
use rollcall_core::gateway::{Caller, Grant, Refusal, RefusalKind, check_name};
use rollcall_core::history::Cause;
use rollcall_core::limits;
use rollcall_core::machine::{Instant, Machine};
use rollcall_core::model::names::{CoreId, NodeCore, NodeId};
use rollcall_core::protocol::nacos::Instance;
use rollcall_core::session::RefusalReason;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::net::SocketEndedBy;

use super::Gateway;
use super::connection::{Endpoints, GatewayConnection};
use super::requests::{RegistrationError, accepted};

type LeaseResult = Result<LeaseReply, Refusal>;

/// Where a lease message goes.
pub enum LeaseRoute {
    /// A core of this node.
    Core(CoreId),
    /// Another node.
    Node(NodeId),
}

/// The lease machine, and the state around it.
pub(super) struct LeaseDriver {
    machine: RefCell<Leases>,
    /// The virtual connection of each client that has a published lease.
    connections: RefCell<BTreeMap<LeaseClient, Rc<GatewayConnection>>>,
    /// The requests that await their reply, by ticket.
    waiting: RefCell<BTreeMap<u64, oneshot::Sender<LeaseResult>>>,
    last_ticket: Cell<u64>,
    outgoing: RefCell<Vec<(LeaseRoute, Box<LeaseMessage>)>>,
    /// The machine's next timeout.
    due_at: Cell<Option<Instant>>,
    /// The worker has messages to send, or an earlier timeout to sleep until.
    needs_turn: Cell<bool>,
}

impl LeaseDriver {
    /// The worker sets the homes before the core serves a client.
    pub(super) fn new() -> Self {
        let homes = Homes::new(NodeCore::default(), 1, Vec::new());
        Self {
            machine: RefCell::new(Leases::new(Clock::now(), homes)),
            connections: RefCell::default(),
            waiting: RefCell::default(),
            last_ticket: Cell::default(),
            outgoing: RefCell::default(),
            due_at: Cell::default(),
            needs_turn: Cell::default(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.needs_turn.get()
    }
}

impl Gateway {
    /// Authorizes a request, and has the home of its lease carry it out.
    pub(crate) async fn lease(
        self: &Rc<Self>,
        caller: &Caller,
        request: LeaseRequest,
    ) -> LeaseResult {
        self.authorize(caller, Permission::Publish, request.service())?;
        for (field, name) in request.names() {
            check_name(field, name)?;
        }
        let ticket = self.leases.last_ticket.get() + 1;
        self.leases.last_ticket.set(ticket);
        let (sender, reply) = oneshot::channel();
        // The machine replies to every request, at once if it has too many.
        self.leases.waiting.borrow_mut().insert(ticket, sender);
        self.on_lease_event(LeaseEvent::Request {
            ticket,
            caller: caller.clone(),
            request,
        });
        let stopped = |_| {
            Err(Refusal::new(
                RefusalKind::Unavailable,
                "the node is stopping",
            ))
        };
        reply.await.unwrap_or_else(stopped)
    }

    /// Passes an event to the lease machine.
    pub fn on_lease_event(self: &Rc<Self>, event: LeaseEvent) {
        self.run_leases(|machine, out| machine.handle(Clock::now(), event, out));
    }

    /// Ends the leases that the current access keys do not allow.
    pub fn end_denied_leases(self: &Rc<Self>) {
        self.run_leases(|machine, out| {
            machine.retain(
                |holder, service| self.authorize(holder, Permission::Publish, service).is_ok(),
                out,
            );
        });
    }

    /// Handles the lease timeouts that are due. Only the worker calls it, because only the worker
    /// notices a stall.
    #[inline]
    pub(crate) fn handle_lease_timeouts(self: &Rc<Self>, now: Instant) {
        if self.leases.due_at.get().is_some_and(|at| at <= now) {
            self.run_leases(|machine, out| machine.handle_timeout(Clock::now(), out));
        }
    }

    pub(crate) fn next_lease_timeout(&self) -> Option<Instant> {
        self.leases.due_at.get()
    }

    /// Takes the messages that the worker must send.
    pub fn take_lease_messages(&self) -> Vec<(LeaseRoute, Box<LeaseMessage>)> {
        self.leases.needs_turn.set(false);
        self.leases.outgoing.take()
    }

    /// The number of data cores of this node.
    pub(crate) fn cores(&self) -> u16 {
        self.leases.machine.borrow().homes().cores()
    }

    /// Whether a session node has a link protocol without lease messages.
    pub(crate) fn has_older_peers(&self) -> bool {
        self.leases.machine.borrow().homes().has_older_nodes()
    }

    /// The home of an instance's lease, if that is such a node.
    pub(crate) fn older_home_of(&self, instance: &Instance) -> Option<NodeId> {
        let subject = LeaseSubject::Instance {
            ip: instance.ip.as_str().into(),
            port: instance.port,
        };
        let placement = self.leases.machine.borrow().homes().place(&subject);
        Some(placement.remote_home().filter(|it| it.is_older)?.node)
    }

    fn run_leases(self: &Rc<Self>, step: impl FnOnce(&mut Leases, &mut Vec<LeaseEffect>)) {
        let mut effects = Vec::new();
        let due_at = {
            let mut machine = self.leases.machine.borrow_mut();
            step(&mut machine, &mut effects);
            machine.next_timeout()
        };
        let previous = self.leases.due_at.replace(due_at);
        if due_at.is_some_and(|at| previous.is_none_or(|previous| at < previous)) {
            self.request_turn();
        }
        for effect in effects {
            self.perform_lease_effect(effect);
        }
    }

    fn request_turn(&self) {
        self.leases.needs_turn.set(true);
        self.wake_handle.wake_if_asleep();
    }

    fn perform_lease_effect(self: &Rc<Self>, effect: LeaseEffect) {
        match effect {
            LeaseEffect::Reply(ticket, result) => {
                if let Some(waiting) = self.leases.waiting.borrow_mut().remove(&ticket) {
                    // The client may have disconnected.
                    let _ = waiting.send(result);
                }
            }
            LeaseEffect::ToCore(core, message) => self.send_lease(LeaseRoute::Core(core), message),
            LeaseEffect::ToNode(node, message) => self.send_lease(LeaseRoute::Node(node), message),
            LeaseEffect::Publish {
                number,
                key,
                holder,
                text,
                cause,
            } => {
                // It is queued here, to stay in order with the lease's other effects.
                let confirmation = self.publish_lease(&key, &holder, &text, cause);
                let gateway = Rc::clone(self);
                rt::spawn(async move {
                    let result = match confirmation {
                        Ok(confirmation) => confirmation.await,
                        Err(refusal) => Err(PublishError::Refused(refusal)),
                    };
                    gateway.on_lease_event(LeaseEvent::Published(number, result));
                });
            }
            LeaseEffect::Check { key, holder, text } => {
                if let Some((connection, grant)) = self.registration_of(&key, &holder) {
                    self.check_listed(&connection, &grant, &key.register_id(), &text);
                }
            }
            LeaseEffect::Remove { key, holder, cause } => {
                if let Some((connection, grant)) = self.registration_of(&key, &holder) {
                    drop(self.remove(&connection, &grant, &key.register_id(), cause));
                }
            }
            LeaseEffect::Close(client) => {
                let connection = self.leases.connections.borrow_mut().remove(&client);
                if let Some(connection) = connection {
                    connection.outbox.close(SocketEndedBy::Peer);
                }
            }
        }
    }

    fn send_lease(&self, route: LeaseRoute, message: Box<LeaseMessage>) {
        let mut outgoing = self.leases.outgoing.borrow_mut();
        if outgoing.len() < limits::LEASE_OUTBOX_MESSAGES_MAX {
            outgoing.push((route, message));
        }
        self.request_turn();
    }

    /// Queues the registration of a lease, and returns its future result.
    fn publish_lease(
        self: &Rc<Self>,
        key: &LeaseKey,
        holder: &Caller,
        text: &str,
        cause: Cause,
    ) -> Result<impl Future<Output = Result<(), PublishError>> + use<>, Refusal> {
        let grant = self.authorize(holder, Permission::Publish, key.service())?;
        let connection = self.lease_connection(key.client(), holder)?;
        self.explain_publish(&connection, &grant, &key.register_id(), cause);
        let publish = self.publish(&connection, &grant, &key.register_id(), text);
        Ok(async move { accepted(publish.response).await.map_err(classify) })
    }

    /// The connection and the grant of a lease. A registration that has lost either has ended.
    fn registration_of(
        &self,
        key: &LeaseKey,
        holder: &Caller,
    ) -> Option<(Rc<GatewayConnection>, Grant)> {
        let connection = self.leases.connections.borrow().get(key.client()).cloned();
        let grant = self.authorize(holder, Permission::Publish, key.service());
        connection.zip(grant.ok())
    }

    /// The connection of a client. It has the address of the caller that needed it first.
    fn lease_connection(
        self: &Rc<Self>,
        client: &LeaseClient,
        caller: &Caller,
    ) -> Result<Rc<GatewayConnection>, Refusal> {
        if let Some(existing) = self.leases.connections.borrow().get(client) {
            return Ok(Rc::clone(existing));
        }
        let (gateway, served) = (Rc::clone(self), client.clone());
        let serve = async move |connection: &Rc<GatewayConnection>| {
            let Err(ended_by) = connection
                .outbox
                .unless_closed(pending::<Infallible>())
                .await;
            gateway.on_lease_connection_closed(served, connection);
            ended_by
        };
        let connection = self.open_connectionless_with(Endpoints::both(caller.peer), serve);
        let connection = connection.map_err(|reason| Refusal::new(RefusalKind::Busy, reason))?;
        let mut connections = self.leases.connections.borrow_mut();
        connections.insert(client.clone(), Rc::clone(&connection));
        Ok(connection)
    }

    fn on_lease_connection_closed(
        self: &Rc<Self>,
        client: LeaseClient,
        closed: &GatewayConnection,
    ) {
        let mut connections = self.leases.connections.borrow_mut();
        // One that the machine closed may have a successor by now.
        if connections
            .get(&client)
            .is_some_and(|it| it.id == closed.id)
        {
            connections.remove(&client);
            drop(connections);
            self.on_lease_event(LeaseEvent::Closed(client));
        }
    }
}

fn classify(error: RegistrationError) -> PublishError {
    use RegistrationError::Refused;

    match error {
        Refused(RefusalReason::Unconfirmed) => PublishError::Unconfirmed(error.into()),
        Refused(RefusalReason::Superseded { .. }) => PublishError::Superseded(error.into()),
        _ => PublishError::Refused(error.into()),
    }
}
