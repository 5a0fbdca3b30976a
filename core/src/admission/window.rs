//! Limits the work that waits for other nodes to what they finish in a given time.
//!
//! If no more is in progress than was finished in the last half second, new work takes about half a
//! second (Little's law). While work takes less, each completion makes room for two starts, so the limit
//! doubles with every round trip.

use std::time::Duration;

use crate::limits;
use crate::machine::Instant;

/// Counts of work since the start of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkProgress {
    /// How much has begun.
    pub started: u64,
    /// How much of that has ended, with or without success.
    pub finished: u64,
}

#[derive(Debug)]
pub(super) struct ProgressWindow {
    /// The time that work should take.
    time: Duration,
    size_min: u64,
    /// The part of `finished` that is too old to count. It follows with a delay of about `time`.
    forgotten: u64,
    aged_at: Instant,
    /// The work that started up to this count is stuck if it is unfinished.
    stuck_through: u64,
    /// The next value of `stuck_through`, and when it applies.
    next_stuck: (u64, Instant),
}

impl ProgressWindow {
    pub(super) fn new(time: Duration, size_min: u64) -> Self {
        Self {
            time,
            size_min,
            forgotten: 0,
            aged_at: Instant::default(),
            stuck_through: 0,
            next_stuck: (0, Instant::default()),
        }
    }

    /// How much more work may start.
    #[inline]
    pub(super) fn room(&mut self, now: Instant, progress: WorkProgress) -> u64 {
        if now >= self.aged_at + limits::ADMISSION_CHECK_INTERVAL {
            self.age(now, progress);
        }
        let size = self.size_min + progress.finished.saturating_sub(self.forgotten);
        let in_progress = progress
            .started
            .saturating_sub(progress.finished.max(self.stuck_through));
        size.saturating_sub(in_progress)
    }

    #[cold]
    fn age(&mut self, now: Instant, progress: WorkProgress) {
        let elapsed = now.since(std::mem::replace(&mut self.aged_at, now));
        let recent = progress.finished.saturating_sub(self.forgotten);
        // At a steady rate, this keeps the completions of `time`, however often it runs.
        let kept = recent as f64 * self.time.div_duration_f64(self.time + elapsed);
        self.forgotten = progress.finished.saturating_sub(kept as u64);
        let (started, due_at) = self.next_stuck;
        if due_at <= now {
            self.stuck_through = started;
            self.next_stuck = (progress.started, now + limits::ADMISSION_STUCK_AFTER);
        }
    }
}
