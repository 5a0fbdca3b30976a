//! Tests the Raft file with restarts, damage and a full disk.

use std::fs;

use openraft::{CommittedLeaderId, EntryPayload, Membership, StoredMembership};
use redb::StorageBackend;
use rollcall_cluster::slots::SlotCount;
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::cluster::ClusterState;
use rollcall_meta_core::cluster::{ClusterCommand, ClusterId, TableRound};
use rollcall_meta_core::config_store::ConfigBatch;
use tempfile::TempDir;

use super::*;
use crate::database::FORMAT_KEY;
use crate::database::tests::SmallFileSystem;

const NODE: u64 = 0x0123_4567_89ab_cdef;

impl RaftFile {
    /// Opens the file of this node on simulated storage.
    pub(crate) fn open_on(storage: impl StorageBackend, node: u64) -> Result<Self, String> {
        let database = SPEC.open_on(storage, |write| prepare(write, node));
        let file = Self {
            path: SPEC.file.into(),
            cipher: Cipher::default(),
            database: database.map_err(|error| error.to_string())?,
        };
        let checked = file.check(node).map_err(|fault| fault.to_string());
        checked.map(|()| file)
    }
}

fn directory() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

fn log_id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(3, NODE), index)
}

fn command(index: u64) -> LogEntry {
    LogEntry {
        log_id: log_id(index),
        payload: EntryPayload::Normal(ClusterCommand::Bootstrap {
            cluster: ClusterId(index),
            slots: SlotCount::DEFAULT,
        }),
    }
}

fn state_of(bytes: &[u8]) -> EncodedState {
    let mut state = EncodedState::default();
    state.push(bytes);
    state
}

fn meta(index: u64) -> RaftSnapshotMeta {
    let voters = Membership::new(vec![[NODE].into()], None);
    RaftSnapshotMeta {
        last_log_id: Some(log_id(index)),
        last_membership: StoredMembership::new(Some(log_id(0)), voters),
        snapshot_id: format!("3-{index}"),
    }
}

/// A file with a vote, entries, a snapshot and a purged prefix.
fn filled(directory: &TempDir) -> RaftFile {
    let file = RaftFile::open(directory.path(), NODE, &Default::default()).expect("a new file");
    file.save_vote(&Vote::new_committed(3, NODE)).expect("room");
    let entries: Vec<_> = (0..10).map(command).collect();
    file.append(&entries, Some(log_id(7))).expect("room");
    file.save_snapshot(&meta(4), &state_of(&[0; 3 * CHUNK_BYTES / 2])).expect("room");
    file.purge(log_id(2)).expect("room");
    file
}

/// The whole content of a file.
fn content(file: &RaftFile) -> impl PartialEq + std::fmt::Debug + use<> {
    (
        file.vote().expect("sound"),
        (file.committed().expect("sound"), file.purged().expect("sound")),
        file.last().expect("sound"),
        file.entries(.., usize::MAX).expect("sound"),
        file.snapshot().expect("sound"),
    )
}

#[test]
fn everything_is_there_after_a_kill() {
    let directory = directory();
    let file = filled(&directory);
    // A copy without a clean close is what a killed process leaves.
    let copy = self::directory();
    fs::copy(file.path(), copy.path().join(SPEC.file)).expect("room");

    let reopened = RaftFile::open(copy.path(), NODE, &Default::default()).expect("sound");

    assert_eq!(content(&reopened), content(&file));
    let (_, snapshot) = reopened.snapshot().expect("sound").expect("it was written");
    assert_eq!(snapshot.len(), 3 * CHUNK_BYTES / 2);
    let indexes: Vec<_> = reopened.entries(.., usize::MAX).expect("sound");
    let indexes: Vec<_> = indexes.iter().map(|entry| entry.log_id.index).collect();
    assert_eq!(indexes, [3, 4, 5, 6, 7, 8, 9]);
}

