//! Small memory budgets. Something else takes all of a node's budget for a few seconds, and the
//! usual invariants must hold: nothing confirmed is lost, and refused clients succeed later.

use std::sync::Arc;
use std::time::Duration;

use rollcall_core::machine::Instant;
use rollcall_core::session::ClosedBy;
use rollcall_core::session::response::ClientResponse;
use rollcall_core::support::budget::{MemoryBudget, MemoryCharge};

use super::clients::ClusterConnection;
use super::nodes::SimWorld;
use super::scenario::Scenario;

/// About twice what a node of three cores with all Bolt clients needs. The fleet doubles it.
const SMALL_BYTES: usize = 160 << 10;
/// Budgets are full only in the last part of each period, so that retries find room everywhere.
const PERIOD: Duration = Duration::from_secs(12);
const FULL_FOR: Duration = Duration::from_secs(3);

/// The memory budget of a process.
pub(super) struct SimMemory {
    pub(super) budget: Arc<MemoryBudget>,
    ballast: Option<MemoryCharge>,
}

impl SimMemory {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let limit =
            scenario.has_small_budget.then_some(SMALL_BYTES << usize::from(scenario.has_fleet));
        Self { budget: MemoryBudget::new(limit.unwrap_or(usize::MAX)), ballast: None }
    }
}

impl SimWorld {
    /// Fills the budget of a node now and then, and frees all when a period ends.
    pub(super) fn fill_budgets(&mut self) {
        if !self.scenario.has_small_budget {
            return;
        }
        let passed = self.now.monotonic.since(Instant::default());
        if passed.as_secs() % PERIOD.as_secs() < PERIOD.as_secs() - FULL_FOR.as_secs() {
            return self.free_budgets();
        }
        let node = self.random.index(self.processes.len());
        if self.random.chance(20) && self.processes[node].is_some() {
            self.log(|| format!("n{} is full", node + 1));
            let memory = &mut self.process_mut(node).memory;
            let ballast = memory.ballast.insert(memory.budget.charge());
            ballast.set(memory.budget.limit() + 1);
        }
    }

    pub(super) fn free_budgets(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            process.memory.ballast = None;
        }
    }

    /// A subscriber that a full node refuses connects again.
    pub(super) fn leave_if_refused(
        &mut self,
        is_here: impl Fn(ClusterConnection) -> bool,
        answer: &ClientResponse,
    ) {
        let wire = self.subscribers.iter().filter_map(|it| it.connection).find(|&it| is_here(it));
        if let (ClientResponse::Refused(_), Some(wire)) = (answer, wire) {
            self.hang_up(wire.node, wire.connect_id, ClosedBy::Client);
        }
    }
}
