//! A ring buffer of a shard's latest changes. It finds the busiest services without a scan of all
//! datums, at the cost of one store per change.

use std::collections::BTreeMap;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;

use super::datum::Datum;
use super::store::DatumStore;
use crate::limits;

/// The latest changes, up to a limit. A new one overwrites the oldest.
#[derive(Debug, Default)]
pub(super) struct RecentChanges {
    changes: Vec<ChangeSample>,
    /// The position to overwrite next, once the buffer is full.
    oldest: usize,
}

#[derive(Clone, Copy, Debug)]
struct ChangeSample {
    at: Instant,
    /// The index of the datum.
    index: u32,
    /// Distinguishes the datum from a later one at the same index.
    fingerprint: u32,
}

/// A service that changed recently.
#[derive(Debug)]
pub(super) struct BusyDatum<'a> {
    pub(super) id: &'a DataInfoId,
    pub(super) datum: &'a Datum,
    /// Changes per second.
    pub(super) rate: f64,
}

impl RecentChanges {
    /// Records a change of the datum at this index.
    pub(super) fn record(&mut self, at: Instant, index: usize, id: &DataInfoId) {
        let index = u32::try_from(index).expect("a core's service limit fits in u32");
        let fingerprint = fingerprint_of(id);
        let change = ChangeSample { at, index, fingerprint };
        if self.changes.len() < limits::RECENT_CHANGES_MAX {
            self.changes.push(change);
        } else {
            self.changes[self.oldest] = change;
            self.oldest = (self.oldest + 1) % limits::RECENT_CHANGES_MAX;
        }
    }

    /// The changed services, sorted by their number of changes in the last seconds, then by their
    /// latest change.
    pub(super) fn busiest<'a>(&self, now: Instant, datums: &'a DatumStore) -> Vec<BusyDatum<'a>> {
        let window_secs = self.window_secs(now);
        let mut found = BTreeMap::new();
        for change in &self.changes {
            let (count, last) =
                found.entry((change.index, change.fingerprint)).or_insert((0_u32, change.at));
            *count += u32::from(now.since(change.at).as_secs_f64() <= window_secs);
            *last = change.at.max(*last);
        }
        let mut found: Vec<_> = found.into_iter().collect();
        found.sort_by_key(|(_, often)| std::cmp::Reverse(*often));
        let busy = found.into_iter().filter_map(|((index, fingerprint), (count, _))| {
            let (id, datum) = datums.get_by_index(index as usize)?;
            let rate = f64::from(count) / window_secs;
            (fingerprint_of(id) == fingerprint).then_some(BusyDatum { id, datum, rate })
        });
        busy.collect()
    }

    /// The length in seconds of the window over which rates are computed.
    fn window_secs(&self, now: Instant) -> f64 {
        let full_window = limits::CHANGE_RATE_WINDOW.as_secs_f64();
        let is_full = self.changes.len() == limits::RECENT_CHANGES_MAX;
        let oldest = self.changes.get(self.oldest).filter(|_| is_full);
        // A window shorter than one event loop turn is meaningless.
        oldest.map_or(full_window, |oldest| {
            now.since(oldest.at).as_secs_f64().clamp(0.001, full_window)
        })
    }
}

fn fingerprint_of(id: &DataInfoId) -> u32 {
    (id.ring_hash() & u64::from(u32::MAX)) as u32
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rollcall_protocol::support::tables::Seed;

    use super::*;

    fn id(name: &str) -> DataInfoId {
        DataInfoId::new(name, "", "")
    }

    /// A shard in which these services changed, at these milliseconds after the start.
    fn changed(
        names: impl IntoIterator<Item = (&'static str, u64)>,
    ) -> (DatumStore, RecentChanges) {
        let (mut datums, mut recent) = (DatumStore::new(Seed(1)), RecentChanges::default());
        for (name, ms) in names {
            datums.get_or_insert(&id(name));
            let (index, _) = datums.get_indexed_mut(&id(name)).expect("it is there");
            recent.record(at(ms), index, &id(name));
        }
        (datums, recent)
    }

    fn at(ms: u64) -> Instant {
        Instant::default() + Duration::from_millis(ms)
    }

    fn rates(recent: &RecentChanges, datums: &DatumStore, ms: u64) -> Vec<(String, f64)> {
        let busy = recent.busiest(at(ms), datums).into_iter();
        busy.map(|it| (it.id.data_id().to_owned(), it.rate)).collect()
    }

    #[test]
    fn services_are_sorted_by_rate_then_by_latest_change() {
        let often = (0..20).map(|number| ("often", 30_000 + number));
        let others = [("before", 1), ("long ago", 0), ("once", 30_000)];
        let (datums, recent) = changed(others.into_iter().chain(often));

        let actual = rates(&recent, &datums, 31_000);

        let expected = [("often", 2.0), ("once", 0.1), ("before", 0.0), ("long ago", 0.0)];
        assert_eq!(actual, expected.map(|(name, rate)| (name.to_owned(), rate)));
    }

    #[test]
    fn the_rate_of_a_burst_comes_from_the_buffered_changes() {
        let storm = (0..3 * limits::RECENT_CHANGES_MAX as u64).map(|ms| ("storm", ms));
        let (datums, recent) = changed(storm);
        let last = 3 * limits::RECENT_CHANGES_MAX as u64 - 1;

        let [(_, rate)] = &rates(&recent, &datums, last)[..] else {
            panic!("one service has changed")
        };

        assert!((999.0..1_001.0).contains(rate), "{rate}");
    }

    #[test]
    fn a_datum_does_not_inherit_the_changes_of_its_index() {
        let (mut datums, recent) = changed([("gone", 1)]);
        datums.remove(&id("gone"));

        datums.get_or_insert(&id("new"));

        assert_eq!(rates(&recent, &datums, 2), []);
    }
}