#[test]
fn truncated_and_purged_entries_are_gone() {
    let file = filled(&directory());

    file.truncate(6).expect("room");
    file.append(&[command(6)], None).expect("room");

    let indexes: Vec<_> = file.entries(.., usize::MAX).expect("sound");
    let indexes: Vec<_> = indexes.iter().map(|entry| entry.log_id.index).collect();
    assert_eq!(indexes, [3, 4, 5, 6]);
    assert_eq!(file.last().expect("sound"), Some(log_id(6)));
    assert_eq!(file.purged().expect("sound"), Some(log_id(2)));
}

#[test]
fn a_batch_is_bounded_by_bytes_and_has_one_entry_at_least() {
    let file = filled(&directory());

    let one = file.entries(4..9, 1).expect("sound");
    let all = file.entries(4..9, usize::MAX).expect("sound");

    assert_eq!((one.len(), all.len()), (1, 5));
}

#[test]
fn an_older_snapshot_never_replaces_a_newer_one() {
    let file = filled(&directory());

    file.save_snapshot(&meta(3), &state_of(b"older")).expect("room");
    let stored = file.snapshot().expect("sound").expect("it was written").0;
    file.save_snapshot(&meta(8), &state_of(b"newer")).expect("room");
    let (newest, data) = file.snapshot().expect("sound").expect("it was written");
    let data = data.read(0, usize::MAX);

    assert_eq!((stored, newest), (meta(4), meta(8)));
    assert_eq!(data, b"newer");
}

#[test]
fn an_installed_snapshot_purges_the_entries_that_it_includes() {
    let directory = directory();
    let file = filled(&directory);
    assert_eq!(file.has_snapshot_of(log_id(20)), Ok(false));

    file.install_snapshot(&meta(20), &state_of(b"state")).expect("room");
    file.install_snapshot(&meta(15), &state_of(b"older")).expect("room");

    assert_eq!(file.has_snapshot_of(log_id(20)), Ok(true));
    assert_eq!(file.purged(), Ok(Some(log_id(20))));
    assert_eq!(file.last(), Ok(None));
}

#[test]
fn a_file_is_reopened_with_its_content_but_never_created() {
    let (directory, empty) = (directory(), directory());
    drop(filled(&directory));

    let reopened =
        RaftFile::reopen(directory.path(), NODE, &Default::default()).expect("a sound file");
    let refused =
        RaftFile::reopen(empty.path(), NODE, &Default::default()).expect_err("the vote is lost");

    assert_eq!(reopened.last(), Ok(Some(log_id(9))));
    assert!(refused.to_string().contains("is missing"), "{refused}");
    assert!(RaftFile::is_absent_from(empty.path()));
    assert!(!RaftFile::is_absent_from(directory.path()));
}

#[test]
fn the_file_of_another_node_is_refused() {
    let directory = directory();
    drop(filled(&directory));

    let refused =
        RaftFile::open(directory.path(), NODE + 1, &Default::default()).expect_err("a copied file");

    let text = refused.to_string();
    assert!(text.contains("belongs to node id 0123456789abcdef"), "{text}");
    assert!(text.contains("raft.redb: damaged: "), "{text}");
}

#[test]
fn a_node_that_lost_its_file_never_votes_again_with_its_id() {
    let directory = directory();
    let path = filled(&directory).path().to_owned();
    fs::remove_file(&path).expect("it was there");

    let refused =
        RaftFile::open(directory.path(), NODE, &Default::default()).expect_err("it may have voted");
    let new = RaftFile::open(directory.path(), NODE + 1, &Default::default());

    let text = refused.to_string();
    assert!(text.contains("missing, but this node (id 0123456789abcdef) has voted"), "{text}");
    assert!(text.contains("rejoin the cluster as a new node"), "{text}");
    assert!(new.is_ok(), "another number: {new:?}");
}

