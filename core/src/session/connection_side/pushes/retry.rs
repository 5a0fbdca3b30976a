//! Retries pushes that failed or timed out. After an exponential backoff, the latest version is
//! sent.
//!
//! Nacos does not wait for acknowledgements, so a gRPC client can omit them and still work there. For
//! gRPC, a newer list therefore shortens the timeout and ends the backoff. A client that does not read
//! fills its send queue, which stops its pushes.

use std::cmp::Reverse;
use std::time::Duration;

use rollcall_cluster::stats::Stats;
use rollcall_protocol::machine::Instant;

use super::PushScheduler;
use crate::limits;
use crate::session::connection_side::connections::ConnectionTable;
use crate::session::connection_side::in_flight::{PushTarget, UnacknowledgedIds};
use crate::session::connection_side::index::{ConnectionIndex, GroupIndex, TableIndex};

/// The maximum number of scans of a connection's unacknowledged pushes per timeout period.
const SCANS_PER_TIMEOUT: u32 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PushTimer {
    /// A group's backoff has ended.
    Retry(GroupIndex),
    /// An outdated push with this request id may be overdue.
    Outdated(ConnectionIndex, u32),
}

impl PushScheduler {
    pub(super) fn fail(&mut self, now: Instant, push: &PushTarget, request_id: u32) {
        self.release_body(push.group);
        let group = &mut self.groups[push.group.position()];
        group.end_push(request_id, push.is_change, None);
        let at = now + retry_backoff(group.failures.into());
        group.failures = group.failures.saturating_add(1);
        group.retry_at = at;
        self.timers.push(Reverse((at, PushTimer::Retry(push.group))));
    }

    /// Handles a gRPC group that cannot get a push yet, in case a newer list is waiting.
    #[cold]
    pub(super) fn shorten_wait(&mut self, now: Instant, index: GroupIndex) {
        let group = &mut self.groups[index.position()];
        let (topic, connection) = (&self.topics[group.topic.position()], group.connection);
        if now < group.retry_at
            && let Some(earlier_failures) = group.failures.checked_sub(1)
            && group.retry_at <= topic.changed_at + retry_backoff(earlier_failures.into())
        {
            self.end_backoff(index);
        } else if let Some(request_id) = self.in_flight.first_of(&group.pushes)
            && let Some(push) = self.in_flight.find(connection, request_id)
            && push.target.version < topic.released
            && !std::mem::replace(&mut push.is_outdated, true)
        {
            self.schedule_outdated(connection, request_id);
        }
    }

    /// Starts the shorter timeout of an outdated push, if that is completely written.
    #[cold]
    pub(super) fn schedule_outdated(&mut self, connection: ConnectionIndex, request_id: u32) {
        if let Some(deadline) = self.response_deadline(connection, request_id) {
            // Bounded by the pushes of one timeout.
            self.timers.push(Reverse((deadline, PushTimer::Outdated(connection, request_id))));
        }
    }

    fn end_backoff(&mut self, group: GroupIndex) {
        self.groups[group.position()].retry_at = Instant::default();
        self.enqueue(group);
    }

    fn time_out(
        &mut self,
        now: Instant,
        unacknowledged: &mut UnacknowledgedIds,
        connection: ConnectionIndex,
        request_id: u32,
        stats: &mut Stats,
    ) {
        if let Some(push) = self.remove_push(unacknowledged, connection, request_id) {
            stats.pushes_timed_out += 1;
            self.fail(now, &push.target, request_id);
            if push.is_outdated {
                self.end_backoff(push.target.group);
            }
        }
    }

    /// When a check may find an overdue push. Earlier checks run with other work, and wake no core.
    pub(super) fn next_ack_check(&self) -> Option<Instant> {
        let &Reverse((at, _)) = self.ack_checks.peek().filter(|_| self.unacknowledged() > 0)?;
        Some(at.max(self.all_acknowledged_at + limits::PUSH_TIMEOUT))
    }

    pub(super) fn fire_timers(
        &mut self,
        now: Instant,
        connections: &mut ConnectionTable,
        stats: &mut Stats,
    ) {
        if self.unacknowledged() == 0 {
            self.all_acknowledged_at = now;
        }
        while let Some(&Reverse((at, connect_id))) = self.ack_checks.peek()
            && at <= now
        {
            self.ack_checks.pop();
            if let Some(connection) = connections.find(connect_id) {
                self.fail_overdue(now, connections, connection, stats);
            }
        }
        while let Some(&Reverse((at, timer))) = self.timers.peek()
            && at <= now
        {
            self.timers.pop();
            match timer {
                PushTimer::Retry(group) => self.enqueue(group),
                PushTimer::Outdated(connection, id) => {
                    if self.response_deadline(connection, id).is_some_and(|at| at <= now) {
                        let unacknowledged = &mut connections.get_mut(connection).unacknowledged;
                        self.time_out(now, unacknowledged, connection, id, stats);
                    }
                }
            }
        }
    }

