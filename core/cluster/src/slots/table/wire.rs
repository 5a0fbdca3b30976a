//! The wire format of the slot table. Rows refer to nodes by index, so a full table with three
//! nodes per slot is under 256 KiB whatever the node ids are.

use serde::{Deserialize, Serialize};

use super::{
    Completeness, Epoch, InvalidSlotTable, PreviousReplica, SessionNode, SlotFollower, SlotRow,
    SlotTable, SlotTableNode, TableVersion,
};
use rollcall_protocol::model::names::NodeId;

/// The serialized form of a slot table.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename = "Parts")]
pub(super) struct WireTable {
    #[serde(rename = "epoch")]
    version: TableVersion,
    nodes: Vec<SlotTableNode>,
    sessions: Vec<SessionNode>,
    /// All nodes that appear in rows, including those that are down, sorted by id.
    #[serde(rename = "named")]
    node_ids: Vec<NodeId>,
    rows: Vec<WireRow>,
}

/// A row whose nodes are indexes into the list of node ids.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct WireRow {
    owner: u16,
    #[serde(rename = "counter")]
    epoch: Epoch,
    #[serde(rename = "is_whole")]
    is_clean_takeover: bool,
    is_complete: bool,
    #[serde(rename = "from")]
    handoff_from: Option<u16>,
    first_replica: Option<u16>,
    followers: Vec<(u16, TableVersion, bool)>,
    #[serde(rename = "keepers")]
    previous_replicas: Vec<(u16, Completeness)>,
}

impl From<SlotTable> for WireTable {
    fn from(table: SlotTable) -> Self {
        let SlotTable { version, nodes, sessions, count: _, rows } = table;
        let mut node_ids: Vec<_> = rows
            .iter()
            .flat_map(|row| {
                let previous_replicas = row.previous_replicas.iter().map(|previous| previous.node);
                row.holders().chain(row.handoff_from).chain(previous_replicas)
            })
            .collect();
        node_ids.sort_unstable();
        node_ids.dedup();
        let index = |node: NodeId| {
            let index =
                node_ids.binary_search(&node).expect("every node of a row is in the node list");
            u16::try_from(index).expect("node indices fit in u16")
        };
        let rows = rows.iter().map(|row| WireRow {
            owner: index(row.owner),
            epoch: row.epoch,
            is_clean_takeover: row.is_clean_takeover,
            is_complete: row.is_complete,
            handoff_from: row.handoff_from.map(index),
            first_replica: row.first_replica.map(index),
            followers: row
                .followers
                .iter()
                .map(|follower| (index(follower.node), follower.since, follower.is_learner))
                .collect(),
            previous_replicas: row
                .previous_replicas
                .iter()
                .map(|previous| (index(previous.node), previous.completeness))
                .collect(),
        });
        Self { version, rows: rows.collect(), nodes, sessions, node_ids }
    }
}

impl TryFrom<WireTable> for SlotTable {
    type Error = InvalidSlotTable;

    fn try_from(parts: WireTable) -> Result<Self, InvalidSlotTable> {
        let node_ids = &parts.node_ids;
        let rows: Result<Vec<_>, _> = parts.rows.iter().map(|row| row.to_row(node_ids)).collect();
        Self::checked(parts.version, parts.nodes, parts.sessions, rows?)
    }
}

impl WireRow {
    fn to_row(&self, node_ids: &[NodeId]) -> Result<SlotRow, InvalidSlotTable> {
        let node = |index: u16| {
            let node = node_ids.get(usize::from(index)).copied();
            node.ok_or(InvalidSlotTable::UnknownNode { index, listed: node_ids.len() })
        };
        let followers = self.followers.iter().map(|&(index, since, is_learner)| {
            Ok(SlotFollower { node: node(index)?, since, is_learner })
        });
        let previous_replicas = self
            .previous_replicas
            .iter()
            .map(|&(index, completeness)| Ok(PreviousReplica { node: node(index)?, completeness }));
        Ok(SlotRow {
            owner: node(self.owner)?,
            epoch: self.epoch,
            is_clean_takeover: self.is_clean_takeover,
            is_complete: self.is_complete,
            handoff_from: self.handoff_from.map(node).transpose()?,
            first_replica: self.first_replica.map(node).transpose()?,
            followers: followers.collect::<Result<_, InvalidSlotTable>>()?,
            previous_replicas: previous_replicas.collect::<Result<_, InvalidSlotTable>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use bincode::Options;

    use super::super::tests::{node, table};
    use super::*;
    use crate::slots::SlotCount;
    use crate::slots::assigner::assign_initial;

    fn bytes(it: &impl Serialize) -> Vec<u8> {
        bincode::DefaultOptions::new().serialize(it).expect("it encodes")
    }

    fn read(bytes: &[u8]) -> Result<SlotTable, bincode::Error> {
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
    fn a_full_table_with_three_replicas_takes_less_than_256_kib() {
        let nodes: Vec<_> = (1..=8).map(|id| node(id << 40)).collect();
        let targets = assign_initial(&nodes, SlotCount::DEFAULT, 3);

        let bytes = bytes(&SlotTable::from_targets(nodes, Vec::new(), &targets));

        assert!(bytes.len() < 256 << 10, "{}", bytes.len());
    }

    #[test]
    fn an_invalid_table_is_refused() {
        let parts = || WireTable::from(table());
        let without_a_row = WireTable { rows: parts().rows[1..].to_vec(), ..parts() };
        let with_a_double = WireTable { nodes: vec![node(1), node(2), node(1)], ..parts() };
        let with_unknown_node = WireTable { node_ids: parts().node_ids[1..].to_vec(), ..parts() };

        for parts in [without_a_row, with_a_double, with_unknown_node] {
            assert!(read(&bytes(&parts)).is_err(), "{parts:?}");
        }
    }
}
