//! The datums of one shard, with lookup by id and by slot. Each datum keeps its index while it
//! exists, so a scan can pause and resume.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_cluster::exchange::Removal;
use rollcall_cluster::slots::{Slot, SlotCount};
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Publisher};
use rollcall_protocol::nacos::Visibility;
use rollcall_protocol::support::tables::{Seed, SeededMap};
use slab::Slab;

use super::addresses::AddressIndexes;
use super::counters::InstanceCounters;
use super::datum::Datum;
use super::directory::Directory;
use crate::query::totals::{RegistryTotals, TotalsQuery};

/// All datums of a shard.
#[derive(Debug)]
pub(super) struct DatumStore {
    indexes: SeededMap<DataInfoId, usize>,
    datums: Slab<(DataInfoId, Datum)>,
    /// The index of the last write, which its further steps look up again. It may be out of date.
    last_written: usize,
    /// The number of datums that are services.
    service_count: usize,
    /// The index by slot. Only a cluster needs it, to move and replicate slots.
    by_slot: Option<Box<DatumSlotIndex>>,
    /// `None` until a query needs them.
    lookups: Option<Box<Lookups>>,
}

/// The indexes that only queries use.
#[derive(Debug, Default)]
pub(super) struct Lookups {
    pub(super) directory: Option<Directory>,
    pub(super) addresses: AddressIndexes,
    /// One for each visibility that was asked for. Nodes with the same configuration ask for the same.
    counters: Vec<InstanceCounters>,
}

/// The datums of each slot.
#[derive(Debug)]
struct DatumSlotIndex {
    count: SlotCount,
    ids: BTreeMap<Slot, BTreeSet<DataInfoId>>,
    name_bytes: usize,
}

impl DatumStore {
    pub(super) fn new(seed: Seed) -> Self {
        Self {
            indexes: seed.map(),
            datums: Slab::new(),
            last_written: 0,
            service_count: 0,
            by_slot: None,
            lookups: None,
        }
    }

    /// Builds the index by slot, and maintains it from then on.
    pub(super) fn index_by_slot(&mut self, count: SlotCount) {
        let mut by_slot = DatumSlotIndex { count, ids: BTreeMap::new(), name_bytes: 0 };
        self.datums.iter().for_each(|(_, (id, _))| by_slot.add(id));
        self.by_slot = Some(Box::new(by_slot));
        self.drop_lookups();
    }

    /// `None` without the index by slot.
    pub(super) fn slot_count(&self) -> Option<SlotCount> {
        self.by_slot.as_ref().map(|it| it.count)
    }

    pub(super) fn lookups(&self) -> Option<&Lookups> {
        self.lookups.as_deref()
    }

    /// Must follow a change that [`Self::on_change`] does not get.
    pub(super) fn drop_lookups(&mut self) {
        self.lookups = None;
    }

    /// Takes one step toward a directory that is up to date.
    pub(super) fn update_directory(&mut self) -> &mut Directory {
        let slots = self.slot_count();
        let directory = &mut self.lookups.get_or_insert_default().directory;
        let directory =
            directory.get_or_insert_with(|| Directory::new(slots, self.datums.capacity()));
        directory.update(&self.datums);
        directory
    }

    /// Takes one step toward counters that are up to date.
    pub(super) fn update_counters(&mut self, visibility: Visibility) {
        let slots = self.slot_count().unwrap_or_default();
        let counters = &mut self.lookups.get_or_insert_default().counters;
        let index =
            counters.iter().position(|it| it.visibility == visibility).unwrap_or_else(|| {
                counters.push(InstanceCounters::new(visibility, self.datums.capacity()));
                counters.len() - 1
            });
        counters[index].update(slots, &self.datums);
    }

    /// Returns `None` unless the counters are up to date.
    pub(super) fn totals(&self, query: &TotalsQuery) -> Option<RegistryTotals> {
        let counters =
            self.lookups()?.counters.iter().find(|it| it.visibility == query.visibility)?;
        let uncounted = query.uncounted.iter().filter_map(|id| self.indexes.get(id).copied());
        counters.totals(query.slots.as_ref(), uncounted)
    }

    pub(super) fn index_addresses(&mut self, id: &DataInfoId) {
        if let Some(&index) = self.indexes.get(id) {
            self.lookups
                .get_or_insert_default()
                .addresses
                .add(id, self.datums[index].1.publishers());
        }
    }

    /// Records that one listed publisher has replaced another. Either may be absent.
    #[inline]
    pub(super) fn on_change(
        &mut self,
        id: &DataInfoId,
        old: Option<&Publisher>,
        new: Option<&Publisher>,
    ) {
        if let Some(lookups) = &mut self.lookups {
            lookups.addresses.on_change(id, old, new);
        }
        self.mark(id);
    }

