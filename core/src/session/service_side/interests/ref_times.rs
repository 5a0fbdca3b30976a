//! Keeps two lists of a service from reaching Nacos clients with the same `lastRefTime`.
//!
//! Versions of one millisecond have the same one, and some clients would drop the second list. So
//! that list is held back. If no further change follows, the owner gives it a later version.

use std::collections::BTreeSet;

use crate::cluster::exchange::ToData;
use crate::limits;
use crate::machine::Instant;
use crate::meta::{MetaState, time_scale};
use crate::model::names::DataInfoId;
use crate::model::version::DatumVersion;
use crate::protocol::nacos::ref_time::TimeScale;
use crate::query::topic::Projection;

use super::InterestAction;

/// The Nacos lists of one service.
#[derive(Clone, Copy, Debug)]
pub(super) struct RefTimes {
    /// The version of the last one that was encoded.
    encoded: DatumVersion,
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
        Self { encoded: DatumVersion::UNKNOWN, asks_at: None }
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

    /// Decides whether the list with this version must wait.
    pub(super) fn hold(
        &mut self,
        now: Instant,
        version: DatumVersion,
        meta: &MetaState,
    ) -> Option<Hold> {
        let time = TimeScale::Milliseconds.ref_time(self.encoded);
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
    use super::*;
    use crate::protocol::nacos::InstanceFilter;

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
    fn no_list_waits_on_the_legacy_scale() {
        let (mut times, meta) = after_one_list(TimeScale::Legacy);
        let next = DatumVersion::first_at(SENT_MS).successor();

        assert_eq!(times.hold(Instant(0), next, &meta), None);
    }
}
