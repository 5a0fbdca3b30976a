//! The config entries in the settings file.
//!
//! They have their own table with one row each, so a write costs only what it changes, and a
//! release without them ignores them.

use std::sync::Arc;

use redb::{
    Database, ReadableDatabase, ReadableTable, TableDefinition, TableError, WriteTransaction,
};
use rollcall_meta_core::config_store::{ConfigChange, ConfigEntry, ConfigStore};

use crate::database::{METADATA, decode, encode, read_metadata};

/// Created by the first entry.
const CONFIGS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("configs");

/// The key of the end of the history in the metadata table.
const CURSOR_KEY: &str = "config_cursor";

/// Reads all entries and the end of their history.
pub(super) fn read(database: &Database) -> Result<ConfigStore, redb::Error> {
    let cursor = read_metadata(database, CURSOR_KEY)?.and_then(|it| decode(&it)?);
    Ok(read_entries(database)?.with_cursor(cursor))
}

fn read_entries(database: &Database) -> Result<ConfigStore, redb::Error> {
    let table = match database.begin_read()?.open_table(CONFIGS) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(ConfigStore::default()),
        table => table?,
    };
    let undecodable = || redb::Error::Corrupted("a config entry cannot be decoded".to_owned());
    let rows = table.iter()?;
    rows.map(|row| decode::<Arc<ConfigEntry>>(row?.1.value()).ok_or_else(undecodable)).collect()
}

/// Changes the table, which holds `stored`, so that it holds `after`.
pub(super) fn write(
    write: &WriteTransaction,
    stored: &ConfigStore,
    after: &ConfigStore,
) -> Result<(), redb::Error> {
    if stored.cursor() != after.cursor() {
        write.open_table(METADATA)?.insert(CURSOR_KEY, &*encode(&after.cursor()))?;
    }
    let mut changes = stored.changes_to(after).peekable();
    if changes.peek().is_none() {
        return Ok(());
    }
    let mut table = write.open_table(CONFIGS)?;
    for change in changes {
        match change {
            ConfigChange::Stored(entry) => table.insert(&*row_key(entry), &*encode(entry))?,
            ConfigChange::Removed(entry) => table.remove(&*row_key(entry))?,
        };
    }
    Ok(())
}

fn row_key(entry: &ConfigEntry) -> Vec<u8> {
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
