//! The config entries in the settings file.
//!
//! They have their own table with one row each, so a write costs only what it changes, and a
//! release without them ignores them.

use std::sync::Arc;

use redb::{Database, ReadableDatabase, ReadableTable, TableError, WriteTransaction};
use rollcall_io::encryption::Cipher;
use rollcall_meta_core::config_store::{ConfigChange, ConfigEntry, ConfigStore, HistoryCursor};

use crate::database::{METADATA, SecretTable, decode, encode, read_metadata};

/// Created by the first entry.
pub(super) const CONFIGS: SecretTable<&[u8]> = SecretTable::new("configs");

/// The key of the end of the history in the metadata table.
const CURSOR_KEY: &str = "config_cursor";

/// Reads all rows, and the end of the history.
pub(super) fn read(database: &Database, cipher: &Cipher) -> Result<ConfigStore, redb::Error> {
    let cursor = read_metadata(database, CURSOR_KEY)?.and_then(|it| decode(&it)?);
    Ok(read_entries(database, cipher)?.with_cursor(cursor))
}

fn read_entries(database: &Database, cipher: &Cipher) -> Result<ConfigStore, redb::Error> {
    let table = match database.begin_read()?.open_table(CONFIGS.0) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(ConfigStore::default()),
        table => table?,
    };
    let undecodable = || redb::Error::Corrupted("a config entry cannot be decoded".to_owned());
    let rows = table.iter()?;
    let entries = rows.map(|row| {
        let (key, value) = row?;
        let plain = CONFIGS.open(cipher, &key.value(), value.value())?;
        decode::<Arc<ConfigEntry>>(&plain).ok_or_else(undecodable)
    });
    entries.collect()
}

pub(super) fn write_cursor(
    write: &WriteTransaction,
    cursor: Option<HistoryCursor>,
) -> Result<(), redb::Error> {
    write.open_table(METADATA)?.insert(CURSOR_KEY, &*encode(&cursor))?;
    Ok(())
}

/// Changes the table, which holds `stored`, so that it holds `after`.
pub(super) fn write(
    write: &WriteTransaction,
    cipher: &Cipher,
    stored: &ConfigStore,
    after: &ConfigStore,
) -> Result<(), redb::Error> {
    let mut changes = stored.changes_to(after).peekable();
    if changes.peek().is_none() {
        return Ok(());
    }
    let mut table = write.open_table(CONFIGS.0)?;
    for change in changes {
        match change {
            ConfigChange::Stored(entry) => {
                let key = row_key(entry);
                table.insert(&*key, &*CONFIGS.seal(cipher, &&*key, encode(entry)))?
            }
            ConfigChange::Removed(entry) => table.remove(&*row_key(entry))?,
        };
    }
    Ok(())
}

pub(super) fn row_key(entry: &ConfigEntry) -> Vec<u8> {
    match entry.gray() {
        Some(_) => encode(&entry.id()),
        None => encode(entry.key()),
    }
}

/// About the size of the rows that differ between two stores.
pub(super) fn changed_bytes(stored: &ConfigStore, after: &ConfigStore) -> usize {
    let bytes = stored.changes_to(after).map(|change| match change {
        ConfigChange::Stored(entry) => entry.memory_bytes(),
        ConfigChange::Removed(_) => 0,
    });
    bytes.sum()
}
