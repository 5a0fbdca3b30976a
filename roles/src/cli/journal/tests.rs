//! Tests of `rollcall journal` on real directories.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};

use rollcall_core::data::journal::record::JournalEntry;
use rollcall_core::data::journal::segment::{BLOCK_BYTES, SegmentHeader, SegmentWriter};
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{DataInfoId, Name, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use tempfile::TempDir;

use super::*;

const KEY: u64 = 77;

/// A data directory with one journal generation.
struct Directory {
    temp: TempDir,
    generation: u64,
}

impl Directory {
    fn new(generation: u64, cores: u16) -> Self {
        let directory =
            Self { temp: tempfile::tempdir().expect("a temporary directory"), generation };
        for core in 0..cores {
            fs::create_dir_all(directory.shard(core)).expect("a directory");
        }
        directory.write(
            &directory.journal().join(CURRENT),
            &CurrentGeneration { generation, cores }.encode(),
        );
        directory
    }

    fn path(&self) -> &Path {
        self.temp.path()
    }

    fn journal(&self) -> PathBuf {
        self.path().join(JOURNAL)
    }

    fn shard(&self, core: u16) -> PathBuf {
        self.journal().join(self.generation.to_string()).join(core.to_string())
    }

    fn segment(&self, core: u16, number: u64) -> PathBuf {
        self.shard(core).join(JournalFile::Segment(number).to_string())
    }

    fn write(&self, path: &Path, bytes: &[u8]) {
        fs::write(path, bytes).expect("written");
    }

    fn manifest(&self, core: u16, segments: &[u64]) {
        let path = self.shard(core).join(JournalFile::Manifest.to_string());
        self.write(&path, &manifest(segments).encode());
    }

    /// Writes a segment that adds the publishers `put`, removes the publishers `removed`, and ends
    /// with a version limit in a separate batch.
    fn fill(
        &self,
        core: u16,
        number: u64,
        put: std::ops::Range<u64>,
        removed: std::ops::Range<u64>,
    ) {
        let header = SegmentHeader {
            cluster: 9,
            shard: core,
            segment: number,
            salt: manifest(&[]).salt(number),
            boot_id: [1; 16],
        };
        let mut bytes = Vec::new();
        let mut writer = SegmentWriter::new(&header, &mut bytes);
        for number in put {
            let (service, publisher) = (service(number), publisher(number));
            let version = DatumVersion::new(100 + number);
            writer.append(&JournalEntry::put(&service, &publisher, version), &mut bytes);
        }
        for number in removed {
            let (service, publisher) = (service(number), publisher(number));
            let version = DatumVersion::new(200 + number);
            let entry = JournalEntry::removed(&service, &publisher.register_id, version);
            writer.append(&entry, &mut bytes);
        }
        writer.close(&mut bytes);
        let version = DatumVersion::new(5_000 + number);
        writer.append(&JournalEntry::VersionLimit { version }, &mut bytes);
        writer.close(&mut bytes);
        self.write(&self.segment(core, number), &bytes);
    }

    fn change(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = fs::read(path).expect("a file");
        change(&mut bytes);
        self.write(path, &bytes);
    }

    fn inspect(&self) -> JournalReport {
        inspect(self.path()).expect("a journal")
    }
}

fn manifest(segments: &[u64]) -> Manifest {
    Manifest {
        key: KEY,
        segments: segments.to_vec(),
        is_last_pending: segments.contains(&7),
        next_segment: 100,
    }
}

/// The service of a publisher. Each service has two.
fn service(number: u64) -> DataInfoId {
    DataInfoId::new(&format!("com.example.Service{}", number / 2), "", "SOFA")
}

fn publisher(number: u64) -> Publisher {
    // Give each publisher different data.
    let letter = |index| b'a' + ((number + 1) * (index + 7) % 26) as u8;
    let text: String = (0_u64..200).map(|index| char::from(letter(index))).collect();
    Publisher {
        register_id: RegisterId::new(&format!("publisher {number}")),
        holder: Holder::RESTORED,
        precedence: Precedence { version: 1, stamp: 0, timestamp: 1 },
        zone: Name::from("DEFAULT_ZONE"),
        app: Name::from("test"),
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, 12_200)).into(),
        registered: Registered(1),
        boxes: [text.as_str()].into_iter().collect(),
    }
}

/// A journal of two cores: the first has two segments and an orphaned one, and the second has one
/// segment of several blocks.
fn usual() -> Directory {
    let directory = Directory::new(3, 2);
    directory.fill(0, 4, 0..10, 0..4);
    directory.fill(0, 6, 10..12, 0..0);
    directory.fill(0, 5, 50..60, 0..0);
    directory.manifest(0, &[4, 6, 7]);
    directory.fill(1, 1, 100..500, 0..0);
    directory.manifest(1, &[1]);
    directory
}

