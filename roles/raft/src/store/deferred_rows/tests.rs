//! Tests that a start finds every acknowledged write, whether or not its row was deferred.

use rollcall_io::encryption::{EncryptionKey, Keyring};
use rollcall_meta_core::config_store::{
    BatchContext, ConfigBatch, ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, GrayRule,
    VersionQuery, WriteContext,
};
use rollcall_meta_core::limits::{CONFIG_BURST_VERSIONS_MIN, CONFIG_DEFERRED_VERSIONS_MAX};
use rollcall_meta_core::{MetaCommand, MetaState, UnfilteredConfigs};
use tempfile::TempDir;

use super::*;
use crate::database::FORMAT_KEY;
use crate::database::tests::SmallFileSystem;
use crate::encryption::CheckedDatabases;
use crate::store::failure::WriteFailure;
use crate::store::{HistoryRetention, SPEC, SettingsStore};

const ALL: HistoryRetention = HistoryRetention::ALL;
/// The format that earlier releases refuse, and that of 0.13.0.
const DEFERRED: u32 = 7;
const WHOLE: u32 = 6;

struct Node {
    directory: TempDir,
    store: SettingsStore,
    state: MetaState,
    retention: HistoryRetention,
    sequence: u64,
}

impl Node {
    /// It has the entries `0` to `9`.
    fn start(retention: HistoryRetention) -> Self {
        Self::start_in(tempfile::tempdir().expect("a directory"), retention)
    }

    fn start_in(directory: TempDir, retention: HistoryRetention) -> Self {
        let (store, state) =
            SettingsStore::open(directory.path(), &Keyring::default()).expect("a new file");
        let mut node = Self { directory, store, state, retention, sequence: 0 };
        node.commit(MetaCommand::UseExtendedRecords(HistoryCursor { history: 1, last_id: 0 }));
        node.write((0..10).map(|it| put(entry(it, "first"))));
        node
    }

    fn commit(&mut self, command: MetaCommand) {
        let mut versions = Vec::new();
        self.state.apply_with_history(command.clone(), &mut |it| versions.push(it)).expect("room");
        self.store.stage(versions, self.retention);
        self.store.record(&command, &self.state).expect("room");
    }

    fn write(&mut self, commands: impl IntoIterator<Item = ConfigCommand>) {
        self.sequence += 1;
        let commands = Vec::from_iter(commands);
        let writes = vec![WriteContext::default(); commands.len()];
        let batch = ConfigBatch { writer: 1, sequence: self.sequence, is_retry: false, commands };
        self.commit(MetaCommand::RecordedBatch(
            batch,
            BatchContext { writes, memory_limit: usize::MAX },
        ));
    }

    /// Opens a copy of the file as it is, after giving it these keys. Returns the copy's format.
    fn check_after_crash(&self, keys: &Keyring) -> u32 {
        let copy = tempfile::tempdir().expect("a directory");
        let [from, to] = [&self.directory, &copy].map(|it| it.path().join(SPEC.file));
        std::fs::copy(from, to).expect("room");
        let (checked, _) = CheckedDatabases::open(copy.path(), keys).expect("a sound file");
        checked.convert(copy.path(), keys).expect("room");
        let (mut store, stored) = SettingsStore::open(copy.path(), keys).expect("a sound file");
        let format = read_metadata(store.database.as_ref().expect("open"), FORMAT_KEY);

        store.finish();
        drop(store);
        let (_, finished) = SettingsStore::open(copy.path(), keys).expect("a sound file");
        for found in [stored.configs(), finished.configs()] {
            assert!(found.iter_all().eq(self.state.configs().iter_all()));
            assert_eq!(found.cursor(), self.state.configs().cursor());
        }
        decode(&format.expect("a sound file").expect("a format")).expect("a number")
    }

    fn ids_of(&mut self, number: usize) -> Vec<u64> {
        let key = Some(entry(number, "x").key().clone());
        let query = VersionQuery { key, limit: 500, ..VersionQuery::default() };
        let history = self.store.history().expect("room").expect("a history");
        let page = history.page(&query, &Default::default()).expect("a sound file");
        page.versions.iter().map(|it| it.id).collect()
    }

    fn format_after_crash(&self) -> u32 {
        self.check_after_crash(&Keyring::default())
    }
}

fn entry(number: usize, content: &str) -> ConfigEntry {
    let key = ConfigKey::new("", "G", &number.to_string()).expect("a valid key");
    ConfigEntry::new(key, content.into(), Default::default(), 1).expect("a small entry")
}

fn put(entry: ConfigEntry) -> ConfigCommand {
    ConfigCommand::Put { entry: Arc::new(entry), expected: ConfigCondition::Any }
}

/// Changes and adds entries, some of them twice.
fn burst(content: &str) -> impl Iterator<Item = ConfigCommand> {
    (0..CONFIG_BURST_VERSIONS_MIN)
        .map(move |it| put(entry(5 + it % 12, &format!("{content} {it}"))))
}

#[test]
fn deferred_changes_removals_and_gray_versions_survive_a_crash_and_a_new_key() {
    let mut node = Node::start(ALL);
    let remove = |number| ConfigCommand::Remove { key: entry(number, "x").key().clone() };
    let gray = put(entry(1, "gray").with_gray(GrayRule::tag("canary").ok()));
    assert_eq!(node.format_after_crash(), WHOLE);

    node.write(burst("a").chain([remove(0), gray]));
    node.write(burst("b").chain([remove(2)]));
    node.write([put(entry(0, "again"))]);

    assert_eq!(node.format_after_crash(), DEFERRED);
    let current = EncryptionKey::from_hex(&"a".repeat(64));
    node.check_after_crash(&Keyring { current, previous: None });
}

