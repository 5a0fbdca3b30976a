//! Passes the queued events of the connections to the engine.

use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::ConnectId;

use super::connection::QueuedEvent;
use super::{ClientKind, ConnectionChange, TableEffect, TableHost, VirtualConnections};
use crate::engine::{Engine, Observer};
use crate::limits;
use crate::session::Event;
use crate::session::core_message::ClosedBy;

/// The most events of one connection that are handled before other connections get their turn.
const EVENTS_PER_TURN: usize = 256;

impl<H: TableHost> VirtualConnections<H> {
    /// Whether there is nothing for [`Self::feed`].
    pub fn is_idle(&self) -> bool {
        self.connections.ready.is_empty() && self.barriers.is_empty()
    }

    /// Gives each connection that has events one turn. `stamp` orders the node's new connections.
    pub fn feed<O: Observer>(
        &mut self,
        engine: &mut Engine<O>,
        mut stamp: impl FnMut() -> u64,
    ) -> Vec<ConnectionChange> {
        let mut changes = Vec::new();
        for barrier in self.barriers.drain(..) {
            engine.enqueue(Event::Barrier(barrier));
        }
        for _ in 0..self.connections.ready.len() {
            if let Some(id) = self.connections.ready.pop_front() {
                self.feed_one(id, engine, &mut stamp, &mut changes);
            }
        }
        changes
    }

    fn feed_one<O: Observer>(
        &mut self,
        connect_id: ConnectId,
        engine: &mut Engine<O>,
        stamp: &mut impl FnMut() -> u64,
        changes: &mut Vec<ConnectionChange>,
    ) {
        let Some(connection) = self.connections.get_mut(connect_id) else {
            return;
        };
        for _ in 0..EVENTS_PER_TURN {
            if let Some(QueuedEvent::Session(Event::Request { request, .. })) =
                connection.events.front()
                && request.data_info_id().is_some_and(|it| !engine.admit(connect_id, it))
            {
                // The session resumes the connection when there is credit.
                return;
            }
            match connection.events.pop_front() {
                Some(QueuedEvent::Session(event)) => engine.enqueue(event),
                Some(QueuedEvent::Opened(local)) => {
                    let (peer, stamp) = (connection.peer, stamp());
                    changes.push(ConnectionChange::Opened(connect_id, peer, local));
                    engine.enqueue(Event::Opened { connect_id, stamp, peer, local });
                }
                Some(QueuedEvent::Closed(ended_by)) => {
                    changes.push(ConnectionChange::Closed(connect_id, ended_by));
                    let is_reconnecting = connection.kind == ClientKind::Grpc
                        && ended_by == SocketEndedBy::Peer
                        && engine.now().monotonic
                            < connection.opened_at + limits::NACOS_RECONNECT_TIME
                        && engine.data().awaits_clients();
                    let closed_by =
                        if is_reconnecting { ClosedBy::Server } else { ended_by.into() };
                    engine.enqueue(Event::Closed { connect_id, closed_by });
                    self.connections.remove(connect_id);
                    return self.emit(TableEffect::Ended(connect_id));
                }
                None => return,
            }
        }
        if !connection.events.is_empty() {
            self.connections.schedule(connect_id);
        }
    }
}
