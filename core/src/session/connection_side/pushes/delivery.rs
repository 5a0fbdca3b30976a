//! The outcome of a push: written, acknowledged, rejected or cancelled.

use std::cmp::Reverse;
use std::time::Duration;

use crate::limits;
use crate::machine::{Instant, Now};
use crate::session::connection_side::connections::Connections;
use crate::session::connection_side::in_flight::{InFlight, Sending, Unacknowledged};
use crate::session::connection_side::index::{ConnectionIndex, GroupIndex, TableIndex};
use crate::stats::Stats;

use super::Pushes;
use super::retry::Alarm;

impl Pushes {
    /// Handles the client's response to a push.
    pub(in crate::session) fn on_acknowledged(
        &mut self,
        now: Now,
        connections: &mut Connections,
        connection: ConnectionIndex,
        request_id: u32,
        delivered: bool,
        stats: &mut Stats,
    ) {
        let listed = &mut connections.at(connection).unacknowledged;
        let Some(push) = self.end(listed, connection, request_id) else {
            stats.dropped_stale_response += 1;
            return;
        };
        if let Some(sent_at) = push.sent_at {
            stats
                .push_socket_to_ack
                .record(nanos(now.monotonic.since(sent_at)));
        }
        stats
            .push_total
            .record(nanos(now.monotonic.since(push.sending.due_since)));
        if delivered {
            stats.pushes_acknowledged += 1;
            self.settle(&push.sending, request_id, true);
        } else {
            stats.pushes_refused += 1;
            self.fail(now.monotonic, &push.sending, request_id);
        }
    }

    /// Starts the response timeout, after the last byte of a push was written to the kernel.
    pub(in crate::session) fn on_sent(
        &mut self,
        now: Instant,
        connections: &mut Connections,
        connection: ConnectionIndex,
        request_id: u32,
        stats: &mut Stats,
    ) {
        let Some(push) = self.in_flight.find(connection, request_id) else {
            return;
        };
        push.sent_at = Some(now);
        stats
            .push_body_to_socket
            .record(nanos(now.since(push.sending.due_since)));
        let connection = connections.at(connection);
        if !connection.ack_check_due {
            connection.ack_check_due = true;
            let alarm = Alarm::Acknowledgements(connection.connect_id);
            self.alarms
                .push(Reverse((now + limits::PUSH_TIMEOUT, alarm)));
        }
    }

    /// Cancels a push that did not fit into the send buffer, and pauses the connection until it
    /// drains.
    pub(in crate::session) fn on_no_room(
        &mut self,
        connections: &mut Connections,
        connection: ConnectionIndex,
        request_id: u32,
    ) {
        connections.at(connection).blocked = true;
        self.take_back(connections, connection, request_id);
    }

    /// Cancels a push that was not sent.
    pub(in crate::session) fn take_back(
        &mut self,
        connections: &mut Connections,
        connection: ConnectionIndex,
        request_id: u32,
    ) {
        let listed = &mut connections.at(connection).unacknowledged;
        if let Some(push) = self.end(listed, connection, request_id) {
            self.settle(&push.sending, request_id, false);
        }
    }

    /// Removes a push, if it is in flight.
    pub(super) fn end(
        &mut self,
        listed: &mut Unacknowledged,
        connection: ConnectionIndex,
        request_id: u32,
    ) -> Option<InFlight> {
        let push = self.in_flight.find(connection, request_id)?;
        let group = &mut self.groups[push.sending.group.position()];
        Some(self.in_flight.remove(request_id, listed, &mut group.pushes))
    }

    /// Updates the group after a push was acknowledged or cancelled.
    fn settle(&mut self, push: &Sending, request_id: u32, is_delivered: bool) {
        self.release_body(push.group);
        let delivered = is_delivered.then_some(push.version);
        let group = &mut self.groups[push.group.position()];
        group.put_down(request_id, push.is_change, delivered);
        if !is_delivered {
            return;
        }
        group.failures = 0;
        group.retry_at = Instant::default();
        let newest = self.topics[group.topic.position()].version;
        if newest.is_some_and(|newest| group.due(newest).is_some()) {
            self.enqueue(push.group);
        }
    }

    /// Releases one push's hold on the body of the group's topic.
    pub(super) fn release_body(&mut self, group: GroupIndex) {
        let topic = self.groups[group.position()].topic;
        self.topics[topic.position()].release_body();
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
