//! The restart grace period of a single node. Replayed publishers are served at once, and await
//! their clients.
//!
//! Clients need up to ten seconds to find a restarted server. Publishers that are not back when the
//! period ends are removed. If most are missing, the network is the more likely cause, and the
//! period is extended. It also goes on while publishers keep returning.

use std::time::Duration;

use crate::limits;
use crate::machine::Instant;
use crate::model::names::DataInfoId;

/// The awaited services and the deadlines.
#[derive(Debug)]
pub(in crate::data) struct RestartGrace {
    /// The services that had publishers. They are popped one by one when the period ends.
    services: Vec<DataInfoId>,
    replayed: usize,
    grace: Duration,
    /// `None` until clients can reach the shard.
    deadline: Option<Instant>,
    deadline_max: Instant,
    is_extended: bool,
    is_over: bool,
}

/// One step of ending the grace period.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::data) enum GraceStep {
    /// The period is extended, because too many publishers are missing.
    Extended,
    /// The publishers of this service that are still awaited must be removed.
    Expired(DataInfoId),
    /// All services are settled.
    Finished,
}

impl RestartGrace {
    /// Awaits `publishers` publishers of `services` for `grace`, counted from `start`.
    pub(in crate::data) fn new(
        grace: Duration,
        services: Vec<DataInfoId>,
        publishers: usize,
    ) -> Self {
        Self {
            services,
            replayed: publishers,
            grace,
            deadline: None,
            deadline_max: Instant::default(),
            is_extended: false,
            is_over: false,
        }
    }

    /// Starts the timers, because clients can reach the shard.
    pub(in crate::data) fn start(&mut self, now: Instant) {
        self.deadline = Some(now + self.grace);
        self.deadline_max = now + self.grace.max(limits::RESTART_GRACE_MAX);
    }

    /// The number of publishers awaited at the start.
    pub(in crate::data) fn replayed(&self) -> usize {
        self.replayed
    }

    /// Whether the period is extended because most publishers are missing.
    pub(in crate::data) fn is_extended(&self) -> bool {
        self.is_extended && !self.is_over
    }

    /// When the period ends.
    pub(in crate::data) fn next_timeout(&self) -> Option<Instant> {
        self.deadline
    }

    /// The next step of ending the period, given the number of publishers still awaited. Returns
    /// `None` before the deadline, which moves to `returning_until` if that is later.
    pub(in crate::data) fn poll_end(
        &mut self,
        now: Instant,
        missing: usize,
        returning_until: Instant,
    ) -> Option<GraceStep> {
        let deadline = self.deadline.filter(|deadline| *deadline <= now)?;
        if !self.is_over && self.is_most_missing(missing) && deadline < self.deadline_max {
            let longer = (deadline + self.grace).max(now);
            self.deadline = Some(longer.min(self.deadline_max));
            self.is_extended = true;
            return Some(GraceStep::Extended);
        }
        let not_before = returning_until.min(self.deadline_max);
        if !self.is_over && missing > 0 && now < not_before {
            self.deadline = Some(not_before);
            return None;
        }
        self.is_over = true;
        Some(self.services.pop().map_or(GraceStep::Finished, GraceStep::Expired))
    }

    fn is_most_missing(&self, missing: usize) -> bool {
        self.replayed >= limits::RESTART_GRACE_PUBLISHERS_MIN && missing * 2 > self.replayed
    }
}
