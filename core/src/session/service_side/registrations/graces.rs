//! The closed connections whose publishers stay while their clients reconnect.

use std::collections::BTreeSet;
use std::time::Duration;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{ClientClass, ConnectId};

use crate::expiry::{Deadlines, Obstacles};
use crate::limits::ClientTimes;

/// Bounded by the stored publishers: only a connection that has some gets a grace period.
#[derive(Debug)]
pub(super) struct ClosedConnections {
    period: Duration,
    pub(super) obstacles: Obstacles,
    closed: BTreeSet<ConnectId>,
    /// The connections that are in their grace period.
    running: Deadlines<ConnectId>,
    /// The node is shutting down. Its clients move to other nodes, so no grace period ends.
    is_draining: bool,
}

impl ClosedConnections {
    pub(super) fn new(period: Duration) -> Self {
        Self {
            period,
            obstacles: Obstacles::default(),
            closed: BTreeSet::new(),
            running: Deadlines::default(),
            is_draining: false,
        }
    }

    pub(super) fn is_draining(&self) -> bool {
        self.is_draining
    }

    pub(super) fn contains(&self, connection: ConnectId) -> bool {
        self.closed.contains(&connection)
    }

    pub(super) fn running(&self) -> impl Iterator<Item = ConnectId> {
        self.running.keys().copied()
    }

    pub(super) fn begin(&mut self, now: Instant, connection: ConnectId) {
        self.closed.insert(connection);
        if self.is_draining {
            return;
        }
        let client = match connection.client_class() {
            ClientClass::Other if connection.is_virtual() => ClientTimes::GRPC,
            class => class.times(),
        };
        let period =
            if connection.is_virtual() { self.period.max(client.grace) } else { self.period };
        self.running.insert(now + period, client, connection);
    }

    pub(super) fn drain(&mut self) {
        self.is_draining = true;
        self.running = Deadlines::default();
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.running.next_expiry(self.obstacles)
    }

    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<ConnectId> {
        let connection = self.running.pop_expired(now, self.obstacles)?;
        self.closed.remove(&connection);
        Some(connection)
    }
}
