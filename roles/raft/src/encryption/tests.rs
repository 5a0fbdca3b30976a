//! Tests the conversion of the databases between keys.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use redb::{Database, ReadableTable, TableDefinition};
use rollcall_io::encryption::EncryptionKey;
use rollcall_meta_core::cluster_settings::purges::Purges;
use rollcall_meta_core::config_store::{
    ConfigEntry, ConfigKey, ConfigStore, ConfigVersion, HistoryCursor, VersionQuery,
};
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::model::names::DataInfoId;

use super::*;
use crate::store::{HistoryRetention, SettingsStore, StoredVersion, VersionBytes};

const MARKER: &str = "q7Zr-marked-Xk2";
const ALL: HistoryRetention = HistoryRetention::ALL;
const CURSOR: HistoryCursor = HistoryCursor { history: 1, last_id: 2 };

fn keys(current: Option<char>, previous: Option<char>) -> Keyring {
    let key = |digit: char| EncryptionKey::from_hex(&digit.to_string().repeat(64));
    Keyring { current: current.and_then(key), previous: previous.and_then(key) }
}

fn version(id: u64) -> ConfigVersion {
    let key = ConfigKey::new("", "G", "db").expect("a valid key");
    let entry = ConfigEntry::new(key.clone(), MARKER.into(), Default::default(), id);
    let after = entry.ok().map(Arc::new);
    ConfigVersion { id, key, at_ms: id, author: Default::default(), before: None, after }
}

/// Stores the marker in an entry, its versions, the saved state, the log and a copy of the file.
fn fill(directory: &Path, keys: &Keyring) -> MetaState {
    let (mut store, state) = SettingsStore::open(directory, keys).expect("a new file");
    let configs = ConfigStore::from_iter(version(2).after).with_cursor(Some(CURSOR));
    let mut state = state.with_configs(configs);
    for name in ["in the state", "in the log"] {
        let data_info_id = DataInfoId::new(name, "", "G");
        let put = MetaCommand::Put { data_info_id, version: 1, value: MARKER.into() };
        state.apply(put.clone()).expect("a new value");
        store.stage(vec![version(1), version(2)], ALL);
        store.record(&put, &state).expect("room");
    }
    store.back_up().expect("room");
    state
}

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).expect("a directory").map(|it| it.expect("a file").path());
    paths.map(|path| (path.clone(), fs::read(path).expect("a readable file"))).collect()
}

fn has_marker(directory: &Path) -> bool {
    contents(directory).values().any(|it| String::from_utf8_lossy(it).contains(MARKER))
}

fn start(directory: &Path, keys: &Keyring) -> Result<bool, OpenError> {
    CheckedDatabases::open(directory, keys)?.0.convert(directory, keys)
}

#[test]
fn files_keep_their_content_when_encryption_is_turned_on_changed_and_turned_off() {
    let folder = tempfile::tempdir().expect("a directory");
    let (directory, state) = (folder.path(), fill(folder.path(), &Keyring::default()));
    assert!(has_marker(directory));
    for keys in [keys(Some('a'), None), keys(Some('b'), Some('a')), keys(None, Some('b'))] {
        // A crash has left an unfinished copy.
        fs::write(directory.join("operators.alone.next"), MARKER).expect("room");
        assert!(start(directory, &keys).expect("the keys fit"));
        assert_eq!(has_marker(directory), keys.current.is_none());
        let keys = Keyring { previous: None, ..keys };
        assert!(!start(directory, &keys).expect("the previous key is not needed again"));
        let (mut store, stored) = SettingsStore::open(directory, &keys).expect("a sound file");
        assert_eq!(stored, state);
        let history = store.history().expect("a sound file").expect("a history");
        assert_eq!(history.version(1).expect("a sound file"), Some(version(1)));
    }
}

#[test]
fn a_missing_or_wrong_key_is_named_and_changes_no_file() {
    let folder = tempfile::tempdir().expect("a directory");
    fill(folder.path(), &keys(Some('a'), None));
    assert!(!has_marker(folder.path()));
    let (before, needed) = (contents(folder.path()), keys(Some('a'), None).current_id());
    for wrong in [keys(None, None), keys(Some('b'), None), keys(Some('b'), Some('c'))] {
        let error = start(folder.path(), &wrong).expect_err("the key is wrong").to_string();
        assert!(error.contains(&format!("with the key {}", needed.expect("a key"))), "{error}");
        assert!(contents(folder.path()) == before);
    }
}

#[test]
fn a_record_that_is_altered_with_valid_checksums_is_found_and_changes_no_file() {
    for table in ["commands", "config_summaries"] {
        let (folder, keys) = (tempfile::tempdir().expect("a directory"), keys(Some('a'), None));
        fill(folder.path(), &keys);
        let database = Database::open(folder.path().join("operators.redb")).expect("a sound file");
        let write = database.begin_write().expect("a sound file");
        let mut rows =
            write.open_table(TableDefinition::<u64, &[u8]>::new(table)).expect("a table");
        let first = rows.first().expect("a sound file").map(|(_, it)| it.value().to_vec());
        rows.insert(99, &*first.expect("a row")).expect("room");
        drop(rows);
        write.commit().expect("room");
        drop(database);
        let before = contents(folder.path());

        let error = start(folder.path(), &keys).expect_err("a row is in another place").to_string();

        assert!(error.contains(&format!("record of the table {table} was altered")), "{error}");
        assert!(contents(folder.path()) == before);
    }
}

#[test]
fn a_purged_version_keeps_its_summary_and_is_not_stored_again() {
    let (folder, keys) = (tempfile::tempdir().expect("a directory"), keys(Some('a'), None));
    fill(folder.path(), &keys);
    let (mut store, mut state) = SettingsStore::open(folder.path(), &keys).expect("a sound file");
    let until = HistoryCursor { last_id: 1, ..CURSOR };
    let purge =
        Purges::command(&state, &version(1).key, until, 0).expect("room").expect("a new purge");
    state.apply(purge.clone()).expect("a new value");
    assert_eq!(Purges::command(&state, &version(1).key, until, 0), Ok(None));
    store.stage(Vec::new(), ALL);
    store.record(&purge, &state).expect("room");
    for sent_by_peer in [None, Some(StoredVersion::Whole(version(1)))] {
        store.amend_history(CURSOR.history, sent_by_peer, ALL).expect("room");
        let history = store.history().expect("a sound file").expect("a history");
        let versions = [1, 2].map(|id| history.version(id).expect("a sound file"));
        assert_eq!(versions, [None, Some(version(2))]);
        let query = VersionQuery { limit: 9, ..VersionQuery::default() };
        let page = history.page(&query, &Default::default()).expect("a sound file");
        assert_eq!(page.versions, [version(2).summary(), version(1).summary().purged()]);
        assert_eq!(history.gap(u64::MAX).expect("a sound file"), None);
        let sent = history.records(1..=2, 0).expect("a sound file");
        let purged = StoredVersion::Purged(version(1).summary().purged().into());
        assert_eq!(
            Vec::from_iter(sent.iter().filter_map(|it| VersionBytes::decode(&it.bytes))),
            [StoredVersion::Whole(version(2)), purged]
        );
    }
}
