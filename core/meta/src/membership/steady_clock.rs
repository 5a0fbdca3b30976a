//! A clock that stands still while the process is paused, so that a pause is not mistaken for a
//! fault of a core, a link or a peer.

use std::ops::Add;
use std::time::Duration;

use crate::limits;
use rollcall_protocol::machine::Instant;

/// A point on a [`SteadyClock`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SteadyTime(Duration);

impl SteadyTime {
    pub(super) fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    pub(super) fn before(self, by: Duration) -> Self {
        Self(self.0.saturating_sub(by))
    }
}

impl Add<Duration> for SteadyTime {
    type Output = Self;

    fn add(self, by: Duration) -> Self {
        Self(self.0.saturating_add(by))
    }
}

/// Follows the monotonic clock, but advances only a little over a long gap between readings.
#[derive(Debug, Default)]
pub(super) struct SteadyClock {
    time: SteadyTime,
    read_at: Instant,
}

impl SteadyClock {
    pub(super) fn advance(&mut self, now: Instant) -> SteadyTime {
        self.time = self.time + now.since(self.read_at).min(limits::HEALTH_CLOCK_STEP_MAX);
        self.read_at = self.read_at.max(now);
        self.time
    }

    /// When the clock will show `time`, unless the process is paused.
    pub(super) fn to_instant(&self, time: SteadyTime) -> Instant {
        self.read_at + time.since(self.time)
    }
}

/// Measures how long a condition has held without interruption.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Streak(Option<SteadyTime>);

impl Streak {
    pub(super) fn update(&mut self, time: SteadyTime, holds: bool) {
        self.0 = holds.then(|| self.0.unwrap_or(time));
    }

    pub(super) fn has_lasted(self, time: SteadyTime, duration: Duration) -> bool {
        self.0.is_some_and(|since| time.since(since) >= duration)
    }
}
