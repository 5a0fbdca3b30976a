//! Tests of the history in the settings file.

use std::sync::Arc;

use redb::ReadableTableMetadata;
use rollcall_meta_core::cluster::{ClusterCommand, ClusterState};
use rollcall_meta_core::config_store::{
    Approval, ConfigAttributes, ConfigAuthor, ConfigEntry, ConfigKey, ConfigStore, GrayRule, Review,
};
use rollcall_meta_core::{MetaCommand, MetaState, UnfilteredConfigs};

use super::*;
use crate::store::SettingsStore;

const ALL: HistoryRetention = HistoryRetention::ALL;

/// Two entries take turns. The time of a version is its id.
fn version(id: u64) -> ConfigVersion {
    version_of(&(id % 2).to_string(), id, &id.to_string())
}

fn version_of(data_id: &str, id: u64, content: &str) -> ConfigVersion {
    let key = ConfigKey::new("", "group", data_id).expect("a valid key");
    let entry = ConfigEntry::new(key.clone(), content.into(), ConfigAttributes::default(), id);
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

fn reader(store: &mut SettingsStore) -> HistoryReader {
    store.history().expect("a sound file").expect("a history")
}

fn ids(store: &mut SettingsStore, query: VersionQuery) -> Vec<u64> {
    let page = reader(store)
        .page(&VersionQuery { limit: 100, ..query }, &DeletedNamespaces::default())
        .expect("a sound file");
    page.versions.iter().map(|it| it.id).collect()
}

#[test]
fn versions_are_listed_after_a_restart_and_expire_by_age_and_size() {
    let directory = tempfile::tempdir().expect("a directory");
    let open = || SettingsStore::open(directory.path(), &Default::default()).expect("a sound file");
    save(&mut open().0, (1, 8), &[1, 2, 3, 4, 5, 6, 7, 8]);
    let (mut store, state) = open();

    assert!(state.is_upgraded());
    let query = VersionQuery {
        key: Some(version(1).key),
        below: Some(7),
        skip: 1,
        ..VersionQuery::default()
    };
    assert_eq!(ids(&mut store, query), [3, 1]);
    assert_eq!(reader(&mut store).version(2).ok(), Some(Some(version(2))));

    store.amend_history(1, [], HistoryRetention { since_ms: 5, ..ALL }).expect("room");
    assert_eq!(ids(&mut store, VersionQuery::default()), [8, 7, 6, 5]);
    let bytes_max = reader(&mut store).extent.bytes - 1;
    store.amend_history(1, [], HistoryRetention { bytes_max, ..ALL }).expect("room");
    store
        .amend_history(
            1,
            [StoredVersion::Whole(version(2))],
            HistoryRetention { since_ms: 5, ..ALL },
        )
        .expect("room");
    assert_eq!(ids(&mut store, VersionQuery::default()), [8, 7, 6]);
    assert_eq!(reader(&mut store).version(5).ok(), Some(None));
    assert_eq!(reader(&mut store).gap(u64::MAX).ok(), Some(None));
}

#[test]
fn gaps_are_found_and_versions_of_another_past_are_dropped() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut store, _) =
        SettingsStore::open(directory.path(), &Default::default()).expect("a new file");
    save(&mut store, (1, 9), &[2, 3, 6, 7]);

    let gaps = [u64::MAX, 8, 4, 1].map(|it| reader(&mut store).gap(it).expect("a sound file"));
    assert_eq!(gaps, [Some(8..=9), Some(4..=5), Some(1..=1), None]);
    let records = reader(&mut store).records(3..=6, 0).expect("a sound file");
    assert!(
        records
            .iter()
            .map(|it| VersionBytes::decode(&it.bytes))
            .eq([6, 3].map(version).map(StoredVersion::Whole).map(Some))
    );

    save(&mut store, (1, 6), &[]);
    assert_eq!(ids(&mut store, VersionQuery::default()), [6, 3, 2]);
    save(&mut store, (2, 6), &[1]);
    store.amend_history(1, [StoredVersion::Whole(version(2))], ALL).expect("room");
    assert_eq!(ids(&mut store, VersionQuery::default()), [1]);
}

