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
use crate::model::names::{DataInfoId, Member};
use crate::model::version::DatumVersion;

use crate::data::datum::Datum;

/// The awaited services and the deadlines.
#[derive(Debug)]
pub(in crate::data) struct Awaiting {
    /// The services that had publishers. They are popped one by one when the period ends.
    services: Vec<DataInfoId>,
    replayed: usize,
    grace: Duration,
    /// `None` until clients can reach the shard.
    until: Option<Instant>,
    extended_until_max: Instant,
    is_extended: bool,
    is_over: bool,
    withheld: Option<Withheld>,
}

/// The requests for withheld lists.
#[derive(Debug)]
struct Withheld {
    until: Option<Instant>,
    asking: BTreeMap<DataInfoId, Asking>,
}

/// The sessions that requested a list, with the version that each has.
pub(in crate::data) type Asking = BTreeMap<Member, DatumVersion>;

/// One step of ending the grace period.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::data) enum End {
    /// The period is extended, because too many publishers are missing.
    Extended,
    /// The publishers of this service that are still awaited must be removed.
    Expired(DataInfoId),
    /// All services are settled.
    Over,
}

impl Awaiting {
    /// Awaits `publishers` publishers of `services` for `grace`, counted from `start`.
    pub(in crate::data) fn new(
        grace: Duration,
        services: Vec<DataInfoId>,
        publishers: usize,
        is_complete: bool,
    ) -> Self {
        let withheld = (!is_complete).then(|| Withheld {
            until: None,
            asking: BTreeMap::new(),
        });
        Self {
            services,
            replayed: publishers,
            grace,
            until: None,
            extended_until_max: Instant::default(),
            is_extended: false,
            is_over: false,
            withheld,
        }
    }

    /// Starts the timers, because clients can reach the shard.
    pub(in crate::data) fn begin(&mut self, now: Instant) {
        self.until = Some(now + self.grace);
        self.extended_until_max = now + self.grace.max(limits::RETURN_GRACE_MAX);
        if let Some(withheld) = &mut self.withheld {
            withheld.until = Some(now + limits::WITHHELD_AFTER_POWER_LOSS);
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
            .map_or(self.until, |withheld| withheld.until)
    }

    /// Whether this list is withheld. That includes an unknown service, which may have been lost
    /// entirely.
    pub(in crate::data) fn withholds(&self, datum: &Datum) -> bool {
        self.withheld.is_some() && !datum.is_whole_again
    }

    /// Whether any list may be withheld.
    pub(in crate::data) fn withholds_any(&self) -> bool {
        self.withheld.is_some()
    }

    /// Queues a request for a withheld list.
    pub(in crate::data) fn withhold_answer(
        &mut self,
        session: Member,
        data_info_id: DataInfoId,
        have: DatumVersion,
    ) {
        if let Some(withheld) = &mut self.withheld {
            let asking = withheld.asking.entry(data_info_id).or_default();
            asking.insert(session, have);
        }
    }

    /// Drops a queued request.
    pub(in crate::data) fn no_answer(&mut self, session: Member, data_info_id: &DataInfoId) {
        if let Some(withheld) = &mut self.withheld
            && let Some(asking) = withheld.asking.get_mut(data_info_id)
        {
            asking.remove(&session);
        }
    }

    /// Takes the requests for a list whose publishers are all back.
    pub(in crate::data) fn release(&mut self, data_info_id: &DataInfoId) -> Option<Asking> {
        self.withheld.as_mut()?.asking.remove(data_info_id)
    }

    /// After the timeout, takes the next withheld list and its requests. Ends the withholding when
    /// none is left.
    pub(in crate::data) fn release_next(&mut self, now: Instant) -> Option<(DataInfoId, Asking)> {
        let withheld = self
            .withheld
            .as_mut()
            .filter(|withheld| withheld.until.is_some_and(|until| until <= now))?;
        let next = withheld.asking.pop_first();
        if next.is_none() {
            self.withheld = None;
        }
        next
    }

    /// The next step of ending the period, given the number of publishers still awaited. Returns
    /// `None` before the deadline, and while lists are withheld.
    pub(in crate::data) fn end(&mut self, now: Instant, left: usize) -> Option<End> {
        let until = self.until.filter(|until| *until <= now)?;
        if self.withheld.is_some() {
            return None;
        }
        if !self.is_over && self.is_most_missing(left) && until < self.extended_until_max {
            let longer = (until + self.grace).max(now);
            self.until = Some(longer.min(self.extended_until_max));
            self.is_extended = true;
            return Some(End::Extended);
        }
        self.is_over = true;
        Some(self.services.pop().map_or(End::Over, End::Expired))
    }

    fn is_most_missing(&self, left: usize) -> bool {
        self.replayed >= limits::RETURNING_FEW && left * 2 > self.replayed
    }
}
