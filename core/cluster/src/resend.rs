//! When a request to another node is sent again.
//!
//! A link loses nothing unless it is cut, and both ends restart its streams when the next link is
//! up. An owner that drops a request from a full queue asks the session for a resync. So waiting
//! long is no sign of a loss, and a timer that resent requests would only add to the backlog of a
//! slow link.

use crate::slots::{Slot, SlotTable};
use rollcall_protocol::model::names::NodeCore;

/// The slots whose messages a core of another node sends over its link.
///
/// If the table lists an earlier process of that node, the core count may be wrong. The table that
/// lists the new process then replaces all links to it, which restarts every slot.
pub fn slots_of_link(table: &SlotTable, sender: NodeCore) -> impl Iterator<Item = Slot> + use<> {
    let cores = table.node(sender.node).map_or(1, |it| it.weight.max(1));
    let slots = sender.core.0..table.count().get();
    slots.step_by(usize::from(cores)).map(Slot)
}
