//! The numbers of services and Nacos instances in each slot of a shard.
//!
//! The first query creates them. A change only marks its service, and the next query counts the marked ones again.

use std::collections::BTreeMap;

use rollcall_cluster::slots::{Slot, SlotCount, SlotSet};
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::Visibility;
use rollcall_protocol::nacos::instance::InstanceText;
use rollcall_protocol::nacos::service_info::ListPlace;
use slab::Slab;

use super::datum::Datum;
use super::marks::DatumMarks;
use crate::query::totals::RegistryTotals;

/// The counters for one visibility.
#[derive(Debug, Default)]
pub(super) struct InstanceCounters {
    pub(super) visibility: Visibility,
    pub(super) changed: DatumMarks,
    /// The slot and the number of instances of each datum that has publishers, by its index.
    counted: BTreeMap<usize, (Slot, usize)>,
    by_slot: BTreeMap<Slot, SlotCounters>,
}

#[derive(Debug, Default)]
struct SlotCounters {
    services: usize,
    instances: usize,
    /// The hashed addresses of persistent instances, each with the index of its datum.
    persistent: Vec<(usize, u64)>,
}

impl InstanceCounters {
    /// Creates counters in which the first `datums` indexes are marked.
    pub(super) fn new(visibility: Visibility, datums: usize) -> Self {
        Self { visibility, changed: DatumMarks::new(datums), ..Self::default() }
    }

    /// Counts a slice of the changed datums.
    pub(super) fn update(&mut self, slots: SlotCount, datums: &Slab<(DataInfoId, Datum)>) {
        let mut budget = self.changed.begin_slice();
        while budget > 0
            && let Some(index) = self.changed.pop()
        {
            budget -= 1;
            self.remove(index);
            if let Some((id, datum)) = datums.get(index).filter(|it| !it.1.publishers().is_empty())
            {
                budget = budget.saturating_sub(datum.publishers().len());
                self.add(index, slots.slot_of(id.ring_hash()), datum);
            }
        }
    }

    /// Returns `None` unless the counters are up to date. `uncounted` has the indexes of datums.
    pub(super) fn totals(
        &self,
        slots: Option<&SlotSet>,
        uncounted: impl Iterator<Item = usize>,
    ) -> Option<RegistryTotals> {
        let mut totals = self.changed.is_empty().then(RegistryTotals::default)?;
        let selects = |slot| slots.is_none_or(|it| it.contains(slot));
        for (_, counters) in self.by_slot.iter().filter(|it| selects(*it.0)) {
            totals.services += counters.services;
            totals.instances += counters.instances;
            totals.persistent.extend(counters.persistent.iter().map(|it| it.1));
        }
        let uncounted = uncounted.filter(|it| self.counted.get(it).is_some_and(|it| selects(it.0)));
        totals.services = totals.services.saturating_sub(uncounted.count());
        Some(totals)
    }

    fn add(&mut self, index: usize, slot: Slot, datum: &Datum) {
        let listed = listed(self.visibility, datum);
        self.counted.insert(index, (slot, listed.len()));
        let counters = self.by_slot.entry(slot).or_default();
        counters.services += 1;
        counters.instances += listed.len();
        counters.persistent.extend(listed.into_iter().flatten().map(|it| (index, it)));
    }

    fn remove(&mut self, index: usize) {
        if let Some((slot, instances)) = self.counted.remove(&index) {
            let counters = self.by_slot.entry(slot).or_default();
            counters.services -= 1;
            counters.instances -= instances;
            counters.persistent.retain(|it| it.0 != index);
        }
    }
}

/// One entry for each instance in the Nacos list, with the hashed address if it is persistent. Overrides
/// change neither.
fn listed(visibility: Visibility, datum: &Datum) -> Vec<Option<u64>> {
    let visible =
        datum.publishers().iter().filter(|it| visibility.is_visible(&it.register_id, true));
    let mut publishers = Vec::from_iter(visible);
    publishers.sort_by_key(|it| it.registered.wall_ms());
    let mut by_place = BTreeMap::new();
    for publisher in publishers {
        let id = &publisher.register_id;
        by_place.extend(publisher.boxes.texts().flatten().filter_map(|text| {
            let text = text.to_string_lossy();
            let text = InstanceText::parse(&text)?;
            let address = InstanceAddress::new(text.host, text.port)?;
            let cluster =
                visibility.cluster_of(id, &publisher.zone).unwrap_or_else(|| text.cluster());
            let persistent = (!text.is_ephemeral()).then(|| RegistryTotals::hash_of(&address));
            Some((ListPlace::new(text.host, text.port, &cluster, id), persistent))
        }));
    }
    let mut listed = Vec::from_iter(&by_place);
    ListPlace::drop_replaced(&mut listed, |it| it.0);
    listed.into_iter().map(|it| *it.1).collect()
}
