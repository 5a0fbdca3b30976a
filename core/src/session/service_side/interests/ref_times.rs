//! Keeps two lists of a service from reaching Nacos clients with the same `lastRefTime`.
//!
//! Versions of one millisecond have the same one, and some clients would drop the second list. So
//! that list is held back. If no further change follows, the owner gives it a later version.
//! The same applies to a list that is not later than a refreshed one, because this node's clock is ahead.

use std::collections::BTreeSet;

use rollcall_cluster::exchange::ToData;
use rollcall_meta_core::{MetaState, time_scale};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::ref_time::{self, TimeScale};

use super::InterestAction;
use crate::limits;
use crate::query::topic::Projection;

/// The Nacos lists of one service.
#[derive(Clone, Copy, Debug)]
pub(super) struct RefTimes {
    /// The version of the last one that was encoded.
    encoded: DatumVersion,
    /// The highest `lastRefTime` that a refresh has given a list.
    refreshed: u64,
    /// When the owner is next asked for a later version, while a list is held back.
    asks_at: Option<Instant>,
}

/// A list is held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hold {
    /// When to look at it again.
    until: Instant,
    /// The version that the owner must be asked to exceed now.
    request: Option<DatumVersion>,
}

/// Whether a projection is a Nacos list.
#[inline]
pub(super) fn is_nacos(projection: &Projection) -> bool {
    matches!(projection, Projection::Instances(_))
}

impl Hold {
    /// Queues the next check, and the request to the owner if it is due.
    pub(super) fn schedule(
        self,
        service: &DataInfoId,
        checks: &mut BTreeSet<(Instant, DataInfoId)>,
        actions: &mut Vec<InterestAction>,
    ) {
        // Bounded by the lists that were encoded within the longest wait.
        checks.insert((self.until, service.clone()));
        if let Some(have) = self.request {
            let data_info_id = service.clone();
            actions.push(InterestAction::ToOwner(ToData::Interest { data_info_id, have }));
        }
    }
}

impl RefTimes {
    pub(super) fn new() -> Self {
        Self { encoded: DatumVersion::UNKNOWN, refreshed: 0, asks_at: None }
    }

    /// Whether a list was encoded for Nacos clients.
    pub(super) fn has_encoded(self) -> bool {
        self.encoded > DatumVersion::UNKNOWN
    }

    pub(super) fn is_holding(self) -> bool {
        self.asks_at.is_some()
    }

    pub(super) fn on_encoded(&mut self, projection: &Projection, version: DatumVersion) {
        if is_nacos(projection) {
            self.encoded = self.encoded.max(version);
        }
    }

    /// Notes that a client's core is about to date the current list by its clock.
    pub(super) fn on_refresh(&mut self, wall_ms: u64) {
        /// That core reads the clock a little later.
        const MARGIN_MS: u64 = 1_000;
        if let Some(time) = self.encoded.issued_ms() {
            self.refreshed = self.refreshed.max(ref_time::refreshed(time, wall_ms + MARGIN_MS));
        }
    }

    /// Decides whether the list with this version must wait.
    pub(super) fn hold(
        &mut self,
        now: Instant,
        version: DatumVersion,
        meta: &MetaState,
    ) -> Option<Hold> {
        let time = TimeScale::Milliseconds.ref_time(self.encoded).max(self.refreshed);
        if version <= self.encoded
            || TimeScale::Milliseconds.ref_time(version) > time
            || time_scale::current(meta) == TimeScale::Legacy
        {
            self.asks_at = None;
            return None;
        }
        let asks_at = self.asks_at.get_or_insert(now + limits::VERSION_STEP_INTERVAL);
        // A version without a time is followed by one that has.
        let later = DatumVersion::first_at(time + 1).max(DatumVersion::UNKNOWN.later_by_ms(1));
        let request = (*asks_at <= now).then_some(later);
        if request.is_some() {
            *asks_at = now + limits::RESEND_AFTER;
        }
        let until = *asks_at;
        Some(Hold { until, request })
    }
}

#[cfg(test)]
mod tests {
    use rollcall_protocol::nacos::InstanceFilter;

    use super::*;

    const SENT_MS: u64 = 1_800_000_000_000;

    fn after_one_list(scale: TimeScale) -> (RefTimes, MetaState) {
        let (mut times, mut meta) = (RefTimes::new(), MetaState::default());
        meta.apply(time_scale::command(&meta, scale)).expect("room");
        let projection = Projection::Instances(InstanceFilter {
            clusters: "".into(),
            only_healthy: false,
            is_grouped: false,
        });
        times.on_encoded(&projection, DatumVersion::first_at(SENT_MS));
        (times, meta)
    }

    #[test]
    fn a_list_of_the_same_millisecond_waits_until_the_owner_renews_it() {
        let (mut times, meta) = after_one_list(TimeScale::Milliseconds);
        let [sent, later] = [SENT_MS, SENT_MS + 1].map(DatumVersion::first_at);
        assert_eq!(times.hold(Instant(0), sent, &meta), None);
        let mut hold = |now| times.hold(now, sent.successor(), &meta).expect("held");

        let first = hold(Instant(0));
        let asked = hold(first.until);
        let waiting = hold(first.until);
        let retried = hold(asked.until);

        let requests = [first, asked, waiting, retried].map(|it| it.request);
        assert_eq!(requests, [None, Some(later), None, Some(later)]);
        assert_eq!(times.hold(asked.until, later, &meta), None);
        assert!(!times.is_holding());
    }

    #[test]
    fn a_list_waits_until_it_is_later_than_a_refresh_by_a_clock_that_was_ahead() {
        let (mut times, meta) = after_one_list(TimeScale::Milliseconds);
        times.on_refresh(SENT_MS + 80_000);
        times.on_refresh(SENT_MS);
        let [changed, later] = [SENT_MS + 3, SENT_MS + 11].map(DatumVersion::first_at);

        let held = times.hold(Instant(0), changed, &meta).expect("held");

        assert_eq!(times.hold(held.until, changed, &meta).and_then(|it| it.request), Some(later));
        assert_eq!(times.hold(held.until, later, &meta), None);
    }

    #[test]
    fn no_list_waits_on_the_legacy_scale() {
        let (mut times, meta) = after_one_list(TimeScale::Legacy);
        let next = DatumVersion::first_at(SENT_MS).successor();

        assert_eq!(times.hold(Instant(0), next, &meta), None);
    }
}
