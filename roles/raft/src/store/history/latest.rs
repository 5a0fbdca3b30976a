//! Remembers the latest versions of recently written entries, which spares a further write a dozen lookups.

use std::cell::RefCell;
use std::collections::BTreeMap;

use rollcall_meta_core::limits;

use super::SummaryRow;

/// What decides whether a version is surplus.
#[derive(Clone, Copy, Debug)]
pub(super) struct VersionSize {
    pub(super) id: u64,
    pub(super) bytes: u64,
    pub(super) is_ordinary: bool,
}

impl VersionSize {
    pub(super) fn of(SummaryRow { bytes, summary }: &SummaryRow) -> Self {
        Self { id: summary.id, bytes: *bytes, is_ordinary: summary.gray_name.is_empty() }
    }
}

/// By encoded key: the versions that follow the entry's last surplus one, newest first.
/// It must be cleared if a transaction is not committed.
#[derive(Debug, Default)]
pub(in crate::store) struct LatestVersions(RefCell<BTreeMap<Vec<u8>, Vec<VersionSize>>>);

impl LatestVersions {
    pub(super) fn insert(&self, key: Vec<u8>, versions: Vec<VersionSize>) {
        let mut entries = self.0.borrow_mut();
        if entries.len() >= limits::CONFIG_REMEMBERED_ENTRIES_MAX {
            entries.pop_first();
        }
        entries.insert(key, versions);
    }

    pub(super) fn take(&self, key: &[u8]) -> Option<Vec<VersionSize>> {
        self.0.borrow_mut().remove(key)
    }

    pub(in crate::store) fn clear(&self) {
        self.0.take();
    }
}
