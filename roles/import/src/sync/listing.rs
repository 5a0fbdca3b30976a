//! The entries of one namespace on one side of a sync, without their content.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_base::admin_api::config_store::{EntryDescription, VersionRow};
use rollcall_core::migration::ledger::fingerprint;
use rollcall_meta_core::config_store::ConfigKey;

/// The group whose entries hold the ledgers of a namespace. It is never copied.
pub const LEDGER_GROUP: &str = "ROLLCALL_SYNC";

/// What is compared of an entry's ordinary version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct EntryState {
    /// Covers the content and the attributes.
    pub(super) digest: u64,
    pub(super) md5: String,
    pub(super) bytes: usize,
    pub(super) created_ms: u64,
    pub(super) modified_ms: u64,
}

/// Identifies the last change of any entry that the key may read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct LatestChange {
    pub(super) version: u64,
    pub(super) time_ms: u64,
}

#[derive(Default)]
pub(super) struct NamespaceListing {
    pub(super) entries: BTreeMap<ConfigKey, EntryState>,
    /// The entries that the key may list, but not read.
    pub(super) unreadable: BTreeSet<ConfigKey>,
    /// The MD5 of each entry in [`LEDGER_GROUP`].
    pub(super) ledger_pages: BTreeMap<ConfigKey, String>,
    /// The listing has all changes up to this one.
    pub(super) latest: Option<LatestChange>,
}

/// Whether a client may have encrypted an entry. Listings lack the data key that it then has.
pub(super) fn may_be_encrypted(data_id: &str) -> bool {
    data_id.starts_with("cipher-")
}

impl EntryState {
    /// Ledgers depend on the digest, so it must never change.
    pub(super) fn of(entry: &EntryDescription) -> Self {
        let md5 = entry.md5.clone().unwrap_or_default();
        let data_key =
            if may_be_encrypted(&entry.data_id) { &entry.encrypted_data_key } else { "" };
        let parts = [&md5, &entry.kind, &entry.app, &entry.description, &entry.tags, data_key];
        Self {
            digest: fingerprint(&parts),
            md5,
            bytes: entry.bytes,
            created_ms: entry.created_ms,
            modified_ms: entry.modified_ms,
        }
    }

    /// Changes with every write, even with one that restores an earlier value.
    pub(super) fn version(&self) -> u64 {
        self.digest ^ self.modified_ms
    }
}

impl LatestChange {
    pub(super) fn of(row: &VersionRow) -> Self {
        Self { version: row.change.version, time_ms: row.change.time_ms }
    }
}

impl NamespaceListing {
    pub(super) fn remove(&mut self, key: &ConfigKey) {
        self.entries.remove(key);
        self.unreadable.remove(key);
        self.ledger_pages.remove(key);
    }

    /// Adds a row. A gray version is left out, because its rule selects the clients of its own site.
    pub(super) fn add(&mut self, key: ConfigKey, row: &EntryDescription) {
        match &row.md5 {
            _ if !row.gray.is_empty() => {}
            md5 if key.group() == LEDGER_GROUP => {
                self.ledger_pages.insert(key, md5.clone().unwrap_or_default());
            }
            Some(_) => drop(self.entries.insert(key, EntryState::of(row))),
            None => drop(self.unreadable.insert(key)),
        }
    }
}
