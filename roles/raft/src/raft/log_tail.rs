//! The last entries of the Raft log, in memory. openraft reads each new entry back to replicate and apply it,
//! and every read of the file would wake the disk thread.

use std::collections::VecDeque;
use std::ops::Range;

use rollcall_meta_core::limits;

use super::types::LogEntry;

/// Consecutive entries that are fsynced, each with its encoded size.
#[derive(Debug, Default)]
pub(super) struct LogTail {
    entries: VecDeque<(LogEntry, usize)>,
    bytes: usize,
}

impl LogTail {
    /// Adds entries that have been written, and drops the oldest beyond the limit.
    pub(super) fn append(&mut self, entries: Vec<LogEntry>) {
        for entry in entries {
            if self.indexes().end != entry.log_id.index {
                *self = Self::default();
            }
            let encoded = bincode::serialized_size(&entry).map_or(usize::MAX, |it| it as usize);
            let bytes = encoded.min(limits::RAFT_LOG_TAIL_BYTES_MAX) + size_of::<LogEntry>();
            self.bytes += bytes;
            self.entries.push_back((entry, bytes));
            while self.bytes > limits::RAFT_LOG_TAIL_BYTES_MAX
                && let Some((_, bytes)) = self.entries.pop_front()
            {
                self.bytes -= bytes;
            }
        }
    }

    /// Drops the entries outside `kept`.
    pub(super) fn retain(&mut self, kept: Range<u64>) {
        self.entries.retain(|(entry, _)| kept.contains(&entry.log_id.index));
        self.bytes = self.entries.iter().map(|(_, bytes)| bytes).sum();
    }

    /// The entries of a range, up to `bytes_max` but at least one. `None` unless it has the whole range.
    pub(super) fn get(&self, range: Range<u64>, bytes_max: usize) -> Option<Vec<LogEntry>> {
        let known = self.indexes();
        if range.start < known.start || known.end < range.end {
            return None;
        }
        let offset = |index: u64| (index - known.start) as usize;
        let (mut entries, mut total) = (Vec::new(), 0);
        for (entry, bytes) in self.entries.range(offset(range.start)..offset(range.end)) {
            total += bytes;
            if total > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Some(entries)
    }

    fn indexes(&self) -> Range<u64> {
        let first = self.entries.front().map_or(0, |(entry, _)| entry.log_id.index);
        first..first + self.entries.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use openraft::{CommittedLeaderId, EntryPayload};

    use super::super::types::LogId;
    use super::*;

    fn blank(indexes: Range<u64>) -> Vec<LogEntry> {
        let log_id = |index| LogId::new(CommittedLeaderId::new(1, 1), index);
        indexes.map(|it| LogEntry { log_id: log_id(it), payload: EntryPayload::Blank }).collect()
    }

    fn indexes(tail: &LogTail, range: Range<u64>, bytes_max: usize) -> Option<Vec<u64>> {
        Some(tail.get(range, bytes_max)?.iter().map(|it| it.log_id.index).collect())
    }

    #[test]
    fn only_a_range_that_is_all_there_is_returned() {
        let mut tail = LogTail::default();
        tail.append(blank(5..10));

        assert_eq!(indexes(&tail, 6..9, usize::MAX), Some(vec![6, 7, 8]));
        assert_eq!(indexes(&tail, 6..9, 1), Some(vec![6]));
        assert_eq!(indexes(&tail, 4..9, usize::MAX), None);
        assert_eq!(indexes(&tail, 6..11, usize::MAX), None);
    }

    #[test]
    fn removed_entries_and_those_before_a_gap_are_gone() {
        let mut tail = LogTail::default();
        tail.append(blank(5..10));
        tail.retain(6..8);
        assert_eq!(tail.indexes(), 6..8);

        tail.append(blank(20..22));

        assert_eq!(tail.indexes(), 20..22);
    }

    #[test]
    fn the_oldest_entries_make_room() {
        let mut tail = LogTail::default();

        tail.append(blank(0..100_000));

        assert!(tail.bytes <= limits::RAFT_LOG_TAIL_BYTES_MAX);
        assert!(tail.indexes().start > 0 && tail.indexes().end == 100_000);
    }
}
