//! Records of removed registrations, so that an older registration that arrives late cannot revive
//! one.

use std::collections::VecDeque;

use crate::limits;
use crate::machine::Instant;
use crate::model::memory;
use crate::model::names::{DataInfoId, RegisterId};
use crate::model::publisher::Precedence;
use crate::support::budget::RemovalAllowance;
use crate::support::tables::{Seed, SeededMap};

type TombstoneKey = (DataInfoId, RegisterId);

/// The removals of the last few minutes, bounded by count and by memory. The
/// oldest is evicted first.
#[derive(Debug)]
pub struct Tombstones {
    by_key: SeededMap<TombstoneKey, (Precedence, Instant)>,
    by_age: VecDeque<TombstoneEntry>,
    /// The total size of the names.
    name_bytes: usize,
    /// The number of evicted entries, which is also the sequence number of the oldest remaining
    /// one.
    evicted: u64,
    /// The number of entries evicted before they expired.
    evicted_early: u64,
    /// The sequence number of each service's latest removal.
    last: SeededMap<DataInfoId, u64>,
    allowance: RemovalAllowance,
}

#[derive(Debug)]
struct TombstoneEntry {
    until: Instant,
    key: TombstoneKey,
    /// The sequence number of the same service's previous removal.
    previous: Option<u64>,
}

impl Tombstones {
    /// Creates an empty table that stays within the allowance.
    pub fn new(seed: Seed, allowance: RemovalAllowance) -> Self {
        Self {
            by_key: seed.map(),
            by_age: VecDeque::new(),
            name_bytes: 0,
            evicted: 0,
            evicted_early: 0,
            last: seed.map(),
            allowance,
        }
    }

    /// Replaces the limit on the table's memory.
    pub fn set_allowance(&mut self, allowance: RemovalAllowance) {
        self.allowance = allowance;
    }

    /// Records a removal with this precedence. Returns the highest precedence removed for the id.
    pub fn insert(
        &mut self,
        now: Instant,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        precedence: Precedence,
    ) -> Precedence {
        let key = (data_info_id.clone(), register_id.clone());
        let until = now + limits::TOMBSTONE_TTL;
        let (newest, expires_at) = self.by_key.entry(key.clone()).or_insert((precedence, until));
        *newest = precedence.max(*newest);
        *expires_at = until;
        let newest = *newest;
        let number = self.evicted + self.by_age.len() as u64;
        let previous = self.last.insert(data_info_id.clone(), number);
        self.name_bytes += name_bytes(&key);
        self.by_age.push_back(TombstoneEntry { until, key, previous });
        // Under constant replacement, the tables take twice the memory of their entries.
        while self.by_age.len() > limits::TOMBSTONES_MAX
            || 2 * self.bytes() > self.allowance.bytes()
        {
            self.evicted_early += 1;
            self.evict_oldest();
        }
        newest
    }

    /// Returns the highest precedence removed for this id.
    #[inline]
    pub fn find(&self, data_info_id: &DataInfoId, register_id: &RegisterId) -> Option<Precedence> {
        if self.by_key.is_empty() {
            return None;
        }
        self.look_up(data_info_id, register_id)
    }

    #[inline(never)]
    fn look_up(&self, data_info_id: &DataInfoId, register_id: &RegisterId) -> Option<Precedence> {
        let key = (data_info_id.clone(), register_id.clone());
        self.by_key.get(&key).map(|&(newest, _)| newest)
    }

    /// Iterates over a service's removed ids, latest first. An id appears once for each removal.
    pub fn ids_of(&self, data_info_id: &DataInfoId) -> impl Iterator<Item = &RegisterId> {
        let removed = |number: &u64| {
            let index = number.checked_sub(self.evicted)?;
            self.by_age.get(usize::try_from(index).ok()?)
        };
        let last = self.last.get(data_info_id).and_then(removed);
        let all = std::iter::successors(last, move |it| it.previous.as_ref().and_then(removed));
        all.map(|it| &it.key.1)
    }

    /// Iterates over all tombstones, in the order of their latest removal.
    pub fn all(&self) -> impl Iterator<Item = (&DataInfoId, &RegisterId, Precedence)> {
        self.by_age.iter().filter_map(|TombstoneEntry { until, key, .. }| {
            let (precedence, expires_at) = self.by_key.get(key)?;
            (expires_at == until).then_some((&key.0, &key.1, *precedence))
        })
    }

