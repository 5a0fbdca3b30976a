//! Limits the work that waits for other nodes to what they finish in a given time.
//!
//! If no more is in progress than was finished in the last half second, new work takes about half a
//! second (Little's law). While work takes less, each completion makes room for two starts, so the limit
//! doubles with every round trip.

use std::time::Duration;

use crate::limits;
use rollcall_protocol::machine::Instant;

/// Even a full window makes room after this many completions. Renewals bypass admission and can register
/// an instance, so they could otherwise keep it full.
const COMPLETIONS_PER_START_MAX: u64 = 4;
/// A late window fills in at least this many turns. Work waits for a turn at each hop, so large batches
/// would keep it late.
const LATE_BATCHES_MIN: u64 = 4;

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
    /// The part of `finished` that has given its minimum of room.
    shared: u64,
    aged_at: Instant,
    /// The count and the time of the start whose end gives the next `latency`.
    timed: Option<(u64, Instant)>,
    latency: Duration,
    /// How much of the last room an overloaded core should use in one turn.
    pub(super) batch_max: u64,
    /// The work that started up to this count is stuck if it is unfinished.
    stuck_through: u64,
    /// The next value of `stuck_through`, and when it applies.
    next_stuck: (u64, Instant),
    /// The work may be queued at a node that is starved of CPU, so it counts as stuck much later.
    pub(super) has_slow_node: bool,
}

impl ProgressWindow {
    pub(super) fn new(time: Duration, size_min: u64) -> Self {
        Self {
            time,
            size_min,
            forgotten: 0,
            shared: 0,
            timed: None,
            latency: Duration::ZERO,
            batch_max: u64::MAX,
            aged_at: Instant::default(),
            stuck_through: 0,
            next_stuck: (0, Instant::default()),
            has_slow_node: false,
        }
    }

    /// How much more work may start.
    #[inline]
    pub(super) fn room(&mut self, now: Instant, progress: WorkProgress) -> u64 {
        if now >= self.aged_at + limits::ADMISSION_CHECK_INTERVAL {
            self.age(now, progress);
        }
        self.measure(now, progress);
        let mut recent = progress.finished.saturating_sub(self.forgotten);
        // A batch ends all at once, and would look quick however long it has taken.
        if self.latency > self.time {
            recent = (recent as f64 * self.time.div_duration_f64(self.latency)) as u64;
        }
        let size = self.size_min + recent;
        let is_late = self.latency > self.time + self.time / 2;
        self.batch_max = if is_late { size / LATE_BATCHES_MIN } else { u64::MAX };
        let in_progress =
            progress.started.saturating_sub(progress.finished.max(self.stuck_through));
        let room_min = progress.finished.saturating_sub(self.shared) / COMPLETIONS_PER_START_MAX;
        self.shared += room_min * COMPLETIONS_PER_START_MAX;
        size.saturating_sub(in_progress).max(room_min)
    }

    /// Lets this many completions make no room, because their work avoids the node that fills the window.
    pub(super) fn disregard(&mut self, count: u64) {
        self.forgotten += count;
        self.shared += count;
    }

    #[inline]
    fn measure(&mut self, now: Instant, progress: WorkProgress) {
        if let Some((_, began_at)) = self.timed.take_if(|(count, _)| progress.finished >= *count) {
            self.latency = now.since(began_at);
        }
        if progress.started > progress.finished {
            self.timed.get_or_insert((progress.started, now));
        }
    }

    #[cold]
    fn age(&mut self, now: Instant, progress: WorkProgress) {
        let elapsed = now.since(std::mem::replace(&mut self.aged_at, now));
        let recent = progress.finished.saturating_sub(self.forgotten);
        // At a steady rate, this keeps the completions of `time`, however often it runs.
        let kept = recent as f64 * self.time.div_duration_f64(self.time + elapsed);
        // A disregarded request may have been invalid, and then never counts as started.
        self.forgotten = progress.started.min(self.forgotten + recent.saturating_sub(kept as u64));
        self.shared = progress.started.min(self.shared);
        // Work that ends within its turn is never timed.
        if progress.started == progress.finished && self.timed.is_none() {
            self.latency = Duration::ZERO;
        }
        let (started, due_at) = self.next_stuck;
        let extension = limits::ADMISSION_STUCK_EXTENSION * u32::from(self.has_slow_node);
        if due_at + extension <= now {
            self.stuck_through = started;
            self.next_stuck = (progress.started, now + limits::ADMISSION_STUCK_AFTER);
        }
    }
}
