//! Rate limits for log lines that clients and unauthenticated peers can cause.
//!
//! A line that is allowed carries the number of lines suppressed before it, so a flood stays visible
//! without filling the log.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_protocol::machine::Instant;

use crate::clock::Clock;

/// Allows a fixed number of log lines per interval.
#[derive(Debug)]
pub struct LogLimiter {
    lines_max: u32,
    interval: Duration,
    /// The time of the first line of the current interval.
    started_at: Cell<Option<Instant>>,
    logged: Cell<u32>,
    suppressed: Cell<u64>,
}

impl LogLimiter {
    /// Allows `lines_max` lines in each `interval`.
    pub fn new(lines_max: u32, interval: Duration) -> Self {
        Self {
            lines_max,
            interval,
            started_at: Cell::new(None),
            logged: Cell::new(0),
            suppressed: Cell::new(0),
        }
    }

    /// Counts a line. If it may be logged, returns how many were suppressed since the last logged one.
    pub fn allow(&self) -> Option<u64> {
        self.allow_at(Clock::monotonic())
    }

    /// The same, for a caller that has already read the clock.
    pub(crate) fn allow_at(&self, now: Instant) -> Option<u64> {
        if !self.is_in_interval(now) {
            self.started_at.set(Some(now));
            self.logged.set(0);
        }
        if self.logged.get() >= self.lines_max {
            self.suppressed.update(|count| count + 1);
            return None;
        }
        self.logged.update(|count| count + 1);
        Some(self.suppressed.take())
    }

    fn is_in_interval(&self, now: Instant) -> bool {
        let started_at = self.started_at.get();
        started_at.is_some_and(|at| now.since(at) < self.interval)
    }
}

/// Allows one log line per key and [`limits::REFUSAL_LOG_INTERVAL`], for at most
/// [`limits::REFUSAL_LOG_KEYS_MAX`] keys at a time.
#[derive(Debug)]
pub struct KeyedLogLimiter<K>(BTreeMap<K, LogLimiter>);

impl<K> Default for KeyedLogLimiter<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> KeyedLogLimiter<K> {
    /// Counts a line. If it may be logged, returns how many with this key were suppressed before it.
    pub fn allow(&mut self, now: Instant, key: K) -> Option<u64> {
        if self.0.len() >= limits::REFUSAL_LOG_KEYS_MAX && !self.0.contains_key(&key) {
            self.0.retain(|_, limiter| limiter.is_in_interval(now));
            // This many keys at once are a flood, which the metrics count.
            if self.0.len() >= limits::REFUSAL_LOG_KEYS_MAX {
                return None;
            }
        }
        let new = || LogLimiter::new(1, limits::REFUSAL_LOG_INTERVAL);
        self.0.entry(key).or_insert_with(new).allow_at(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_a_few_lines_and_a_number() {
        let rare = LogLimiter::new(2, Duration::from_secs(3600));
        let often = LogLimiter::new(1, Duration::ZERO);

        let passed = [(); 5].map(|()| rare.allow());

        assert_eq!(passed, [Some(0), Some(0), None, None, None]);
        assert_eq!(rare.suppressed.get(), 3);
        assert_eq!([often.allow(), often.allow()], [Some(0), Some(0)]);
    }

    #[test]
    fn each_key_has_one_line_per_interval_and_a_flood_of_keys_has_none() {
        let start = Instant(1_000_000_000);
        let later = start + limits::REFUSAL_LOG_INTERVAL;
        let mut limiter = KeyedLogLimiter::default();

        let first = [0, 0, 1].map(|key| limiter.allow(start, key));
        let again = limiter.allow(later, 0);
        let flood = (2..5_000).filter_map(|key| limiter.allow(later, key));

        assert_eq!(first, [Some(0), None, Some(0)]);
        assert_eq!(again, Some(1));
        assert_eq!(flood.count(), limits::REFUSAL_LOG_KEYS_MAX - 1);
    }
}
