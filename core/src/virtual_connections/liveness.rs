//! Probes idle clients, and asks clients to move to another node.
//!
//! A client with a connection moves when it is closed. The others have to be refused, so for a while
//! the front ends answer their repeated requests with 503: heartbeats, renewals, and the polls of
//! subscribers. Those requests still count, and first requests and plain lookups are served,
//! so a client that reaches no other node loses nothing.

use std::time::Duration;

use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::{ClientKind, TableEffect, TableHost, VirtualConnections};
use crate::limits;

/// A core's view of its node and the other session nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClusterView {
    /// The number of data cores of this node.
    pub cores: u16,
    /// The node has a slot table with session nodes.
    pub is_cluster: bool,
    /// It reaches another one of those.
    pub has_peers: bool,
    /// It is isolated, and lacks one of those.
    pub is_isolated: bool,
    /// It is not one of those, and not in degraded mode either, so it can carry out no write.
    pub is_removed: bool,
}

/// What has happened to this core and its node.
#[derive(Debug, Default)]
pub(super) struct NodeCondition {
    pub(super) stalled_at: Option<Instant>,
    stall_length: Duration,
    grpc_input_lag: Duration,
    asked_to_move_at: Option<Instant>,
    refuses_connections_until: Instant,
    /// The node is isolated, and other session nodes may be up.
    pub(super) is_cut_off: bool,
    /// When that has last begun.
    cut_off_at: Instant,
}

impl NodeCondition {
    /// Whether an unchanged registration of a known instance is refused like a heartbeat, because the other nodes would miss it.
    pub(super) fn sends_on(&self, now: Instant) -> bool {
        self.is_cut_off && now < self.cut_off_at + limits::LEASE_SEND_ON_TIME
    }

    /// Whether a client that disconnects now may have timed out because of a stall.
    pub(super) fn has_stalled(&self, now: Instant) -> bool {
        self.stalled_at.is_some_and(|at| now < at + limits::CATCH_UP_MAX)
    }

    /// The date of a request that is read at `now`, which orders it among the registrations of its instance.
    ///
    /// A request may have waited in its socket for a whole stall, while its client registered other values
    /// at another node. It must not outrank those.
    pub(super) fn date_request(&self, now: Now, predates_stall: bool) -> i64 {
        let may_have_waited = predates_stall && self.has_stalled(now.monotonic);
        let waited_ms = if may_have_waited { self.stall_length.as_millis() as u64 } else { 0 };
        i64::try_from(now.wall_ms.saturating_sub(waited_ms)).unwrap_or(i64::MAX)
    }

    fn moving_since(&self, now: Instant) -> Option<Instant> {
        self.asked_to_move_at.filter(|&at| now < at + limits::HTTP_MOVE_PERIOD)
    }

    /// Refuses a client's first request after it was asked to move.
    pub(super) fn refuse_once_if_moving(
        &self,
        now: Instant,
        previous_at: Instant,
    ) -> Result<(), Refusal> {
        refuse_if(self.moving_since(now).is_some_and(|at| previous_at < at))
    }
}

impl<H: TableHost> VirtualConnections<H> {
    /// Whether this node may have been removed during a stall, and has had no time to learn of that.
    pub(super) fn may_be_deposed(&self) -> bool {
        let is_recent = |at| self.now.monotonic.since(at) < limits::READ_BARRIER_TIMEOUT / 2;
        self.condition.stalled_at.is_some_and(is_recent) && self.cluster.has_peers
    }

    /// Records that a gRPC client has sent something.
    pub fn mark_active(&mut self, id: ConnectId) {
        if let Some(connection) =
            self.connections.get_mut(id).filter(|it| it.kind == ClientKind::Grpc)
        {
            (connection.active_at, connection.probed_at) = (self.now.monotonic, None);
        }
    }

    /// When a client was last heard. One without a socket counts as active for as long as it exists.
    pub fn active_at(&self, id: ConnectId) -> Option<Instant> {
        let connection = self.connections.get(id)?;
        Some(match connection.kind {
            ClientKind::Grpc => connection.active_at,
            _ => self.now.monotonic,
        })
    }

    /// Disconnects a gRPC client that is being sent to another node, unless it leaves within `delay`.
    pub fn close_after(&mut self, id: ConnectId, delay: Duration) {
        if let Some(connection) = self.connections.get_mut(id) {
            connection.redirect_deadline = Some(self.now.monotonic + delay);
        }
    }

    /// Refuses a request that such a client must repeat at its next node.
    pub fn refuse_if_sent_away(&self, id: ConnectId) -> Result<(), Refusal> {
        refuse_if(self.connections.get(id).is_some_and(|it| it.redirect_deadline.is_some()))
    }