    /// Returns the memory use, counting names as if they were not shared.
    pub fn bytes(&self) -> usize {
        self.by_age.len() * memory::REMOVAL_BYTES + self.name_bytes
    }

    /// Returns the number of tombstones evicted early to make room.
    pub fn evicted_early(&self) -> u64 {
        self.evicted_early
    }

    /// When the oldest tombstone expires.
    pub fn next_timeout(&self) -> Option<Instant> {
        self.by_age.front().map(|oldest| oldest.until)
    }

    /// Removes the tombstones whose time has passed.
    pub fn expire(&mut self, now: Instant) {
        while self.next_timeout().is_some_and(|until| until <= now) {
            self.evict_oldest();
        }
        // Release the memory of a burst of removals, in steps that cost less than the burst did.
        if self.by_age.capacity() / 8 > self.by_age.len().max(1024) {
            self.by_age.shrink_to(2 * self.by_age.len());
            self.by_key.shrink_to(2 * self.by_key.len());
            self.last.shrink_to(2 * self.last.len());
        }
    }

    fn evict_oldest(&mut self) {
        let Some(TombstoneEntry { until, key, .. }) = self.by_age.pop_front() else {
            return;
        };
        self.name_bytes -= name_bytes(&key);
        if self.last.get(&key.0) == Some(&self.evicted) {
            self.last.remove(&key.0);
        }
        self.evicted += 1;
        // If the id was removed again since, the later queue entry evicts it.
        if self.by_key.get(&key).is_some_and(|&(_, expires_at)| expires_at == until) {
            self.by_key.remove(&key);
        }
    }
}

fn name_bytes(key: &TombstoneKey) -> usize {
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

    fn precedence(version: i64) -> Precedence {
        Precedence { version, timestamp: 0, stamp: 0 }
    }

    #[test]
    fn long_names_are_evicted_sooner() {
        let mut tombstones = Tombstones::new(SEED, RemovalAllowance::default());
        let name = "n".repeat(limits::NAME_BYTES_MAX);
        let most = limits::REMOVAL_TABLE_BYTES_MAX / 2 / limits::NAME_BYTES_MAX;

        for number in 0..2 * most {
            let id = RegisterId::new(&number.to_string());
            tombstones.insert(Instant::default(), &service(&name), &id, precedence(1));
        }

        let retained = tombstones.all().count();
        assert!((most / 2..=most).contains(&retained));
        assert_eq!(tombstones.evicted_early(), (2 * most - retained) as u64);
        let last = RegisterId::new(&(2 * most - 1).to_string());
        assert!(tombstones.find(&service(&name), &last).is_some());
    }

    #[test]
    fn removals_of_a_service_are_found_until_they_expire() {
        let mut tombstones = Tombstones::new(SEED, RemovalAllowance::default());
        let at = |seconds| Instant::default() + std::time::Duration::from_secs(seconds);
        for (number, (of, id)) in
            [("a", "1"), ("b", "1"), ("a", "2"), ("a", "1")].into_iter().enumerate()
        {
            let number = number as u64;
            tombstones.insert(
                at(number),
                &service(of),
                &RegisterId::new(id),
                precedence(number as i64),
            );
        }
        let of = |tombstones: &Tombstones, name| -> Vec<String> {
            tombstones.ids_of(&service(name)).map(ToString::to_string).collect()
        };

        assert_eq!(of(&tombstones, "a"), ["1", "2", "1"]);
        let all: Vec<_> = tombstones
            .all()
            .map(|(_, id, precedence)| (id.to_string(), precedence.version))
            .collect();
        assert_eq!(all, [("1".to_owned(), 1), ("2".to_owned(), 2), ("1".to_owned(), 3)]);

        tombstones.expire(at(1) + limits::TOMBSTONE_TTL);
        assert_eq!(of(&tombstones, "a"), ["1", "2"]);
        assert!(of(&tombstones, "b").is_empty());
        tombstones.expire(at(9) + limits::TOMBSTONE_TTL);
        assert!(of(&tombstones, "a").is_empty() && tombstones.last.is_empty());
        assert_eq!(tombstones.evicted_early(), 0);
    }
}
