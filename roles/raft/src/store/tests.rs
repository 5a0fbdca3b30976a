//! Tests the settings file with restarts, damage and a full disk.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::Arc;

use rollcall_meta_core::config_store::{
    ConfigAttributes, ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, DraftChange,
    GrayRule, HistoryCursor,
};
use rollcall_meta_core::{Blacklist, OffApp, OffClient, Switch, UnfilteredConfigs};
use rollcall_protocol::model::names::DataInfoId;
use tempfile::TempDir;

use super::*;
use crate::database::FORMAT_KEY;
use crate::database::tests::SmallFileSystem;

fn put(name: &str, version: i64, value: &str) -> MetaCommand {
    MetaCommand::Put { data_info_id: DataInfoId::new(name, "", ""), version, value: value.into() }
}

/// One command of each kind that format 1 had.
fn every_kind_of_format_1() -> Vec<MetaCommand> {
    let ip: IpAddr = "10.0.0.1".parse().expect("an address");
    let client = OffClient { ip, publishers: true, subscribers: false };
    let blacklist = Blacklist { publishers: [ip].into(), ..Blacklist::default() };
    vec![
        put("kept", 5, "value"),
        put("removed", 6, "value"),
        MetaCommand::Remove { data_info_id: DataInfoId::new("removed", "", ""), version: 7 },
        MetaCommand::SetSwitch { switch: Switch::StopPush, on: true, version: 1_000 },
        MetaCommand::Blacklist { blacklist, text: "{}".into(), version: 1_001 },
        MetaCommand::ClientsOff(vec![client]),
        MetaCommand::ClientsOpen(vec!["10.0.0.2".parse().expect("an address")]),
        MetaCommand::Shutdown { requested: true },
    ]
}

/// One command of each kind.
fn every_kind() -> Vec<MetaCommand> {
    let client = OffClient {
        ip: "10.0.0.3".parse().expect("an address"),
        publishers: false,
        subscribers: true,
    };
    let off = |app: Option<&str>| OffApp { app: app.map(Into::into), client };
    let mut commands = every_kind_of_format_1();
    commands.extend([
        MetaCommand::AppsOff(vec![off(Some("pay")), off(None)]),
        MetaCommand::AppsOpen(vec![("10.0.0.4".parse().expect("an address"), "pay".into())]),
    ]);
    commands
}

/// The encoding of these commands, followed by that of the resulting state.
fn written(commands: Vec<MetaCommand>) -> Vec<u8> {
    let mut state = MetaState::default();
    let mut written = Vec::new();
    for command in commands {
        written.extend(encode(&command));
        state.apply(command).expect("a good command");
    }
    written.extend(encode(&state));
    written
}

/// Overwrites the file's format version and, optionally, its state.
fn overwrite_format(database: &Database, format: u32, state: Option<&[u8]>) {
    let write = begin_write(database).expect("a transaction");
    let mut metadata = write.open_table(METADATA).expect("a table");
    metadata.insert(FORMAT_KEY, &format.to_le_bytes()[..]).expect("room");
    if let Some(state) = state {
        metadata.insert(STATE_KEY, state).expect("room");
    }
    drop(metadata);
    write.commit().expect("room");
}

/// The format version in the file.
fn format_of(directory: impl AsRef<Path>) -> u32 {
    let database = SPEC.reopen(&directory.as_ref().join(SPEC.file)).expect("sound");
    let bytes = read_metadata(&database, FORMAT_KEY).expect("sound").expect("it says so");
    u32::from_le_bytes(bytes.try_into().expect("four bytes"))
}

fn apply_and_record(store: &mut SettingsStore, state: &mut MetaState, command: MetaCommand) {
    state.apply(command.clone()).expect("a good command");
    store.record(&command, state).expect("room");
}

fn reopened(directory: impl AsRef<Path>) -> MetaState {
    SettingsStore::open(directory.as_ref(), &Default::default()).expect("sound").1
}

fn directory() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

