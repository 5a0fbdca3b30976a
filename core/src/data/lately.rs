//! A ring buffer of a shard's latest changes. It finds the busiest services without a scan of all
//! datums, at the cost of one store per change.

use std::collections::BTreeMap;

use crate::limits;
use crate::machine::Instant;
use crate::model::names::DataInfoId;

use super::datum::Datum;
use super::datums::DatumStore;

/// The latest changes, up to a limit. A new one overwrites the oldest.
#[derive(Debug, Default)]
pub(super) struct Lately {
    changes: Vec<Change>,
    /// The position to overwrite next, once the buffer is full.
    oldest: usize,
}

#[derive(Clone, Copy, Debug)]
struct Change {
    at: Instant,
    /// The index of the datum.
    place: u32,
    /// Distinguishes the datum from a later one at the same index.
    mark: u32,
}

/// A service that changed recently.
#[derive(Debug)]
pub(super) struct Busy<'a> {
    pub(super) id: &'a DataInfoId,
    pub(super) datum: &'a Datum,
    /// Changes per second.
    pub(super) rate: f64,
}

impl Lately {
    /// Records a change of the datum at this index.
    pub(super) fn note(&mut self, at: Instant, place: usize, id: &DataInfoId) {
        let place = u32::try_from(place).expect("limits.rs bounds the services of a core");
        let mark = mark(id);
        let change = Change { at, place, mark };
        if self.changes.len() < limits::CHANGES_REMEMBERED {
            self.changes.push(change);
        } else {
            self.changes[self.oldest] = change;
            self.oldest = (self.oldest + 1) % limits::CHANGES_REMEMBERED;
        }
    }

    /// The changed services, sorted by their number of changes in the last seconds, then by their
    /// latest change.
    pub(super) fn busiest<'a>(&self, now: Instant, datums: &'a DatumStore) -> Vec<Busy<'a>> {
        let span = self.span(now);
        let mut found = BTreeMap::new();
        for change in &self.changes {
            let (count, last) = found
                .entry((change.place, change.mark))
                .or_insert((0_u32, change.at));
            *count += u32::from(now.since(change.at).as_secs_f64() <= span);
            *last = change.at.max(*last);
        }
        let mut found: Vec<_> = found.into_iter().collect();
        found.sort_by_key(|(_, often)| std::cmp::Reverse(*often));
        let busy = found.into_iter().filter_map(|((place, its), (count, _))| {
            let (id, datum) = datums.at(place as usize)?;
            let rate = f64::from(count) / span;
            (mark(id) == its).then_some(Busy { id, datum, rate })
        });
        busy.collect()
    }

    /// The length in seconds of the window over which rates are computed.
    fn span(&self, now: Instant) -> f64 {
        let whole = limits::CHANGES_COUNTED_IN.as_secs_f64();
        let is_full = self.changes.len() == limits::CHANGES_REMEMBERED;
        let oldest = self.changes.get(self.oldest).filter(|_| is_full);
        // A window shorter than one event loop turn is meaningless.
        oldest.map_or(whole, |oldest| {
            now.since(oldest.at).as_secs_f64().clamp(0.001, whole)
        })
    }
}

fn mark(id: &DataInfoId) -> u32 {
    (id.ring_hash() & u64::from(u32::MAX)) as u32
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::support::tables::Seed;

    fn id(name: &str) -> DataInfoId {
        DataInfoId::new(name, "", "")
    }

    /// A shard in which these services changed, at these milliseconds after the start.
    fn changed(names: impl IntoIterator<Item = (&'static str, u64)>) -> (DatumStore, Lately) {
        let (mut datums, mut lately) = (DatumStore::new(Seed(1)), Lately::default());
        for (name, ms) in names {
            datums.get_or_insert(&id(name));
            let (place, _) = datums.find_mut(&id(name)).expect("it is there");
            lately.note(at(ms), place, &id(name));
        }
        (datums, lately)
    }

    fn at(ms: u64) -> Instant {
        Instant::default() + Duration::from_millis(ms)
    }

    fn told(lately: &Lately, datums: &DatumStore, ms: u64) -> Vec<(String, f64)> {
        let busy = lately.busiest(at(ms), datums).into_iter();
        busy.map(|it| (it.id.data_id().to_owned(), it.rate))
            .collect()
    }

    #[test]
    fn what_changes_most_is_first_and_what_changed_long_ago_is_last() {
        let often = (0..20).map(|number| ("often", 30_000 + number));
        let others = [("before", 1), ("long ago", 0), ("once", 30_000)];
        let (datums, lately) = changed(others.into_iter().chain(often));

        let told = told(&lately, &datums, 31_000);

        let expected = [
            ("often", 2.0),
            ("once", 0.1),
            ("before", 0.0),
            ("long ago", 0.0),
        ];
        assert_eq!(told, expected.map(|(name, rate)| (name.to_owned(), rate)));
    }

    #[test]
    fn a_storm_is_told_by_as_much_of_it_as_is_remembered() {
        let storm = (0..3 * limits::CHANGES_REMEMBERED as u64).map(|ms| ("storm", ms));
        let (datums, lately) = changed(storm);
        let last = 3 * limits::CHANGES_REMEMBERED as u64 - 1;

        let [(_, rate)] = &told(&lately, &datums, last)[..] else {
            panic!("one service has changed")
        };

        assert!((999.0..1_001.0).contains(rate), "{rate}");
    }

    #[test]
    fn whoever_takes_the_place_of_another_is_not_taken_for_it() {
        let (mut datums, lately) = changed([("gone", 1)]);
        datums.remove(&id("gone"));

        datums.get_or_insert(&id("new"));

        assert_eq!(told(&lately, &datums, 2), []);
    }
}
