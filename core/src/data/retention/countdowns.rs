//! Times the awaited publishers that have a [`Lifetime`] of their own: the leases and the instances of slow clients that were
//! restored from a journal.
//!
//! Renewals are not stored, so a restart counts as one. From then on, the owner regularly writes a
//! *checkpoint*: the publisher with the time that it has left. That reaches the journal and the replicas like any other
//! change, so further restarts and slot moves continue the countdown, and need no wall clock.
//!
//! The owner also marks a silent Nacos instance as unhealthy.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::history::Cause;
use rollcall_protocol::machine::{Instant, Now, earliest};
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::lifetime::Lifetime;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::nacos::timers::HeartbeatTimer;
use rollcall_protocol::nacos::{Instance, placeholder};
use slab::Slab;

use crate::data::ShardWriter;
use crate::data::datum::Datum;
use crate::data::store::DatumStore;
use crate::data::topology::Topology;
use crate::expiry::{Deadlines, Obstacles};
use crate::limits::{self, ClientTimes};

/// The next step of each countdown. A step applies only if its very record is still listed, so none has to be canceled.
#[derive(Debug, Default)]
pub(super) struct Countdowns {
    claims: Slab<(DataInfoId, Arc<Publisher>)>,
    checkpoints: VecDeque<(Instant, usize)>,
    removals: Deadlines<usize>,
}

impl Countdowns {
    /// Schedules the next step for an awaited publisher, if it has a time of its own.
    pub(super) fn schedule(&mut self, now: Instant, service: &DataInfoId, claim: &Arc<Publisher>) {
        let Some(left) = claim.registered.lifetime().time_left() else {
            return;
        };
        let key = self.claims.insert((service.clone(), Arc::clone(claim)));
        if left > limits::CHECKPOINT_INTERVAL {
            // Bounded by the awaited publishers.
            self.checkpoints.push_back((now + limits::CHECKPOINT_INTERVAL, key));
        } else {
            self.removals.insert(now + left, ClientTimes::AFTER_OUTAGE, key);
        }
    }

    pub(super) fn schedule_all(&mut self, now: Instant, service: &DataInfoId, datum: &Datum) {
        if datum.awaited_count > 0 {
            datum.awaited().for_each(|claim| self.schedule(now, service, claim));
        }
    }

    /// Whether this very record has a next step. It reads all countdowns.
    pub(super) fn contains(&self, claim: &Arc<Publisher>) -> bool {
        self.claims.iter().any(|(_, (_, scheduled))| Arc::ptr_eq(scheduled, claim))
    }

    pub(super) fn next_timeout(&self, obstacles: Obstacles) -> Option<Instant> {
        let checkpoint = self.checkpoints.front().map(|&(at, _)| at);
        earliest([checkpoint, self.removals.next_expiry(obstacles)])
    }

    pub(super) fn is_removal_due(&self, now: Instant, obstacles: Obstacles) -> bool {
        self.removals.next_expiry(obstacles).is_some_and(|at| at <= now)
    }

    fn pop_due(
        &mut self,
        now: Instant,
        obstacles: Obstacles,
    ) -> Option<(DataInfoId, Arc<Publisher>)> {
        let key = match self.removals.pop_expired(now, obstacles) {
            Some(key) => key,
            None => self.checkpoints.pop_front_if(|(at, _)| *at <= now)?.1,
        };
        self.claims.try_remove(key)
    }
}

/// Gives a publisher from the journal its time to return. A lease that was not renewed since the previous restart gets no more.
pub(super) fn on_restored(publisher: &mut Arc<Publisher>, return_grace: Duration) {
    let lifetime = match publisher.registered.lifetime() {
        Lifetime::Default | Lifetime::Edited(_) | Lifetime::LeaseLeft(_) => return,
        Lifetime::Lease(ttl) => Lifetime::LeaseLeft(return_grace.max(ttl.into()).into()),
        Lifetime::SlowClient(_) => Lifetime::SlowClient(
            ClientTimes::SLOW_GRPC.grace_under(return_grace, limits::RESTART_GRACE).into(),
        ),
    };
    *publisher = Arc::new(publisher.with_lifetime(lifetime));
}

/// Whether a publisher is a lease whose client need not have renewed it yet.
pub(super) fn is_running_lease(publisher: &Publisher) -> bool {
    publisher.registered.lifetime().lease_left() > Some(limits::CHECKPOINT_INTERVAL)
}

/// Writes the checkpoints that are due, and removes the publishers that have no time left.
pub(super) fn on_timeout(writer: &mut ShardWriter<'_, impl Topology>, now: Now) {
    let obstacles = writer.state.retention.obstacles;
    let is_clear = obstacles.expiry(now.monotonic, ClientTimes::LEASE) == now.monotonic;
    for _ in 0..limits::LEASES_DUE_PER_TURN {
        let Some((service, claim)) =
            writer.state.retention.countdowns.pop_due(now.monotonic, obstacles)
        else {
            return;
        };
        if !is_listed(&writer.state.datums, &service, &claim)
            || !writer.topology.may_remove(&service)
        {
            continue;
        }
        let lifetime = claim.registered.lifetime().after(limits::CHECKPOINT_INTERVAL);
        if lifetime.time_left() == Some(Duration::ZERO) {
            writer.restart().remove_all(
                now,
                &service,
                vec![claim.register_id.clone()],
                Cause::GraceExpired,
            );
            continue;
        }
        let mut checkpoint = claim.with_lifetime(lifetime);
        if is_clear
            && let Some(boxes) =
                unhealthy_if_overdue(&checkpoint, writer.state.retention.return_grace)
        {
            checkpoint.boxes = boxes;
        }
        replace(writer, now, &service, checkpoint);
    }
}

/// Whether this very record is listed.
fn is_listed(datums: &DatumStore, service: &DataInfoId, claim: &Arc<Publisher>) -> bool {
    if let Some(datum) = datums.get(service)
        && let Some(listed) = datum.publishers().find(&claim.register_id)
    {
        Arc::ptr_eq(listed, claim)
    } else {
        false
    }
}

/// The unhealthy form of a Nacos instance whose heartbeat timeout and grace period have passed.
fn unhealthy_if_overdue(lease: &Publisher, grace: Duration) -> Option<Boxes> {
    let left = lease.registered.lifetime().lease_left()?;
    // A `/v1` provider has no health, whatever its value looks like.
    if lease.register_id.is_uuid() || placeholder::name_in(&lease.register_id).is_some() {
        return None;
    }
    let instance = Instance::parse(&lease.boxes.texts().flatten().next()?.to_string_lossy())?;
    let ttl = HeartbeatTimer::Removed.of(&instance).min(limits::NACOS_HEARTBEAT_EXPIRY_MAX);
    let is_overdue = ttl.saturating_sub(left) >= grace.max(HeartbeatTimer::Unhealthy.of(&instance));
    if !is_overdue || !instance.healthy {
        return None;
    }
    let text = Instance { healthy: false, ..instance }.to_string();
    Some([text.as_str()].into_iter().collect())
}

fn replace(
    writer: &mut ShardWriter<'_, impl Topology>,
    now: Now,
    service: &DataInfoId,
    publisher: Publisher,
) {
    if let Some(datum) = writer.state.datums.get_mut(service) {
        let id = publisher.register_id.clone();
        let (change, ()) = writer
            .state
            .sums
            .track(service, datum, &id, |datum| (datum.replace_listed(Arc::new(publisher)), ()));
        writer.commit(now, service, change, Cause::HeartbeatTimeout);
    }
}
