//! How many slots move at a time.
//!
//! A batch should hold a fixed amount of data, because the data fills the queues and each batch costs
//! several Raft writes. The hash spreads services evenly over the slots, so a batch is as many times
//! larger as the slots are emptier. In an empty cluster, one batch moves all slots.

use std::iter::Sum;

use serde::{Deserialize, Serialize};

use super::SlotTable;
use crate::limits;
use rollcall_protocol::model::names::NodeId;

/// How much a node or core stores, as an owner and as a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredAmount {
    /// The number of services, including those that only have subscribers.
    pub services: u64,
    /// The number of publishers.
    pub publishers: u64,
}

impl StoredAmount {
    /// The number of full slots that cost as much to move.
    fn full_slots(self) -> usize {
        let for_publishers = self.publishers / limits::FULL_SLOT_PUBLISHERS;
        usize::try_from(self.services.max(for_publishers)).unwrap_or(usize::MAX)
    }
}

impl Sum for StoredAmount {
    fn sum<I: Iterator<Item = Self>>(amounts: I) -> Self {
        amounts.fold(Self::default(), |sum, amount| Self {
            services: sum.services + amount.services,
            publishers: sum.publishers + amount.publishers,
        })
    }
}

/// The most slots that are on their way to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchLimits {
    /// The slots that are being copied or handed over.
    pub transfers: usize,
    /// The slots that are being handed over.
    pub handoffs: usize,
}

impl Default for BatchLimits {
    /// The limits for full slots.
    fn default() -> Self {
        Self { transfers: limits::SLOT_TRANSFERS_MAX, handoffs: limits::SLOT_HANDOFFS_MAX }
    }
}

impl BatchLimits {
    /// The limits for the node with the fullest slots. A node whose amount is unknown has full slots.
    pub fn of(table: &SlotTable, stored: impl Fn(NodeId) -> Option<StoredAmount>) -> Self {
        // The data of a slot that lost its holders is still in the sessions, where nobody counts it.
        let mut rows = table.rows();
        if rows.any(|(_, row)| row.awaits_sessions() && !row.is_clean_takeover) {
            return Self::default();
        }
        let nodes = table.nodes();
        let mut held = vec![0; nodes.len()];
        for holder in table.rows().flat_map(|(_, row)| row.holders()) {
            if let Ok(index) = nodes.binary_search_by_key(&holder, |node| node.id) {
                held[index] += 1;
            }
        }
        let holders = nodes.iter().zip(held).filter(|(_, held)| *held > 0);
        let each = holders.map(|(node, held)| {
            let full = stored(node.id).map_or(held, StoredAmount::full_slots);
            Self {
                transfers: limits::SLOT_TRANSFERS_MAX * held / full.clamp(1, held),
                handoffs: limits::SLOT_HANDOFFS_MAX * held / full.clamp(1, held),
            }
        });
        each.min_by_key(|it| it.transfers).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{NodeState, SlotCount, SlotTableNode, TableVersion};
    use super::*;
    use crate::link::Roles;
    use rollcall_protocol::model::names::Incarnation;

    /// Two nodes, of which the first has all slots.
    fn table() -> SlotTable {
        let node = |id| SlotTableNode {
            id: NodeId(id),
            incarnation: Incarnation(id),
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Join,
            has_previous_data: false,
        };
        let mut table = SlotTable::first(TableVersion::default(), SlotCount::DEFAULT, node(1));
        table.join(node(2), table.version().next());
        table
    }

    /// The handoff limit while the second node has not reported.
    fn handoffs(stored: Option<(u64, u64)>) -> usize {
        let stored = stored.map(|(services, publishers)| StoredAmount { services, publishers });
        BatchLimits::of(&table(), |node| stored.filter(|_| node == NodeId(1))).handoffs
    }

    #[test]
    fn a_batch_holds_a_fixed_amount_of_data() {
        assert!(handoffs(Some((0, 0))) >= 16_384);
        assert_eq!(handoffs(Some((1_024, 1_024))), 2_048);
        assert_eq!(handoffs(Some((10, 65_536))), 512);
        assert_eq!(handoffs(Some((u64::MAX, u64::MAX))), 128);
    }

    #[test]
    fn slots_that_lost_their_holders_count_as_full() {
        let mut table = table();
        table.mark_down(NodeId(1), Incarnation(1), table.version().next());

        let limits = BatchLimits::of(&table, |_| Some(StoredAmount::default()));

        assert_eq!(limits, BatchLimits::default());
    }

    #[test]
    fn a_holder_that_has_not_reported_counts_as_full() {
        assert_eq!(handoffs(None), 128);
    }
}
