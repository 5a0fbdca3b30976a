//! Decides when to take a snapshot and how much of the log to keep.
//!
//! openraft counts only entries. An entry may have a few bytes or a megabyte, and a snapshot may have
//! hundreds of megabytes, so both sizes count here.

use std::collections::VecDeque;

use rollcall_meta_core::limits;

/// The entries between two snapshots of a small state. As many are kept in the log for lagging nodes.
pub(super) const SNAPSHOT_EVERY: u64 = 4_096;
/// Each such part of a snapshot earns another [`SNAPSHOT_EVERY`] entries before the next one.
const SNAPSHOT_STEP_BYTES: usize = 16 << 20;
/// The size of the first [`SMALL_STEPS_MAX`] parts. Without them, a state of many small values would
/// cost more per entry the more it grows.
const SMALL_STEP_BYTES: usize = 1 << 20;
const SMALL_STEPS_MAX: usize = 8;

/// The applied part of the log.
#[derive(Debug, Default)]
pub(super) struct LogGrowth {
    entries_since_snapshot: u64,
    bytes_since_snapshot: usize,
    /// The index and size of the latest entries, within both limits of the kept log.
    kept: VecDeque<(u64, usize)>,
    kept_bytes: usize,
    /// The last entry that exceeds the size limit of the kept log.
    excess_up_to: Option<u64>,
    purged_up_to: Option<u64>,
}

/// What Raft should do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compaction {
    Snapshot,
    /// Purge the log up to and including this index.
    Purge(u64),
}

impl LogGrowth {
    pub(super) fn on_applied(&mut self, index: u64, bytes: usize) {
        self.entries_since_snapshot += 1;
        self.bytes_since_snapshot += bytes;
        self.kept.push_back((index, bytes));
        self.kept_bytes += bytes;
        while (self.kept_bytes > limits::RAFT_LOG_BYTES_MAX
            || self.kept.len() as u64 > SNAPSHOT_EVERY)
            && let Some((oldest, bytes)) = self.kept.pop_front()
        {
            if self.kept_bytes > limits::RAFT_LOG_BYTES_MAX {
                self.excess_up_to = Some(oldest);
            }
            self.kept_bytes -= bytes;
        }
    }

    /// Records that a snapshot includes all entries so far.
    pub(super) fn on_snapshot(&mut self) {
        (self.entries_since_snapshot, self.bytes_since_snapshot) = (0, 0);
    }

    /// The step that is due, given the last index and the size of the stored snapshot. A purge is returned only once.
    pub(super) fn next_step(
        &mut self,
        snapshot_index: Option<u64>,
        snapshot_bytes: usize,
    ) -> Option<Compaction> {
        let purgeable = self.excess_up_to.min(snapshot_index);
        if purgeable > self.purged_up_to {
            self.purged_up_to = purgeable;
            return purgeable.map(Compaction::Purge);
        }
        let small_steps = (snapshot_bytes / SMALL_STEP_BYTES).clamp(1, SMALL_STEPS_MAX);
        let steps = (snapshot_bytes / SNAPSHOT_STEP_BYTES).max(small_steps) as u64;
        let is_due = self.entries_since_snapshot >= steps * SNAPSHOT_EVERY
            || self.bytes_since_snapshot >= (snapshot_bytes / 4).max(limits::RAFT_REPLAY_BYTES_MAX);
        is_due.then_some(Compaction::Snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn entries_until_snapshot(entry_bytes: usize, snapshot_bytes: usize) -> Option<u64> {
        let mut growth = LogGrowth::default();
        (1..1_000_000).find(|&index| {
            growth.on_applied(index, entry_bytes);
            growth.next_step(None, snapshot_bytes) == Some(Compaction::Snapshot)
        })
    }

    #[test]
    fn large_entries_bring_a_snapshot_forward_and_a_large_state_delays_it() {
        assert_eq!(entries_until_snapshot(100, MIB), Some(4_096));
        assert_eq!(entries_until_snapshot(100, 4 * MIB), Some(16_384));
        assert_eq!(entries_until_snapshot(MIB, MIB), Some(8));
        assert_eq!(entries_until_snapshot(MIB, 256 * MIB), Some(64));
        assert_eq!(entries_until_snapshot(100, 256 * MIB), Some(65_536));
    }

    #[test]
    fn large_entries_are_purged_once_a_snapshot_includes_them() {
        let mut growth = LogGrowth::default();
        (1..=100).for_each(|index| growth.on_applied(index, MIB));
        growth.on_snapshot();

        let steps = [None, Some(20), Some(20), Some(100)].map(|index| growth.next_step(index, MIB));

        let purge = |index| Some(Compaction::Purge(index));
        assert_eq!(steps, [None, purge(20), None, purge(36)]);
    }
}
