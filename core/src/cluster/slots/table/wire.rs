//! The wire format of the slot table. Rows refer to nodes by index, so a full table with three
//! nodes per slot is under 256 KiB whatever the node ids are.

use serde::{Deserialize, Serialize};

use super::{
    Counter, Epoch, Follower, InvalidSlotTable, Keeper, Kept, Node, Row, SessionNode, Table,
};
use crate::model::names::NodeId;

/// The serialized form of a slot table.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename = "Parts")]
pub(super) struct WireTable {
    epoch: Epoch,
    nodes: Vec<Node>,
    sessions: Vec<SessionNode>,
    /// All nodes that appear in rows, including those that are down, sorted by id.
    named: Vec<NodeId>,
    rows: Vec<PackedRow>,
}

/// A row whose nodes are indexes into the list of node ids.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct PackedRow {
    owner: u16,
    counter: Counter,
    is_whole: bool,
    is_complete: bool,
    from: Option<u16>,
    first_replica: Option<u16>,
    followers: Vec<(u16, Epoch, bool)>,
    keepers: Vec<(u16, Kept)>,
}

impl From<Table> for WireTable {
    fn from(table: Table) -> Self {
        let Table {
            epoch,
            nodes,
            sessions,
            count: _,
            rows,
        } = table;
        let rows = || rows.iter().flat_map(|part| &**part);
        let mut named: Vec<_> = rows()
            .flat_map(|row| {
                let keepers = row.keepers.iter().map(|keeper| keeper.node);
                row.holders().chain(row.from).chain(keepers)
            })
            .collect();
        named.sort_unstable();
        named.dedup();
        let place = |node: NodeId| {
            let place = named
                .binary_search(&node)
                .expect("every node of a row is named");
            u16::try_from(place).expect("few nodes")
        };
        let rows = rows().map(|row| PackedRow {
            owner: place(row.owner),
            counter: row.counter,
            is_whole: row.is_whole,
            is_complete: row.is_complete,
            from: row.from.map(place),
            first_replica: row.first_replica.map(place),
            followers: row
                .followers
                .iter()
                .map(|follower| (place(follower.node), follower.since, follower.is_learner))
                .collect(),
            keepers: row
                .keepers
                .iter()
                .map(|keeper| (place(keeper.node), keeper.has))
                .collect(),
        });
        Self {
            epoch,
            rows: rows.collect(),
            nodes,
            sessions,
            named,
        }
    }
}

impl TryFrom<WireTable> for Table {
    type Error = InvalidSlotTable;

    fn try_from(parts: WireTable) -> Result<Self, InvalidSlotTable> {
        let named = &parts.named;
        let rows: Result<Vec<_>, _> = parts.rows.iter().map(|row| row.unpack(named)).collect();
        Self::checked(parts.epoch, parts.nodes, parts.sessions, rows?)
    }
}

impl PackedRow {
    fn unpack(&self, named: &[NodeId]) -> Result<Row, InvalidSlotTable> {
        let node = |place: u16| {
            let node = named.get(usize::from(place)).copied();
            node.ok_or(InvalidSlotTable::UnknownNode {
                index: place,
                listed: named.len(),
            })
        };
        let followers = self.followers.iter().map(|&(place, since, is_learner)| {
            Ok(Follower {
                node: node(place)?,
                since,
                is_learner,
            })
        });
        let keepers = self.keepers.iter().map(|&(place, has)| {
            Ok(Keeper {
                node: node(place)?,
                has,
            })
        });
        Ok(Row {
            owner: node(self.owner)?,
            counter: self.counter,
            is_whole: self.is_whole,
            is_complete: self.is_complete,
            from: self.from.map(node).transpose()?,
            first_replica: self.first_replica.map(node).transpose()?,
            followers: followers.collect::<Result<_, InvalidSlotTable>>()?,
            keepers: keepers.collect::<Result<_, InvalidSlotTable>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use bincode::Options;

    use super::super::tests::{node, table};
    use super::*;
    use crate::cluster::slots::SlotCount;
    use crate::cluster::slots::assigner::found;

    fn bytes(it: &impl Serialize) -> Vec<u8> {
        bincode::DefaultOptions::new()
            .serialize(it)
            .expect("it encodes")
    }

    fn read(bytes: &[u8]) -> Result<Table, bincode::Error> {
        bincode::DefaultOptions::new().deserialize(bytes)
    }

    #[test]
    fn round_trip() {
        let table = table();

        assert_eq!(read(&bytes(&table)).expect("it decodes"), table);
    }

    #[test]
    fn every_truncation_is_an_error() {
        let bytes = bytes(&table());

        for len in 0..bytes.len() {
            assert!(read(&bytes[..len]).is_err(), "{len} of {}", bytes.len());
        }
    }

    #[test]
    fn a_table_of_all_slots_with_three_copies_takes_less_than_256_kib() {
        let nodes: Vec<_> = (1..=8).map(|id| node(id << 40)).collect();
        let wanted = found(&nodes, SlotCount::DEFAULT, 3);

        let bytes = bytes(&Table::founded(nodes, Vec::new(), &wanted));

        assert!(bytes.len() < 256 << 10, "{}", bytes.len());
    }

    #[test]
    fn what_is_no_table_is_refused() {
        let parts = || WireTable::from(table());
        let without_a_row = WireTable {
            rows: parts().rows[1..].to_vec(),
            ..parts()
        };
        let with_a_double = WireTable {
            nodes: vec![node(1), node(2), node(1)],
            ..parts()
        };
        let of_nobody = WireTable {
            named: parts().named[1..].to_vec(),
            ..parts()
        };

        for parts in [without_a_row, with_a_double, of_nobody] {
            assert!(read(&bytes(&parts)).is_err(), "{parts:?}");
        }
    }
}
