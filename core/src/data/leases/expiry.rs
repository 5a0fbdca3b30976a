//! Marks and removes silent leases, by the rule of [`crate::expiry`].

use std::collections::BTreeSet;
use std::time::Duration;

use rollcall_cluster::history::Cause;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{NodeCore, NodeId};

use super::table::{Lease, TableKey};
use super::writer::LeaseWriter;
use crate::data::topology::Topology;
use crate::expiry::Obstacles;
use crate::leases::{first_timeout, with_health};
use crate::limits::{self, ClientTimes};

const GRACE: Duration = ClientTimes::LEASE.grace;

/// What may have kept renewals from this shard.
#[derive(Debug, Default)]
pub(crate) struct RenewalConditions {
    pub(crate) obstacles: Obstacles,
    /// Renewals may go to nodes that this one cannot reach.
    is_cut_off: bool,
    /// Empty unless this node is isolated.
    unreachable: Vec<NodeId>,
    /// The peers that have missed a heartbeat, and since when there is one. This node may be isolated, and not know yet.
    silent: (Vec<NodeId>, Instant),
    /// When a node or a link that may have carried renewals was last lost. The node can be this one.
    pub(in crate::data) lost_at: Option<Instant>,
    /// The cores of members whose links have reached this node. A first link has lost nothing.
    pub(in crate::data) linked: BTreeSet<NodeCore>,
    /// Several lost session nodes may be running. Each takes its first renewal of a provider for a registration, and confirms it.
    pub(crate) may_be_split: bool,
    /// When the first session node returned, and the least time that clients have from then on.
    pub(in crate::data) outage_end: Option<(Instant, Duration)>,
}

impl RenewalConditions {
    /// Records that this core has stalled, so that its timers must start again.
    pub(crate) fn on_stall(&mut self, now: Instant) {
        let grace = self.outage_end.map(|(at, grace)| grace.saturating_sub(now.since(at)));
        self.outage_end = Some((now, grace.unwrap_or_default()));
    }

    pub(crate) fn on_linked_from(&mut self, now: Instant, sender: NodeCore) {
        self.lost_at = if self.linked.insert(sender) { self.lost_at } else { Some(now) };
    }

    pub(crate) fn set_unreachable(&mut self, now: Instant, nodes: &[NodeId]) {
        if self.unreachable.iter().any(|node| !nodes.contains(node)) {
            self.obstacles.hold_until(now + GRACE);
        }
        self.unreachable = nodes.to_vec();
    }

    pub(crate) fn set_silent(&mut self, now: Instant, nodes: &[NodeId]) {
        self.silent = (nodes.to_vec(), if self.silent.0.is_empty() { now } else { self.silent.1 });
    }

    pub(crate) fn set_cut_off(&mut self, now: Instant, is_cut_off: bool) {
        if std::mem::replace(&mut self.is_cut_off, is_cut_off) {
            self.obstacles.hold_until(now + GRACE);
        }
    }

    /// When a lease with this deadline is due, unless the obstacles change.
    pub(super) fn due_at(&self, deadline: Instant) -> Instant {
        self.obstacles.expiry(deadline, ClientTimes::LEASE)
    }

    /// How long a lease that is due stays listed as unhealthy. A long grace period after an outage includes that time.
    fn unhealthy_time(&self, lease: &Lease) -> Duration {
        let removed_after = lease.timers.removed_after;
        let left = removed_after - first_timeout(lease.timers, lease.is_healthy);
        match self.outage_end {
            Some((ended_at, grace))
                if lease.renewed_at < Some(ended_at) && lease.deadline <= ended_at + grace =>
            {
                left.min(removed_after.saturating_sub(grace))
            }
            _ => left,
        }
    }

    /// Gives a lease the time that an outage or the loss of a node has taken from its client. If it `is_blocked`, its renewals
    /// do not reach this shard.
    fn postpone(&self, now: Instant, lease: &mut Lease, is_blocked: bool) {
        let (timeout, missed) = (first_timeout(lease.timers, lease.is_healthy), lease.deadline);
        if is_blocked {
            lease.extend_to(now + GRACE);
        }
        if let Some((ended_at, return_grace)) = self.outage_end
            && lease.renewed_at < Some(ended_at)
        {
            lease.extend_to(ended_at + timeout.max(return_grace));
        }
        // Only once, because a node that keeps failing must not keep a dead client listed.
        let is_split = self.may_be_split && lease.timers.unhealthy_after.is_none();
        if let Some(lost_at) = self.lost_at.max(is_split.then_some(missed))
            && lease.is_healthy
            && !lease.is_extended
            && lease.deadline < lost_at + timeout.min(GRACE)
            && lost_at <= self.due_at(lease.deadline)
        {
            (lease.deadline, lease.is_extended) = (lost_at + timeout.min(GRACE), true);
        }
    }
}

impl<T: Topology> LeaseWriter<'_, T> {
    /// Handles the leases that are due, in batches.
    pub(in crate::data) fn on_timeout(&mut self) {
        for _ in 0..limits::LEASES_DUE_PER_TURN {
            let Some(key) = self.state.leases.pop_due(self.now.monotonic) else {
                break;
            };
            self.on_due(&key);
            self.state.leases.schedule(&key);
        }
        self.state.leases.bans.changes.retain(|&(until, _)| self.now.monotonic < until);
        self.state.leases.dates.expire(self.now.monotonic);
    }

    fn on_due(&mut self, key: &TableKey) {
        let (now, found, table) =
            (self.now.monotonic, self.find(key, &key.1.0), &mut self.state.leases);
        let (Some(found), Some(lease)) = (found, table.leases.get_mut(key)) else {
            return table.remove(key);
        };
        let conditions = &table.conditions;
        if conditions.due_at(lease.deadline) <= now {
            let (silent, since) = &conditions.silent;
            let is_blocked = conditions.is_cut_off
                || self.topology.is_blocked(&key.0, &conditions.unreachable)
                || now < *since + ClientTimes::LEASE.cap
                    && self.topology.is_blocked(&key.0, silent);
            conditions.postpone(now, lease, is_blocked);
        }
        match conditions.unhealthy_time(lease) {
            _ if now < conditions.due_at(lease.deadline) => {}
            Duration::ZERO => self.end(&found, self.written(&found), Cause::HeartbeatTimeout),
            left => {
                (lease.deadline, lease.is_healthy) = (lease.deadline + left, false);
                self.list(&key.0, with_health(&found.claim, false), Cause::HeartbeatTimeout);
            }
        }
    }
}
