//! Lets a standalone node put off the rows of config entries, and of the index of their history, during a burst of writes.
//!
//! Each version in the history has the whole entry after its change, and is synced before the write is
//! acknowledged. The rows can therefore follow later, once for all changes of an entry. Until then, a start
//! applies those versions to the rows.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;
use std::sync::Arc;

use redb::{Database, ReadableTable, WriteTransaction};
use rollcall_io::encryption::Cipher;
use rollcall_meta_core::config_store::{
    ConfigChange, ConfigStore, ConfigVersion, EntryLayout, HistoryCursor,
};
use rollcall_meta_core::limits;

use super::config_store::{self, changed_bytes, row_key};
use super::history::HistoryReader;
use crate::database::{DEFERRED_KEY, METADATA, decode, read_metadata};

/// The config entries of a file.
pub(super) struct StoredConfigs {
    pub(super) current: ConfigStore,
    /// What the rows hold, if they are behind.
    pub(super) rows: Option<ConfigStore>,
}

impl StoredConfigs {
    pub(super) fn read(database: &Database, cipher: &Cipher) -> Result<Self, redb::Error> {
        let rows = config_store::read(database, cipher)?;
        let Some(rows_id) = read_metadata(database, DEFERRED_KEY)? else {
            return Ok(Self { current: rows, rows: None });
        };
        let missing = || redb::Error::Corrupted("the last config changes are missing".to_owned());
        let (rows_id, end) = decode::<u64>(&rows_id).zip(rows.cursor()).ok_or_else(missing)?;
        let history = HistoryReader::open(database, cipher, Some(end))?.ok_or_else(missing)?;
        let mut changed = BTreeMap::new();
        for id in (rows_id..=end.last_id).skip(1) {
            let ConfigVersion { before, after, .. } = history.version(id)?.ok_or_else(missing)?;
            changed.insert(row_key(after.as_ref().or(before.as_ref()).ok_or_else(missing)?), after);
        }
        let unchanged = rows.iter_all().filter(|it| !changed.contains_key(&row_key(it)));
        let entries = unchanged.chain(changed.values().flatten()).cloned();
        Ok(Self {
            current: ConfigStore::from_iter(entries).with_cursor(Some(end)),
            rows: Some(rows.with_cursor(Some(HistoryCursor { last_id: rows_id, ..end }))),
        })
    }

    /// What the rows hold.
    pub(super) fn into_rows(self) -> ConfigStore {
        self.rows.unwrap_or(self.current)
    }
}

/// Whether the `rows` may stay as they are, for a write that leads from `before` to `after` with these versions.
pub(super) fn may_defer(
    rows: &ConfigStore,
    [before, after]: [&ConfigStore; 2],
    versions: &[ConfigVersion],
) -> bool {
    let Some((stored, end)) = rows.cursor().zip(after.cursor()) else {
        return false;
    };
    let begins_burst = before.cursor() == Some(stored);
    let versions_min = if begins_burst { limits::CONFIG_BURST_VERSIONS_MIN } else { 1 };
    if versions.len() < versions_min
        || before.cursor().map(|it| it.last_id + versions.len() as u64) != Some(end.last_id)
        || after.layout() != EntryLayout::Extended
        || stored.history != end.history
        || end.last_id.saturating_sub(stored.last_id) > limits::CONFIG_DEFERRED_VERSIONS_MAX
        || (after.memory_bytes() > limits::CONFIG_SAVE_BYTES
            && changed_bytes(rows, after) > limits::CONFIG_SAVE_BYTES)
    {
        return false;
    }
    // The change of a draft has no version.
    let recorded = versions.iter().flat_map(|it| it.after.as_ref().or(it.before.as_ref()));
    let recorded = BTreeSet::from_iter(recorded.map(Arc::as_ptr));
    before.changes_to(after).all(|(ConfigChange::Stored(entry) | ConfigChange::Removed(entry))| {
        recorded.contains(&ptr::from_ref(entry))
    })
}

/// Whether the file has deferred rows.
pub(super) fn is_marked(write: &WriteTransaction) -> Result<bool, redb::Error> {
    Ok(write.open_table(METADATA)?.get(DEFERRED_KEY)?.is_some())
}

#[cfg(test)]
mod tests;
