//! Tickets, and what passes between the core that reads a request and the home core of its service.

use std::sync::Arc;

use rollcall_cluster::exchange::Token;
use rollcall_cluster::lease::{LeaseCall, LeaseDate, LeaseOutcome};

use crate::limits;

/// The token of a call that its session has answered.
pub(crate) const UNAWAITED: Token = Token(0);

/// The latest date of a slot that has reached this core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct KnownDate {
    pub(crate) date: LeaseDate,
    /// When it arrived, in Unix milliseconds. Each core has a monotonic clock of its own.
    pub(crate) since_ms: u64,
}

impl KnownDate {
    pub(crate) fn raise(&mut self, now_ms: u64, date: LeaseDate) {
        if date > self.date {
            *self = Self { date, since_ms: now_ms };
        }
    }

    /// The ticket of a request that another core may have read earlier. The client can have written this date since.
    pub(crate) fn ticket(self, now_ms: u64, read_ms: u64) -> LeaseDate {
        let known_ms = self.since_ms.min(now_ms);
        if known_ms <= read_ms + limits::LEASE_TICKET_DELAY_MS_MAX {
            self.date
        } else {
            LeaseDate::LOWEST
        }
    }
}

/// One attempt of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseAttempt {
    pub(crate) call: Arc<LeaseCall>,
    /// When the request was read, in Unix milliseconds.
    pub(crate) read_ms: u64,
    /// `None` in the first attempt, which gets its ticket from the home core.
    pub(crate) ticket: Option<LeaseDate>,
}

/// The result of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseResult {
    /// The owner or an isolated node has decided, or the call has timed out as stale. A recent write may be repeated with this date.
    Decided(LeaseOutcome, LeaseDate),
    /// The node has become isolated. It serves the write if that is repeated with this ticket, which it had.
    Interrupted(LeaseDate),
}
