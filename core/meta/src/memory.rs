//! The part of the memory budget that config entries and stored values may take.
//!
//! Every node holds all entries, so the smallest node sets the limit. A node gives them half of its
//! budget at most. That leaves room for registrations, and for a second copy when it rejoins after all
//! entries have changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::cluster::NodeRecord;
use crate::limits;
use crate::state::{InstanceMemory, MetaState};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::budget::{MemoryBudget, MemoryCharge};

/// The entries' charge on this node's budget, and the shares of the other nodes.
#[derive(Debug)]
pub struct ConfigMemory {
    budget: Arc<MemoryBudget>,
    charge: MemoryCharge,
    /// The charge of the stored values.
    values: MemoryCharge,
    used: usize,
    /// The size of the entries that this process started with.
    inherited: usize,
    /// By cluster address, so a node's replacement takes its place.
    peers: BTreeMap<Box<str>, PeerShare>,
}

#[derive(Debug)]
struct PeerShare {
    incarnation: u64,
    bytes: usize,
    listed_at: Instant,
}

impl ConfigMemory {
    /// Charges the stored entries, which take `used` bytes.
    pub fn new(budget: Arc<MemoryBudget>, used: usize) -> Self {
        let mut memory = Self {
            charge: budget.charge(),
            values: budget.charge(),
            budget,
            used,
            inherited: used,
            peers: BTreeMap::new(),
        };
        memory.set_used(used);
        memory
    }

    /// The most that this node gives to the entries.
    pub fn share(&self) -> usize {
        self.budget.limit() / 2
    }

    /// Updates the charge. Entries above the share do not take the room of registrations.
    pub fn set_used(&mut self, bytes: usize) {
        (self.used, self.inherited) = (bytes, self.inherited.min(bytes));
        self.charge.set(bytes.min(self.share()));
    }

    /// The size to which the entries may grow. Registrations cannot take the first eighth of the
    /// share. There is a little room for corrections in a full budget, and in a store that was too large
    /// from the start.
    pub fn limit(&self) -> usize {
        let free = self.used.saturating_add(self.budget.free_bytes());
        let own = free.max(self.used + self.used / 64).clamp(self.share() / 8, self.share());
        let smallest = self.peers.values().map(|it| it.bytes).fold(own, usize::min);
        smallest.max(self.inherited + self.inherited / 256)
    }

    /// Updates the charge of the stored values. As for the entries, an excess is not charged.
    pub fn set_values(&mut self, state: &MetaState, cores: usize) {
        let instances = state.instance_memory_bytes(cores).min(self.share());
        self.values.set(instances + state.other_memory_bytes(cores).min(self.share() / 4));
    }

    /// The memory for persistent instances. They have a share like that of the entries, but leave an
    /// eighth of the budget free, so that they can be published.
    pub fn for_instances(&self, state: &MetaState, cores: usize) -> InstanceMemory {
        let free = state.instance_memory_bytes(cores).saturating_add(self.budget.free_bytes());
        let own = free.saturating_sub(self.share() / 4).min(self.share());
        let bytes_max = self.peers.values().map(|it| it.bytes).fold(own, usize::min);
        InstanceMemory { cores, bytes_max }
    }

    /// Takes the other members of the cluster, and returns those whose shares are unknown.
    pub fn on_members<'a>(
        &mut self,
        now: Instant,
        members: impl Iterator<Item = &'a NodeRecord>,
    ) -> Vec<NodeRecord> {
        let unknown = members.filter(|node| {
            self.peers.get_mut(&node.advertised.links).is_none_or(|peer| {
                peer.listed_at = now;
                peer.incarnation != node.incarnation
            })
        });
        let unknown = unknown.cloned().collect();
        self.peers.retain(|_, it| now.since(it.listed_at) < limits::CONFIG_DEPARTED_LIMIT_TTL);
        unknown
    }

    /// Records the share that another node has reported.
    pub fn on_share(&mut self, now: Instant, node: &NodeRecord, bytes: usize) {
        let share = PeerShare { incarnation: node.incarnation, bytes, listed_at: now };
        self.peers.insert(node.advertised.links.clone(), share);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_and_registrations_share_the_budget_and_neither_shuts_out_the_other() {
        let budget = MemoryBudget::new(16_000);
        let (mut memory, mut lists) = (ConfigMemory::new(Arc::clone(&budget), 0), budget.charge());

        let limits = [0, 12_000, 20_000].map(|bytes| {
            lists.set(bytes);
            memory.limit()
        });
        memory.set_used(6_400);
        assert_eq!(memory.limit(), 6_500);
        drop(lists);
        let free = [3_000, 50_000].map(|bytes| {
            memory.set_used(bytes);
            budget.free_bytes()
        });

        assert_eq!((limits, free), ([8_000, 4_000, 1_000], [13_000, 8_000]));
        assert_eq!(ConfigMemory::new(budget, 25_600).limit(), 25_700);
    }
}
