//! Tests recovery from journal directories in every state that a kill or damage can leave.

use std::collections::BTreeMap;
use std::process::Command;

use rollcall_cluster::slots::SlotCount;
use rollcall_core::data::journal::manifest::Manifest;
use rollcall_core::data::journal::record::JournalEntry;
use rollcall_core::data::journal::segment::{SegmentHeader, SegmentWriter};
use rollcall_protocol::model::disk::JournalFile;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::tables::Seed;
use tempfile::TempDir;

use super::*;

/// A data directory with these non-empty files.
fn directory(files: &[&str]) -> TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for file in files {
        write(&directory, file, b"something");
    }
    directory
}

fn write(directory: &TempDir, file: &str, bytes: &[u8]) {
    let path = directory.path().join(JOURNAL).join(file);
    let folder = path.parent().expect("a file is in a directory");
    fs::create_dir_all(folder).expect("a directory");
    fs::write(path, bytes).expect("written");
}

/// Writes the `current` and mapping files as this build does.
fn write_current(directory: &TempDir, generation: u64, cores: u16) {
    write(directory, CURRENT, &CurrentGeneration { generation, cores }.encode());
    write(directory, MAPPING_FILE, mapping_text().as_bytes());
}

fn find(directory: &TempDir, cores: u16) -> Result<Journals, RecoveryError> {
    Journals::find(directory.path(), cores, Durability::Always)
}

/// The generations that remain after the migration target is cleared.
fn generations_after_clearing(directory: &TempDir, cores: u16) -> Vec<u64> {
    let journals = find(directory, cores).expect("it can be taken over");
    journals.clear_migration_target().expect("room");
    generations(&directory.path().join(JOURNAL)).expect("readable")
}

fn recover(directory: &TempDir) -> Result<RecoveredShard, RecoveryError> {
    let seed = Seed(1);
    let journals = find(directory, 1)?;
    journals.recover(CoreId(0), seed, &mut Interner::new(seed), &|_| true)
}

/// Asserts that an error names the problem, the file and the remedy.
fn assert_explains(error: &RecoveryError, directory: &TempDir, file: &str, why: &str) {
    let journal = directory.path().join(JOURNAL);
    let text = error.to_string();
    for expected in [
        format!("{}: {why}", journal.join(file).display()),
        "restore the file from a copy".to_owned(),
        format!("move {} away", journal.display()),
        "see only publishers that have reconnected".to_owned(),
        format!("`rollcall journal {}`", directory.path().display()),
    ] {
        assert!(text.contains(&expected), "{expected:?} is not in {text:?}");
    }
    assert!(!text.contains('\n'), "{text:?}");
}

#[test]
fn a_migration_starts_with_an_empty_directory() {
    let directory = directory(&["3/0/manifest", "4/0/0000000007.segment", "4/5/manifest"]);
    write_current(&directory, 3, 1);

    assert_eq!(generations_after_clearing(&directory, 2), [3]);
    assert!(directory.path().join("journal/3/0/manifest").exists());
    assert_eq!(generations_after_clearing(&directory, 2), [3], "nothing to remove");
}

#[test]
fn without_a_migration_nothing_is_removed_before_all_cores_are_ready() {
    let directory = directory(&["3/0/manifest", "4/0/manifest"]);
    write_current(&directory, 3, 1);

    assert_eq!(generations_after_clearing(&directory, 1), [3, 4]);
    let journals = find(&directory, 1).expect("it can be taken over");
    journals.commit_generation().expect("begun");

    assert_eq!(generations_after_clearing(&directory, 1), [3]);
}

#[test]
fn a_killed_first_start_is_recovered_on_any_number_of_cores() {
    let directory = directory(&["0/0/manifest", "0/1/manifest"]);

    for cores in [2, 3] {
        let journals = find(&directory, cores).expect("it can be taken over");

        // The mapping is unknown, so both shards are read whatever they contain.
        assert_eq!(journals.migrate_from, Some(CurrentGeneration { generation: 0, cores: 2 }));
        assert_eq!(journals.path_of(CoreId(0)), directory.path().join("journal/1/0"));
    }
}

/// Flips a bit of the `current` file.
fn damage(directory: &TempDir) {
    let path = directory.path().join(JOURNAL).join(CURRENT);
    let mut bytes = fs::read(&path).expect("just written");
    bytes[12] ^= 1;
    fs::write(path, bytes).expect("written");
}