#[test]
fn a_cluster_node_writes_only_the_commands_once_the_file_has_its_state() {
    let (directory, cluster) = (directory(), ClusterId(7));
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("the first start");
    apply_and_record(&mut store, &mut state, put("standalone", 1, "value"));
    let mut state = MetaState::default();
    let commands = every_kind();
    let (first, later) = commands.split_at(2);

    for (batch, logged) in [(first, 0), (later, later.len() as u64)] {
        for command in batch {
            state.apply(command.clone()).expect("a good command");
        }
        store.save(cluster, Some(batch), &state).expect("room");
        assert_eq!(store.next, logged);
    }

    drop(store);
    let (store, stored) =
        SettingsStore::open(directory.path(), &Default::default()).expect("sound");
    assert_eq!((store.cluster(), stored), (Some(cluster), state));
}

#[test]
fn every_command_is_there_after_a_restart() {
    let directory = directory();
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("the first start");
    assert_eq!(state, MetaState::default());

    for command in every_kind() {
        apply_and_record(&mut store, &mut state, command);
        // A copy without a clean close is what a killed process leaves.
        let copy = self::directory();
        fs::copy(store.path.as_path(), copy.path().join(SPEC.file)).expect("room");
        assert_eq!(reopened(&copy), state);
    }
    drop(store);

    assert_eq!(reopened(&directory), state);
}

/// Existing files must stay readable. If the encoding of a command or the state changes, increase
/// `SPEC.format`, keep reading the older format, and update the values here.
#[test]
fn the_settings_file_format_is_unchanged() {
    let written = written(every_kind());

    assert_eq!((SPEC.format, written.len(), crc32fast::hash(&written)), (2, 966, 1_448_796_005));
}

#[test]
fn format_1_is_read() {
    let directory = directory();
    let mut state = MetaState::default();
    for command in every_kind_of_format_1() {
        state.apply(command).expect("a good command");
    }

    // Format 1 is format 2 without the empty map at the end.
    let mut before = written(every_kind_of_format_1());
    assert_eq!(before.split_off(before.len() - 8), [0; 8]);
    assert_eq!((FORMAT_1, before.len(), crc32fast::hash(&before)), (1, 811, 3_084_425_412));
    let mut bytes = encode(&state);
    bytes.truncate(bytes.len() - 8);
    let (mut store, _) =
        SettingsStore::open(directory.path(), &Default::default()).expect("the first start");
    let database = store.database.take().expect("open");
    overwrite_format(&database, FORMAT_1, Some(&bytes));
    drop(database);

    let (mut store, stored) =
        SettingsStore::open(directory.path(), &Default::default()).expect("a file from before");
    assert_eq!(stored, state);
    for command in every_kind() {
        // The two `Put` commands repeat their versions and are refused.
        if state.apply(command.clone()).is_ok() {
            store.record(&command, &state).expect("room");
        }
    }
    drop(store);
    assert_eq!((format_of(&directory), reopened(&directory)), (SPEC.format, state));
}

#[test]
fn a_recorded_file_of_format_1_is_upgraded() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/data");
    for folder in ["stopped", "killed"] {
        let directory = directory();
        fs::copy(golden.join(folder).join(SPEC.file), directory.path().join(SPEC.file))
            .expect("room");
        assert_eq!(format_of(&directory), FORMAT_1);

        let (store, state) =
            SettingsStore::open(directory.path(), &Default::default()).expect("a file from before");
        drop(store);

        let off: Vec<_> = state.clients_off().map(|it| it.client.ip).collect();
        assert_eq!(off, [IpAddr::from([10, 0, 0, 7])]);
        assert_eq!(state.apps_off().count(), 0);
        let stored = state.provided(&DataInfoId::new("kept", "", ""));
        assert!(stored.is_some_and(|stored| stored.value.is_some()));
        assert_eq!((format_of(&directory), reopened(&directory)), (SPEC.format, state));
    }
}

#[test]
fn versions_only_grow_over_a_restart() {
    let directory = directory();
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("the first start");
    for command in every_kind() {
        apply_and_record(&mut store, &mut state, command);
    }
    drop(store);

    let mut state = reopened(&directory);
    let turned =
        state.apply(MetaCommand::SetSwitch { switch: Switch::StopPush, on: false, version: 1 });
    let opened = state.apply(MetaCommand::ClientsOpen(Vec::new()));

    let version =
        |applied: Result<rollcall_meta_core::AppliedCommand, _>| applied.map(|it| it.version);
    assert_eq!((version(turned), version(opened)), (Ok(1_001), Ok(5)));
    assert!(state.apply(put("kept", 4, "old")).is_err());
    assert!(state.apply(put("removed", 7, "old")).is_err());
}

