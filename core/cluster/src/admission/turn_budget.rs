//! Limits the requests that start in one turn, so that a saturated core keeps reading its links and sockets.
//!
//! Most of a request's cost comes after its start: in the engine, and in the kernel. So the budget is a
//! count, which the length of each turn corrects for the next.

use std::time::Duration;

use super::TurnConditions;
use crate::limits;

/// Reading and refusing are not free, so starting fewer than one in this many arrivals gains little time.
/// A core lengthens its turns to start that many, and starts no more while it is behind with its sockets.
const ARRIVALS_PER_START: u64 = 4;
/// However long turns are, one in this many starts. A core that only refuses is of no use to anyone.
const ARRIVALS_PER_START_MAX: u64 = 16;

#[derive(Debug)]
pub(super) struct TurnBudget {
    limit: u64,
    spent: u64,
    arrivals: u64,
    /// The length of the last turn, or zero if the core slept in it.
    pub(super) turn_length: Duration,
}

impl Default for TurnBudget {
    fn default() -> Self {
        Self {
            limit: limits::ADMISSION_STARTS_AFTER_SLEEP,
            spent: 0,
            arrivals: 0,
            turn_length: Duration::ZERO,
        }
    }
}

impl TurnBudget {
    #[inline]
    pub(super) fn left(&self) -> u64 {
        self.limit.saturating_sub(self.spent)
    }

    #[inline]
    pub(super) fn is_used(&self) -> bool {
        self.spent > 0 || self.arrivals > 0
    }

    #[inline]
    pub(super) fn is_barely_used(&self) -> bool {
        self.arrivals.max(self.spent) < limits::ADMISSION_STARTS_MIN / 2
    }

    #[inline]
    pub(super) fn spend(&mut self, cost: u64) {
        self.spent += cost;
    }

    #[inline]
    pub(super) fn on_arrival(&mut self) {
        self.arrivals += 1;
    }

    #[inline]
    pub(super) fn on_slept(&mut self) {
        self.turn_length = Duration::ZERO;
        self.limit = self.limit.max(limits::ADMISSION_STARTS_AFTER_SLEEP);
    }

    /// Ends a turn of this length. A core is behind if it refuses requests, or has not emptied its queue for a while.
    pub(super) fn adjust(
        &mut self,
        length: Duration,
        is_behind: bool,
        conditions: &TurnConditions,
    ) {
        let spent = std::mem::take(&mut self.spent);
        let arrivals = std::mem::take(&mut self.arrivals);
        if conditions.has_slept {
            return self.on_slept();
        }
        self.turn_length = length;
        let target =
            if is_behind { limits::ADMISSION_TURN_WHEN_BEHIND } else { limits::ADMISSION_TURN };
        // A short turn that has not used its budget says nothing about a larger one.
        if spent >= self.limit || spent > 0 && length > target {
            let fitting = |target: Duration| {
                let count = u128::from(spent) * target.as_micros() / length.as_micros().max(1);
                u64::try_from(count).unwrap_or(u64::MAX).min(2 * spent)
            };
            self.limit = fitting(target);
            if is_behind {
                let share = fitting(limits::ADMISSION_TURN_MAX).min(arrivals / ARRIVALS_PER_START);
                self.limit = self.limit.max(share);
            }
        }
        if conditions.input_lag > limits::ADMISSION_SOCKET_LAG_MAX && arrivals > 0 {
            self.limit = self.limit.min(arrivals / ARRIVALS_PER_START);
        }
        self.limit =
            self.limit.max(arrivals / ARRIVALS_PER_START_MAX).max(limits::ADMISSION_STARTS_MIN);
    }
}
