//! The expiry of services without publishers. Their versions are remembered for a while, because
//! clients still hold lists of them and ignore any version that is not higher.
//!
//! If they take too much memory, the oldest are evicted. An evicted service gets a fresh version when
//! it is next requested, which is higher than all that the shard has issued or replicated.

mod evicted;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::sync::Arc;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::support::budget::{MemoryBudget, RemovalAllowance};

use crate::data::datum::Datum;
use crate::data::journal::replay::ReplayedService;
use crate::data::store::DatumStore;
use crate::limits;
use evicted::EvictedServices;

/// The memory of an empty service apart from its name: the datum, its table entries and its entry
/// here.
const OVERHEAD_BYTES: usize = 560;

/// The empty datums by expiry time, each once.
#[derive(Debug, Default)]
pub(in crate::data) struct EmptyDatums {
    by_time: BTreeSet<(Instant, DataInfoId)>,
    bytes: usize,
    allowance: RemovalAllowance,
    /// The table may have outgrown its allowance since the last eviction.
    is_eviction_due: bool,
    evicted: EvictedServices,
    /// The size after the last large load from the journal or from another node.
    loaded_bytes: usize,
    loaded_at: Instant,
}

impl EmptyDatums {
    pub(in crate::data) fn new(memory: &Arc<MemoryBudget>) -> Self {
        Self {
            allowance: RemovalAllowance::new(memory),
            evicted: EvictedServices::new(RemovalAllowance::new(memory)),
            ..Self::default()
        }
    }

    pub(in crate::data) fn bytes_max(&self) -> usize {
        self.allowance.bytes()
    }

    /// The number of empty datums, and the size of their ids.
    pub(in crate::data) fn totals(&self) -> (usize, usize) {
        let count = self.by_time.len();
        (count, self.bytes - count * OVERHEAD_BYTES)
    }

    /// Restarts the datum's expiry if it is empty, and cancels it otherwise. A datum that was never
    /// published has none while it is in use.
    pub(in crate::data) fn schedule(
        &mut self,
        now: Instant,
        data_info_id: &DataInfoId,
        datum: &mut Datum,
    ) {
        self.cancel(data_info_id, datum);
        if datum.publishers().is_empty() && (!datum.was_never_published() || datum.is_unused()) {
            let deadline = now + limits::EMPTY_DATUM_TTL;
            datum.expires_at = NonZeroU64::new(deadline.0);
            self.insert(deadline, data_info_id);
        }
    }

    pub(in crate::data) fn cancel(&mut self, data_info_id: &DataInfoId, datum: &mut Datum) {
        if let Some(deadline) = datum.expires_at.take() {
            self.remove(Instant(deadline.get()), data_info_id);
        }
    }

    /// The services that [`Self::drop_expired`] is about to look at because of their age.
    pub(in crate::data) fn expired(&self, now: Instant) -> impl Iterator<Item = &DataInfoId> {
        let entries = self.by_time.iter();
        let expired = entries.take_while(move |(deadline, _)| *deadline <= now);
        expired.map(|(_, data_info_id)| data_info_id)
    }

    /// Removes the expired datums that are not in use.
    pub(in crate::data) fn drop_expired(&mut self, now: Instant, datums: &mut DatumStore) {
        while let Some(data_info_id) = self.pop_due(now) {
            let Some(datum) = datums.get_mut(&data_info_id) else {
                continue;
            };
            datum.expires_at = None;
            if datum.can_be_dropped() {
                datums.remove(&data_info_id);
            }
        }
    }