#[test]
fn a_single_generation_is_inferred_without_the_current_file() {
    for is_damaged in [false, true] {
        let directory = directory(&["3/0/manifest", "3/1/manifest"]);
        write_current(&directory, 3, 2);
        if is_damaged {
            damage(&directory)
        } else {
            fs::remove_file(path(&directory, CURRENT)).expect("just written")
        }

        let other = find(&directory, 1).expect("it can be taken over");
        assert_eq!(other.migrate_from, Some(CurrentGeneration { generation: 3, cores: 2 }));
        let same = find(&directory, 2).expect("it can be taken over");
        assert!(!same.needs_migration());
        same.commit_generation().expect("begun");

        let text = read_current(&directory.path().join(JOURNAL)).expect("readable");
        assert_eq!(text, Ok(CurrentGeneration { generation: 3, cores: 2 }));
    }
}

#[test]
fn several_generations_without_the_current_file_are_refused() {
    let directory = directory(&["3/0/manifest", "4/0/manifest"]);
    let missing = find(&directory, 1).expect_err("which era counts is not known");
    assert_explains(&missing, &directory, CURRENT, "missing, and several journal generations");

    write_current(&directory, 3, 1);
    damage(&directory);
    let damaged = find(&directory, 1).expect_err("which era counts is not known");
    assert_explains(&damaged, &directory, CURRENT, "damaged, and several journal generations");

    assert_eq!(generations(&directory.path().join(JOURNAL)).expect("readable"), [3, 4]);
}

#[test]
fn a_damaged_current_file_without_a_generation_is_refused() {
    let empty = directory(&["3/nothing"]);
    let missing = find(&empty, 1).expect_err("an era was there");
    assert_explains(&missing, &empty, CURRENT, "missing, and the only journal generation");

    let none = directory(&[]);
    write_current(&none, 3, 1);
    damage(&none);
    let damaged = find(&none, 1).expect_err("an era was there");
    assert_explains(&damaged, &none, CURRENT, "damaged, and no journal generation");
}

/// A shard with one service in each segment. The last segment is the active one.
fn journal(segments: &[u64]) -> TempDir {
    let directory = directory(&[]);
    write_current(&directory, 0, 1);
    let record = |segment: &u64| {
        let service = DataInfoId::new(&format!("service {segment}"), "", "");
        (service, DatumVersion::new(segment + 2))
    };
    let records: Vec<_> = segments.iter().map(record).collect();
    write_shard(&directory, 0, segments, &records);
    directory
}

/// Writes a shard and spreads the records over its segments.
fn write_shard(
    directory: &TempDir,
    shard: u16,
    segments: &[u64],
    records: &[(DataInfoId, DatumVersion)],
) {
    let manifest = Manifest {
        key: 77,
        segments: segments.to_vec(),
        is_last_pending: false,
        next_segment: 100,
    };
    write(directory, &format!("0/{shard}/manifest"), &manifest.encode());
    let each = records.len().div_ceil(segments.len());
    for (&segment, records) in segments.iter().zip(records.chunks(each)) {
        let header = SegmentHeader {
            shard,
            segment,
            salt: manifest.salt(segment),
            boot_id: host::boot_id(),
            ..SegmentHeader::default()
        };
        let mut bytes = Vec::new();
        let mut writer = SegmentWriter::new(&header, &mut bytes);
        for (service, version) in records {
            writer.append(&JournalEntry::empty(service, *version), &mut bytes);
        }
        writer.close(&mut bytes);
        write(directory, &format!("0/{shard}/{}", JournalFile::Segment(segment)), &bytes);
    }
}

fn segment_name(segment: u64) -> String {
    format!("0/0/{}", JournalFile::Segment(segment))
}

fn path(directory: &TempDir, file: &str) -> PathBuf {
    directory.path().join(JOURNAL).join(file)
}

/// Returns the number of replayed services, the number of damaged regions, and whether a gap is
/// flagged.
fn recovery_summary(directory: &TempDir) -> (usize, u64, bool) {
    let recovered = recover(directory).expect("it is read");
    let ExistingLog { has_gap, .. } = recovered.previous_run;
    (recovered.replayed.services.len(), recovered.damages, has_gap)
}

#[test]
fn a_whole_journal_has_no_gap() {
    assert_eq!(recovery_summary(&journal(&[3, 4])), (2, 0, false));
    let nothing = directory(&[]);
    assert_eq!(recovery_summary(&nothing), (0, 0, false));
}

#[test]
fn a_failed_write_is_a_gap() {
    let directory = journal(&[3]);
    write(&directory, "0/0/gap", b"");

    assert_eq!(recovery_summary(&directory), (1, 0, true));
    assert!(path(&directory, "0/0/gap").exists(), "nothing is made up for yet");
}