#[test]
fn the_settings_of_a_former_cluster_are_copied_before_they_are_replaced() {
    let (directory, elsewhere) = (directory(), directory());
    let backup = directory.path().join("operators.alone.redb");
    let (mut former, empty) = (MetaState::default(), MetaState::default());
    former.apply(put("kept", 1, "yes")).expect("room");
    let save = |state: &MetaState, cluster| {
        let (mut store, _) =
            SettingsStore::open(directory.path(), &Default::default()).expect("a sound file");
        for _ in 0..2 {
            store.replace(state, Some(ClusterId(cluster))).expect("room");
        }
    };
    save(&former, 1);
    save(&former, 1);
    assert!(!backup.exists());

    save(&empty, 2);
    save(&empty, 3);

    std::fs::rename(backup, elsewhere.path().join(SPEC.file)).expect("a copy");
    assert_eq!(reopened(&elsewhere), former);
}

#[test]
fn a_long_log_is_compacted() {
    let directory = directory();
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("the first start");
    let value: Arc<str> = "x".repeat(100 << 10).into();

    for version in 1..=100 {
        apply_and_record(&mut store, &mut state, put("a", version, &value));
        assert!(store.log_bytes <= LOG_BYTES_MIN);
    }
    let bytes = fs::metadata(&store.path).expect("a file").len();
    drop(store);

    assert!(bytes < 10 << 20, "{bytes} bytes for 10 MB of commands");
    assert_eq!(reopened(&directory), state);
}

#[test]
fn an_invalid_file_is_refused_and_left_unchanged() {
    for content in [&b""[..], b"not a database", &[0; 1 << 16]] {
        let directory = directory();
        let path = directory.path().join(SPEC.file);
        fs::write(&path, content).expect("room");

        let refused =
            SettingsStore::open(directory.path(), &Default::default()).expect_err("damaged");

        let text = refused.to_string();
        assert!(text.contains("operators.redb: damaged: "), "{text}");
        assert!(text.contains("restore it from a backup"), "{text}");
        assert_eq!(fs::read(&path).expect("still there"), content);
    }
}

#[test]
fn another_format_is_refused_by_its_number() {
    let directory = directory();
    let (store, _) =
        SettingsStore::open(directory.path(), &Default::default()).expect("the first start");
    let database = store.database.expect("open");
    overwrite_format(&database, 8, None);
    drop(database);

    let refused =
        SettingsStore::open(directory.path(), &Default::default()).expect_err("a newer format");

    assert!(matches!(refused, OpenError::Format { found, .. } if found == 8), "{refused}");
    assert!(refused.to_string().contains("start the version that wrote it"));
}

#[test]
fn a_changed_byte_is_refused_or_changes_nothing() {
    let directory = directory();
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("the first start");
    for command in every_kind() {
        apply_and_record(&mut store, &mut state, command);
    }
    drop(store);
    let path = directory.path().join(SPEC.file);
    let sound = fs::read(&path).expect("a file");

    let mut refused = 0;
    let used = sound.iter().enumerate().filter(|(_, byte)| **byte != 0);
    for (offset, _) in used.step_by(97) {
        let mut damaged = sound.clone();
        damaged[offset] ^= 0x10;
        fs::write(&path, &damaged).expect("room");
        match SettingsStore::open(directory.path(), &Default::default()) {
            Ok((_, stored)) => assert_eq!(stored, state, "byte {offset}"),
            Err(_) => refused += 1,
        }
    }

    assert!(refused > 3, "{refused} of the changed bytes were in use");
}