/// Adds a version to the end of history 1.
fn append(store: &mut SettingsStore, version: ConfigVersion, retention: HistoryRetention) {
    let cursor = HistoryCursor { history: 1, last_id: version.id };
    let state = MetaState::default().with_configs(ConfigStore::default().with_cursor(Some(cursor)));
    store.stage(vec![version], retention);
    store.replace(&state, None).expect("room");
}

fn noise(words: u64) -> String {
    (0..words).map(|it| format!("{:x}", rollcall_protocol::model::names::mix(it))).collect()
}

#[test]
fn the_same_versions_are_kept_with_or_without_restarts_and_after_ids_are_used_again() {
    let retention = HistoryRetention { bytes_max: 100_000, ..ALL };
    let kept = |restarts: bool| {
        let directory = tempfile::tempdir().expect("a directory");
        let open = || SettingsStore::open(directory.path(), &Default::default()).expect("a file").0;
        let mut store = open();
        let undone = (1..=12).map(|id| version_of("a", id, &noise(200)));
        let again = (3..=14).map(|id| version_of("a", id, &id.to_string()));
        let others = (15..=40).map(|id| version_of("b", id, &noise(400)));
        for version in undone.chain(again).chain(others) {
            if restarts {
                drop(store);
                store = open();
            }
            append(&mut store, version, retention);
        }
        let key = Some(version_of("a", 0, "").key);
        ids(&mut store, VersionQuery { key, ..VersionQuery::default() })
    };

    let expected = kept(true);

    assert!(expected.len() > 2 && expected.len() < 10, "{expected:?}");
    assert_eq!(kept(false), expected);
}

#[test]
fn a_busy_entry_does_not_evict_the_latest_versions_of_the_others() {
    let retention = HistoryRetention { bytes_max: 100_000, ..ALL };
    for (words, writes) in [(1, 300), (2_000, 20), (20_000, 3)] {
        let directory = tempfile::tempdir().expect("a directory");
        let (mut store, _) =
            SettingsStore::open(directory.path(), &Default::default()).expect("a new file");
        (1..=4).for_each(|id| append(&mut store, version(id), retention));

        for id in 5..5 + writes {
            append(&mut store, version_of("busy", id, &noise(words)), retention);
        }

        let query = VersionQuery {
            key: Some(version(1).key),
            limit: 9,
            checks_gaps: true,
            ..Default::default()
        };
        let page =
            reader(&mut store).page(&query, &DeletedNamespaces::default()).expect("a sound file");
        assert_eq!((page.total, page.may_lack_later), (2, false), "{words} words");
        assert_eq!(reader(&mut store).version(5).ok(), Some(None));
        assert_eq!(reader(&mut store).gap(u64::MAX).ok(), Some(None));
        assert!(reader(&mut store).extent.bytes <= retention.bytes_max);
    }
}

#[test]
fn a_full_history_frees_room_for_many_versions_at_once_and_leaves_no_row_behind() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut store, _) =
        SettingsStore::open(directory.path(), &Default::default()).expect("a new file");
    // The only version of a quiet entry lies between those of two busy ones.
    let versions =
        (1..=1_000).map(|id| if id == 4 { version_of("quiet", 4, "") } else { version(id) });
    let cursor = HistoryCursor { history: 1, last_id: 1_000 };
    let state = MetaState::default().with_configs(ConfigStore::default().with_cursor(Some(cursor)));
    store.stage(versions.collect(), ALL);
    store.replace(&state, None).expect("room");
    let retention = HistoryRetention { bytes_max: reader(&mut store).extent.bytes, ..ALL };

    let mut oldest = Vec::new();
    for id in 1_001..=1_040 {
        append(&mut store, version(id), retention);

        let history = reader(&mut store);
        let rows = history.summaries.range(0..).expect("a sound file").map(|row| {
            let (id, row) = row.expect("a sound file");
            row_of(&history.cipher, id.value(), row.value()).expect("a sound file")
        });
        let (kept, sizes): (Vec<_>, Vec<_>) = rows.map(|it| (it.summary.id, it.bytes)).unzip();
        assert_eq!(kept, Vec::from_iter([4].into_iter().chain(kept[1]..=id)));
        let counts = [history.versions.len(), history.index.len()].map(Result::ok);
        assert_eq!(counts, [Some(kept.len() as u64); 2]);
        assert_eq!(history.extent.bytes, sizes.iter().sum::<u64>());
        assert_eq!(history.extent.expired_id, kept[1] - 1);
        let free = retention.bytes_max - history.extent.bytes;
        assert!(free < retention.bytes_max / 64 + sizes[1], "{free} bytes are free");
        oldest.push(kept[1]);
    }

    oldest.dedup();
    assert_eq!(oldest.len(), 3, "{oldest:?}");
}

