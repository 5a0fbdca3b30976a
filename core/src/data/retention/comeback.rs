//! The *comeback*: the time after an outage in which all clients register again. It follows a restart from the
//! journals, and the return of the first session node.
//!
//! It ends with the restart grace period, unless the clients meet an obstacle. If most are missing, the network is the
//! likely cause. If some have just returned, the others may be waiting for their turn.

use std::time::Duration;

use rollcall_cluster::deadlines::{ReplayedDeadline, TimeLeft};
use rollcall_protocol::machine::Instant;

use crate::expiry::Obstacles;
use crate::limits::{self, ClientTimes};

/// Whether a shard waits for the clients of its awaited publishers.
#[derive(Clone, Copy, Debug)]
pub(super) enum ComebackPhase {
    Idle,
    /// A single node has restored its lists, but clients cannot reach it yet.
    Pending,
    Running(Comeback),
}

impl ComebackPhase {
    #[inline]
    pub(super) fn running(self) -> Option<Comeback> {
        match self {
            Self::Running(comeback) => Some(comeback),
            Self::Idle | Self::Pending => None,
        }
    }
}

/// What a comeback follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// The lists were loaded from journals.
    Restart,
    /// All session nodes were down, so the clients of lost sessions are awaited too.
    SessionTier,
}

/// Where a comeback began.
#[derive(Clone, Copy, Debug)]
enum Origin {
    ThisShard,
    /// In at least one slot. `awaited` lacks the publishers that returned there.
    PreviousOwner,
}

/// The comeback of a shard. All its slots share it, because its obstacles depend on all of them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Comeback {
    pub(super) deadline: Instant,
    /// The first deadline plus the cap. Moving a slot does not change it.
    latest: Instant,
    /// The number of publishers that were awaited at the start, or at the takeovers.
    pub(super) awaited: usize,
    origin: Origin,
    pub(super) outage: Outage,
    /// Most publishers were missing at a deadline.
    pub(super) is_extended: bool,
}

impl Comeback {
    pub(super) fn new(deadline: Instant, outage: Outage, awaited: usize) -> Self {
        let latest = deadline + ClientTimes::AFTER_OUTAGE.cap;
        Self { deadline, latest, awaited, origin: Origin::ThisShard, outage, is_extended: false }
    }

    pub(super) fn inherited(now: Instant, sent: ReplayedDeadline) -> Self {
        Self {
            latest: sent.left_max.deadline(now),
            origin: Origin::PreviousOwner,
            ..Self::new(sent.left.deadline(now), Outage::Restart, 0)
        }
    }

    /// The deadlines for a replica, which learns of ongoing obstacles by itself.
    pub(super) fn export(self, now: Instant, obstacles: Obstacles) -> ReplayedDeadline {
        ReplayedDeadline {
            left: TimeLeft::until(self.expiry(obstacles.assuming_ongoing(false)), now),
            left_max: TimeLeft::until(self.latest, now),
        }
    }

    /// Adds the comeback of a slot's previous owner. Owners begin at slightly different times, and none may be cut short.
    pub(super) fn merge(&mut self, now: Instant, grace: Duration, inherited: Self) {
        let not_before = now + grace.min(limits::GRACE_AFTER_TAKEOVER_MIN);
        self.deadline = self.deadline.max(inherited.deadline).max(not_before);
        self.origin = Origin::PreviousOwner;
    }

    pub(super) fn expiry(self, obstacles: Obstacles) -> Instant {
        obstacles
            .expiry(self.deadline, ClientTimes::AFTER_OUTAGE)
            .min(self.latest.max(self.deadline))
    }

    /// How many of the listed publishers had to return. The slots may not be those that the comeback began with.
    pub(super) fn expected_of(self, listed: usize) -> usize {
        match self.origin {
            Origin::ThisShard => self.awaited.min(listed),
            Origin::PreviousOwner => listed,
        }
    }
}