#[test]
fn a_damaged_header_or_a_wrong_file_length_is_refused_or_changes_nothing() {
    const HEADER_BYTES: usize = 320;
    let directory = directory();
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("the first start");
    for command in every_kind() {
        apply_and_record(&mut store, &mut state, command);
    }
    drop(store);
    let path = directory.path().join(SPEC.file);
    let intact = fs::read(&path).expect("a file");
    let flipped = (0..HEADER_BYTES).map(|offset| {
        let mut damaged = intact.clone();
        damaged[offset] ^= 0xff;
        (format!("byte {offset}"), damaged)
    });
    let whole = intact.len();
    let lengths = [1, 100, HEADER_BYTES, 4_096, 8_192, whole / 2, whole - 1, whole + 1, 2 * whole];
    let resized = lengths.into_iter().map(|length| {
        let mut damaged = intact.clone();
        damaged.resize(length, 0);
        (format!("length {length}"), damaged)
    });

    for (what, damaged) in flipped.chain(resized) {
        fs::write(&path, damaged).expect("room");
        match SettingsStore::open(directory.path(), &Default::default()) {
            Ok((_, stored)) => assert_eq!(stored, state, "{what}"),
            Err(error) => assert!(error.to_string().contains(SPEC.file), "{what}: {error}"),
        }
    }
}

#[test]
fn a_changed_byte_after_a_kill_loses_no_command_silently() {
    let directory = directory();
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("the first start");
    for command in every_kind() {
        apply_and_record(&mut store, &mut state, command);
    }
    let path = directory.path().join(SPEC.file);
    // The file as a killed process leaves it.
    let killed = fs::read(&path).expect("a file");
    drop(store);

    let used = killed.iter().enumerate().filter(|(_, byte)| **byte != 0);
    for (offset, _) in used.step_by(61) {
        let mut damaged = killed.clone();
        damaged[offset] ^= 0x10;
        fs::write(&path, &damaged).expect("room");
        if let Ok((_, stored)) = SettingsStore::open(directory.path(), &Default::default()) {
            assert_eq!(stored, state, "byte {offset}");
        }
    }
}