#[test]
fn an_intact_journal_is_summarized() {
    let directory = usual();
    let len = |core, number| fs::metadata(directory.segment(core, number)).expect("a file").len();

    let report = directory.inspect();

    assert_eq!(report.damages(), 0);
    let [first, second] = &report.shards[..] else {
        panic!("{report:?}");
    };
    // Two of the six services have lost both publishers.
    assert_eq!((first.publishers, first.services), (8, 4));
    assert_eq!((second.publishers, second.services), (400, 200));
    assert_eq!(first.version_limit, Some(DatumVersion::new(5_006)));
    let all = len(0, 4) + len(0, 5) + len(0, 6);
    assert!(first.live_bytes < len(0, 4), "{report}");
    let text = report.to_string();
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let actual: Vec<_> = text.lines().map(words).collect();
    let (live, dead) = (first.live_bytes, all - first.live_bytes);
    for line in [
        &format!("{}: generation 3, 2 cores, cluster id 0000000000000009", report.path.display()),
        "core segment bytes records damaged state",
        &format!("0 4 {} 15 0 intact", len(0, 4)),
        &format!("0 6 {} 3 0 intact", len(0, 6)),
        "0 7 0 0 0 not started",
        &format!("0 5 {} 0 0 orphaned: not in the manifest, skipped", len(0, 5)),
        &format!("1 1 {} 401 0 intact", len(1, 1)),
        "core bytes live dead publishers services version limit",
        &format!("0 {all} {live} {dead} 8 4 5006"),
        "No damage.",
    ] {
        assert!(actual.iter().any(|actual| actual == line), "{line}\n\n{text}");
    }
}

#[test]
fn a_torn_tail_is_reported_but_is_not_damage() {
    let directory = usual();
    let path = directory.segment(0, 6);
    let whole = fs::metadata(&path).expect("a file").len();
    directory.change(&path, |bytes| bytes.truncate(bytes.len() - 3));

    let report = directory.inspect();

    assert_eq!(report.damages(), 0);
    let torn = format!("torn at {}", whole - 12);
    assert!(report.to_string().contains(&torn), "{torn}\n{report}");
    assert!(report.to_string().contains("it is not damage"));
}

#[test]
fn damage_is_reported_with_file_and_offsets() {
    let directory = usual();
    let path = directory.segment(1, 1);
    directory.change(&path, |bytes| bytes[BLOCK_BYTES + 1_000] ^= 1);

    let report = directory.inspect();

    assert_eq!(report.damages(), 1);
    let [(from, to)] = report.faults.iter().filter_map(|fault| fault.range).collect::<Vec<_>>()[..]
    else {
        panic!("{report}");
    };
    let hit = BLOCK_BYTES as u64 + 1_000;
    assert!(from <= hit && hit < to && to - from <= 2 * BLOCK_BYTES as u64, "{report}");
    let line = format!("  {}: bytes {from} to {to}: checksum mismatch", path.display());
    assert!(report.to_string().ends_with(&format!("Damage in 1 region:\n{line}\n")), "{report}");
    assert!((250..400).contains(&report.shards[1].publishers), "{report}");
}

#[test]
fn a_damaged_header_costs_nothing_while_the_manifest_is_sound() {
    let directory = usual();
    directory.change(&directory.segment(0, 4), |bytes| bytes[..56].fill(0));

    let report = directory.inspect();

    assert_eq!(report.damages(), 1);
    assert_eq!(report.shards[0].publishers, 8);
}

#[test]
fn without_a_sound_manifest_all_segments_are_read() {
    let directory = usual();
    let path = directory.shard(0).join(JournalFile::Manifest.to_string());
    directory.change(&path, |bytes| bytes[12] ^= 1);

    let report = directory.inspect();

    assert_eq!(report.damages(), 1);
    assert_eq!(report.shards[0].publishers, 18);
    assert!(report.to_string().contains("manifest: damaged"), "{report}");
}

#[test]
fn without_a_valid_marker_the_last_generation_is_read() {
    for spoil in [|path: &Path| fs::write(path, b"x"), |path: &Path| fs::remove_file(path)] {
        let directory = usual();
        spoil(&directory.journal().join(CURRENT)).expect("spoilt");

        let report = directory.inspect();

        assert_eq!(report.damages(), 1);
        assert_eq!(report.current, CurrentGeneration { generation: 3, cores: 2 });
        assert_eq!(report.shards[1].publishers, 400);
    }
}

#[test]
fn a_lost_segment_is_reported() {
    let directory = usual();
    fs::remove_file(directory.segment(0, 4)).expect("it was there");
    directory.change(&directory.segment(1, 1), Vec::clear);

    let report = directory.inspect();

    assert_eq!(report.damages(), 2);
    let text = report.to_string();
    assert!(text.contains("0000000004.segment: empty or missing"), "{text}");
    assert!(text.contains("0000000001.segment: empty or missing"), "{text}");
}

#[test]
fn a_gap_marker_is_reported() {
    let directory = usual();
    directory.write(&directory.shard(1).join("gap"), b"");

    let report = directory.inspect();

    assert_eq!(report.damages(), 1);
    assert!(report.to_string().contains("gap: the disk failed"), "{report}");
}

#[test]
fn a_copied_segment_is_not_read() {
    let directory = usual();
    fs::copy(directory.segment(1, 1), directory.segment(0, 6)).expect("copied");

    let report = directory.inspect();

    assert_eq!(report.damages(), 1);
    let text = report.to_string();
    assert!(
        text.contains("written as segment 1 of core 1 and has been renamed or copied"),
        "{text}"
    );
    assert_eq!(report.shards[0].publishers, 6);
}

#[test]
fn a_directory_without_a_journal_is_refused() {
    let temp = tempfile::tempdir().expect("a temporary directory");

    let refused = inspect(temp.path()).expect_err("nothing is there");

    assert!(matches!(refused, JournalError::NotFound(_)));
    assert!(refused.to_string().contains("give the data directory of a node"), "{refused}");
}