#[test]
#[ignore = "system tier: needs root to mount a file system"]
fn a_full_disk_refuses_entries_by_name_of_the_file_and_loses_none_that_it_took() {
    let disk = SmallFileSystem::mount();
    let file = RaftFile::open(disk.path(), NODE, &Default::default()).expect("a new file");
    file.save_vote(&Vote::new(3, NODE)).expect("room");
    file.append(&[command(0)], None).expect("room");
    disk.fill();

    let snapshot = file.save_snapshot(&meta(0), &state_of(&[7; 2 << 20]));
    drop(file);
    let full =
        RaftFile::open(disk.path(), NODE, &Default::default()).expect("a start on a full disk");
    let stored = (full.vote(), full.last());
    drop(full);
    disk.free();
    let file = RaftFile::open(disk.path(), NODE, &Default::default()).expect("sound");
    file.append(&[command(1)], None).expect("room");

    let text = snapshot.expect_err("no room").to_string();
    assert!(text.contains("raft.redb: ") && text.contains("No space left"), "{text}");
    assert_eq!(stored, (Ok(Some(Vote::new(3, NODE))), Ok(Some(log_id(0)))));
    assert_eq!(file.last(), Ok(Some(log_id(1))));
}

/// Overwrites or removes a record. This bypasses the record checksum and keeps redb's page
/// checksums valid.
fn overwrite(file: &RaftFile, table: TableDefinition<u64, &[u8]>, key: u64, bytes: Option<&[u8]>) {
    let write = begin_write(&file.database).expect("a transaction");
    {
        let mut table = write.open_table(table).expect("a table");
        match bytes {
            Some(bytes) => drop(table.insert(key, bytes).expect("room")),
            None => drop(table.remove(key).expect("room")),
        }
    }
    write.commit().expect("room");
}

#[test]
fn a_record_that_is_gone_changed_or_moved_is_named_at_the_next_start_and_when_it_is_read() {
    let sound = encode_record(5, &encode(&command(5)));
    let mut changed = sound.clone();
    changed[20] ^= 1;
    let nonsense = encode_record(5, b"nonsense");
    let moved = encode_record(6, &encode(&command(6)));
    let cases: [(Option<&[u8]>, &str); 5] = [
        (None, "log entry 5 is missing"),
        (Some(&changed), "log entry 5 has checksum"),
        (Some(&moved), "log entry 5 was written for index 6"),
        (Some(&nonsense), "log entry 5 cannot be decoded"),
        (Some(b"short"), "log entry 5 has 5 bytes"),
    ];
    for (bytes, text) in cases {
        let directory = directory();
        let file = filled(&directory);
        overwrite(&file, LOG.0, 5, bytes);

        let read = file.entries(5..6, usize::MAX);
        drop(file);
        let refused =
            RaftFile::open(directory.path(), NODE, &Default::default()).expect_err("damaged");

        if bytes.is_some() {
            let error = read.expect_err("damaged").to_string();
            assert!(error.contains("raft.redb: ") && error.contains(text), "{error}");
        }
        assert!(refused.to_string().contains(text), "{refused}");
        assert!(refused.to_string().contains("never restore an older copy"), "{refused}");
    }
}

#[test]
fn a_snapshot_with_a_changed_or_missing_piece_is_named() {
    for (bytes, text) in [
        (Some(&b"changed, and long enough"[..]), "snapshot piece 1 has checksum"),
        (None, "snapshot has 1048320 bytes, expected 1572480"),
    ] {
        let directory = directory();
        let file = filled(&directory);
        overwrite(&file, SNAPSHOT.0, 1, bytes);
        drop(file);

        let refused =
            RaftFile::open(directory.path(), NODE, &Default::default()).expect_err("damaged");

        assert!(refused.to_string().contains(text), "{refused}");
    }
}

/// The offsets of these bytes in a file. redb is copy-on-write, so there may be several.
fn offsets(of: &[u8], file: &[u8]) -> Vec<usize> {
    let windows = file.windows(of.len()).enumerate();
    let same = windows.filter(|(_, window)| *window == of);
    same.map(|(offset, _)| offset).collect()
}

