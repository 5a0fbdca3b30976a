//! How much of what is written is live, and so when writing it anew is worth it.

use crate::data::datums::DatumStore;
use crate::limits;
use crate::model::names::DataInfoId;
use crate::model::publisher::Publisher;

use super::record::Entry;
use super::segment;

/// What all live publishers take as records, each by itself: in a log they are mostly smaller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Accounts {
    bytes: u64,
    publishers: u64,
    /// How many records the log has, of whoever is live or not.
    records: u64,
}

impl Accounts {
    /// Nobody is live, and the log has so many records.
    pub(super) fn new(records: u64) -> Self {
        Self {
            records,
            ..Self::default()
        }
    }

    /// The log has one more record.
    pub(super) fn on_record(&mut self) {
        self.records += 1;
    }

    /// The log begins anew behind a snapshot: whoever is not in the log by now is in that.
    pub(super) fn on_log_begun(&mut self) {
        self.records = self.publishers;
    }

    /// A publisher is there, in the place of another with its id or of none.
    #[inline]
    pub(super) fn put(
        &mut self,
        data_info_id: &DataInfoId,
        publisher: &Publisher,
        replaced: Option<&Publisher>,
    ) {
        if let Some(replaced) = replaced {
            self.bytes += Entry::changing_len(publisher) as u64;
            self.bytes -= Entry::changing_len(replaced) as u64;
        } else {
            self.bytes += bytes(data_info_id, publisher);
            self.publishers += 1;
        }
    }

    /// A publisher is gone: the very one that was put last.
    pub(super) fn remove(&mut self, data_info_id: &DataInfoId, publisher: &Publisher) {
        self.bytes -= bytes(data_info_id, publisher);
        self.publishers -= 1;
    }

    pub(super) fn bytes(self) -> u64 {
        self.bytes
    }

    /// Whether a log of so many bytes, one of as many as the node has shards, takes more of the disk, or of the next start's time, than
    /// it may.
    pub(super) fn is_log_long(self, bytes: u64, shards: u16) -> bool {
        let share = |slack: u64| slack / u64::from(shards);
        bytes > 2 * self.bytes + share(limits::JOURNAL_SLACK_BYTES)
            || self.records > 2 * self.publishers + share(limits::JOURNAL_SLACK_RECORDS)
    }

    /// Whether all publishers are far less to bring to the medium than so many bytes of changes: where publishers change again and again,
    /// only the last of each has to get there.
    pub(super) fn is_rewrite_cheaper(self, unsynced: u64) -> bool {
        unsynced > limits::JOURNAL_REWRITE_RATIO * self.bytes + limits::JOURNAL_REWRITE_BYTES
    }

    /// Whether a log of so many bytes would be far shorter with the live publishers alone.
    pub(super) fn is_mostly_dead(self, bytes: u64) -> bool {
        bytes > self.bytes * 5 / 4
    }

    /// That they are what a count of all comes to, where that is soon counted. Free in a release.
    pub(super) fn check_if_few(self, datums: &DatumStore) {
        const FEW: usize = 100;
        if cfg!(debug_assertions) && datums.len() <= FEW && self.publishers <= FEW as u64 {
            self.check(datums);
        }
    }

    /// That they are what a count of all comes to. Free in a release.
    pub(super) fn check(self, datums: &DatumStore) {
        debug_assert_eq!(self, self.recounted(datums), "accounts and a recount");
    }

    /// The same log, with what a count of all publishers comes to.
    fn recounted(self, datums: &DatumStore) -> Self {
        let mut accounts = Self::new(self.records);
        let mut place = 0;
        while let Some((found, data_info_id, datum)) = datums.next_from(place) {
            for publisher in datum.publishers().iter() {
                accounts.put(data_info_id, publisher, None);
            }
            place = found + 1;
        }
        accounts
    }
}

/// What a live publisher takes, under whatever version.
fn bytes(data_info_id: &DataInfoId, publisher: &Publisher) -> u64 {
    (segment::FRAGMENT_HEAD_BYTES + Entry::put_len(data_info_id, publisher)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// So many live publishers of 100 bytes, in a log without a dead record.
    fn accounts(publishers: u64) -> Accounts {
        Accounts {
            bytes: publishers * 100,
            publishers,
            records: publishers,
        }
    }

    #[test]
    fn a_log_is_long_at_twice_what_is_live_and_its_share_of_the_slack() {
        let accounts = accounts(1000);
        let slack = limits::JOURNAL_SLACK_BYTES / 2;

        assert!(!accounts.is_log_long(200_000 + slack, 2));
        assert!(accounts.is_log_long(200_001 + slack, 2));
        assert!(!accounts.is_log_long(200_001 + slack, 1));
    }

    #[test]
    fn a_log_is_long_by_its_records_until_it_begins_anew() {
        let mut accounts = accounts(1000);
        for _ in 0..=1000 + limits::JOURNAL_SLACK_RECORDS / 2 {
            accounts.on_record();
        }
        assert!(accounts.is_log_long(0, 2));

        accounts.on_log_begun();

        assert!(!accounts.is_log_long(0, 2));
    }

    #[test]
    fn many_changes_of_few_publishers_are_cheaper_written_anew() {
        let few = limits::JOURNAL_REWRITE_BYTES + limits::JOURNAL_REWRITE_RATIO * 100_000;

        assert!(!accounts(1000).is_rewrite_cheaper(few));
        assert!(accounts(1000).is_rewrite_cheaper(few + 1));
    }
}
