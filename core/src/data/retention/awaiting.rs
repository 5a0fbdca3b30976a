//! Publishers known from before a restart: they are served at once and await their client, for a grace.
//!
//! Clients need up to ten seconds to find a restarted server again. Who has not come back when the grace ends is gone, unless most are
//! missing: then it is rather the network that is not back, and the grace is extended.
//!
//! If the machine itself went down, what was changed last may never have reached the disk. The lists that then may be older than what
//! subscribers hold are withheld until everybody in them is back, for a shorter time.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::limits;
use crate::machine::Instant;
use crate::model::names::{DataInfoId, Member};
use crate::model::version::DatumVersion;

use crate::data::datum::Datum;

/// Who awaits whom, and until when.
#[derive(Debug)]
pub(in crate::data) struct Awaiting {
    /// The services that had publishers; taken from the end when the grace is over.
    services: Vec<DataInfoId>,
    replayed: usize,
    grace: Duration,
    /// None until clients can reach the shard.
    until: Option<Instant>,
    extended_until_max: Instant,
    is_extended: bool,
    is_over: bool,
    withheld: Option<Withheld>,
}

/// Lists that are shown to nobody yet.
#[derive(Debug)]
struct Withheld {
    until: Option<Instant>,
    asking: BTreeMap<DataInfoId, Asking>,
}

/// Who asked for a list, and which version of it they have.
pub(in crate::data) type Asking = BTreeMap<Member, DatumVersion>;

/// What the end of a grace means.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::data) enum End {
    /// It goes on: too many are missing.
    Extended,
    /// The publishers of this service that are still awaited are gone.
    Expired(DataInfoId),
    /// All is said.
    Over,
}

impl Awaiting {
    /// So many publishers of these services await their clients, for so long once these can come.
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

    /// Clients can come from here on.
    pub(in crate::data) fn begin(&mut self, now: Instant) {
        self.until = Some(now + self.grace);
        self.extended_until_max = now + self.grace.max(limits::RETURN_GRACE_MAX);
        if let Some(withheld) = &mut self.withheld {
            withheld.until = Some(now + limits::WITHHELD_AFTER_POWER_LOSS);
        }
    }

    /// How many there were at first.
    pub(in crate::data) fn replayed(&self) -> usize {
        self.replayed
    }

    /// Whether the grace goes on because most of them are missing.
    pub(in crate::data) fn is_extended(&self) -> bool {
        self.is_extended && !self.is_over
    }

    /// When something ends.
    pub(in crate::data) fn next_timeout(&self) -> Option<Instant> {
        self.withheld
            .as_ref()
            .map_or(self.until, |withheld| withheld.until)
    }

    /// Whether this list is shown to nobody yet. One of which nothing is known may have been lost as a whole.
    pub(in crate::data) fn withholds(&self, datum: &Datum) -> bool {
        self.withheld.is_some() && !datum.is_whole_again
    }

    /// Whether any list may be withheld.
    pub(in crate::data) fn withholds_any(&self) -> bool {
        self.withheld.is_some()
    }

    /// Somebody asks for a list that is withheld.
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

    /// Who asked does no more.
    pub(in crate::data) fn no_answer(&mut self, session: Member, data_info_id: &DataInfoId) {
        if let Some(withheld) = &mut self.withheld
            && let Some(asking) = withheld.asking.get_mut(data_info_id)
        {
            asking.remove(&session);
        }
    }

    /// Everybody in this list is back: who asked for it.
    pub(in crate::data) fn release(&mut self, data_info_id: &DataInfoId) -> Option<Asking> {
        self.withheld.as_mut()?.asking.remove(data_info_id)
    }

    /// The next list that was withheld long enough; none if nothing is to be shown at `now`.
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

    /// What the end of the grace means where so many are still awaited, a step at a time; nothing before it ends, or while a list is withheld.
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
