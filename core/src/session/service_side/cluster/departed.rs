//! The publishers that recently disappeared from this session's views, with their versions.
//!
//! A half-open connection elsewhere may still claim an older version, which the owner would reject.
//! If all replicas of the slot and the client's last session are lost, only the sessions that saw
//! the publisher still know that version.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::cluster::resync::VisibleList;
use crate::machine::Instant;
use crate::model::names::{DataInfoId, RegisterId};
use crate::model::publisher::{Precedence, Publisher, Publishers};
use crate::model::tombstones::Tombstones;
use crate::support::tables::Seed;

/// The departures of the last few minutes. They are stored apart from this session's own removals,
/// which a burst of departures must not evict.
#[derive(Debug)]
pub(super) struct DepartedPublishers(Tombstones);

impl DepartedPublishers {
    pub(super) fn new(seed: Seed) -> Self {
        Self(Tombstones::new(seed))
    }

    pub(super) fn record_missing(
        &mut self,
        now: Instant,
        service: &DataInfoId,
        current: &Publishers,
        next: &[Arc<Publisher>],
    ) {
        let next = next.iter().map(|it| &it.register_id);
        // The list is nearly always unchanged when a slot moves.
        if current.iter().map(|it| &it.register_id).eq(next.clone()) {
            return;
        }
        let stay: BTreeSet<_> = next.collect();
        for publisher in current.iter().filter(|it| !stay.contains(&it.register_id)) {
            self.record(now, service, publisher);
        }
    }

    /// The publishers that left this list and have not returned, each with a tombstone that rejects
    /// only lower versions.
    pub(super) fn removals_for(
        &self,
        list: &VisibleList,
    ) -> Vec<(DataInfoId, RegisterId, Precedence)> {
        let service = &list.data_info_id;
        let mut missing: BTreeSet<_> = self.0.ids_of(service).collect();
        for publisher in &list.publishers {
            missing.remove(&publisher.register_id);
        }
        let removal =
            |id: &RegisterId| Some((service.clone(), id.clone(), self.0.find(service, id)?));
        missing.into_iter().filter_map(removal).collect()
    }

    pub(super) fn forgotten_early(&self) -> u64 {
        self.0.evicted_early()
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.expire(now);
    }

    /// The memory used.
    pub(super) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    pub(super) fn record(&mut self, now: Instant, service: &DataInfoId, publisher: &Publisher) {
        // Most publishers never had a lower version. The client of a recovered publisher may
        // restart at version one.
        if publisher.precedence.version <= 1 || publisher.awaits_client() {
            return;
        }
        let precedence = Precedence {
            version: publisher.precedence.version,
            timestamp: i64::MIN,
            stamp: 0,
        };
        self.0
            .insert(now, service, &publisher.register_id, precedence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::journal::record::samples::{self, Random};
    use crate::limits;
    use crate::model::publisher::Holder;
    use crate::model::version::DatumVersion;

    fn publisher(id: &str, version: i64) -> Arc<Publisher> {
        let mut publisher = samples::publisher(&mut Random(1), 1, 10);
        publisher.register_id = RegisterId::new(id);
        publisher.holder = Holder::UNKNOWN;
        publisher.precedence.version = version;
        Arc::new(publisher)
    }

    /// The ids and versions that a resync reports as removed beside this list.
    fn gone(departed: &DepartedPublishers, publishers: &[Arc<Publisher>]) -> Vec<(String, i64)> {
        let removals = departed.removals_for(&VisibleList {
            data_info_id: samples::service(1),
            version: DatumVersion::new(9),
            publishers: publishers.to_vec(),
        });
        let removals = removals.into_iter();
        removals
            .map(|(_, id, precedence)| (id.to_string(), precedence.version))
            .collect()
    }

    fn after(list: &[Arc<Publisher>], next: &[Arc<Publisher>]) -> DepartedPublishers {
        let mut departed = DepartedPublishers::new(Seed(1));
        let current = list.iter().cloned().collect();
        departed.record_missing(Instant::default(), &samples::service(1), &current, next);
        departed
    }

    #[test]
    fn a_missing_publisher_is_departed_until_it_returns_or_expires() {
        let list = [publisher("goes", 3), publisher("stays", 2)];

        let mut departed = after(&list, &list[1..]);

        assert_eq!(gone(&departed, &list[1..]), [("goes".to_owned(), 3)]);
        assert_eq!(gone(&departed, &[publisher("goes", 1)]), []);
        departed.expire(Instant::default() + limits::TOMBSTONE_TTL);
        assert_eq!(gone(&departed, &[]), []);
    }

    #[test]
    fn first_versions_and_recovered_publishers_are_not_recorded() {
        let mut recovered = publisher("awaited", 3);
        Arc::make_mut(&mut recovered).holder = Holder::RESTORED;

        let departed = after(&[recovered, publisher("first", 1)], &[]);

        assert_eq!(gone(&departed, &[]), []);
    }

    #[test]
    fn the_visible_version_may_return_regardless_of_clocks() {
        let visible = publisher("moves", 3).precedence;
        let departed = after(&[publisher("moves", 3)], &[]);

        let (_, _, removal) = departed.0.all().next().unwrap();

        let earliest = Precedence {
            timestamp: i64::MIN,
            stamp: 0,
            ..visible
        };
        assert!(!removal.supersedes_late(earliest));
        assert!(removal.supersedes_late(publisher("moves", 2).precedence));
    }
}
