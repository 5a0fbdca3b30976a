//! Which group of a connection leads to all others for the same service.
//!
//! There are as many as subscriptions, tens of millions: an entry is a number and a part of its hash, and a table that grows looks at nothing else.

use ahash::RandomState;
use hashbrown::HashTable;

use crate::model::names::DataInfoId;
use crate::session::connection_side::index::{ConnectionIndex, GroupIndex};
use crate::support::tables::Seed;

/// They lie in so many tables, which grow one by one: twenty million moved at once would hold the core up for a third of a second.
const TABLES: usize = 256;

/// The first groups. Whoever asks knows the groups, and tells which one it means.
#[derive(Debug)]
pub(super) struct Firsts {
    tables: Vec<HashTable<(u32, GroupIndex)>>,
    hasher: RandomState,
}

impl Firsts {
    pub(super) fn new(seed: Seed) -> Self {
        Self {
            tables: vec![HashTable::new(); TABLES],
            hasher: seed.hasher(),
        }
    }

    fn hash(&self, connection: ConnectionIndex, data_info_id: &DataInfoId) -> u32 {
        self.hasher.hash_one((connection, data_info_id)) as u32
    }

    /// The one of which `is_it` is true.
    pub(super) fn find(
        &self,
        connection: ConnectionIndex,
        data_info_id: &DataInfoId,
        is_it: impl Fn(GroupIndex) -> bool,
    ) -> Option<GroupIndex> {
        let hash = self.hash(connection, data_info_id);
        let found = self.tables[table_of(hash)].find(spread(hash), |&(known, group)| {
            known == hash && is_it(group)
        });
        found.map(|(_, group)| *group)
    }

    /// Puts one in the place of the one that was first, or takes that out.
    pub(super) fn replace(
        &mut self,
        connection: ConnectionIndex,
        data_info_id: &DataInfoId,
        former: Option<GroupIndex>,
        first: Option<GroupIndex>,
    ) {
        let hash = self.hash(connection, data_info_id);
        let table = &mut self.tables[table_of(hash)];
        let Some(former) = former else {
            if let Some(first) = first {
                let rehash = |(hash, _): &_| spread(*hash);
                table.insert_unique(spread(hash), (hash, first), rehash);
            }
            return;
        };
        let entry = table.find_entry(spread(hash), |(_, group)| *group == former);
        match (entry, first) {
            (Ok(mut entry), Some(first)) => entry.get_mut().1 = first,
            (Ok(entry), None) => drop(entry.remove()),
            (Err(_), _) => unreachable!("{former:?} was first"),
        }
    }
}

/// By the highest bits, as a table finds places by the lowest.
fn table_of(hash: u32) -> usize {
    (hash >> (u32::BITS - TABLES.ilog2())) as usize
}

/// The table looks at the highest bits, too.
fn spread(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