#[test]
fn a_draft_a_sweep_a_reader_and_a_stop_each_write_the_rows() {
    let draft = || put(entry(1, "draft").into_draft("ann", "", "").expect("a small draft"));
    let ends: [&dyn Fn(&mut Node); 4] = [
        &|node| node.write(burst("b").chain([draft()])),
        &|node| {
            node.store.amend_history(1, [], HistoryRetention { bytes_max: 0, ..ALL }).expect("room")
        },
        &|node| assert_eq!(node.ids_of(5), [23, 11, 6]),
        &|node| {
            node.store.finish();
            node.write(burst("late"));
        },
    ];
    for end in ends {
        let mut node = Node::start(ALL);
        node.write(burst("a"));

        end(&mut node);

        assert_eq!(node.format_after_crash(), WHOLE);
    }
}

#[test]
fn a_reader_finds_the_deferred_versions_while_writes_fail() {
    let mut node = Node::start(ALL);
    node.write(burst("a"));
    WriteFailure::record(&mut node.store.failure, 0);
    let keys = |numbers: &[usize]| numbers.iter().map(|it| entry(*it, "x").key().clone()).collect();

    let history = node.store.history().expect("a sound file").expect("a history");

    assert_eq!(history.never_stored(keys(&[0, 16, 17])).expect("a sound file"), keys(&[17]));
    let key = Some(entry(5, "x").key().clone());
    let query = VersionQuery { key, below: Some(23), limit: 1, ..VersionQuery::default() };
    let page = history.page(&query, &Default::default()).expect("a sound file");
    assert_eq!((page.total, Vec::from_iter(page.versions.iter().map(|it| it.id))), (3, vec![11]));
    assert_eq!(node.ids_of(5), [23, 11, 6]);
    assert_eq!(node.format_after_crash(), DEFERRED);
}

#[test]
#[ignore = "system tier: needs root to mount a file system"]
fn a_disk_that_fills_during_a_burst_loses_nothing_and_leaves_the_history_readable() {
    let disk = SmallFileSystem::mount();
    let mut node = Node::start_in(tempfile::tempdir_in(disk.path()).expect("a directory"), ALL);
    node.write(burst("a").chain([put(entry(1, &"x".repeat(500 << 10)))]));
    disk.fill();

    assert_eq!(node.ids_of(5), [23, 11, 6]);

    node.store.amend_history(1, [], ALL).expect_err("no room for the rows");
    assert_eq!(node.format_after_crash(), DEFERRED);
    disk.free();
    node.store.amend_history(1, [], ALL).expect("room");
    assert_eq!(node.format_after_crash(), WHOLE);
}

#[test]
fn no_row_is_deferred_if_the_history_drops_its_version() {
    let small = |bytes_max| HistoryRetention { bytes_max, ..ALL };
    for retention in [small(0), small(5_000), HistoryRetention { since_ms: 1, ..ALL }] {
        let mut node = Node::start(retention);

        node.write(burst("a"));

        assert_eq!(node.format_after_crash(), WHOLE, "{retention:?}");
    }
}

#[test]
fn a_burst_on_one_entry_does_not_evict_the_versions_of_the_others() {
    let mut node = Node::start(HistoryRetention { bytes_max: 100_000, ..ALL });

    for round in 0..20 {
        node.write(
            (0..CONFIG_BURST_VERSIONS_MIN).map(|it| put(entry(1, &format!("{round} {it}")))),
        );
        node.format_after_crash();
    }

    assert_eq!(node.ids_of(0), [1]);
    assert!(node.ids_of(1).len() < 150);
}

#[test]
fn a_long_burst_writes_the_rows_in_between() {
    let mut node = Node::start(ALL);
    let count = CONFIG_DEFERRED_VERSIONS_MAX as usize / CONFIG_BURST_VERSIONS_MIN;
    node.write((0..count).map(|it| it.to_string()).flat_map(|it| Vec::from_iter(burst(&it))));
    assert_eq!(node.format_after_crash(), DEFERRED);

    node.write(burst("last"));

    assert_eq!(node.format_after_crash(), WHOLE);
}

#[test]
fn a_burst_that_was_refused_after_it_reached_the_disk_is_undone() {
    let ends: [fn(&mut Node); 2] = [
        |node| node.write(burst("next")),
        |node| node.store.amend_history(1, [], ALL).expect("room"),
    ];
    for end in ends {
        let mut node = Node::start(ALL);
        let before = node.state.clone();
        node.write(burst("refused").chain([put(entry(99, "refused"))]));
        (node.store.database, node.store.rows) = (None, None);
        (node.store.configs, node.state) = (before.configs().clone(), before);
        node.store.latest.clear();
        WriteFailure::record(&mut node.store.failure, 0);
        let history = node.store.history().expect("a sound file").expect("a history");
        let total = |key| {
            let query = VersionQuery { key, ..VersionQuery::default() };
            history.page(&query, &Default::default()).expect("a sound file").total
        };
        assert_eq!([None, Some(entry(99, "x").key().clone())].map(total), [10, 0]);
        drop(history);

        end(&mut node);

        assert_eq!(node.format_after_crash(), WHOLE);
    }
}
