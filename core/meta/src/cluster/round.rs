//! Joins and slot changes of many nodes in one Raft command, which makes one slot table.

use serde::{Deserialize, Serialize};

use super::{ClusterApplied, ClusterState, NodeRecord};
use rollcall_cluster::slots::TableChange;

/// Parts that are applied in order. An obsolete or refused part is skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableRound {
    /// Nodes that are not members.
    pub joins: Vec<NodeRecord>,
    /// A plan, or the reports of owners.
    pub changes: Vec<TableChange>,
}

impl TableRound {
    /// The parts may have waited at the leader, and must not undo what was committed meanwhile. A
    /// join replaces no member. Without a data node, a join would take all slots, and a report would
    /// erase the record of who has their data.
    pub(super) fn apply_to(self, state: &mut ClusterState) -> ClusterApplied {
        state.uses_rounds = true;
        let has_data_node = state.nodes().any(|node| node.roles.data);
        let mut is_changed = false;
        for node in self.joins {
            if state.node(node.id).is_none() && (has_data_node || !node.roles.data) {
                is_changed |= state.join(node) == Ok(true);
            }
        }
        for change in self.changes.iter().filter(|_| has_data_node) {
            is_changed |= state.change_slots(change);
        }
        state.changed_if(is_changed)
    }
}