    /// Makes the next query look at a datum again.
    #[inline]
    pub(super) fn mark(&mut self, id: &DataInfoId) {
        if let Some(lookups) = &mut self.lookups
            && let Some(&index) = self.indexes.get(id)
        {
            lookups.directory.iter_mut().for_each(|it| it.changed.insert(index));
            lookups.counters.iter_mut().for_each(|it| it.changed.insert(index));
        }
    }

    /// The size of the ids of all datums. Zero without the index by slot.
    pub(super) fn name_bytes(&self) -> usize {
        self.by_slot.as_ref().map_or(0, |it| it.name_bytes)
    }

    /// The slots that have datums, in order.
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        let by_slot = self.by_slot.iter();
        by_slot.flat_map(|by_slot| by_slot.ids.keys().copied())
    }

    /// The ids of the datums in a slot, in order. Empty without the index by slot.
    pub(super) fn ids_in_slot(&self, slot: Slot) -> Vec<DataInfoId> {
        let ids = self.by_slot.as_ref().and_then(|it| it.ids.get(&slot));
        ids.map_or_else(Vec::new, |ids| ids.iter().cloned().collect())
    }

    /// The datums in a slot, in the order of their ids.
    pub(super) fn in_slot(&self, slot: Slot) -> impl Iterator<Item = &Datum> {
        let ids = self.by_slot.as_ref().and_then(|it| it.ids.get(&slot));
        ids.into_iter().flatten().filter_map(|id| self.get(id))
    }

    /// A removal for each claim in a slot whose holder matches.
    pub(super) fn removals_in(
        &self,
        slot: Slot,
        matches: impl Fn(Holder) -> bool,
        may_return: bool,
    ) -> Vec<(DataInfoId, RegisterId, Removal)> {
        let mut removals = Vec::new();
        for data_info_id in self.ids_in_slot(slot) {
            let claims = self.get(&data_info_id).into_iter().flat_map(Datum::claims);
            for claim in claims.filter(|claim| matches(claim.holder)) {
                let removal = Removal {
                    holder: claim.holder,
                    precedence: claim.precedence,
                    may_return,
                    successor: None,
                };
                removals.push((data_info_id.clone(), claim.register_id.clone(), removal));
            }
        }
        removals
    }

    /// All datums, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&DataInfoId, &Datum)> {
        self.datums.iter().map(|(_, (id, datum))| (id, datum))
    }

    /// Applies a function to every datum, in no particular order.
    pub(super) fn for_each_mut(&mut self, mut change: impl FnMut(&mut Datum)) {
        self.datums.iter_mut().for_each(|(_, (_, datum))| change(datum));
    }

    #[inline]
    fn index_of(&self, id: &DataInfoId) -> Option<usize> {
        match self.datums.get(self.last_written) {
            Some((last, _)) if last.is_same_copy(id) => Some(self.last_written),
            _ => self.indexes.get(id).copied(),
        }
    }

    pub(super) fn get(&self, id: &DataInfoId) -> Option<&Datum> {
        let index = self.index_of(id)?;
        Some(&self.datums[index].1)
    }

    pub(super) fn get_mut(&mut self, id: &DataInfoId) -> Option<&mut Datum> {
        let index = self.index_of(id)?;
        Some(&mut self.datums[index].1)
    }

    /// Like `get_mut`, but also returns the index.
    pub(super) fn get_indexed_mut(&mut self, id: &DataInfoId) -> Option<(usize, &mut Datum)> {
        let index = self.index_of(id)?;
        Some((index, &mut self.datums[index].1))
    }

    /// The datum at an index.
    pub(super) fn get_by_index(&self, index: usize) -> Option<(&DataInfoId, &Datum)> {
        let entry = self.datums.get(index);
        entry.map(|(id, datum)| (id, datum))
    }

    /// The datum with this id. If there is none, inserts an empty one that was never published.
    pub(super) fn get_or_insert(&mut self, id: &DataInfoId) -> &mut Datum {
        self.get_for_write(id, false)
    }

    /// Like `get_or_insert`. A datum that `gets_publisher` counts as a service from then on.
    pub(super) fn get_for_write(&mut self, id: &DataInfoId, gets_publisher: bool) -> &mut Datum {
        let index = match self.index_of(id) {
            Some(index) => index,
            None => {
                let index = self.datums.insert((id.clone(), Datum::default()));
                self.indexes.insert(id.clone(), index);
                if let Some(by_slot) = &mut self.by_slot {
                    by_slot.add(id);
                }
                index
            }
        };
        self.last_written = index;
        let datum = &mut self.datums[index].1;
        if !datum.is_service && gets_publisher {
            datum.is_service = true;
            self.service_count += 1;
        }
        datum
    }

    /// Stores a datum from the journal.
    pub(super) fn restore(&mut self, id: &DataInfoId, mut datum: Datum) {
        let stored = self.get_for_write(id, !datum.publishers().is_empty());
        datum.is_service = stored.is_service;
        *stored = datum;
    }

    /// The number of datums, without those that exist only because they were read.
    pub(super) fn service_count(&self) -> usize {
        self.service_count
    }

    pub(super) fn remove(&mut self, id: &DataInfoId) -> Option<Datum> {
        let index = self.indexes.remove(id)?;
        if let Some(by_slot) = &mut self.by_slot {
            by_slot.remove(id);
        }
        if let Some(lookups) = &mut self.lookups {
            lookups.addresses.remove(id);
            lookups.directory.iter_mut().for_each(|it| it.set(id, None));
            lookups.counters.iter_mut().for_each(|it| it.changed.insert(index));
        }
        let (_, datum) = self.datums.remove(index);
        self.service_count -= usize::from(datum.is_service);
        Some(datum)
    }

    pub(super) fn len(&self) -> usize {
        self.datums.len()
    }

    /// Every index from `start` on, with its datum if it has one. Like `next_from`, it visits every
    /// datum that exists throughout the scan.
    pub(super) fn entries_from(
        &self,
        start: u64,
    ) -> impl Iterator<Item = (u64, Option<(&DataInfoId, &Datum)>)> {
        let start = usize::try_from(start).unwrap_or(usize::MAX);
        (start..self.datums.capacity()).map(|index| {
            let entry = self.datums.get(index);
            (index as u64, entry.map(|(id, datum)| (id, datum)))
        })
    }

    /// The first datum at or after this index, with its index. A scan that resumes after each
    /// result visits every datum that exists throughout the scan.
    pub(super) fn next_from(&self, index: usize) -> Option<(usize, &DataInfoId, &Datum)> {
        // Indexes are dense: a slab reuses a free one before it grows.
        let end = self.datums.capacity();
        let (index, (id, datum)) =
            (index..end).find_map(|index| Some((index, self.datums.get(index)?)))?;
        Some((index, id, datum))
    }
}

