//! Maps a connection and a service to the first of their groups, which links to the others.
//!
//! There is one entry per subscription, up to tens of millions. An entry is an index and part of
//! its hash, so a table can grow without reading anything else.

use ahash::RandomState;
use hashbrown::HashTable;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::support::tables::Seed;

use crate::session::connection_side::index::{ConnectionIndex, GroupIndex};

/// The number of shards, which grow separately. Rehashing twenty million entries at once would
/// stall the core for a third of a second.
const SHARDS: usize = 256;

/// The list heads. Keys are not stored, so the caller compares the candidate groups.
#[derive(Debug)]
pub(super) struct GroupHeads {
    tables: Vec<HashTable<(u32, GroupIndex)>>,
    hasher: RandomState,
}

impl GroupHeads {
    pub(super) fn new(seed: Seed) -> Self {
        Self { tables: vec![HashTable::new(); SHARDS], hasher: seed.hasher() }
    }

    fn hash(&self, connection: ConnectionIndex, data_info_id: &DataInfoId) -> u32 {
        self.hasher.hash_one((connection, data_info_id)) as u32
    }

    /// Finds the head for which `matches` returns true.
    pub(super) fn find(
        &self,
        connection: ConnectionIndex,
        data_info_id: &DataInfoId,
        matches: impl Fn(GroupIndex) -> bool,
    ) -> Option<GroupIndex> {
        let hash = self.hash(connection, data_info_id);
        let found = self.tables[table_of(hash)]
            .find(spread(hash), |&(stored, group)| stored == hash && matches(group));
        found.map(|(_, group)| *group)
    }

    /// Inserts, replaces or removes a head.
    pub(super) fn replace(
        &mut self,
        connection: ConnectionIndex,
        data_info_id: &DataInfoId,
        previous: Option<GroupIndex>,
        first: Option<GroupIndex>,
    ) {
        let hash = self.hash(connection, data_info_id);
        let table = &mut self.tables[table_of(hash)];
        let Some(previous) = previous else {
            if let Some(first) = first {
                let rehash = |(hash, _): &_| spread(*hash);
                table.insert_unique(spread(hash), (hash, first), rehash);
            }
            return;
        };
        let entry = table.find_entry(spread(hash), |(_, group)| *group == previous);
        match (entry, first) {
            (Ok(mut entry), Some(first)) => entry.get_mut().1 = first,
            (Ok(entry), None) => drop(entry.remove()),
            (Err(_), _) => unreachable!("{previous:?} must be the head of its list"),
        }
    }
}

/// Uses the highest bits, because a hash table picks buckets by the lowest.
fn table_of(hash: u32) -> usize {
    (hash >> (u32::BITS - SHARDS.ilog2())) as usize
}

/// Widens the hash, because a hash table also uses its highest bits.
fn spread(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
