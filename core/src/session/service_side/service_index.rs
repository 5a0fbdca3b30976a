//! An ordered index of the services of a hash table, for scans that proceed page by page.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use rollcall_protocol::model::names::DataInfoId;

/// Services in ring order. The order of a hash table changes when it grows. This index changes only
/// when a service is added or removed.
#[derive(Debug, Default)]
pub(super) struct ServiceIndex {
    /// The ring hash is stored inline, so a lookup rarely dereferences other ids. `None` sorts
    /// first, and serves as a range bound.
    services: BTreeSet<(u64, Option<DataInfoId>)>,
}

impl ServiceIndex {
    pub(super) fn add(&mut self, id: &DataInfoId) {
        self.services.insert(entry(id));
    }

    pub(super) fn remove(&mut self, id: &DataInfoId) {
        self.services.remove(&entry(id));
    }

    /// The services starting at `first`, or all if it is `None`.
    pub(super) fn starting_at(
        &self,
        first: Option<&DataInfoId>,
    ) -> impl Iterator<Item = &DataInfoId> {
        let services = match first {
            Some(first) => self.services.range(entry(first)..),
            None => self.services.range(..),
        };
        services.filter_map(|(_, id)| id.as_ref())
    }

    /// The services in this range of ring hashes.
    pub(super) fn within(&self, hashes: RangeInclusive<u64>) -> impl Iterator<Item = &DataInfoId> {
        self.services
            .range((*hashes.start(), None)..)
            .take_while(move |(hash, _)| hash <= hashes.end())
            .filter_map(|(_, id)| id.as_ref())
    }
}

fn entry(id: &DataInfoId) -> (u64, Option<DataInfoId>) {
    (id.ring_hash(), Some(id.clone()))
}

/// The union of two scans in ring order, without duplicates.
pub(super) fn merged<'a>(
    one: impl Iterator<Item = &'a DataInfoId>,
    other: impl Iterator<Item = &'a DataInfoId>,
) -> impl Iterator<Item = &'a DataInfoId> {
    let (mut one, mut other) = (one.peekable(), other.peekable());
    std::iter::from_fn(move || match (one.peek(), other.peek()) {
        (Some(a), Some(b)) if a == b => {
            other.next();
            one.next()
        }
        (Some(a), Some(b)) if b < a => other.next(),
        (None, _) => other.next(),
        _ => one.next(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(numbers: impl Iterator<Item = usize>) -> Vec<DataInfoId> {
        numbers.map(|number| DataInfoId::new(&format!("service-{number}"), "", "")).collect()
    }

    fn index_of(ids: &[DataInfoId]) -> ServiceIndex {
        let mut index = ServiceIndex::default();
        ids.iter().for_each(|id| index.add(id));
        index
    }

    #[test]
    fn a_scan_resumes_after_its_service_was_removed() {
        let mut ids = ids(0..100);
        let mut index = index_of(&ids);
        ids.sort_unstable();

        let first: Vec<_> = index.starting_at(None).take(40).cloned().collect();
        index.remove(&ids[40]);
        index.remove(&ids[39]);
        let rest: Vec<_> = index.starting_at(Some(&ids[40])).cloned().collect();

        assert_eq!(first, ids[..40]);
        assert_eq!(rest, ids[41..]);
    }

    #[test]
    fn a_hash_range_includes_both_ends() {
        let mut ids = ids(0..100);
        let index = index_of(&ids);
        ids.sort_unstable();

        let within = index.within(ids[20].ring_hash()..=ids[50].ring_hash());

        assert_eq!(within.cloned().collect::<Vec<_>>(), ids[20..=50]);
    }

    #[test]
    fn merging_removes_duplicates() {
        let (even, third) = (ids((0..60).step_by(2)), ids((0..60).step_by(3)));
        let (even, third) = (index_of(&even), index_of(&third));

        let both: Vec<_> =
            merged(even.starting_at(None), third.starting_at(None)).cloned().collect();

        let mut expected = ids((0..60).filter(|number| number % 2 == 0 || number % 3 == 0));
        expected.sort_unstable();
        assert_eq!(both, expected);
    }
}
