//! Tracks how much of the log is live data, to decide when a snapshot is worthwhile.

use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;

use super::record::JournalEntry;
use super::segment;
use crate::data::store::DatumStore;
use crate::limits;

/// The size of all live publishers as standalone records. In a log, delta encoding makes most of
/// them smaller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct JournalUsage {
    bytes: u64,
    publishers: u64,
    /// The number of records in the log, live or not.
    records: u64,
    /// The memory that a replay would need for the publishers and services that are gone.
    pub(super) gone_bytes: u64,
}

impl JournalUsage {
    /// Starts with no live publisher and a log of `records` records.
    pub(super) fn new(records: u64) -> Self {
        Self { records, ..Self::default() }
    }

    /// Counts an appended record.
    pub(super) fn on_record(&mut self) {
        self.records += 1;
    }

    /// Resets the record count when a snapshot starts a new log. The snapshot holds one record per
    /// publisher.
    pub(super) fn on_log_restarted(&mut self) {
        self.records = self.publishers;
        self.gone_bytes = 0;
    }

    /// Counts a publisher, which may replace one with the same id.
    #[inline]
    pub(super) fn put(
        &mut self,
        data_info_id: &DataInfoId,
        publisher: &Publisher,
        replaced: Option<&Publisher>,
    ) {
        if let Some(replaced) = replaced {
            self.bytes += JournalEntry::changing_len(publisher) as u64;
            self.bytes -= JournalEntry::changing_len(replaced) as u64;
        } else {
            self.bytes += bytes(data_info_id, publisher);
            self.publishers += 1;
        }
    }

    /// Subtracts a publisher. It must be the one that was last put under its id.
    pub(super) fn remove(&mut self, data_info_id: &DataInfoId, publisher: &Publisher) {
        self.bytes -= bytes(data_info_id, publisher);
        self.publishers -= 1;
    }

    pub(super) fn bytes(self) -> u64 {
        self.bytes
    }

    /// Whether a log of `bytes` takes too much disk space or replay time. The node's slack is
    /// divided among its `shards`.
    pub(super) fn is_log_long(self, bytes: u64, shards: u16) -> bool {
        let share = |slack: u64| slack / u64::from(shards);
        bytes > 2 * self.bytes + share(limits::JOURNAL_SLACK_BYTES)
            || self.records > 2 * self.publishers + share(limits::JOURNAL_SLACK_RECORDS)
    }

    /// A replay may use the memory of a core's tables of removals, which are still empty then. The live
    /// size is added, so that a large shard is not rewritten for a few removals.
    pub(super) fn has_too_many_gone(self, table_bytes_max: u64) -> bool {
        const TABLES_MIN: u64 = 4;
        self.gone_bytes > TABLES_MIN * table_bytes_max + 2 * self.bytes
    }

    /// Whether a snapshot is much smaller than `unsynced` bytes of changes. When publishers change
    /// repeatedly, only the last state of each has to be fsynced.
    pub(super) fn is_rewrite_cheaper(self, unsynced: u64) -> bool {
        unsynced > limits::JOURNAL_REWRITE_RATIO * self.bytes + limits::JOURNAL_REWRITE_BYTES
    }

    /// Whether a log of `bytes` would be much shorter with only the live publishers.
    pub(super) fn is_mostly_dead(self, bytes: u64) -> bool {
        bytes > self.bytes * 5 / 4
    }

    /// Runs `check` if the shard is small. Does nothing in release builds.
    pub(super) fn check_if_small(self, datums: &DatumStore) {
        const FEW: usize = 100;
        if cfg!(debug_assertions) && datums.len() <= FEW && self.publishers <= FEW as u64 {
            self.check(datums);
        }
    }

    /// Asserts that the totals match a recount. Does nothing in release builds.
    pub(super) fn check(self, datums: &DatumStore) {
        debug_assert_eq!(self, self.recounted(datums), "the tracked usage differs from a recount");
    }

    /// The totals from a recount of all publishers, with the same record count.
    fn recounted(self, datums: &DatumStore) -> Self {
        let mut usage = Self { bytes: 0, publishers: 0, ..self };
        let mut index = 0;
        while let Some((found, data_info_id, datum)) = datums.next_from(index) {
            for publisher in datum.publishers().iter() {
                usage.put(data_info_id, publisher, None);
            }
            index = found + 1;
        }
        usage
    }
}

/// The record size of a live publisher, independent of its version.
fn bytes(data_info_id: &DataInfoId, publisher: &Publisher) -> u64 {
    (segment::FRAGMENT_HEAD_BYTES + JournalEntry::put_len(data_info_id, publisher)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Live publishers of 100 bytes each, in a log without dead records.
    fn usage_of(publishers: u64) -> JournalUsage {
        JournalUsage { bytes: publishers * 100, publishers, records: publishers, gone_bytes: 0 }
    }

    #[test]
    fn a_log_is_long_at_twice_what_is_live_and_its_share_of_the_slack() {
        let usage = usage_of(1000);
        let slack = limits::JOURNAL_SLACK_BYTES / 2;

        assert!(!usage.is_log_long(200_000 + slack, 2));
        assert!(usage.is_log_long(200_001 + slack, 2));
        assert!(!usage.is_log_long(200_001 + slack, 1));
    }

    #[test]
    fn a_log_is_long_by_its_records_until_it_restarts() {
        let mut usage = usage_of(1000);
        for _ in 0..=1000 + limits::JOURNAL_SLACK_RECORDS / 2 {
            usage.on_record();
        }
        assert!(usage.is_log_long(0, 2));

        usage.on_log_restarted();

        assert!(!usage.is_log_long(0, 2));
    }

    #[test]
    fn a_snapshot_is_cheaper_than_many_changes_of_few_publishers() {
        let few = limits::JOURNAL_REWRITE_BYTES + limits::JOURNAL_REWRITE_RATIO * 100_000;

        assert!(!usage_of(1000).is_rewrite_cheaper(few));
        assert!(usage_of(1000).is_rewrite_cheaper(few + 1));
    }
}
