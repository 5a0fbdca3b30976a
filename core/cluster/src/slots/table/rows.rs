//! The rows of a slot table in memory.
//!
//! A node has several tables at a time, and a change touches few rows, so tables share their unchanged
//! chunks. Most slots have the same row as many others, so the equal rows that one change makes
//! are shared too.

use std::collections::BTreeSet;
use std::ops::Index;
use std::sync::Arc;

use super::by_node::SlotsByNode;
use super::{Slot, SlotRow};

/// The number of rows in a chunk.
const CHUNK_ROWS: usize = 64;

/// One row per slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::slots) struct SharedRows {
    chunks: Vec<Arc<[Arc<SlotRow>]>>,
    pub(super) by_node: SlotsByNode,
}

/// The different rows that have been seen.
#[derive(Default)]
struct DistinctRows(BTreeSet<Arc<SlotRow>>);

impl SharedRows {
    /// `rows` are in slot order.
    pub(super) fn new(rows: Vec<SlotRow>) -> Self {
        let mut distinct = DistinctRows::default();
        let rows: Vec<_> = rows.into_iter().map(|row| distinct.share(row)).collect();
        Self {
            chunks: rows.chunks(CHUNK_ROWS).map(Arc::from).collect(),
            by_node: SlotsByNode::default(),
        }
    }

    pub(super) fn get(&self, slot: Slot) -> Option<&SlotRow> {
        let chunk = self.chunks.get(slot.index() / CHUNK_ROWS)?;
        chunk.get(slot.index() % CHUNK_ROWS).map(Arc::as_ref)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &SlotRow> {
        self.chunks.iter().flat_map(|chunk| chunk.iter().map(Arc::as_ref))
    }

    /// The slots whose rows differ from `former`. Shared chunks are skipped.
    pub(super) fn changed_since<'a>(&'a self, former: &'a Self) -> impl Iterator<Item = Slot> + 'a {
        let chunks = self.chunks.iter().zip(&former.chunks).enumerate();
        let chunks = chunks.filter(|(_, (chunk, before))| !Arc::ptr_eq(chunk, before));
        chunks.flat_map(|(index, (chunk, before))| {
            let slots = (index * CHUNK_ROWS..).map(|slot| Slot(slot as u16));
            let rows = slots.zip(chunk.iter().zip(&**before));
            rows.filter(|(_, (row, before))| row != before).map(|(slot, _)| slot)
        })
    }

    /// Passes each item and the row of its slot to `change`, unless there is no such slot. Returns
    /// whether any call has returned true.
    pub(in crate::slots) fn update<T>(
        &mut self,
        items: impl IntoIterator<Item = (Slot, T)>,
        mut change: impl FnMut(&mut SlotRow, T) -> bool,
    ) -> bool {
        self.by_node = SlotsByNode::default();
        let (mut distinct, mut is_changed) = (DistinctRows::default(), false);
        for (slot, item) in items {
            let Some(before) = self.get(slot) else {
                continue;
            };
            let mut row = before.clone();
            is_changed |= change(&mut row, item);
            if row != *before {
                let chunk = Arc::make_mut(&mut self.chunks[slot.index() / CHUNK_ROWS]);
                chunk[slot.index() % CHUNK_ROWS] = distinct.share(row);
            }
        }
        is_changed
    }
}

impl Index<Slot> for SharedRows {
    type Output = SlotRow;

    fn index(&self, slot: Slot) -> &SlotRow {
        &self.chunks[slot.index() / CHUNK_ROWS][slot.index() % CHUNK_ROWS]
    }
}

impl DistinctRows {
    fn share(&mut self, row: SlotRow) -> Arc<SlotRow> {
        if let Some(known) = self.0.get(&row) {
            return Arc::clone(known);
        }
        let row = Arc::new(row);
        self.0.insert(Arc::clone(&row));
        row
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_protocol::model::names::NodeId;

    fn allocation_count(rows: &SharedRows) -> usize {
        rows.iter().map(std::ptr::from_ref).collect::<BTreeSet<_>>().len()
    }

    #[test]
    fn equal_rows_are_stored_once_and_change_separately() {
        let before =
            SharedRows::new((0..256).map(|it| SlotRow::owned_by(NodeId(it % 2))).collect());
        assert_eq!(allocation_count(&before), 2);
        let (mut after, moved) = (before.clone(), [Slot(2), Slot(3), Slot(200)]);

        let is_changed = after.update(moved.map(|slot| (slot, NodeId(7))), |row, owner| {
            row.owner = owner;
            true
        });

        assert!(is_changed);
        assert_eq!(Vec::from_iter(after.changed_since(&before)), moved);
        assert_eq!((before[Slot(2)].owner, after[Slot(2)].owner), (NodeId(0), NodeId(7)));
        assert_eq!(allocation_count(&after), 3);
    }

    #[test]
    fn a_slot_beyond_the_table_is_skipped() {
        let mut rows = SharedRows::new(vec![SlotRow::owned_by(NodeId(1)); 2]);

        assert!(!rows.update([(Slot(2), ()), (Slot(64), ())], |_, ()| true));
    }
}
