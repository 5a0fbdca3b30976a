//! The outcome of a push: written, acknowledged, rejected or cancelled.

use std::cmp::Reverse;
use std::time::Duration;

use rollcall_cluster::stats::Stats;
use rollcall_protocol::machine::{Instant, Now};

use super::{PushScheduler, SubscriberGroup, SubscriberState};
use crate::limits;
use crate::query::Acknowledgement;
use crate::session::connection_side::connections::ConnectionTable;
use crate::session::connection_side::in_flight::{InFlightPush, PushTarget, UnacknowledgedIds};
use crate::session::connection_side::index::{ConnectionIndex, GroupIndex, TableIndex};

impl PushScheduler {
    /// Handles the client's response to a push.
    pub(in crate::session) fn on_acknowledged(
        &mut self,
        now: Now,
        connections: &mut ConnectionTable,
        connection: ConnectionIndex,
        request_id: u32,
        delivered: bool,
        stats: &mut Stats,
    ) {
        let unacknowledged = &mut connections.get_mut(connection).unacknowledged;
        let Some(push) = self.remove_push(unacknowledged, connection, request_id) else {
            if self.in_flight.may_have_issued(request_id) {
                stats.dropped_stale_response += 1;
            } else {
                stats.dropped_unknown_response += 1;
            }
            return;
        };
        if let Some(sent_at) = push.sent_at {
            stats.push_socket_to_ack.record(nanos(now.monotonic.since(sent_at)));
        }
        stats.push_total.record(nanos(now.monotonic.since(push.target.due_since)));
        if delivered {
            stats.pushes_acknowledged += 1;
            self.complete(&push.target, request_id, Some(now.wall_ms));
        } else {
            stats.pushes_refused += 1;
            self.fail(now.monotonic, &push.target, request_id);
        }
    }

    /// Starts the response timeout, after the last byte of a push was written to the kernel.
    pub(in crate::session) fn on_sent(
        &mut self,
        now: Instant,
        connections: &mut ConnectionTable,
        connection: ConnectionIndex,
        request_id: u32,
        stats: &mut Stats,
    ) {
        let Some(push) = self.in_flight.find(connection, request_id) else {
            return;
        };
        push.sent_at = Some(now);
        stats.push_body_to_socket.record(nanos(now.since(push.target.due_since)));
        if push.is_outdated {
            self.schedule_outdated(connection, request_id);
        }
        let connection = connections.get_mut(connection);
        if !connection.ack_check_due {
            connection.ack_check_due = true;
            self.ack_checks.push(Reverse((now + limits::PUSH_TIMEOUT, connection.connect_id)));
        }
    }

    /// Cancels a push that did not fit into the send buffer, and pauses the connection until it
    /// drains.
    pub(in crate::session) fn on_blocked(
        &mut self,
        connections: &mut ConnectionTable,
        connection: ConnectionIndex,
        request_id: u32,
    ) {
        connections.get_mut(connection).is_blocked = true;
        self.cancel(connections, connection, request_id);
    }

    /// Cancels a push that was not sent.
    pub(in crate::session) fn cancel(
        &mut self,
        connections: &mut ConnectionTable,
        connection: ConnectionIndex,
        request_id: u32,
    ) {
        let unacknowledged = &mut connections.get_mut(connection).unacknowledged;
        if let Some(push) = self.remove_push(unacknowledged, connection, request_id) {
            self.complete(&push.target, request_id, None);
        }
    }

    /// Removes a push, if it is in flight.
    #[inline(always)]
    pub(super) fn remove_push(
        &mut self,
        unacknowledged: &mut UnacknowledgedIds,
        connection: ConnectionIndex,
        request_id: u32,
    ) -> Option<InFlightPush> {
        let push = self.in_flight.find(connection, request_id)?;
        let group = &mut self.groups[push.target.group.position()];
        Some(self.in_flight.remove(request_id, unacknowledged, &mut group.pushes))
    }

    /// Updates the group after a push was acknowledged or cancelled.
    fn complete(&mut self, push: &PushTarget, request_id: u32, delivered_ms: Option<u64>) {
        self.release_body(push.group);
        let version = push.version;
        let delivered = delivered_ms.map(|at_ms| Acknowledgement { version, at_ms });
        let group = &mut self.groups[push.group.position()];
        group.end_push(request_id, push.is_change, delivered);
        if delivered.is_none() {
            return;
        }
        group.failures = 0;
        group.retry_at = Instant::default();
        let topic = &self.topics[group.topic.position()];
        if group.is_renewed_by(topic)
            && group.subscribers.iter().all(|it| it.delivered() >= topic.version)
        {
            group.awaits_renewal = false;
        }
        if group.due_push(topic).is_some() {
            self.enqueue(push.group);
        }
    }

    /// What a subscriber has acknowledged. That includes the later versions of the same list.
    pub(in crate::session) fn acknowledgement(
        &self,
        group: &SubscriberGroup,
        subscriber: &SubscriberState,
    ) -> Option<Acknowledgement> {
        let Acknowledgement { version, at_ms } = subscriber.acknowledgement()?;
        let topic = &self.topics[group.topic.position()];
        let latest = topic.version.filter(|_| version >= topic.changed);
        Some(Acknowledgement { version: latest.unwrap_or(version), at_ms })
    }

    /// Whether a group never got the version that the current one has replaced.
    #[cold]
    pub(super) fn has_missed_version(&self, group: GroupIndex) -> bool {
        let group = &self.groups[group.position()];
        let delivered = group.subscribers.iter().filter_map(|it| it.delivered());
        let newest = delivered.chain(self.in_flight.first_version_of(&group.pushes)).max();
        newest.is_some_and(|it| it < self.topics[group.topic.position()].replaced)
    }

    /// Releases one push's hold on the body of the group's topic.
    #[inline(always)]
    pub(super) fn release_body(&mut self, group: GroupIndex) {
        let topic = self.groups[group.position()].topic;
        self.topics[topic.position()].release_body();
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
