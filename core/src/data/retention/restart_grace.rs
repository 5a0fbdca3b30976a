//! The restart grace period of a single node. Replayed publishers are served at once, and await
//! their clients.
//!
//! Clients need up to ten seconds to find a restarted server. Publishers that are not back when the
//! period ends are removed. If most are missing, the network is the more likely cause, and the
//! period is extended.
//!
//! After a power loss, the last changes may not have reached the disk, so a list may be older than
//! what subscribers hold. Each list is then withheld until all its publishers are back, up to a
//! shorter timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::limits;
use crate::machine::Instant;
use crate::model::names::{DataInfoId, NodeCore};
use crate::model::version::DatumVersion;

use crate::data::datum::Datum;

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
    withheld: Option<WithheldLists>,
}

/// The requests for withheld lists.
#[derive(Debug)]
struct WithheldLists {
    deadline: Option<Instant>,
    waiters: BTreeMap<DataInfoId, ListWaiters>,
}

/// The sessions that requested a list, with the version that each has.
pub(in crate::data) type ListWaiters = BTreeMap<NodeCore, DatumVersion>;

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
        is_complete: bool,
    ) -> Self {
        let withheld = (!is_complete).then(|| WithheldLists {
            deadline: None,
            waiters: BTreeMap::new(),
        });
        Self {
            services,
            replayed: publishers,
            grace,
            deadline: None,
            deadline_max: Instant::default(),
            is_extended: false,
            is_over: false,
            withheld,
        }
    }

    /// Starts the timers, because clients can reach the shard.
    pub(in crate::data) fn start(&mut self, now: Instant) {
        self.deadline = Some(now + self.grace);
        self.deadline_max = now + self.grace.max(limits::RESTART_GRACE_MAX);
        if let Some(withheld) = &mut self.withheld {
            withheld.deadline = Some(now + limits::WITHHELD_AFTER_POWER_LOSS);
        }
    }

    /// The number of publishers awaited at the start.
    pub(in crate::data) fn replayed(&self) -> usize {
        self.replayed
    }

    /// Whether the period is extended because most publishers are missing.
    pub(in crate::data) fn is_extended(&self) -> bool {
        self.is_extended && !self.is_over
    }

    /// When withheld lists are released or, if there are none, when the period ends.
    pub(in crate::data) fn next_timeout(&self) -> Option<Instant> {
        self.withheld
            .as_ref()
            .map_or(self.deadline, |withheld| withheld.deadline)
    }

    /// Whether this list is withheld. That includes an unknown service, which may have been lost
    /// entirely.
    pub(in crate::data) fn withholds(&self, datum: &Datum) -> bool {
        self.withheld.is_some() && !datum.has_recovered
    }

    /// Whether any list may be withheld.
    pub(in crate::data) fn withholds_any(&self) -> bool {
        self.withheld.is_some()
    }

    /// Queues a request for a withheld list.
    pub(in crate::data) fn defer_interest(
        &mut self,
        session: NodeCore,
        data_info_id: DataInfoId,
        have: DatumVersion,
    ) {
        if let Some(withheld) = &mut self.withheld {
            let waiters = withheld.waiters.entry(data_info_id).or_default();
            waiters.insert(session, have);
        }
    }

    /// Drops a queued request.
    pub(in crate::data) fn cancel_interest(
        &mut self,
        session: NodeCore,
        data_info_id: &DataInfoId,
    ) {
        if let Some(withheld) = &mut self.withheld
            && let Some(waiters) = withheld.waiters.get_mut(data_info_id)
        {
            waiters.remove(&session);
        }
    }

    /// Takes the requests for a list whose publishers are all back.
    pub(in crate::data) fn release(&mut self, data_info_id: &DataInfoId) -> Option<ListWaiters> {
        self.withheld.as_mut()?.waiters.remove(data_info_id)
    }

    /// After the timeout, takes the next withheld list and its requests. Ends the withholding when
    /// none is left.
    pub(in crate::data) fn release_next(
        &mut self,
        now: Instant,
    ) -> Option<(DataInfoId, ListWaiters)> {
        let withheld = self
            .withheld
            .as_mut()
            .filter(|withheld| withheld.deadline.is_some_and(|deadline| deadline <= now))?;
        let next = withheld.waiters.pop_first();
        if next.is_none() {
            self.withheld = None;
        }
        next
    }

    /// The next step of ending the period, given the number of publishers still awaited. Returns
    /// `None` before the deadline, and while lists are withheld.
    pub(in crate::data) fn poll_end(&mut self, now: Instant, missing: usize) -> Option<GraceStep> {
        let deadline = self.deadline.filter(|deadline| *deadline <= now)?;
        if self.withheld.is_some() {
            return None;
        }
        if !self.is_over && self.is_most_missing(missing) && deadline < self.deadline_max {
            let longer = (deadline + self.grace).max(now);
            self.deadline = Some(longer.min(self.deadline_max));
            self.is_extended = true;
            return Some(GraceStep::Extended);
        }
        self.is_over = true;
        Some(
            self.services
                .pop()
                .map_or(GraceStep::Finished, GraceStep::Expired),
        )
    }

    fn is_most_missing(&self, missing: usize) -> bool {
        self.replayed >= limits::RESTART_GRACE_PUBLISHERS_MIN && missing * 2 > self.replayed
    }
}
