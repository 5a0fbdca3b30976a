//! The previous replicas of a slot. A new owner queries them for updates that it missed.
//!
//! After all nodes were killed, the table does not show which of them served the slot last. Their
//! journals do.

use crate::cluster::slots::{Row, Table};
use crate::limits;
use crate::machine::Instant;
use crate::model::names::NodeId;

/// The nodes that an owner waits for before it is complete. The wait is short, because they may
/// never come back.
#[derive(Debug)]
pub(super) struct Keepers {
    until: Instant,
    awaited: Vec<NodeId>,
    asked: Vec<NodeId>,
    heard: Vec<NodeId>,
}

impl Keepers {
    /// An owner that was following the previous one waits for no node.
    pub(super) fn new(now: Instant, has_copy: bool) -> Self {
        Self {
            until: if has_copy {
                now
            } else {
                now + limits::KEEPERS_AWAITED
            },
            awaited: Vec::new(),
            asked: Vec::new(),
            heard: Vec::new(),
        }
    }

    /// Updates the awaited nodes from the table. A node that came back without its data is dropped.
    pub(super) fn follow(&mut self, row: &Row) {
        let is_silent = |node: &NodeId| !self.heard.contains(node);
        self.awaited = row.rivals().filter(is_silent).collect();
    }

    /// Whether all have responded, or the wait has timed out.
    pub(super) fn are_heard(&self, now: Instant) -> bool {
        self.awaited.is_empty() || self.until <= now
    }

    /// The nodes that are up and have not been queried yet. Marks them as queried.
    pub(super) fn take_unasked(&mut self, table: &Table) -> Vec<NodeId> {
        let is_due = |node: &NodeId| table.node(*node).is_some() && !self.asked.contains(node);
        let due: Vec<_> = self.awaited.iter().copied().filter(is_due).collect();
        self.asked.extend(&due);
        due
    }

    /// Allows all nodes to be queried again, because a request may be lost.
    pub(super) fn ask_again(&mut self) {
        self.asked.clear();
    }

    pub(super) fn hear(&mut self, node: NodeId) {
        self.awaited.retain(|awaited| *awaited != node);
        self.heard.push(node);
    }
}