#[test]
fn without_a_manifest_every_segment_is_read_and_none_written_over() {
    let losses: [(&str, Option<&[u8]>); 3] =
        [("missing", None), ("empty", Some(b"")), ("damaged", Some(b"RLCLMAN"))];
    for (how, bytes) in losses {
        let directory = journal(&[3, 4]);
        let manifest = path(&directory, "0/0/manifest");
        match bytes {
            Some(bytes) => fs::write(&manifest, bytes).expect("written"),
            None => fs::remove_file(&manifest).expect("it was there"),
        }

        let RecoveredShard { previous_run, replayed, damages } =
            recover(&directory).expect("it is read");

        assert_eq!(replayed.services.len(), 2, "{how}");
        assert_eq!(
            (damages, previous_run.has_gap, previous_run.needs_snapshot),
            (1, true, true),
            "{how}"
        );
        assert_eq!(previous_run.next_segment, 5, "{how}");
        assert_eq!(previous_run.key, 77, "{how}: headers tell it");
        let set_aside = path(&directory, "0/0/manifest.damaged");
        assert_eq!(set_aside.exists(), bytes.is_some(), "{how}");
    }
}

#[test]
fn a_segment_that_is_missing_or_empty_is_a_gap_and_the_others_are_read() {
    for is_empty in [false, true] {
        for lost in [3, 4] {
            let directory = journal(&[3, 4]);
            let file = path(&directory, &segment_name(lost));
            if is_empty {
                fs::write(file, b"").expect("written")
            } else {
                fs::remove_file(file).expect("it was there")
            }

            assert_eq!(recovery_summary(&directory), (1, 1, true), "{lost}, empty: {is_empty}");
        }
    }
}

#[test]
fn a_segment_that_was_never_started_is_not_a_gap() {
    let directory = journal(&[3]);
    let manifest =
        Manifest { key: 77, segments: vec![3, 4], is_last_pending: true, next_segment: 5 };
    write(&directory, "0/0/manifest", &manifest.encode());

    assert_eq!(recovery_summary(&directory), (1, 0, false));
}

#[test]
fn a_folder_that_is_gone_is_a_gap() {
    let directory = journal(&[3]);
    fs::remove_dir_all(path(&directory, "0/0")).expect("it was there");
    assert_eq!(recovery_summary(&directory), (0, 1, true));

    fs::remove_dir_all(path(&directory, "0")).expect("it was there");
    assert_eq!(recovery_summary(&directory), (0, 1, true));
}

#[test]
fn a_missing_journal_is_a_gap_only_if_it_existed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    assert_eq!(recovery_summary(&directory), (0, 0, false));
    let begin = |durability| {
        fs::create_dir_all(directory.path().join(JOURNAL)).expect("a directory");
        let journals = Journals::find(directory.path(), 1, durability);
        let journals = journals.expect("it can be taken over");
        journals.commit_generation().expect("begun");
    };

    begin(Durability::Always);
    fs::remove_dir_all(directory.path().join(JOURNAL)).expect("just begun");
    assert_eq!(recovery_summary(&directory), (0, 1, true));

    begin(Durability::Off);
    assert_eq!(recovery_summary(&directory), (0, 0, false));
}

#[test]
fn a_missing_current_file_is_a_gap() {
    let directory = journal(&[3]);
    fs::remove_file(path(&directory, CURRENT)).expect("it was there");

    assert_eq!(recovery_summary(&directory), (1, 1, true));
}

#[test]
fn damage_in_a_segment_is_a_gap() {
    let directory = journal(&[3]);
    let file = path(&directory, &segment_name(3));
    let mut bytes = fs::read(&file).expect("a segment");
    bytes[12] ^= 1;
    fs::write(&file, bytes).expect("written");

    assert_eq!(recovery_summary(&directory), (1, 1, true));
}

#[test]
fn a_damaged_tail_is_a_gap_and_a_torn_tail_is_not() {
    let ends: [(&[u8], bool); 2] = [(&[0x5a; 100], true), (&[0, 0, 0, 0, 200, 0, 1, 9, 9], false)];
    for (end, is_gap) in ends {
        let directory = journal(&[3]);
        let file = path(&directory, &segment_name(3));
        let mut bytes = fs::read(&file).expect("a segment");
        bytes.extend(end);
        fs::write(&file, bytes).expect("written");

        assert_eq!(recovery_summary(&directory), (1, u64::from(is_gap), is_gap));
    }
}

#[test]
fn an_unreadable_segment_is_moved_aside() {
    let directory = journal(&[2, 3]);
    write(&directory, "0/0/manifest", b"something");
    write(&directory, &segment_name(2), &[1; 1_000]);

    assert_eq!(recovery_summary(&directory), (1, 2, true));

    let set_aside = path(&directory, &format!("{}.damaged", segment_name(2)));
    assert_eq!(fs::read(set_aside).expect("kept"), [1; 1_000]);
}