#[test]
fn the_file_is_for_its_user_only_and_no_pipe_is_waited_for() {
    let directory = directory();
    drop(SettingsStore::open(directory.path(), &Default::default()).expect("the first start"));
    let path = directory.path().join(SPEC.file);
    let mode = fs::metadata(&path).expect("a file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    fs::remove_file(&path).expect("ours");
    let made = Command::new("mkfifo").arg(&path).status();
    assert!(made.expect("every host has it").success());

    let refused = SettingsStore::open(directory.path(), &Default::default()).expect_err("a pipe");
    assert!(refused.to_string().contains("not a regular file"), "{refused}");
}

#[test]
#[ignore = "system tier: needs root to mount a file system"]
fn a_file_of_format_1_opens_on_a_full_disk() {
    let disk = SmallFileSystem::mount();
    let (mut store, mut state) =
        SettingsStore::open(disk.path(), &Default::default()).expect("the first start");
    let large = "x".repeat(1 << 20);
    apply_and_record(&mut store, &mut state, put("a", 1, &large[1 << 10..]));
    let database = store.database.take().expect("open");
    overwrite_format(&database, FORMAT_1, None);
    drop(database);
    disk.fill();

    let (mut store, stored) =
        SettingsStore::open(disk.path(), &Default::default()).expect("a start on a full disk");
    assert!(store.database.is_none(), "there was no room");
    assert_eq!((format_of(disk.path()), &stored), (FORMAT_1, &state));
    disk.free();
    apply_and_record(&mut store, &mut state, put("b", 1, "two"));
    drop(store);

    assert_eq!((format_of(disk.path()), reopened(disk.path())), (SPEC.format, state));
}

#[test]
#[ignore = "system tier: needs root to mount a file system"]
fn a_full_disk_refuses_a_command_and_takes_it_when_there_is_room() {
    let disk = SmallFileSystem::mount();
    let (mut store, mut state) =
        SettingsStore::open(disk.path(), &Default::default()).expect("the first start");
    apply_and_record(&mut store, &mut state, put("a", 1, "one"));
    disk.fill();
    let large = put("b", 1, &"x".repeat(2 << 20));
    let mut after = state.clone();
    after.apply(large.clone()).expect("a good command");

    let refused = store.record(&large, &after).expect_err("no room");
    let again = store.record(&large, &after).expect_err("no room");
    drop(store);
    let (mut store, stored) =
        SettingsStore::open(disk.path(), &Default::default()).expect("a start on a full disk");
    assert_eq!(stored, state, "nothing was changed");
    store.record(&large, &after).expect_err("no room");
    disk.free();
    apply_and_record(&mut store, &mut state, put("c", 1, "three"));
    drop(store);

    for text in [refused.to_string(), again.to_string()] {
        assert!(text.starts_with("the change was not applied"), "{text}");
        assert!(text.contains("operators.redb"), "{text}");
    }
    let (_, stored) = SettingsStore::open(disk.path(), &Default::default()).expect("sound");
    assert_eq!(stored, state, "without the command that was refused");
}

#[test]
#[ignore = "system tier: needs root to mount a file system"]
fn a_full_disk_leaves_the_history_readable_and_a_further_refusal_leaves_the_file_open() {
    let disk = SmallFileSystem::mount();
    let (mut store, mut state) =
        SettingsStore::open(disk.path(), &Default::default()).expect("the first start");
    store.stage(Vec::new(), HistoryRetention { since_ms: 0, bytes_max: u64::MAX });
    apply_and_record(
        &mut store,
        &mut state,
        MetaCommand::Upgrade(HistoryCursor { history: 1, last_id: 0 }),
    );
    disk.fill();
    let (large, mut after) = (config("a", Some(&"x".repeat(300 << 10))), state.clone());
    after.apply(large.clone()).expect("a good command");

    store.record(&large, &after).expect_err("no room");
    assert!(store.history().expect("the file opens again").is_some());
    store.record(&large, &after).expect_err("no room");
    assert!(store.database.is_some(), "the next use would read the whole file");

    disk.free();
    store.record(&large, &after).expect("room");
}

#[test]
fn the_first_gray_version_migrates_the_entries_of_release_0_5() {
    let directory = directory();
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("the first start");
    apply_and_record(
        &mut store,
        &mut state,
        MetaCommand::Upgrade(HistoryCursor { history: 1, last_id: 0 }),
    );
    let key = ConfigKey::new("", "group", "a").expect("a valid key");
    let row = (
        &key,
        "9dd4e461268c8034f5c8564e155c67a6:3:a,bkey",
        ("yaml", "shop", "d"),
        1_u64,
        2_u64,
        "x",
    );
    let rows = redb::TableDefinition::<&[u8], &[u8]>::new("configs");
    let write = store.database.as_ref().expect("open").begin_write().expect("a transaction");
    write.open_table(rows).expect("a table").insert(&*encode(&key), &*encode(&row)).expect("room");
    write.commit().expect("room");
    drop(store);
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("a sound file");
    let entry = Arc::clone(state.configs().get(&key).expect("the entry"));
    assert_eq!((entry.tags(), entry.data_key(), encode(&entry)), ("a,b", "key", encode(&row)));

    let gray = Arc::new(ConfigEntry::clone(&entry).with_gray(GrayRule::tag("canary").ok()));
    apply_and_record(
        &mut store,
        &mut state,
        MetaCommand::UseRecords(HistoryCursor { history: 1, last_id: 0 }),
    );
    apply_and_record(
        &mut store,
        &mut state,
        MetaCommand::Config(ConfigCommand::Put { entry: gray, expected: ConfigCondition::Any }),
    );

    drop(store);
    let stored = reopened(&directory);
    assert_eq!((format_of(&directory), &stored), (SPEC.record_format, &state));
    let migrated = stored.configs().get(&key).expect("the entry");
    assert!(migrated.has_same_value(&entry) && migrated.modified_ms() == 2);
    assert_ne!(encode(migrated), encode(&row));
    assert_eq!(stored.configs().gray_versions(&key).count(), 1);
}

#[test]
fn a_draft_is_stored_beside_its_entry_and_the_format_stays_raised_without_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("a new file");
    let extend = MetaCommand::UseExtendedRecords(HistoryCursor { history: 1, last_id: 0 });
    for command in [extend, config("a", Some("1"))] {
        apply_and_record(&mut store, &mut state, command);
    }
    let entry = ConfigEntry::clone(state.configs().iter().next().expect("the entry"));
    let (key, expected) = (entry.key().clone(), ConfigCondition::Any);
    let entry = Arc::new(entry.into_draft("ann", "", "").expect("a small draft"));
    let propose = ConfigCommand::Put { entry, expected: expected.clone() };
    let change = Box::new(DraftChange::Withdraw);
    let withdraw = ConfigCommand::Draft { key, author: "ann".into(), expected, change };

    for (command, count) in [(propose, 2), (withdraw, 1)] {
        apply_and_record(&mut store, &mut state, MetaCommand::Config(command));

        drop(store);
        assert_eq!((format_of(&directory), &reopened(&directory)), (SPEC.extended_format, &state));
        assert_eq!(state.configs().len_all(), count);
        store = SettingsStore::open(directory.path(), &Default::default()).expect("a sound file").0;
    }
}