    /// Fails all overdue pushes of a connection in one scan.
    fn fail_overdue(
        &mut self,
        now: Instant,
        connections: &mut ConnectionTable,
        connection: ConnectionIndex,
        stats: &mut Stats,
    ) {
        let state = connections.get_mut(connection);
        state.ack_check_due = false;
        let mut next: Option<Instant> = None;
        let mut overdue = Vec::new();
        for &request_id in &state.unacknowledged {
            match self.response_deadline(connection, request_id) {
                Some(deadline) if deadline <= now => overdue.push(request_id),
                Some(deadline) => next = Some(next.map_or(deadline, |next| next.min(deadline))),
                None => {}
            }
        }
        for request_id in overdue {
            self.time_out(now, &mut state.unacknowledged, connection, request_id, stats);
        }
        if let Some(next) = next {
            state.ack_check_due = true;
            // Pushes with nearby deadlines are handled by a single scan.
            let next = next.max(now + limits::PUSH_TIMEOUT / SCANS_PER_TIMEOUT);
            self.ack_checks.push(Reverse((next, state.connect_id)));
        }
    }

    /// The response deadline of a push, once it is completely written.
    fn response_deadline(
        &mut self,
        connection: ConnectionIndex,
        request_id: u32,
    ) -> Option<Instant> {
        let push = self.in_flight.find(connection, request_id)?;
        let sent_at = push.sent_at?;
        let topic = self.groups[push.target.group.position()].topic;
        let body = self.topics[topic.position()].body_len();
        let timeout =
            if push.is_outdated { limits::OUTDATED_PUSH_TIMEOUT } else { limits::PUSH_TIMEOUT };
        Some(sent_at + timeout + reading_time(body))
    }
}

/// The time allowed for reading a body of this size. Much of a large push is still in the kernel's
/// buffer after its last byte is written.
fn reading_time(body: usize) -> Duration {
    let millis = body as u64 * 1000 / limits::PUSH_BYTES_PER_SECOND_MIN;
    Duration::from_millis(millis)
}

fn retry_backoff(failures: u32) -> Duration {
    let doubled = limits::PUSH_RETRY_MIN.saturating_mul(1 << failures.min(16));
    doubled.min(limits::PUSH_RETRY_MAX)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use bytes::Bytes;
    use rollcall_protocol::machine::Now;
    use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId, Name, RegisterId, Scope};
    use rollcall_protocol::model::version::DatumVersion;
    use rollcall_protocol::support::budget::ConsumerShare;
    use rollcall_protocol::support::tables::Seed;

    use super::*;
    use crate::query::topic::Projection;
    use crate::session::connection_side::pushes::{
        GroupKey, PushAction, SubscriberState, TopicKey,
    };

    const PUSHES: usize = 100_000;
    const CONNECT_ID: ConnectId = ConnectId { core: CoreId(0), slot: 0, generation: 1 };

    /// One connection with `PUSHES` unacknowledged pushes of different services, sent evenly over
    /// half the timeout.
    fn unanswered() -> (PushScheduler, ConnectionTable, Stats) {
        let mut pushes = PushScheduler::new(Seed(1), Name::from("here"), ConsumerShare::default());
        let mut connections = ConnectionTable::default();
        let peer: SocketAddr = "127.0.0.1:1".parse().expect("an address");
        connections.open(0, CONNECT_ID, 0, peer, peer);
        let connection = connections.find(CONNECT_ID).expect("just opened");
        let (mut actions, mut stats) = (Vec::new(), Stats::default());
        for number in 0..PUSHES {
            let group = GroupKey {
                connection,
                topic: TopicKey {
                    data_info_id: DataInfoId::new(&number.to_string(), "", ""),
                    projection: Projection::All,
                },
                scope: Scope::Global,
                zone: Name::from("zone"),
            };
            let subscriber = SubscriberState::new(RegisterId::new("s"), 1, 1, 1, Name::from("app"));
            let key = group.topic.clone();
            pushes.join(&mut connections, group, subscriber, &mut actions);
            pushes.on_body(Instant(0), &key, DatumVersion::new(1), Bytes::from_static(b"H"));
        }
        actions.clear();
        while pushes.pending_visits() > 0 {
            let now = Now { monotonic: Instant(0), wall_ms: 0 };
            pushes.handle_timeout(now, &mut connections, &mut stats, &mut actions);
        }
        let apart = limits::PUSH_TIMEOUT / 2 / PUSHES as u32;
        for (number, action) in actions.into_iter().enumerate() {
            let PushAction::Push { request_id, .. } = action else { panic!("{action:?}") };
            let sent = Instant(0) + apart * number as u32;
            pushes.on_sent(sent, &mut connections, connection, request_id, &mut stats);
        }
        (pushes, connections, stats)
    }

    #[test]
    fn a_hundred_thousand_unanswered_pushes_time_out_in_few_scans() {
        let (mut pushes, mut connections, mut stats) = unanswered();
        let end = Instant(0) + limits::PUSH_TIMEOUT * 2;

        let mut scans = 0;
        while stats.pushes_timed_out < PUSHES as u64 {
            let timer = pushes.next_ack_check();
            let now = timer.expect("an alarm while one is unanswered");
            assert!(now <= end, "{} given up", stats.pushes_timed_out);
            pushes.fire_timers(now, &mut connections, &mut stats);
            scans += 1;
        }

        let at = connections.get_mut(connections.find(CONNECT_ID).expect("open"));
        assert!(at.unacknowledged.is_empty() && pushes.unacknowledged() == 0);
        // The scans of half a timeout, with a margin.
        let most = SCANS_PER_TIMEOUT as usize * 4;
        assert!(scans < most, "{scans} looks");
    }
}
