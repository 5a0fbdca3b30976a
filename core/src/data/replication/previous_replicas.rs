//! Who had a slot before it fell to this node, which may lack what they told last: they are asked for what is newer there.
//!
//! After all nodes were killed the table does not know who of those that had a slot was the last to speak for it. Their journals do.

use crate::cluster::slots::{Row, Table};
use crate::limits;
use crate::machine::Instant;
use crate::model::names::NodeId;

/// Whom an owner waits for before it is complete. They may never come back: not for long.
#[derive(Debug)]
pub(super) struct Keepers {
    until: Instant,
    awaited: Vec<NodeId>,
    asked: Vec<NodeId>,
    heard: Vec<NodeId>,
}

impl Keepers {
    /// Nobody is waited for where the owner followed the last one until now.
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

    /// Follows the table: who comes back without what it had is none any more.
    pub(super) fn follow(&mut self, row: &Row) {
        let is_silent = |node: &NodeId| !self.heard.contains(node);
        self.awaited = row.rivals().filter(is_silent).collect();
    }

    /// Whether nobody is left who may have more.
    pub(super) fn are_heard(&self, now: Instant) -> bool {
        self.awaited.is_empty() || self.until <= now
    }

    /// Who is back and is to be asked, each once.
    pub(super) fn take_unasked(&mut self, table: &Table) -> Vec<NodeId> {
        let is_due = |node: &NodeId| table.node(*node).is_some() && !self.asked.contains(node);
        let due: Vec<_> = self.awaited.iter().copied().filter(is_due).collect();
        self.asked.extend(&due);
        due
    }

    /// What was asked may be lost.
    pub(super) fn ask_again(&mut self) {
        self.asked.clear();
    }

    pub(super) fn hear(&mut self, node: NodeId) {
        self.awaited.retain(|awaited| *awaited != node);
        self.heard.push(node);
    }
}
