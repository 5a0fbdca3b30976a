//! The deletions that syncs have made in one namespace of the target.
//!
//! A sync stores each one before it deletes the entry. Every sync of that namespace can then tell it from a deletion
//! by an operator, and all followers count the same deletions toward a bulk delete.

use std::time::Duration;

use rollcall_core::limits;
use rollcall_meta_core::config_store::ConfigKey;
use serde::{Deserialize, Serialize};

use super::ledger::{LedgerMark, SyncLedger, SyncMark};

/// How the dataIds of the pages begin.
pub(super) const DELETION_LEDGER_PREFIX: &str = "deleted-";

/// A deletion that a sync has made or is about to make.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct DeletionMark {
    /// The deleted copy.
    pub(super) copy: SyncMark,
    /// By the clock of the sync's host.
    pub(super) time_ms: u64,
    /// Whether it counts toward the bulk delete of a follower.
    pub(super) is_by_follower: bool,
}

impl LedgerMark for DeletionMark {}

impl DeletionMark {
    fn is_recent(self, now_ms: u64) -> bool {
        Duration::from_millis(now_ms.abs_diff(self.time_ms)) < limits::SYNC_DELETE_WINDOW
    }
}

#[derive(Default)]
pub(super) struct SyncDeletions {
    pub(super) ledger: SyncLedger<DeletionMark>,
}

impl SyncDeletions {
    pub(super) fn find(&self, key: &ConfigKey) -> Option<DeletionMark> {
        self.ledger.get(key)
    }

    pub(super) fn add(&mut self, key: &ConfigKey, mark: DeletionMark) {
        self.ledger.set(key, Some(mark));
    }

    pub(super) fn remove(&mut self, key: &ConfigKey) {
        self.ledger.set(key, None);
    }

    fn marks(&self) -> impl Iterator<Item = (&ConfigKey, DeletionMark)> {
        self.ledger.keys().filter_map(|key| Some((key, self.find(key)?)))
    }

    /// The entries whose deletions are no longer recent.
    pub(super) fn expired(&self, now_ms: u64) -> Vec<ConfigKey> {
        let expired = self.marks().filter(|(_, it)| !it.is_recent(now_ms));
        expired.map(|(key, _)| key.clone()).collect()
    }

    /// The number of recent deletions by followers, apart from those of the `pending` entries.
    pub(super) fn count_recent(&self, now_ms: u64, pending: &[ConfigKey]) -> usize {
        let recent = self.marks().filter(|(_, it)| it.is_by_follower && it.is_recent(now_ms));
        recent.filter(|(key, _)| !pending.contains(key)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_deletions_of_followers_count_and_each_only_once() {
        let now_ms = 2 * limits::SYNC_DELETE_WINDOW.as_millis() as u64;
        let key = |name| ConfigKey::new("n", "G", name).expect("a valid name");
        let mut deletions = SyncDeletions::default();
        for (name, time_ms, is_by_follower) in [
            ("recent", now_ms - 1, true),
            ("pending", now_ms, true),
            ("confirmed", now_ms, false),
            ("old", now_ms / 2, true),
        ] {
            let copy = SyncMark { source_ms: 1, target: 1 };
            deletions.add(&key(name), DeletionMark { copy, time_ms, is_by_follower });
        }

        assert_eq!(deletions.count_recent(now_ms, &[key("pending")]), 1);
        assert_eq!(deletions.expired(now_ms), [key("old")]);
    }
}
