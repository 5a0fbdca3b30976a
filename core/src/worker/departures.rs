//! Moves a core's clients to other nodes: all of them when the node stops or cannot serve, and some
//! of them for balancing.

use std::time::Duration;

use rollcall_meta_core::membership::EvacuationRound;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::names::ConnectId;

use super::client_move::{ClientMove, MovableClient};
use super::handover::ClientHandover;
use super::{CoreReport, WorkerEffect, WorkerHost, table, turn_time};
use crate::limits;
use crate::sdk_answers::{self, MoveMethod};
use crate::session::Event;

const MOVED: SocketEndedBy = SocketEndedBy::Us(CloseReason::Drain);

/// The clients that are leaving a core.
#[derive(Default)]
pub(super) struct Departures {
    /// The core accepts no connections and moves all its clients away.
    is_draining: bool,
    /// The latest move. Each one replaces the one before, except that a drain runs to its end.
    handover: Option<ClientHandover>,
}

impl Departures {
    pub(super) fn is_draining(&self) -> bool {
        self.is_draining
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.handover.as_ref().and_then(ClientHandover::next_due_at)
    }

    /// Stops accepting clients, and closes all connections within `duration`.
    pub(super) fn drain(&mut self, host: &mut impl WorkerHost, duration: Duration) {
        self.is_draining = true;
        host.perform(WorkerEffect::StopAccepting);
        host.engine_mut().enqueue(Event::Draining);
        let clients: Vec<_> = clients_by_age(host).into_iter().map(|(_, id)| id).collect();
        self.handover = Some(ClientHandover::new(turn_time(host), duration, clients));
    }

    /// Asks all clients to move, because this node cannot serve them.
    pub(super) fn evacuate(&mut self, host: &mut impl WorkerHost, round: EvacuationRound) {
        if self.is_draining {
            return;
        }
        table::update(host, |table| table.ask_to_move(round.refusal));
        host.perform(WorkerEffect::EndConfigPolls);
        let movable = clients_by_age(host)
            .into_iter()
            .map(|(_, id)| id)
            .filter(|&id| can_move(host, id))
            .collect();
        self.handover = Some(ClientHandover::new(turn_time(host), round.window, movable));
    }

    /// Moves some clients to other nodes while this node keeps running.
    pub(super) fn move_clients(&mut self, host: &mut impl WorkerHost, request: &ClientMove) {
        if self.is_draining {
            return;
        }
        let clients = clients_by_age(host);
        let as_movable = |&(stamp, id): &(u64, ConnectId)| {
            let method = match id.is_grpc() {
                true => sdk_answers::move_method(host.table().sdk_of(id), request.cause())?,
                false => MoveMethod::Close,
            };
            let peer = host.engine().peek_session().peer(id);
            can_move(host, id).then_some(MovableClient { id, stamp, peer, method })
        };
        let movable: Vec<_> = clients.iter().filter_map(as_movable).collect();
        let selected = request.select(&movable, clients.len());
        self.handover = Some(ClientHandover::to_targets(turn_time(host), selected));
    }

    /// Closes or redirects the clients that are due, and reports a finished drain. Returns whether
    /// there was work.
    pub(super) fn advance(&mut self, host: &mut impl WorkerHost) -> bool {
        let Some(handover) = &mut self.handover else {
            return false;
        };
        let due = handover.take_due(turn_time(host));
        for &id in &due {
            let target = handover.take_target(id);
            if id.is_grpc() {
                send_away(host, id, target.as_deref());
            } else if id.is_virtual() {
                table::update(host, |table| table.close(id, MOVED));
            } else {
                host.perform(WorkerEffect::CloseBolt(id, MOVED));
            }
        }
        // The gRPC front end refuses connections itself, because it must not answer their first call.
        if handover.next_due_at().is_none() && host.table().refuses_connections(turn_time(host)) {
            for id in host.bolt_connections() {
                host.perform(WorkerEffect::CloseBolt(id, MOVED));
            }
        }
        let is_drained = self.is_draining
            && !host.has_bolt_connections()
            && host.table().connection_count() == 0;
        if is_drained && handover.mark_reported() {
            host.report(CoreReport::Drained);
            return true;
        }
        !due.is_empty()
    }
}

/// The connections with their stamps, oldest first, which is the order in which clients are
/// moved. In a rolling restart the newest clients have moved most often, and this order makes
/// them the newest on the next node too.
fn clients_by_age(host: &mut impl WorkerHost) -> Vec<(u64, ConnectId)> {
    let mut ids = host.bolt_connections();
    ids.extend(host.table().connection_ids());
    let session = host.engine_mut().session();
    // A connection that the session has already forgotten is about to close.
    let mut clients: Vec<_> =
        ids.into_iter().map(|id| (session.accept_stamp(id).unwrap_or(u64::MAX), id)).collect();
    clients.sort_unstable();
    clients
}

/// Whether closing a connection makes its client reconnect. Closing the virtual connection of a
/// watcher, a persistent instance or the DNS cache would only lose its registrations.
fn can_move(host: &impl WorkerHost, id: ConnectId) -> bool {
    !id.is_virtual() || host.table().can_move(id)
}

/// Makes a gRPC client reconnect, to `host:port` if that is given. A client that ignores the
/// redirect is disconnected shortly afterwards.
fn send_away(host: &mut impl WorkerHost, id: ConnectId, to: Option<&str>) {
    let sdk = host.table().sdk_of(id);
    let is_notified = sdk_answers::notifies_before_move(sdk) && host.notify_all_listens(id);
    let delay = match to.and_then(|it| it.rsplit_once(':')) {
        Some((name, port)) => {
            host.perform(WorkerEffect::Redirect { id, host: name, port });
            limits::NACOS_PROBE_TIMEOUT
        }
        None if is_notified => limits::NACOS_CLOSE_DELAY,
        None => return table::update(host, |table| table.close(id, MOVED)),
    };
    table::update(host, |table| table.close_after(id, delay));
}
