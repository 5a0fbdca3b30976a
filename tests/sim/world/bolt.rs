//! The Bolt port of a simulated core, which all kinds of Bolt client share. Like the real one, it reuses
//! the slots of closed connections, checks permissions, and pauses a connection that has no credit.

use std::net::SocketAddr;
use std::time::Duration;

use rollcall_cluster::admission::RequestSource;
use rollcall_core::access::{BoltPrincipals, Principal};
use rollcall_core::engine::ClientEffect;
use rollcall_core::session::{self, ClosedBy, RefusalReason};
use rollcall_protocol::model::names::{ConnectId, CoreId};

use super::clients::churn::ConnectionKey;
use super::cores::{ClientInput, SimCore};
use super::nodes::SimWorld;

/// How long the acknowledgement of a push may take. A core that has other work gets it sooner.
const ACKNOWLEDGEMENT_DELAY_MAX: Duration = Duration::from_millis(60);

/// The server's ends of a core's Bolt connections.
#[derive(Default)]
pub(super) struct BoltPort {
    /// The latest connection in each slot.
    sockets: Vec<BoltSocket>,
}

struct BoltSocket {
    id: ConnectId,
    is_open: bool,
    principal: Option<Principal>,
    /// The unread input of a connection that waits for [`ClientEffect::Resume`].
    paused: Vec<session::Event>,
}

/// A client that connects.
pub(super) struct BoltPeer {
    pub(super) address: SocketAddr,
    /// Orders the connection among those of its node.
    pub(super) stamp: u64,
    /// The key with which it signs its requests.
    pub(super) principal: Option<Principal>,
}

impl BoltPort {
    /// The open connections.
    pub(super) fn ids(&self) -> impl Iterator<Item = ConnectId> {
        self.sockets.iter().filter(|it| it.is_open).map(|it| it.id)
    }

    pub(super) fn principals(&self) -> BoltPrincipals {
        let open = self.sockets.iter().filter(|it| it.is_open);
        open.filter_map(|it| Some((it.id, vec![it.principal.clone()?]))).collect()
    }

    pub(super) fn latest_in(&self, slot: u32) -> ConnectId {
        self.sockets[slot as usize].id
    }

    fn open_mut(&mut self, id: ConnectId) -> Option<&mut BoltSocket> {
        self.sockets.get_mut(id.slot as usize).filter(|it| it.id == id && it.is_open)
    }
}

impl SimCore {
    /// Passes the input of a Bolt connection to the engine.
    pub(super) fn on_bolt_event(&mut self, mut event: session::Event) {
        match &mut event {
            session::Event::Request { connect_id, request, .. } => {
                let Some(socket) = self.bolt.open_mut(*connect_id) else {
                    return;
                };
                let guard = self.frontend.table.guard();
                if let Some((permission, service)) = request.required_permission()
                    && !guard.allows(socket.principal.as_ref(), permission, service)
                {
                    request.deny(RefusalReason::PermissionDenied("a client".into()));
                }
                let mut lacks_credit =
                    || request.data_info_id().is_some_and(|it| !self.engine.admit(*connect_id, it));
                if !socket.paused.is_empty() || lacks_credit() {
                    return socket.paused.push(event);
                }
            }
            session::Event::Closed { connect_id, .. } => {
                for held in
                    self.admission.get_mut().on_closed(RequestSource::Connection(*connect_id))
                {
                    if let ClientInput::Bolt(deregistration) = held {
                        self.engine.enqueue(deregistration);
                    }
                }
                if let Some(socket) = self.bolt.open_mut(*connect_id) {
                    socket.is_open = false;
                }
            }
            _ => {}
        }
        self.engine.enqueue(event);
    }

    fn resume(&mut self, id: ConnectId) {
        let paused = self.bolt.open_mut(id).map(|it| std::mem::take(&mut it.paused));
        for event in paused.into_iter().flatten() {
            self.wake().on_bolt_event(event);
        }
    }
}

impl SimWorld {
    /// Opens a connection. Its id is unique in the world, even across restarts.
    pub(super) fn accept(&mut self, node: usize, core: CoreId, peer: BoltPeer) -> ConnectId {
        self.accepted += 1;
        let generation = self.accepted;
        let sockets = &mut self.core_mut(node, core).bolt.sockets;
        let slot = sockets.iter().position(|it| !it.is_open).unwrap_or(sockets.len());
        let id = ConnectId { core, slot: slot as u32, generation };
        let socket =
            BoltSocket { id, is_open: true, principal: peer.principal, paused: Vec::new() };
        match sockets.get_mut(slot) {
            Some(closed) => *closed = socket,
            None => sockets.push(socket),
        }
        let local = SocketAddr::from(([127, 0, 0, 1], 9600));
        self.enqueue(
            node,
            core,
            session::Event::Opened { connect_id: id, stamp: peer.stamp, peer: peer.address, local },
        );
        id
    }

    /// Queues the input of a Bolt connection, unless the node is down.
    pub(super) fn enqueue(&mut self, node: usize, core: CoreId, event: session::Event) {
        self.post(node, core, ClientInput::Bolt(event));
    }

    pub(super) fn send_to_bolt(&mut self, node: usize, effect: ClientEffect) {
        let connect_id = effect.connect_id();
        let key = ConnectionKey { node, connect_id };
        match effect {
            _ if self.crash_trigger.is_down => {}
            ClientEffect::Response { response, .. } if self.scenario.is_churning => {
                self.answer_churning(key, response)
            }
            ClientEffect::Push { request_id, .. } if self.scenario.is_churning => {
                self.push_to_churning(key, request_id)
            }
            ClientEffect::Response { reply_to, response, .. } => {
                self.on_answer(node, connect_id, reply_to, &response)
            }
            ClientEffect::Push { request_id, .. } => {
                let events = self.push(node, connect_id, request_id).into_iter().flatten();
                let arrives_at = self.now.monotonic + ACKNOWLEDGEMENT_DELAY_MAX;
                self.core_mut(node, connect_id.core)
                    .wake_by(arrives_at)
                    .from_clients
                    .extend(events.map(ClientInput::Bolt));
            }
            ClientEffect::Resume(_) => self.core_mut(node, connect_id.core).resume(connect_id),
            ClientEffect::Close(_) => self.hang_up(node, connect_id, ClosedBy::Server),
        }
    }

    /// Closes a connection from the server's end.
    pub(super) fn hang_up(&mut self, node: usize, connect_id: ConnectId, closed_by: ClosedBy) {
        if self.scenario.is_churning {
            return self.end_connection(ConnectionKey { node, connect_id }, closed_by);
        }
        self.enqueue(node, connect_id.core, session::Event::Closed { connect_id, closed_by });
        self.on_hung_up(connect_id);
    }
}
