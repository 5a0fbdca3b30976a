//! Marks the leases that are not renewed as unhealthy, and removes them, by the rule of [`crate::expiry`].

use crate::expiry::Obstacles;
use crate::history::Cause;
use crate::limits::ClientTimes;
use crate::machine::Instant;

use super::{Effects, Lease, LeaseTable};

/// What may have kept renewals from this core.
#[derive(Debug, Default)]
pub(in crate::gateway::leases) struct LeaseTimers {
    pub(in crate::gateway::leases) obstacles: Obstacles,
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
    /// Whether a lease ran out here during a partition in which the other nodes took it over. Its end must not
    /// change a degraded list, which another core may still serve.
    fn was_taken_over(&self, lease: &Lease) -> bool {
        lease.renewed_at < self.removed_at && lease.deadline() <= self.healed_at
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
    pub(in crate::gateway::leases) fn next_due_at(&self) -> Option<Instant> {
        self.store.next_due().map(|(at, _)| self.timers.expiry(*at))
    }

    /// Handles the lease whose deadline is the earliest. Returns false if none is due.
    pub(in crate::gateway::leases) fn handle_next_due(
        &mut self,
        now: Instant,
        out: &mut Effects,
    ) -> bool {
        let next = self.store.next_due();
        let Some((_, key)) = next.filter(|(at, _)| self.timers.expiry(*at) <= now).cloned() else {
            return false;
        };
        let LeaseTimers { outage_ended_at, peer_lost_at, .. } = self.timers;
        let (is_stopping, moving_until) = (self.is_stopping, self.moving_until);
        let is_isolated = self.homes.is_isolated();
        let step = self.store.update(&key, |lease| {
            lease.renewed_at = lease.renewed_at.max(outage_ended_at);
            lease.is_sent_away =
                lease.renewed_at < moving_until || lease.is_extended && lease.is_sent_away;
            // A copy that takes over in time keeps its one extension for a later loss.
            let timeouts = [lease.terms.unhealthy_after, Some(lease.terms.removed_after)];
            let is_due = timeouts.into_iter().flatten().any(|it| lease.renewed_at + it <= now);
            if is_due && self.timers.was_running_at_loss(lease.deadline()) {
                lease.extend_once(peer_lost_at);
            }
            // The timers were restarted, and obstacles apply to the new deadline too.
            if lease.due_at().is_some_and(|at| now < self.timers.expiry(at)) {
                return Step::Wait;
            }
            let silence = now.since(lease.renewed_at);
            let is_late = lease.terms.unhealthy_after.is_some_and(|it| silence >= it);
            // The renewals go to another node, and an unhealthy registration would hide that one's.
            let has_moved = lease.is_misplaced() || lease.is_sent_away;
            let takes_over = lease.is_copy() && lease.placement.is_first;
            let is_newly_late = is_late && !lease.is_copy() && !lease.is_overdue;
            if silence >= lease.terms.removed_after
                || is_newly_late && has_moved
                || takes_over && is_stopping
            {
                // An isolated node hands no lease over, but passes its renewals on to the home.
                let is_at_home = is_isolated && lease.is_misplaced();
                return Step::Remove(if is_at_home || self.timers.was_taken_over(lease) {
                    Cause::Moved
                } else {
                    Cause::HeartbeatTimeout
                });
            }
            if !takes_over && !is_newly_late {
                return Step::Wait;
            }
            lease.is_overdue = is_late;
            Step::Publish
        });
        match step {
            Some(Step::Remove(cause)) => self.remove(&key, cause, out),
            Some(Step::Publish) => self.publish(&key, Cause::Registered, out),
            Some(Step::Wait) | None => {}
        }
        true
    }
}

/// What a deadline leads to.
enum Step {
    Wait,
    Publish,
    Remove(Cause),
}
