//! Records of removed registrations, so that an older registration that arrives late cannot revive
//! one.

use std::collections::VecDeque;

use crate::limits;
use crate::machine::Instant;
use crate::model::memory;
use crate::model::names::{DataInfoId, RegisterId};
use crate::model::publisher::Order;
use crate::support::tables::{Seed, Table};

type Grave = (DataInfoId, RegisterId);

/// The removals of the last few minutes, bounded by count and by the size of their names. The
/// oldest is evicted first.
#[derive(Debug)]
pub(crate) struct Tombstones {
    buried: Table<Grave, (Order, Instant)>,
    by_age: VecDeque<Removed>,
    /// The total size of the names.
    name_bytes: usize,
    /// The number of evicted entries, which is also the sequence number of the oldest remaining
    /// one.
    forgotten: u64,
    /// The number of entries evicted before they expired.
    forgotten_early: u64,
    /// The sequence number of each service's latest removal.
    last: Table<DataInfoId, u64>,
}

#[derive(Debug)]
struct Removed {
    until: Instant,
    grave: Grave,
    /// The sequence number of the same service's previous removal.
    before: Option<u64>,
}

impl Tombstones {
    pub(crate) fn new(seed: Seed) -> Self {
        Self {
            buried: seed.table(),
            by_age: VecDeque::new(),
            name_bytes: 0,
            forgotten: 0,
            forgotten_early: 0,
            last: seed.table(),
        }
    }

    /// Records a removal with this precedence. Returns the highest precedence removed for the id.
    pub(crate) fn bury(
        &mut self,
        now: Instant,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        order: Order,
    ) -> Order {
        let grave = (data_info_id.clone(), register_id.clone());
        let until = now + limits::TOMBSTONE_KEPT;
        let (newest, kept) = self.buried.entry(grave.clone()).or_insert((order, until));
        *newest = order.max(*newest);
        *kept = until;
        let newest = *newest;
        let number = self.forgotten + self.by_age.len() as u64;
        let before = self.last.insert(data_info_id.clone(), number);
        self.name_bytes += name_bytes(&grave);
        self.by_age.push_back(Removed {
            until,
            grave,
            before,
        });
        while self.by_age.len() > limits::TOMBSTONES_MAX
            || self.name_bytes > limits::TOMBSTONES_NAME_BYTES_MAX
        {
            self.forgotten_early += 1;
            self.forget_oldest();
        }
        newest
    }

    /// Returns the highest precedence removed for this id.
    pub(crate) fn find(
        &self,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
    ) -> Option<Order> {
        if self.buried.is_empty() {
            return None;
        }
        let grave = (data_info_id.clone(), register_id.clone());
        self.buried.get(&grave).map(|&(newest, _)| newest)
    }

    /// Iterates over a service's removed ids, latest first. An id appears once for each removal.
    pub(crate) fn of(&self, data_info_id: &DataInfoId) -> impl Iterator<Item = &RegisterId> {
        let removed = |number: &u64| {
            let place = number.checked_sub(self.forgotten)?;
            self.by_age.get(usize::try_from(place).ok()?)
        };
        let last = self.last.get(data_info_id).and_then(removed);
        let all = std::iter::successors(last, move |it| it.before.as_ref().and_then(removed));
        all.map(|it| &it.grave.1)
    }