    /// Evicts the oldest datums beyond the allowance, and returns their size. One whose last change has
    /// yet to be sent waits for a later call. One that is in use stays, and is scheduled again afterwards.
    pub(in crate::data) fn evict(
        &mut self,
        now: Instant,
        datums: &mut DatumStore,
        is_replicated: impl Fn(&DataInfoId) -> bool,
    ) -> usize {
        self.is_eviction_due = false;
        let (before, bytes_max) = (self.bytes, self.bytes_max());
        if before <= bytes_max {
            return 0;
        }
        let mut remaining = before;
        let oldest = self.by_time.iter().map(|(_, id)| id).take_while(|id| {
            let is_excess = remaining > bytes_max;
            remaining -= weight(id);
            is_excess
        });
        for id in Vec::from_iter(oldest.filter(|id| is_replicated(id)).cloned()) {
            let Some(datum) = datums.get_mut(&id) else {
                continue;
            };
            if !datum.is_unused() {
                self.cancel(&id, datum);
            } else if datum.can_be_dropped() {
                self.cancel(&id, datum);
                if !datum.was_never_published() {
                    self.record_eviction(now, &id);
                }
                datums.remove(&id);
            }
        }
        before - self.bytes
    }

    /// Evicts the oldest empty services of a journal before they are loaded, and returns their size.
    pub(in crate::data) fn trim_replayed(
        &mut self,
        now: Instant,
        services: &mut Vec<ReplayedService>,
    ) -> usize {
        let empty = services.iter().filter(|service| service.publishers.is_empty());
        let mut sizes =
            Vec::from_iter(empty.map(|service| (service.version, weight(&service.data_info_id))));
        sizes.sort_unstable_by_key(|&(version, _)| Reverse(version));
        let mut total = 0;
        let mut newest_evicted = None;
        for (version, bytes) in sizes {
            total += bytes;
            if total > self.bytes_max() {
                newest_evicted = Some(version);
                break;
            }
        }
        let mut evicted_bytes = 0;
        for service in services.extract_if(.., |service| {
            service.publishers.is_empty() && Some(service.version) <= newest_evicted
        }) {
            self.record_eviction(now, &service.data_info_id);
            evicted_bytes += weight(&service.data_info_id);
        }
        evicted_bytes
    }

    pub(in crate::data) fn record_eviction(&mut self, now: Instant, service: &DataInfoId) {
        self.evicted.insert(now, service);
    }

    /// Must follow the load of a journal or of a slot's snapshot.
    pub(in crate::data) fn on_loaded(&mut self, now: Instant) {
        if self.bytes > self.loaded_bytes.min(self.bytes_max() / 2) {
            (self.loaded_bytes, self.loaded_at) = (self.bytes, now);
        }
    }

    /// Whether a service may have been evicted before its expiry. Journals and snapshots do not record
    /// evictions, so after a load that has filled half of the table, that is true of any service.
    pub(in crate::data) fn may_have_evicted(&self, now: Instant, service: &DataInfoId) -> bool {
        self.loaded_bytes > self.bytes_max() / 2 && now < self.loaded_at + limits::EMPTY_DATUM_TTL
            || self.evicted.may_contain(now, service)
    }

    fn insert(&mut self, deadline: Instant, data_info_id: &DataInfoId) {
        if self.by_time.insert((deadline, data_info_id.clone())) {
            self.bytes += weight(data_info_id);
            self.is_eviction_due = self.bytes > self.bytes_max();
        }
    }

    fn remove(&mut self, deadline: Instant, data_info_id: &DataInfoId) {
        if self.by_time.remove(&(deadline, data_info_id.clone())) {
            self.bytes -= weight(data_info_id);
        }
    }

    pub(in crate::data) fn next_timeout(&self) -> Option<Instant> {
        if self.is_eviction_due {
            return Some(Instant::default());
        }
        self.by_time.first().map(|&(deadline, _)| deadline)
    }

    /// Takes the next datum that has expired.
    fn pop_due(&mut self, now: Instant) -> Option<DataInfoId> {
        if now < self.by_time.first()?.0 {
            return None;
        }
        let (_, data_info_id) = self.by_time.pop_first()?;
        self.bytes -= weight(&data_info_id);
        Some(data_info_id)
    }
}

fn weight(data_info_id: &DataInfoId) -> usize {
    OVERHEAD_BYTES + data_info_id.len()
}