    /// Restarts all idle timers after a stall, during which this core could not read from its clients.
    pub fn on_stall(&mut self, length: Duration) {
        // Input from the previous stall may still be unread.
        let follows_stall = self.condition.has_stalled(self.now.monotonic - length);
        let earlier = if follows_stall { self.condition.stall_length } else { Duration::ZERO };
        self.condition.stall_length =
            length.max((earlier + length).min(limits::INPUT_LAG_EXTENSION_MAX));
        self.condition.stalled_at = Some(self.now.monotonic);
        for id in Vec::from_iter(self.connection_ids()) {
            self.mark_active(id);
            if let Some(connection) = self.connections.get_mut(id) {
                connection.predates_stall = connection.kind == ClientKind::Grpc;
            }
        }
    }

    /// Records how long the input of gRPC clients waits to be read. The answer to a probe gets that much longer.
    pub fn set_grpc_input_lag(&mut self, lag: Duration) {
        self.condition.grpc_input_lag = lag.min(limits::INPUT_LAG_EXTENSION_MAX);
    }

    /// Starts refusing the repeated requests of clients without a connection, and new connections for `refusal`.
    pub fn ask_to_move(&mut self, refusal: Duration) {
        self.condition.refuses_connections_until = self.now.monotonic + refusal;
        self.condition.asked_to_move_at = Some(self.now.monotonic);
    }

    /// Whether a new connection must be closed at once. Its client may come from another node that is cut off, and
    /// every SDK then tries its next node.
    pub fn refuses_connections(&self, now: Instant) -> bool {
        self.condition.is_cut_off && now < self.condition.refuses_connections_until
    }

    /// Closes a gRPC connection that has just opened, while that lasts.
    pub fn close_if_refused(&mut self, id: ConnectId) {
        if self.refuses_connections(self.now.monotonic) {
            self.close(id, SocketEndedBy::Us(CloseReason::Drain));
        }
    }

    /// Records whether the node is isolated while other session nodes may be up.
    pub fn set_cut_off(&mut self, is_cut_off: bool) {
        if !std::mem::replace(&mut self.condition.is_cut_off, is_cut_off) {
            self.condition.cut_off_at = self.now.monotonic;
        }
    }

    /// What the front ends know of the cluster.
    pub fn cluster(&self) -> ClusterView {
        self.cluster
    }

    pub fn set_cluster(&mut self, cluster: ClusterView) {
        self.cluster = cluster;
    }

    /// Refuses a repeated request while clients are asked to move.
    pub fn refuse_if_moving(&self) -> Result<(), Refusal> {
        refuse_if(self.condition.moving_since(self.now.monotonic).is_some())
    }

    /// Refuses a request that would only wait for this node to rejoin, while its client could use another one.
    pub(super) fn refuse_if_removed(&self) -> Result<(), Refusal> {
        if self.cluster.is_removed { self.refuse_if_moving() } else { Ok(()) }
    }

    /// Refuses a renewal that the other nodes would miss. Many clients pick a node for each request,
    /// so this lasts as long as the partition.
    pub fn refuse_if_cut_off(&self) -> Result<(), Refusal> {
        refuse_if(self.condition.is_cut_off)
    }

    /// Probes an idle client, and closes one that does not answer or has ignored a redirect.
    pub(super) fn check_liveness(&mut self, id: ConnectId) {
        let now = self.now.monotonic;
        let Some(connection) =
            self.connections.open_mut(id).filter(|it| it.kind == ClientKind::Grpc)
        else {
            return;
        };
        let probe_timeout = limits::NACOS_PROBE_TIMEOUT + self.condition.grpc_input_lag;
        match connection.probed_at {
            _ if connection.redirect_deadline.is_some_and(|at| at <= now) => {
                self.close(id, SocketEndedBy::Us(CloseReason::Drain));
            }
            Some(at) if now.since(at) >= probe_timeout => self.close(id, SocketEndedBy::Silent),
            None if now.since(connection.active_at) >= limits::NACOS_IDLE_TIMEOUT => {
                connection.probed_at = Some(now);
                self.emit(TableEffect::Probe(id));
            }
            _ => {}
        }
    }
}

fn refuse_if(is_refused: bool) -> Result<(), Refusal> {
    if is_refused { Err(not_ready()) } else { Ok(()) }
}

pub(super) fn not_ready() -> Refusal {
    Refusal::new(RefusalKind::Unavailable, "this node is not ready; use another node")
}
