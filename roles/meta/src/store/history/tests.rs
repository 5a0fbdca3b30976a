//! Tests of the history in the settings file.

use std::sync::Arc;

use rollcall_core::meta::MetaState;
use rollcall_core::meta::config_store::{
    ConfigAttributes, ConfigAuthor, ConfigEntry, ConfigKey, ConfigStore,
};

use super::*;
use crate::store::SettingsStore;

const ALL: HistoryRetention = HistoryRetention { since_ms: 0, bytes_max: u64::MAX };

/// Two entries take turns. The time of a version is its id.
fn version(id: u64) -> ConfigVersion {
    let key = ConfigKey::new("", "group", &(id % 2).to_string()).expect("a valid key");
    let entry =
        ConfigEntry::new(key.clone(), id.to_string().into(), ConfigAttributes::default(), id);
    ConfigVersion {
        id,
        key,
        at_ms: id,
        author: ConfigAuthor::default(),
        before: None,
        after: entry.ok().map(Arc::new),
    }
}

fn save(store: &mut SettingsStore, (history, last_id): (u64, u64), ids: &[u64]) {
    let configs = ConfigStore::default().with_cursor(Some(HistoryCursor { history, last_id }));
    store.stage(ids.iter().copied().map(version).collect(), ALL);
    store.replace(&MetaState::default().with_configs(configs), None).expect("room");
}

fn reader(store: &SettingsStore) -> HistoryReader {
    store.history().expect("a sound file").expect("a history")
}

fn ids(store: &SettingsStore, query: VersionQuery) -> Vec<u64> {
    let page = reader(store).page(&VersionQuery { limit: 100, ..query }).expect("a sound file");
    page.versions.iter().map(|it| it.id).collect()
}

#[test]
fn versions_are_listed_after_a_restart_and_expire_by_age_and_size() {
    let directory = tempfile::tempdir().expect("a directory");
    let open = || SettingsStore::open(directory.path()).expect("a sound file");
    save(&mut open().0, (1, 8), &[1, 2, 3, 4, 5, 6, 7, 8]);
    let (mut store, state) = open();

    assert!(state.is_upgraded());
    let query = VersionQuery { key: Some(version(1).key), below: Some(7), skip: 1, limit: 0 };
    assert_eq!(ids(&store, query), [3, 1]);
    assert_eq!(reader(&store).version(2).ok(), Some(Some(version(2))));

    store.amend_history(1, [], HistoryRetention { since_ms: 5, ..ALL }).expect("room");
    assert_eq!(ids(&store, VersionQuery::default()), [8, 7, 6, 5]);
    let bytes_max = reader(&store).extent.bytes - 1;
    store.amend_history(1, [version(2)], HistoryRetention { bytes_max, ..ALL }).expect("room");
    assert_eq!(ids(&store, VersionQuery::default()), [8, 7, 6]);
    assert_eq!(reader(&store).version(5).ok(), Some(None));
    assert_eq!(reader(&store).gap(u64::MAX).ok(), Some(None));
}

#[test]
fn gaps_are_found_and_versions_of_another_past_are_dropped() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut store, _) = SettingsStore::open(directory.path()).expect("a new file");
    save(&mut store, (1, 9), &[2, 3, 6, 7]);

    let gaps = [u64::MAX, 8, 4, 1].map(|it| reader(&store).gap(it).expect("a sound file"));
    assert_eq!(gaps, [Some(8..=9), Some(4..=5), Some(1..=1), None]);
    let records = reader(&store).records(3..=6, 0).expect("a sound file");
    assert!(
        records.iter().map(|it| VersionBytes::decode(&it.bytes)).eq([6, 3].map(version).map(Some))
    );

    save(&mut store, (1, 6), &[]);
    assert_eq!(ids(&store, VersionQuery::default()), [6, 3, 2]);
    save(&mut store, (2, 6), &[1]);
    store.amend_history(1, [version(2)], ALL).expect("room");
    assert_eq!(ids(&store, VersionQuery::default()), [1]);
}
