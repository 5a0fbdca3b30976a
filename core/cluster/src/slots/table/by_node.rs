//! The slots of each node. A table computes them once, when a read first needs them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use super::SlotTable;
use crate::slots::SlotSet;
use rollcall_protocol::model::names::NodeId;

/// The slots that a table assigns to one node.
#[derive(Debug, Default)]
pub struct SlotsOfNode {
    /// Those that it owns.
    pub owned: SlotSet,
    /// Those that it owns and has reported as complete.
    pub complete: SlotSet,
    /// Those that it owns or replicates.
    pub held: SlotSet,
}

/// The result, which the copies of a table share until their rows change.
#[derive(Clone, Debug, Default)]
pub(super) struct SlotsByNode(Arc<OnceLock<BTreeMap<NodeId, SlotsOfNode>>>);

/// It follows from the rows, so it never makes two tables differ.
impl PartialEq for SlotsByNode {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for SlotsByNode {}

impl SlotTable {
    /// Returns the slots of each node that owns or replicates any.
    pub fn slots_by_node(&self) -> &BTreeMap<NodeId, SlotsOfNode> {
        self.rows.by_node.0.get_or_init(|| {
            let mut nodes: BTreeMap<NodeId, SlotsOfNode> = BTreeMap::new();
            for (slot, row) in self.rows() {
                row.holders().for_each(|it| nodes.entry(it).or_default().held.insert(slot));
                let owner = nodes.entry(row.owner).or_default();
                owner.owned.insert(slot);
                if row.is_complete {
                    owner.complete.insert(slot);
                }
            }
            nodes
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slots::Slot;

    #[test]
    fn a_changed_copy_of_a_table_has_its_own_slots_by_node() {
        let before = super::super::tests::table();
        let of_first = |table: &SlotTable| {
            let SlotsOfNode { owned, complete, held } = &table.slots_by_node()[&NodeId(0)];
            [owned, complete, held].map(|it| it.to_vec().len())
        };
        assert_eq!(of_first(&before), [3, 3, 4]);

        let mut after = before.clone();
        after.rows.update([(Slot(1), ())], |row, ()| {
            (row.owner, row.is_complete) = (NodeId(0), false);
            true
        });

        assert_eq!([of_first(&before), of_first(&after)], [[3, 3, 4], [4, 3, 5]]);
    }
}
