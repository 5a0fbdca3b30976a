//! Estimates the memory that the stored values take on a node, and limits that of persistent instances.
//!
//! The replicas of the settings share the texts, but each has its own maps. The publisher of an
//! instance is charged like any other, and is not part of this estimate.

use super::quota::is_small;
use super::{MetaState, Quota, StorageFull};
use crate::limits::ValueAmount;
use rollcall_protocol::model::names::DataInfoId;

/// A value's entries in the map and the indexes of one replica.
const REPLICA_ENTRY_BYTES: usize = 90;
/// The replicas beside those of the cores: the node's own, the file writer's, the membership's and Raft's.
const OTHER_REPLICAS: usize = 4;
/// The headers of an id and a value.
const HEADER_BYTES: usize = 100;
/// An instance's decoded record, which every node has, and its place in the probe schedule.
const LISTING_BYTES: usize = 600;
/// The text of an instance is stored, listed, and encoded for the settings file and for a snapshot.
/// A restart also reads it from both.
const INSTANCE_TEXT_COPIES: usize = 6;

/// The memory that a node has for persistent instances.
#[derive(Clone, Copy, Debug)]
pub struct InstanceMemory {
    /// The number of its data cores.
    pub cores: usize,
    /// The limit of [`MetaState::instance_memory_bytes`].
    pub bytes_max: usize,
}

impl MetaState {
    /// The memory of the persistent instances on a node with this many data cores.
    pub fn instance_memory_bytes(&self, cores: usize) -> usize {
        let usage = self.usage(Quota::Instances);
        instance_bytes(usage.values, usage.id_bytes, cores)
    }

    /// The memory of the other values and of the removals, without the cluster's few records.
    pub fn other_memory_bytes(&self, cores: usize) -> usize {
        let bytes = |quota| {
            let usage = self.usage(quota);
            let removals = usage.removals.len() * entry_bytes(cores) + usage.removal_bytes;
            match quota {
                Quota::Records => 0,
                Quota::Instances => removals,
                _ => {
                    removals
                        + usage.values.count * entry_bytes(cores)
                        + usage.values.bytes
                        + usage.id_bytes
                }
            }
        };
        Quota::ALL.into_iter().map(bytes).sum()
    }

    /// Checks that there is memory for a value, if it is a persistent instance. A small change, such
    /// as disabling an instance, always passes.
    pub fn check_memory(
        &self,
        id: &DataInfoId,
        value_bytes: usize,
        memory: InstanceMemory,
    ) -> Result<(), StorageFull> {
        let growth = self.growth(id, value_bytes);
        if Quota::of(id) != Quota::Instances || is_small(growth) {
            return Ok(());
        }
        let added = instance_bytes(growth, growth.count * id.len(), memory.cores);
        let fits = self.instance_memory_bytes(memory.cores) + added <= memory.bytes_max;
        fits.then_some(()).ok_or(StorageFull::Memory(memory.bytes_max))
    }
}

fn entry_bytes(cores: usize) -> usize {
    HEADER_BYTES + (cores + OTHER_REPLICAS) * REPLICA_ENTRY_BYTES
}

fn instance_bytes(values: ValueAmount, id_bytes: usize, cores: usize) -> usize {
    values.count * (entry_bytes(cores) + LISTING_BYTES)
        + (values.bytes + id_bytes) * INSTANCE_TEXT_COPIES
}

#[cfg(test)]
mod tests {
    use super::super::quota::tests::{id, store};
    use super::*;

    #[test]
    fn a_lack_of_memory_refuses_only_further_and_larger_instances() {
        let (mut state, stored) = (MetaState::default(), id(Quota::Instances, 0));
        store(&mut state, stored.clone(), Some("x".into())).unwrap();
        let bytes_max = 2 * state.instance_memory_bytes(1);
        let fits = |id: &DataInfoId, bytes, cores| {
            state.check_memory(id, bytes, InstanceMemory { cores, bytes_max }).is_ok()
        };

        assert!(fits(&id(Quota::Instances, 1), 1, 1) && !fits(&id(Quota::Instances, 1), 1, 2));
        assert!(fits(&stored, 20, 256) && !fits(&stored, 8_000, 1));
        assert!(fits(&id(Quota::Keys, 0), 8_000, 256));
    }
}
