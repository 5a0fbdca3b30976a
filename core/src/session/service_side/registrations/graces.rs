//! The closed connections whose publishers stay while their clients reconnect.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::limits;
use crate::machine::Instant;
use crate::model::names::ConnectId;

/// Bounded by the stored publishers: only a connection that has some gets a grace period.
#[derive(Debug)]
pub(super) struct Graces {
    period: Duration,
    /// How long grace periods outlast their ends, because a node delays registrations.
    extension: Duration,
    closed: BTreeSet<ConnectId>,
    /// The connections that are in their grace period, ordered by its end.
    running: VecDeque<(Instant, ConnectId)>,
    /// The node is shutting down. Its clients move to other nodes, so no grace period ends.
    is_draining: bool,
}

impl Graces {
    pub(super) fn new(period: Duration) -> Self {
        Self {
            period,
            extension: Duration::ZERO,
            closed: BTreeSet::new(),
            running: VecDeque::new(),
            is_draining: false,
        }
    }

    pub(super) fn set_extension(&mut self, extension: Duration) {
        self.extension = extension;
    }

    pub(super) fn is_draining(&self) -> bool {
        self.is_draining
    }

    pub(super) fn contains(&self, connection: ConnectId) -> bool {
        self.closed.contains(&connection)
    }

    pub(super) fn running(&self) -> impl Iterator<Item = ConnectId> {
        self.running.iter().map(|&(_, connection)| connection)
    }

    pub(super) fn begin(&mut self, now: Instant, connection: ConnectId) {
        self.closed.insert(connection);
        if self.is_draining {
            return;
        }
        let period = self.period.max(connection.client_class().grace_min());
        let ends_at = match connection.is_gateway() {
            true => now + period.max(limits::NACOS_GRACE_MIN),
            false => now + period,
        };
        let position = self.running.partition_point(|&(at, _)| at <= ends_at);
        self.running.insert(position, (ends_at, connection));
    }

    pub(super) fn drain(&mut self) {
        self.is_draining = true;
        self.running.clear();
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.running.front().map(|&(at, _)| at + self.extension)
    }

    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<ConnectId> {
        let (_, connection) = self.running.pop_front_if(|(at, _)| *at + self.extension <= now)?;
        self.closed.remove(&connection);
        Some(connection)
    }
}