/// Writes a config entry, or removes it.
fn config(data_id: &str, content: Option<&str>) -> MetaCommand {
    let key = ConfigKey::new("", "group", data_id).expect("a valid key");
    let Some(content) = content else {
        return MetaCommand::Config(ConfigCommand::Remove { key });
    };
    let entry = ConfigEntry::new(key, content.into(), ConfigAttributes::default(), 1);
    MetaCommand::Config(ConfigCommand::Put {
        entry: Arc::new(entry.expect("a small entry")),
        expected: ConfigCondition::Any,
    })
}

#[test]
fn config_entries_stay_out_of_the_log_of_commands() {
    let directory = directory();
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("the first start");
    let value = put("kept", 1, "value");

    for command in [
        config("a", Some("old")),
        config("b", Some("b")),
        value.clone(),
        config("a", Some("new")),
        config("b", None),
    ] {
        apply_and_record(&mut store, &mut state, command);
    }

    let stored = read(store.database.as_ref().expect("open"), &store.cipher).expect("sound");
    assert_eq!((stored.state, stored.commands), (None, vec![(0, encode(&value))]));
    drop(store);
    assert_eq!((format_of(&directory), reopened(&directory)), (SPEC.format_with_configs, state));
}

#[test]
fn config_entries_of_a_cluster_raise_the_format_and_replace_those_in_the_file() {
    let directory = directory();
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("the first start");
    apply_and_record(&mut store, &mut state, config("standalone", Some("x")));
    let (cluster, mut state) = (ClusterId(7), MetaState::default());
    store.save(cluster, None, &state).expect("room");

    let commands = [config("a", Some("x"))];
    state.apply(commands[0].clone()).expect("room");
    store.save(cluster, Some(&commands), &state).expect("room");

    drop(store);
    assert_eq!((format_of(&directory), reopened(&directory)), (SPEC.format_with_configs, state));
}

#[test]
fn a_config_entry_that_a_failed_write_has_left_is_removed_by_the_next() {
    let directory = directory();
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("the first start");
    apply_and_record(&mut store, &mut state.clone(), config("refused", Some("x")));
    // As after a commit that reached the disk but returned an error.
    (store.database, store.configs) = (None, ConfigStore::default());
    WriteFailure::record(&mut store.failure, 0);

    apply_and_record(&mut store, &mut state, config("a", Some("x")));

    drop(store);
    assert_eq!(reopened(&directory), state);
}

#[test]
fn commands_from_before_and_after_an_upgrade_are_replayed_under_their_own_limits() {
    let directory = TempDir::new().expect("a directory");
    let (mut store, mut state) =
        SettingsStore::open(directory.path(), &Default::default()).expect("a new file");
    for number in 0..rollcall_meta_core::limits::PROVIDED_VALUES_MAX {
        state.apply(put(&number.to_string(), 1, "")).expect("there is room");
    }
    store.replace(&state, None).expect("a working disk");
    let remove =
        |name| MetaCommand::Remove { data_info_id: DataInfoId::new(name, "", ""), version: 1 };
    let upgrade = MetaCommand::Upgrade(HistoryCursor { history: 1, last_id: 0 });
    let key = MetaCommand::Put {
        data_info_id: DataInfoId::new("key", "", "ACCESS_KEY"),
        version: 1,
        value: "{}".into(),
    };

    // Version 1 of "0" is accepted again only because the shared limit has evicted its removal.
    for command in [remove("0"), put("other", 1, ""), remove("1"), put("0", 1, ""), upgrade, key] {
        state.apply(command.clone()).expect("there is room");
        store.record(&command, &state).expect("a working disk");
    }
    drop(store);

    let (store, reopened) =
        SettingsStore::open(directory.path(), &Default::default()).expect("a valid file");
    assert!(reopened == state && store.is_log_upgraded);
}