#[test]
fn a_node_keeps_only_the_versions_from_before_a_recovery() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut store, _) =
        SettingsStore::open(directory.path(), &Default::default()).expect("a new file");
    save(&mut store, (1, 6), &[1, 2, 3, 4, 5, 6]);
    let mut recovered = ClusterState::default();
    let upgrade = MetaCommand::Upgrade(HistoryCursor { history: 1, last_id: 3 });
    recovered.apply(ClusterCommand::Admin(upgrade)).expect("no refusal");
    recovered.start_generation();
    recovered.start_generation();

    // The recovered cluster has reused the lost ids before this node learns of it.
    let configs = recovered.settings().configs().clone();
    let cursor = configs.cursor().map(|it| HistoryCursor { last_id: 8, ..it });
    let state = recovered.settings().clone().with_configs(configs.with_cursor(cursor));
    store.stage(vec![version(8)], ALL);
    store.replace(&state, None).expect("room");

    assert_eq!(ids(&mut store, VersionQuery::default()), [8, 3, 2, 1]);
    assert_eq!(reader(&mut store).gap(u64::MAX).ok(), Some(Some(4..=7)));
}

#[test]
fn a_summary_keeps_the_approval_beside_any_gray_name() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut store, _) =
        SettingsStore::open(directory.path(), &Default::default()).expect("a new file");
    let review = Review { reviewer: "bob".into(), comment: "好".repeat(85).into() };
    let approval = Some(Approval { author: "ann".into(), review });
    for (id, rule) in [(1, None), (2, GrayRule::tag("灰度").ok())] {
        let mut approved = version(id);
        let after = approved.after.map(|it| Arc::unwrap_or_clone(it).with_gray(rule));
        approved.after = after.map(|it| Arc::new(it.with_approval(approval.clone())));

        append(&mut store, approved.clone(), ALL);

        let page = reader(&mut store).page(
            &VersionQuery { limit: 1, ..VersionQuery::default() },
            &DeletedNamespaces::default(),
        );
        let summary = page.expect("a sound file").versions.remove(0);
        assert_eq!((&summary.approval, &*summary.gray_name), (&approval, approved.gray_name()));
        assert_eq!(reader(&mut store).version(id).ok(), Some(Some(approved)));
    }
}

#[test]
fn a_version_names_its_gray_version() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut store, _) =
        SettingsStore::open(directory.path(), &Default::default()).expect("a new file");
    let mut gray = version(1);
    let rule = GrayRule::tag("canary").ok();
    gray.after = gray.after.map(|it| Arc::new(Arc::unwrap_or_clone(it).with_gray(rule)));

    append(&mut store, gray.clone(), ALL);

    let page = reader(&mut store)
        .page(&VersionQuery { limit: 1, ..VersionQuery::default() }, &DeletedNamespaces::default());
    assert_eq!(page.expect("a sound file").versions[0].gray_name, "tag_canary");
    assert_eq!(reader(&mut store).version(1).ok(), Some(Some(gray)));
}
