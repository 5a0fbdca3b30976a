//! The capacity of an owner: the size limit of a list, and the node's memory budget.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_cluster::exchange::OwnerLimit;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::support::budget::MemoryBudget;

/// The limits of an owner. By default there are none. They apply only to additions, so data loaded
/// at startup is never refused.
#[derive(Debug)]
pub(super) struct ShardCapacity {
    /// The maximum size of one service's list, in any encoding.
    pub(super) list_bytes_max: usize,
    /// The part of that size that the overrides of a service take.
    reserved_in_lists: BTreeMap<DataInfoId, usize>,
    memory: Arc<MemoryBudget>,
    /// The most bytes of publishers that were awaited at once, and those still awaited.
    replayed_bytes: usize,
    awaited_bytes: usize,
}

impl Default for ShardCapacity {
    fn default() -> Self {
        Self::new(usize::MAX, MemoryBudget::new(usize::MAX))
    }
}

impl ShardCapacity {
    pub(super) fn new(list_bytes_max: usize, memory: Arc<MemoryBudget>) -> Self {
        Self {
            list_bytes_max,
            reserved_in_lists: BTreeMap::new(),
            memory,
            replayed_bytes: 0,
            awaited_bytes: 0,
        }
    }

    /// The node's memory budget.
    pub(super) fn memory(&self) -> &Arc<MemoryBudget> {
        &self.memory
    }

    /// The memory of the publishers that await their clients.
    pub(super) fn awaited_bytes(&self) -> usize {
        self.awaited_bytes
    }

    pub(super) fn reserve_in_list(&mut self, service: DataInfoId, bytes: usize) {
        match bytes {
            0 => self.reserved_in_lists.remove(&service),
            bytes => self.reserved_in_lists.insert(service, bytes),
        };
    }

    /// The part of a list's size limit that its publishers may use.
    #[inline]
    pub(super) fn available_in_list(&self, service: &DataInfoId) -> usize {
        if self.reserved_in_lists.is_empty() {
            return self.list_bytes_max;
        }
        self.list_bytes_max.saturating_sub(self.reserved_in_list(service))
    }

    #[inline(never)]
    fn reserved_in_list(&self, service: &DataInfoId) -> usize {
        self.reserved_in_lists.get(service).copied().unwrap_or(0)
    }

    /// Reserves memory for a publisher that awaits its client.
    pub(super) fn reserve_for_awaited(&mut self, bytes: usize) {
        self.awaited_bytes += bytes;
        self.memory.add_restored(bytes);
        // One that takes the place of an earlier awaited publisher must not raise the limit again.
        let growth = self.awaited_bytes.saturating_sub(self.replayed_bytes);
        self.replayed_bytes += growth;
        self.memory.end_restore(bytes - growth);
    }

    /// Releases the reservation of a publisher that is not awaited any more.
    pub(super) fn release_awaited(&mut self, bytes: usize) {
        self.awaited_bytes -= bytes;
        self.memory.remove_restored(bytes);
        if self.awaited_bytes == 0 {
            self.memory.end_restore(std::mem::take(&mut self.replayed_bytes));
        }
    }

    /// Whether a new publisher would take memory that is reserved for awaited ones.
    pub(super) fn is_memory_reserved(&self) -> bool {
        self.memory.is_reserved_for_restored()
    }

    pub(super) fn memory_bound(&self) -> OwnerLimit {
        let limit = self.memory.limit();
        OwnerLimit::Memory { limit }
    }
}