impl DatumSlotIndex {
    fn add(&mut self, id: &DataInfoId) {
        let slot = self.count.slot_of(id.ring_hash());
        self.ids.entry(slot).or_default().insert(id.clone());
        self.name_bytes += id.len();
    }

    fn remove(&mut self, id: &DataInfoId) {
        let slot = self.count.slot_of(id.ring_hash());
        if let Some(ids) = self.ids.get_mut(&slot) {
            ids.remove(id);
            self.name_bytes -= id.len();
            if ids.is_empty() {
                self.ids.remove(&slot);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: usize) -> DataInfoId {
        DataInfoId::new(&format!("service-{number}"), "", "")
    }

    #[test]
    fn only_a_publisher_makes_a_datum_a_service() {
        let mut datums = DatumStore::new(Seed(1));
        datums.get_or_insert(&id(1));
        datums.restore(&id(2), Datum::default());
        assert_eq!(datums.service_count(), 0);

        datums.get_for_write(&id(1), true);
        datums.get_for_write(&id(1), true);
        datums.remove(&id(2));
        assert_eq!(datums.service_count(), 1);

        datums.remove(&id(1));
        assert_eq!(datums.service_count(), 0);
    }

    #[test]
    fn a_scan_visits_every_datum_that_exists_throughout() {
        let mut datums = DatumStore::new(Seed(1));
        for number in 0..100 {
            datums.get_or_insert(&id(number));
        }

        let mut visited = Vec::new();
        let mut index = 0;
        let mut step = 0;
        while let Some((at, data_info_id, _)) = datums.next_from(index) {
            visited.push(data_info_id.clone());
            index = at + 1;
            step += 1;
            datums.remove(&id(step * 7 % 50));
            if step < 50 {
                datums.get_or_insert(&id(100 + step));
            }
        }

        for number in 50..100 {
            let visited = visited.iter().filter(|visited| **visited == id(number)).count();
            assert_eq!(visited, 1, "service {number}");
        }
    }

    #[test]
    fn a_removed_datum_is_gone_and_its_index_is_reused() {
        let mut datums = DatumStore::new(Seed(1));
        datums.get_or_insert(&id(1));
        datums.remove(&id(1));
        assert!(datums.get(&id(1)).is_none());

        datums.get_or_insert(&id(2));

        assert_eq!((datums.len(), datums.next_from(0).map(|(at, ..)| at)), (1, Some(0)));
    }
}
