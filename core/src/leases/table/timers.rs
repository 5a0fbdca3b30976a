//! Marks the leases that are not renewed as unhealthy, and removes them, by the rule of [`crate::expiry`].

use std::sync::Arc;

use rollcall_cluster::history::Cause;
use rollcall_protocol::machine::Instant;

use super::{Effects, LeaseTable};
use crate::expiry::Obstacles;
use crate::leases::key::LeaseKey;
use crate::leases::lease::{Lease, Renewals, Step};
use crate::limits::ClientTimes;

/// What may have kept renewals from this core.
#[derive(Debug, Default)]
pub(in crate::leases) struct LeaseTimers {
    pub(in crate::leases) obstacles: Obstacles,
    /// Renewals may go to nodes that are out of reach.
    pub(super) is_cut_off: bool,
    /// When that last ended. The other nodes know better what has become of the leases that were due by then, so
    /// nothing postpones those.
    pub(super) healed_at: Instant,
    /// No timer counts from before this.
    pub(super) outage_ended_at: Instant,
    /// When a node to which renewals may have gone was last lost. It can be this one.
    pub(super) peer_lost_at: Instant,
    /// When this node last learned that the cluster had removed it.
    pub(super) removed_at: Instant,
}

impl LeaseTimers {
    /// Restarts the timers of a lease whose renewal an outage or the loss of a node may have prevented. The node has last
    /// sent its clients away until `moving_until`.
    fn restart(&self, now: Instant, lease: &mut Lease, moving_until: Instant) -> Renewals {
        lease.count_from(self.outage_ended_at);
        let was_sent_away = lease.was_sent_away(moving_until);
        // A copy that takes over in time keeps its one extension for a later loss.
        if lease.first_timeout_at() <= now && self.was_running_at_loss(lease.deadline()) {
            lease.extend_once(self.peer_lost_at);
        }
        if was_sent_away {
            lease.on_sent_away();
        }
        if was_sent_away || lease.is_misplaced() { Renewals::Elsewhere } else { Renewals::Here }
    }

    /// Whether a lease ran out here during a partition in which the other nodes took it over. Its end must not
    /// change a degraded list, which another core may still serve.
    fn was_taken_over(&self, lease: &Lease) -> bool {
        lease.renewed_at() < self.removed_at && lease.deadline() <= self.healed_at
    }

    /// The loss of a node must not revive a lease that has only outlasted its deadline behind a partition.
    fn was_running_at_loss(&self, deadline: Instant) -> bool {
        self.peer_lost_at <= if self.is_cut_off { deadline } else { self.expiry(deadline) }
    }

    fn expiry(&self, deadline: Instant) -> Instant {
        if deadline <= self.healed_at {
            deadline
        } else if self.is_cut_off {
            self.obstacles.assuming_ongoing(true).expiry(deadline, ClientTimes::LEASE)
        } else {
            self.obstacles.expiry(deadline, ClientTimes::LEASE)
        }
    }
}

impl LeaseTable {
    pub(in crate::leases) fn next_due_at(&self) -> Option<Instant> {
        self.store.next_due().map(|(at, _)| self.timers.expiry(*at))
    }

    /// Handles the lease whose deadline is the earliest. Returns false if none is due.
    pub(in crate::leases) fn handle_next_due(&mut self, now: Instant, out: &mut Effects) -> bool {
        let key = match self.store.next_due() {
            Some((at, key)) if self.timers.expiry(*at) <= now => Arc::clone(key),
            _ => return false,
        };
        let step = self.store.update(&key, |lease| {
            let renewals = self.timers.restart(now, lease, self.moving_until);
            match lease.due_at() {
                // The timers were restarted, and obstacles apply to the new deadline too.
                Some(at) if now < self.timers.expiry(at) => Step::Wait,
                _ => lease.on_deadline(now, renewals, self.is_stopping),
            }
        });
        match step {
            Some(Step::Remove) => self.remove(&key, self.cause_of_expiry(&key), out),
            Some(Step::Publish) => self.publish(&key, Cause::Registered, out),
            Some(Step::Wait) | None => {}
        }
        true
    }

    fn cause_of_expiry(&self, key: &LeaseKey) -> Cause {
        match self.store.get(key) {
            // An isolated node hands no lease over, but passes its renewals on to the home.
            Some(lease) if self.homes.is_isolated() && lease.is_misplaced() => Cause::Moved,
            Some(lease) if self.timers.was_taken_over(lease) => Cause::Moved,
            _ => Cause::HeartbeatTimeout,
        }
    }
}
