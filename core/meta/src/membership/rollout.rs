//! Tells a rolling update when this process has all its replicas back.
//!
//! The verdict never goes back. Otherwise the loss of one node would fail the probes of all others.

use super::Turn;
use rollcall_cluster::slots::assigner::{NodeZones, moving_slots};
use rollcall_cluster::slots::{NodeState, SlotRow, SlotTable, TableVersion};

#[derive(Debug, Default)]
pub(super) struct RolloutGate {
    is_open: bool,
    /// The inputs of the last check: the table, the number of copies, and whether moves are paused.
    checked: Option<(TableVersion, usize, bool)>,
}

impl RolloutGate {
    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn update(&mut self, turn: &Turn<'_>) {
        // An earlier table does not show what this incarnation lacks.
        if self.is_open || !turn.is_member() {
            return;
        }
        let (Some(table), settings) = (turn.state().slots(), turn.state().settings()) else {
            return;
        };
        let copies = turn.settings.effective_copies(settings);
        let is_paused = settings.is_rebalancing_paused();
        let inputs = (table.version(), copies, is_paused);
        if self.checked.replace(inputs) != Some(inputs) {
            self.is_open =
                is_replicated(table, copies) && (is_paused || is_balanced(table, copies));
        }
    }
}

/// Whether a slot has fewer than `copies` holders, or no replica that can take it over cleanly.
pub fn lacks_copies(row: &SlotRow, copies: usize) -> bool {
    row.holders().count() < copies || copies > 1 && row.first_replica.is_none()
}

/// Whether every slot is served, and has all the copies that the running nodes can provide.
fn is_replicated(table: &SlotTable, copies: usize) -> bool {
    let nodes = table.nodes().iter();
    let holders = nodes.filter(|node| node.roles.data && node.state != NodeState::Leaving);
    let copies = copies.min(holders.count());
    let mut rows = table.rows();
    rows.all(|(_, row)| row.is_complete && row.learner().is_none() && !lacks_copies(row, copies))
}

/// Zones do not influence which node owns a slot.
fn is_balanced(table: &SlotTable, copies: usize) -> bool {
    moving_slots(table, &NodeZones::default(), copies) == 0
}
