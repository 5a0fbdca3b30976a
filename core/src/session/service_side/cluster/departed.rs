//! The publishers that recently disappeared from this session's views, with their versions.
//!
//! A half-open connection elsewhere may still claim an older version, which the owner would reject.
//! If all replicas of the slot and the client's last session are lost, only the sessions that saw
//! the publisher still know that version.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::cluster::resync::Shown;
use crate::machine::Instant;
use crate::model::names::{DataInfoId, RegisterId};
use crate::model::publisher::{Order, Publisher, Publishers};
use crate::model::tombstones::Tombstones;
use crate::support::tables::Seed;

/// The departures of the last few minutes. They are stored apart from this session's own removals,
/// which a burst of departures must not evict.
#[derive(Debug)]
pub(super) struct Departed(Tombstones);

impl Departed {
    pub(super) fn new(seed: Seed) -> Self {
        Self(Tombstones::new(seed))
    }

    pub(super) fn on_list(
        &mut self,
        now: Instant,
        service: &DataInfoId,
        listed: &Publishers,
        next: &[Arc<Publisher>],
    ) {
        let next = next.iter().map(|it| &it.register_id);
        // The list is nearly always unchanged when a slot moves.
        if listed.iter().map(|it| &it.register_id).eq(next.clone()) {
            return;
        }
        let stay: BTreeSet<_> = next.collect();
        for publisher in listed.iter().filter(|it| !stay.contains(&it.register_id)) {
            self.note(now, service, publisher);
        }
    }

    /// The publishers that left this list and have not returned, each with a tombstone that rejects
    /// only lower versions.
    pub(super) fn of(&self, list: &Shown) -> Vec<(DataInfoId, RegisterId, Order)> {
        let service = &list.data_info_id;
        let mut gone: BTreeSet<_> = self.0.of(service).collect();
        for publisher in &list.publishers {
            gone.remove(&publisher.register_id);
        }
        let removal =
            |id: &RegisterId| Some((service.clone(), id.clone(), self.0.find(service, id)?));
        gone.into_iter().filter_map(removal).collect()
    }

    pub(super) fn forgotten_early(&self) -> u64 {
        self.0.forgotten_early()
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.expire(now);
    }

    /// The memory used.
    pub(super) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    pub(super) fn note(&mut self, now: Instant, service: &DataInfoId, publisher: &Publisher) {
        // Most publishers never had a lower version. The client of a recovered publisher may
        // restart at version one.
        if publisher.order.version <= 1 || publisher.awaits_client() {
            return;
        }
        let order = Order {
            version: publisher.order.version,
            timestamp: i64::MIN,
            stamp: 0,
        };
        self.0.bury(now, service, &publisher.register_id, order);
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
        publisher.holder = Holder::SOMEBODY;
        publisher.order.version = version;
        Arc::new(publisher)
    }

    /// The ids and versions that a resync reports as removed beside this list.
    fn gone(departed: &Departed, publishers: &[Arc<Publisher>]) -> Vec<(String, i64)> {
        let removals = departed.of(&Shown {
            data_info_id: samples::service(1),
            version: DatumVersion::new(9),
            publishers: publishers.to_vec(),
        });
        let removals = removals.into_iter();
        removals
            .map(|(_, id, order)| (id.to_string(), order.version))
            .collect()
    }

    fn after(list: &[Arc<Publisher>], next: &[Arc<Publisher>]) -> Departed {
        let mut departed = Departed::new(Seed(1));
        let listed = list.iter().cloned().collect();
        departed.on_list(Instant::default(), &samples::service(1), &listed, next);
        departed
    }

    #[test]
    fn who_is_missing_from_the_next_list_is_gone_until_it_is_back_or_forgotten() {
        let list = [publisher("goes", 3), publisher("stays", 2)];

        let mut departed = after(&list, &list[1..]);

        assert_eq!(gone(&departed, &list[1..]), [("goes".to_owned(), 3)]);
        assert_eq!(gone(&departed, &[publisher("goes", 1)]), []);
        departed.expire(Instant::default() + limits::TOMBSTONE_KEPT);
        assert_eq!(gone(&departed, &[]), []);
    }

    #[test]
    fn nothing_is_kept_of_a_first_version_nor_of_one_that_was_awaited() {
        let mut awaited = publisher("awaited", 3);
        Arc::make_mut(&mut awaited).holder = Holder::NOBODY;

        let departed = after(&[awaited, publisher("first", 1)], &[]);

        assert_eq!(gone(&departed, &[]), []);
    }

    #[test]
    fn the_version_that_was_shown_may_come_back_whatever_the_clocks_say() {
        let shown = publisher("moves", 3).order;
        let departed = after(&[publisher("moves", 3)], &[]);

        let (_, _, removal) = departed.0.all().next().unwrap();

        let earliest = Order {
            timestamp: i64::MIN,
            stamp: 0,
            ..shown
        };
        assert!(!removal.forbids_late(earliest));
        assert!(removal.forbids_late(publisher("moves", 2).order));
    }
}
