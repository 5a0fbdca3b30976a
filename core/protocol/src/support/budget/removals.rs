//! The limit on what a node remembers of removed services and instances.
//!
//! This memory takes no room from registrations, so a removal always makes room. Each table gets an
//! equal part, so a burst in one cannot evict the entries of another.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::MemoryBudget;
use crate::limits;

/// One table's part of the node's memory for removals, which is a quarter of the budget.
#[derive(Debug)]
pub struct RemovalAllowance(Arc<MemoryBudget>);

impl RemovalAllowance {
    /// Registers one more table, which reduces the allowance of each.
    pub fn new(node: &Arc<MemoryBudget>) -> Self {
        node.removal_tables.fetch_add(1, Relaxed);
        Self(Arc::clone(node))
    }

    /// The memory that the table may use. It shrinks while the node starts and creates more tables.
    pub fn bytes(&self) -> usize {
        let of_node = (self.0.limit / 4).max(limits::REMOVALS_BYTES_MIN);
        (of_node / self.0.removal_tables.load(Relaxed)).min(limits::REMOVAL_TABLE_BYTES_MAX)
    }
}

impl Default for RemovalAllowance {
    fn default() -> Self {
        Self::new(&MemoryBudget::new(usize::MAX))
    }
}

impl Drop for RemovalAllowance {
    fn drop(&mut self) {
        self.0.removal_tables.fetch_sub(1, Relaxed);
    }
}
