//! Finds the one peer that holds up a core's registrations, and tells which services depend on it.
//!
//! A confirmation waits for the owner and the first replica of a slot. A peer lags if all late changes
//! wait for it. So none lags when all nodes are busy, or once the others fall behind too.

use std::time::Duration;

use super::slots::{Slot, SlotRow, SlotTable};
use crate::admission::{PeerDemand, PeerDemands};
use crate::limits;
use rollcall_protocol::model::names::NodeId;

/// A peer that confirms registrations far later than all other nodes.
#[derive(Debug)]
pub struct LaggingPeer<'a> {
    table: &'a SlotTable,
    /// The peer. If all late changes wait for the same two nodes, it may be either.
    suspects: Vec<NodeId>,
    lag: Duration,
}

impl<'a> LaggingPeer<'a> {
    /// `late` has the slot and the age of each change that the node `me` has long been waiting for.
    pub fn find(
        table: &'a SlotTable,
        me: NodeId,
        mut late: impl Iterator<Item = (Slot, Duration)>,
    ) -> Option<Self> {
        let (slot, mut lag) = late.next()?;
        let row = table.row(slot);
        let mut suspects = Vec::from_iter(row.holders().filter(|&it| it != me && awaits(row, it)));
        for (slot, age) in late {
            suspects.retain(|&it| awaits(table.row(slot), it));
            if suspects.is_empty() {
                return None;
            }
            lag = lag.max(age);
        }
        let is_lagging = !suspects.is_empty() && lag >= limits::ADMISSION_PEER_LAG_MIN;
        is_lagging.then_some(Self { table, suspects, lag })
    }
}

impl PeerDemands for LaggingPeer<'_> {
    fn demand_of(&self, ring_hash: u64) -> PeerDemand {
        let row = self.table.row(self.table.count().slot_of(ring_hash));
        let is_awaited = self.suspects.iter().all(|&it| awaits(row, it));
        if row.holders().all(|it| !self.suspects.contains(&it)) {
            PeerDemand::Nothing
        } else if is_awaited || self.lag >= limits::ADMISSION_PEER_LAG_MAX {
            PeerDemand::TooMuch
        } else {
            PeerDemand::Copy
        }
    }
}

fn awaits(row: &SlotRow, node: NodeId) -> bool {
    row.owner == node || row.first_replica == Some(node)
}