#[test]
fn a_changed_bit_of_any_record_behind_a_kill_is_refused_and_never_read_as_something_else() {
    let directory = directory();
    let file = filled(&directory);
    let path = file.path().to_owned();
    let (killed, stored) = (fs::read(&path).expect("a file"), content(&file));
    drop(file);
    let entries = (3..10).map(|index| encode_record(index, &encode(&command(index))));
    let vote = encode_record(VOTE.1, &encode(&Vote::new_committed(3, NODE)));

    for record in entries.chain([vote]) {
        let mut refused = 0;
        for offset in offsets(&record, &killed) {
            let mut damaged = killed.clone();
            damaged[offset + record.len() / 2] ^= 0x10;
            fs::write(&path, &damaged).expect("room");
            match RaftFile::open(directory.path(), NODE, &Default::default()) {
                Ok(file) => assert_eq!(content(&file), stored, "byte {offset}"),
                Err(_) => refused += 1,
            }
        }
        assert!(refused > 0, "no copy of the record is in use");
    }
}

/// Existing files must stay readable. If the encoding of an entry or the state changes, increase
/// `SPEC.format`, keep reading the older format, and update the values here.
#[test]
fn the_raft_file_format_is_unchanged() {
    let mut written = encode(&Vote::new_committed(3, NODE));
    written.extend(encode(&command(5)));
    written.extend(encode(&meta(4)));
    written.extend(encode(&rollcall_meta_core::cluster::ClusterState::default()));

    assert_eq!((SPEC.format, written.len(), crc32fast::hash(&written)), (1, 252, 3_418_849_933));
}

#[test]
fn a_staged_snapshot_replaces_the_stored_one_only_when_it_is_complete_and_newer() {
    let file = filled(&directory());
    let before = file.snapshot().expect("sound");
    let data: Vec<u8> = (0..=250).cycle().take(3 * CHUNK_BYTES).collect();
    let stage = || {
        let pieces = data.chunks(CHUNK_BYTES + 9);
        pieces.fold(0, |next, piece| file.stage_snapshot(next, piece).expect("room"))
    };

    stage();
    assert!(file.snapshot().expect("sound") == before);
    file.save_staged_snapshot(&meta(3), &state_of(&data)).expect("room");
    assert!(file.snapshot().expect("sound") == before);
    file.stage_snapshot(20, b"left by an interrupted snapshot").expect("room");
    stage();
    file.save_staged_snapshot(&meta(8), &state_of(&data)).expect("room");

    assert!(file.snapshot().expect("sound") == Some((meta(8), state_of(&data))));
}

#[test]
fn the_format_rises_with_the_first_config_command_in_the_log_or_in_a_snapshot() {
    let format = |file: &RaftFile| read_metadata(&file.database, FORMAT_KEY).expect("sound");
    let config = ClusterCommand::Admin(MetaCommand::ConfigBatch(ConfigBatch {
        writer: 1,
        sequence: 1,
        is_retry: false,
        commands: Vec::new(),
    }));
    let mut state = ClusterState::default();
    state.apply(config.clone()).expect("a batch");
    let (by_log, by_snapshot) = (filled(&directory()), filled(&directory()));
    assert_eq!(format(&by_log), Some(vec![1, 0, 0, 0]));

    let (log_id, payload) = (log_id(10), EntryPayload::Normal(config));
    by_log.append(&[LogEntry { log_id, payload }], None).expect("room");
    by_snapshot.install_snapshot(&meta(20), &state_of(&encode(&state))).expect("room");

    for file in [by_log, by_snapshot] {
        assert_eq!(format(&file), Some(vec![2, 0, 0, 0]));
    }
}

#[test]
fn the_first_round_keeps_release_0_6_0_from_opening_the_file() {
    let file = filled(&directory());
    let payload = EntryPayload::Normal(ClusterCommand::Round(TableRound::default()));

    file.append(&[LogEntry { log_id: log_id(10), payload }], None).expect("room");

    assert_eq!(read_metadata(&file.database, FORMAT_KEY).expect("sound"), Some(vec![5, 0, 0, 0]));
}
