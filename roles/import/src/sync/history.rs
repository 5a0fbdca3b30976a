//! What the config history of a cluster shows about an entry, where the listings and the ledger do not suffice.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_base::admin_api::config_store::VersionRow;
use rollcall_base::admin_client::escaped;
use rollcall_core::limits;
use rollcall_meta_core::config_store::ConfigKey;

use super::ledger::SyncMark;
use super::listing::EntryState;
use super::store::{StoreClient, key_query};
use crate::Fallible;

/// The last deletion of an entry.
#[derive(Clone)]
pub(super) struct EntryDeletion {
    /// That of the deleted content.
    pub(super) md5: String,
    pub(super) time_ms: u64,
}

/// Finds the deletions of some entries in one cluster.
pub(super) struct DeletionSearch<'a> {
    store: &'a StoreClient,
    /// For many entries, one search of their namespace replaces a request for each.
    found: Option<BTreeMap<ConfigKey, EntryDeletion>>,
}

impl EntryDeletion {
    fn of(row: &VersionRow) -> Option<Self> {
        Some(Self { md5: row.before.as_ref()?.md5.to_string(), time_ms: row.change.time_ms })
    }

    /// Whether it came after `entry` was last changed.
    pub(super) fn follows(&self, entry: &EntryState) -> bool {
        self.time_ms >= entry.modified_ms
    }
}

impl<'a> DeletionSearch<'a> {
    /// The `keys` are of one namespace.
    pub(super) fn new(store: &'a StoreClient, keys: &[ConfigKey]) -> Fallible<Self> {
        if keys.len() <= limits::SYNC_DELETES_MAX {
            return Ok(Self { store, found: None });
        }
        let (namespace, wanted) = (keys[0].namespace(), BTreeSet::from_iter(keys));
        let mut found = BTreeMap::new();
        store.find_version(&format!("namespace={}&deleted=true", escaped(namespace)), |row| {
            let name = &row.change;
            if let Ok(key) = ConfigKey::new(&name.namespace, &name.group, &name.data_id)
                && wanted.contains(&key)
                && let Some(deletion) = EntryDeletion::of(row)
            {
                found.entry(key).or_insert(deletion);
            }
            found.len() == wanted.len()
        })?;
        Ok(Self { store, found: Some(found) })
    }

    pub(super) fn last(&self, key: &ConfigKey) -> Fallible<Option<EntryDeletion>> {
        match &self.found {
            Some(found) => Ok(found.get(key).cloned()),
            None => last_deletion(self.store, key),
        }
    }
}

pub(super) fn last_deletion(
    store: &StoreClient,
    key: &ConfigKey,
) -> Fallible<Option<EntryDeletion>> {
    let filter = format!("{}&deleted=true", key_query(key));
    let row = store.find_version(&filter, |it| it.before.is_some())?;
    Ok(row.as_ref().and_then(EntryDeletion::of))
}

/// Whether someone has brought back an entry of this cluster after its deletion. A restore keeps the entry's time.
pub(super) fn was_restored(
    store: &StoreClient,
    key: &ConfigKey,
    entry: &EntryState,
) -> Fallible<bool> {
    Ok(last_deletion(store, key)?.is_some_and(|it| it.follows(entry)))
}

/// Whether the source itself has gone from the content of `copy` to its present state. A source that
/// was rebuilt, or that is another cluster, has no such record.
pub(super) fn has_replaced(
    source: &StoreClient,
    key: &ConfigKey,
    copy: &EntryState,
    present: Option<&EntryState>,
) -> Fallible<bool> {
    let mut is_current = None;
    let row = source.find_version(&key_query(key), |row| {
        let after = row.after.as_ref().map(|it| it.md5.as_str());
        !*is_current.get_or_insert(after == present.map(|it| it.md5.as_str()))
            || row.before.as_ref().is_some_and(|it| it.md5.as_str() == copy.md5)
    })?;
    Ok(row.is_some() && is_current == Some(true))
}

/// The mark that a sync would have stored for `copy`, if the source had the same entry while the target did.
pub(super) fn lost_mark(
    source: &StoreClient,
    key: &ConfigKey,
    copy: &EntryState,
) -> Fallible<Option<SyncMark>> {
    let mut candidates = Vec::new();
    source.find_version(&key_query(key), |row| {
        // To go back to content that the source had replaced by then is an edit.
        let is_earlier = row.change.time_ms < copy.modified_ms;
        let is_same = row.before.as_ref().is_some_and(|it| it.md5.as_str() == copy.md5);
        candidates.extend((is_same && !is_earlier).then_some(row.change.version));
        is_earlier
    })?;
    for version in candidates {
        let original = source.entry_before(key, version)?.as_ref().map(EntryState::of);
        if let Some(original) = original.filter(|it| it.digest == copy.digest) {
            return Ok(Some(SyncMark { source_ms: original.modified_ms, target: copy.version() }));
        }
    }
    Ok(None)
}
