//! The interface of every role: a state machine that takes events and returns effects.
//!
//! The driver in `roles` feeds a machine real events and performs its effects. The simulator does
//! the same with a seeded fake environment. Each event loop turn delivers a bounded batch of events
//! and then calls `handle_timeout` once, so coalesced work (400 changes to one datum) produces one
//! effect.

use std::ops::{Add, Sub};
use std::time::Duration;

/// A state machine without I/O: events in, effects out, and the time passed as an argument.
pub trait Machine {
    /// The inputs of the machine.
    type Event;
    /// The actions that the machine asks its driver to perform.
    type Effect;

    /// Handles one event. Effects are appended to `out` in the order in which they must be
    /// performed.
    fn handle(&mut self, now: Now, event: Self::Event, out: &mut Vec<Self::Effect>);

    /// Returns when to call `handle_timeout` if no event arrives first. The time is in the past if
    /// coalesced work is pending.
    fn next_timeout(&self) -> Option<Instant>;

    /// Performs the work that is due at `now`: coalesced work first, then timers.
    fn handle_timeout(&mut self, now: Now, out: &mut Vec<Self::Effect>);
}

/// The current time on both clocks. Timers use the monotonic clock, and versions use the wall
/// clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time since an arbitrary start.
    pub monotonic: Instant,
    /// The host's wall clock in Unix milliseconds. It may jump.
    pub wall_ms: u64,
}

/// A point on the monotonic clock, in nanoseconds since an arbitrary start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
    /// Returns the time since `earlier`, or zero if `earlier` is later.
    #[inline]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The first later time that is a multiple of `period`. Timers that use one period expire together.
    #[inline]
    pub fn next_multiple_of(self, period: Duration) -> Self {
        let period_nanos = u64::try_from(period.as_nanos()).unwrap_or(u64::MAX).max(1);
        Self(self.0 - self.0 % period_nanos) + period
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    #[inline]
    fn add(self, by: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    #[inline]
    fn sub(self, by: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// The earliest of some timeouts. A timeout at the last instant never expires, and counts as none.
///
/// Each turn asks every machine for its timeout, and `flatten().min()` takes several times the instructions.
#[inline(always)]
pub fn earliest<const N: usize>(timeouts: [Option<Instant>; N]) -> Option<Instant> {
    let mut first = u64::MAX;
    for timeout in &timeouts {
        first = first.min(timeout.map_or(u64::MAX, |at| at.0));
    }
    (first != u64::MAX).then_some(Instant(first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_timeout_ignores_those_that_never_expire() {
        assert_eq!(earliest([Some(Instant(7)), None, Some(Instant(0))]), Some(Instant(0)));
        assert_eq!(earliest([None, Some(Instant(u64::MAX))]), None);
    }
}