#[test]
fn a_damaged_generation_is_moved_aside_after_a_migration() {
    let directory = journal(&[3, 4]);
    fs::remove_file(path(&directory, &segment_name(3))).expect("it was there");
    let seed = Seed(1);
    let journals = find(&directory, 2).expect("it can be taken over");
    for core in [CoreId(0), CoreId(1)] {
        let is_mine = |_| core == CoreId(0);
        let recovered = journals.recover(core, seed, &mut Interner::new(seed), &is_mine);
        assert!(recovered.expect("it is read").previous_run.has_gap);
    }

    journals.commit_generation().expect("begun");

    let set_aside = path(&directory, "0.damaged/0").join(JournalFile::Segment(4).to_string());
    assert!(set_aside.exists());
    assert!(!path(&directory, "0").exists());
}

#[test]
fn another_mapping_causes_one_migration() {
    let directory = journal(&[3, 4]);
    assert!(!find(&directory, 1).expect("taken over").needs_migration());
    fs::remove_file(path(&directory, MAPPING_FILE)).expect("just written");
    assert!(find(&directory, 1).expect("taken over").needs_migration(), "no rule is said");
    write(&directory, MAPPING_FILE, b"0123456789abcdef\n");

    let journals = find(&directory, 1).expect("it can be taken over");

    assert!(journals.needs_migration());
    let seed = Seed(1);
    let recovered = journals.recover(CoreId(0), seed, &mut Interner::new(seed), &|_| true);
    assert_eq!(recovered.expect("it is read").replayed.services.len(), 2);
    journals.commit_generation().expect("begun");
    assert!(!find(&directory, 1).expect("taken over").needs_migration());
}

/// Shards written with another mapping of services to cores, which looks arbitrary to this build.
fn written_with_another_mapping(cores: u16, services: &[DataInfoId]) -> TempDir {
    let directory = directory(&[]);
    write(&directory, CURRENT, &CurrentGeneration { generation: 0, cores }.encode());
    write(&directory, MAPPING_FILE, b"489f2cbc314aa293\n");
    for shard in 0..cores {
        let versions = (2..).map(DatumVersion::new);
        let records = services.iter().cloned().zip(versions).enumerate();
        let of_shard =
            records.filter(|(number, _)| number / 2 % usize::from(cores) == usize::from(shard));
        let of_shard: Vec<_> = of_shard.map(|(_, record)| record).collect();
        write_shard(&directory, shard, &[3, 4], &of_shard);
    }
    directory
}

#[test]
fn a_migration_assigns_services_to_cores_by_slot() {
    let services: Vec<_> =
        (0..100).map(|number| DataInfoId::new(&format!("service {number}"), "", "")).collect();
    for (before, cores) in
        [(1, 1), (1, 2), (1, 3), (2, 1), (2, 2), (2, 3), (3, 1), (3, 2), (3, 3), (3, 4)]
    {
        let directory = written_with_another_mapping(before, &services);
        let journals = find(&directory, cores).expect("it can be taken over");

        let mut versions = BTreeMap::new();
        for core in (0..cores).map(CoreId) {
            let is_mine = |hash| SlotCount::DEFAULT.slot_of(hash).core(cores) == core;
            let seed = Seed(1);
            let recovered = journals.recover(core, seed, &mut Interner::new(seed), &is_mine);
            let recovered = recovered.expect("it is read");
            assert_eq!((recovered.damages, recovered.previous_run.has_gap), (0, false));
            assert!(recovered.previous_run.needs_snapshot, "before the former era goes");
            assert_eq!(recovered.replayed.highest, DatumVersion::new(101));
            for service in recovered.replayed.services {
                versions.insert(service.data_info_id, service.version);
            }
        }

        let written = services.iter().cloned().zip((2..).map(DatumVersion::new));
        assert_eq!(versions, written.collect(), "{before} shards, then {cores}");
    }
}

#[test]
fn services_of_another_core_count_as_damage() {
    let directory = journal(&[3, 4]);
    let seed = Seed(1);
    let journals = find(&directory, 1).expect("it can be taken over");

    let recovered = journals.recover(CoreId(0), seed, &mut Interner::new(seed), &|_| false);

    assert_eq!(recovered.expect("it is read").damages, 1);
}

#[test]
fn a_special_file_is_refused_without_blocking() {
    for file in [CURRENT.to_owned(), "0/0/manifest".to_owned(), segment_name(3)] {
        let directory = journal(&[3]);
        let path = path(&directory, &file);
        fs::remove_file(&path).expect("it was there");
        let made = Command::new("mkfifo").arg(&path).status();
        assert!(made.expect("every host has it").success());

        let refused = recover(&directory).err().expect("a pipe");

        let text = refused.to_string();
        assert!(text.contains("not a regular file") && text.contains(&file), "{text}");
    }
}

#[test]
fn the_generation_after_the_highest_number_is_zero() {
    let directory = directory(&[&format!("{}/0/file", u64::MAX)]);

    let journals = find(&directory, 2).expect("one generation");

    assert!(journals.needs_migration());
    assert_eq!(journals.generation, 0);
}