    /// Iterates over all tombstones, in the order of their latest removal.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&DataInfoId, &RegisterId, Order)> {
        self.by_age
            .iter()
            .filter_map(|Removed { until, grave, .. }| {
                let (order, kept) = self.buried.get(grave)?;
                (kept == until).then_some((&grave.0, &grave.1, *order))
            })
    }

    /// Returns the memory use, counting names as if they were not shared.
    pub(crate) fn bytes(&self) -> usize {
        self.by_age.len() * memory::REMOVAL_BYTES + self.name_bytes
    }

    /// Returns the number of tombstones evicted early to make room.
    pub(crate) fn forgotten_early(&self) -> u64 {
        self.forgotten_early
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.by_age.front().map(|oldest| oldest.until)
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        while self.next_timeout().is_some_and(|until| until <= now) {
            self.forget_oldest();
        }
        // Release the memory of a burst of removals, in steps that cost less than the burst did.
        if self.by_age.capacity() / 8 > self.by_age.len().max(1024) {
            self.by_age.shrink_to(2 * self.by_age.len());
            self.buried.shrink_to(2 * self.buried.len());
            self.last.shrink_to(2 * self.last.len());
        }
    }

    fn forget_oldest(&mut self) {
        let Some(Removed { until, grave, .. }) = self.by_age.pop_front() else {
            return;
        };
        self.name_bytes -= name_bytes(&grave);
        if self.last.get(&grave.0) == Some(&self.forgotten) {
            self.last.remove(&grave.0);
        }
        self.forgotten += 1;
        // If the id was removed again since, the later queue entry evicts it.
        if self
            .buried
            .get(&grave)
            .is_some_and(|&(_, kept)| kept == until)
        {
            self.buried.remove(&grave);
        }
    }
}

fn name_bytes(key: &Grave) -> usize {
    let (data_info_id, register_id) = key;
    data_info_id.len() + register_id.text_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEED: Seed = Seed(1);

    fn service(name: &str) -> DataInfoId {
        DataInfoId::new(name, "", "")
    }

    fn order(version: i64) -> Order {
        Order {
            version,
            timestamp: 0,
            stamp: 0,
        }
    }

    #[test]
    fn long_names_are_forgotten_sooner() {
        let mut tombstones = Tombstones::new(SEED);
        let name = "n".repeat(limits::NAME_BYTES_MAX);
        let most = limits::TOMBSTONES_NAME_BYTES_MAX / limits::NAME_BYTES_MAX;

        for number in 0..2 * most {
            let id = RegisterId::new(&number.to_string());
            tombstones.bury(Instant::default(), &service(&name), &id, order(1));
        }

        let kept = tombstones.all().count();
        assert!((most / 2..=most).contains(&kept));
        assert_eq!(tombstones.forgotten_early(), (2 * most - kept) as u64);
        let last = RegisterId::new(&(2 * most - 1).to_string());
        assert!(tombstones.find(&service(&name), &last).is_some());
    }

    #[test]
    fn what_was_removed_of_a_service_is_found_until_it_is_forgotten() {
        let mut tombstones = Tombstones::new(SEED);
        let at = |seconds| Instant::default() + std::time::Duration::from_secs(seconds);
        for (number, (of, id)) in [("a", "1"), ("b", "1"), ("a", "2"), ("a", "1")]
            .into_iter()
            .enumerate()
        {
            let number = number as u64;
            tombstones.bury(
                at(number),
                &service(of),
                &RegisterId::new(id),
                order(number as i64),
            );
        }
        let of = |tombstones: &Tombstones, name| -> Vec<String> {
            tombstones
                .of(&service(name))
                .map(ToString::to_string)
                .collect()
        };

        assert_eq!(of(&tombstones, "a"), ["1", "2", "1"]);
        let all: Vec<_> = tombstones
            .all()
            .map(|(_, id, order)| (id.to_string(), order.version))
            .collect();
        assert_eq!(
            all,
            [
                ("1".to_owned(), 1),
                ("2".to_owned(), 2),
                ("1".to_owned(), 3)
            ]
        );

        tombstones.expire(at(1) + limits::TOMBSTONE_KEPT);
        assert_eq!(of(&tombstones, "a"), ["1", "2"]);
        assert!(of(&tombstones, "b").is_empty());
        tombstones.expire(at(9) + limits::TOMBSTONE_KEPT);
        assert!(of(&tombstones, "a").is_empty() && tombstones.last.is_empty());
        assert_eq!(tombstones.forgotten_early(), 0);
    }
}
