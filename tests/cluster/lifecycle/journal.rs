//! The data directory: locking and permissions, recovery from damage, and the state after a
//! graceful shutdown.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::ops::Range;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rollcall_core::data::journal::manifest::{CurrentGeneration, Manifest};
use rollcall_core::data::journal::record::Record;
use rollcall_core::data::journal::segment::{BLOCK_BYTES, ExpectedSegment, Scanned, Scanner, Tail};
use rollcall_protocol::model::disk::JournalFile;
use rollcall_tests::journal::{clock_version, write_journal};
use rollcall_tests::{Options, Random, Rollcall, Text, cpu};

const DAMAGED: &str = "journal damaged; keeping the intact records";
const TORN: &str = "journal ends with an incomplete write; truncating it";
const HOUR_MS: u64 = 3_600_000;
/// The disk space that the journal may use beyond three times its live data.
const DISK_SLACK_BYTES: u64 = 64 << 20;

/// A segment that the manifest lists.
struct Segment {
    path: PathBuf,
    expected: ExpectedSegment,
}

/// The current segments of each shard, oldest first.
fn segments(data_dir: &Path) -> Vec<Vec<Segment>> {
    let journal = data_dir.join("journal");
    let current = fs::read(journal.join("current")).expect("the generation file");
    let CurrentGeneration { generation, cores } =
        CurrentGeneration::decode(&current).expect("a valid file");
    (0..cores)
        .map(|shard| segments_of(&journal.join(format!("{generation}/{shard}")), shard))
        .collect()
}

fn segments_of(folder: &Path, shard: u16) -> Vec<Segment> {
    let manifest = fs::read(folder.join(JournalFile::Manifest.to_string())).expect("a manifest");
    let manifest = Manifest::decode(&manifest).expect("a valid file");
    let segments = manifest.segments.iter().map(|&segment| Segment {
        path: folder.join(JournalFile::Segment(segment).to_string()),
        expected: ExpectedSegment {
            cluster: None,
            shard,
            segment,
            salt: Some(manifest.salt(segment)),
        },
    });
    segments.collect()
}

impl Segment {
    /// Scans the segment. Returns each record's batch offset and, for a put, its service, followed
    /// by the state of the tail.
    fn puts(&self) -> (Vec<(u64, Option<String>)>, Tail) {
        let mut scanner = Scanner::new(self.expected.clone());
        let mut records = Vec::new();
        let bytes = fs::read(&self.path).expect("a segment that the manifest names");
        let found = |scanned: Scanned<'_>| match scanned {
            Scanned::Record { offset, record: Record::Put { service, .. } } => {
                records.push((offset, Some(service.data_id.to_owned())));
            }
            Scanned::Record { offset, .. } => records.push((offset, None)),
            damage @ Scanned::Damage { .. } => panic!("{}: {damage:?}", self.path.display()),
        };
        scanner.scan(&bytes, found).expect("a segment of this shard");
        (records, scanner.finish())
    }

    /// The services of the puts in batches that overlap this byte range.
    fn services_between(&self, from: u64, to: u64) -> BTreeSet<String> {
        let records = self.puts().0;
        let begins: BTreeSet<_> = records.iter().map(|(begin, _)| *begin).collect();
        let end_of = |begin: u64| {
            let next = begins.range(begin + 1..).next();
            next.copied().unwrap_or_else(|| self.len())
        };
        let touched = records.iter().filter(|(begin, _)| *begin < to && end_of(*begin) > from);
        touched.filter_map(|(_, service)| service.clone()).collect()
    }

    fn len(&self) -> u64 {
        fs::metadata(&self.path).map_or(0, |metadata| metadata.len())
    }
}

fn overwrite(path: &Path, at: u64, bytes: &[u8]) {
    let file = OpenOptions::new().write(true).open(path);
    let written = file.and_then(|file| file.write_all_at(bytes, at));
    written.expect("the file is not in use");
}

/// The total size of the files under a directory. Tolerates files that are deleted concurrently.
fn bytes_below(path: &Path) -> u64 {
    let entries = fs::read_dir(path).into_iter().flatten().filter_map(Result::ok);
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    });
    bytes.sum()
}

fn services(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("service {number}")).collect()
}

fn a_second_node_on_the_same_directory_is_refused_with_the_pid_of_the_first(cores: usize) {
    let mut node = Rollcall::start(cores);
    let other = rollcall_tests::program::Addresses::free();

    let refused = Options::cores(cores)
        .command(&other, node.data_dir())
        .output()
        .expect("the server's binary runs");

    let said = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(69), "{said}");
    let line = said
        .lines()
        .find(|line| line.starts_with("rollcall: "))
        .unwrap_or_else(|| panic!("no reason: {said}"));
    assert!(line.contains(&format!("process {}", node.pid())), "{line}");
    assert!(line.contains(&node.data_dir().display().to_string()), "{line}");

    // The first node is unaffected, and leaves no lock behind after a kill or a stop.
    node.client().heartbeat();
    node.kill_now();
    node.restart();
    assert_eq!(node.stop().code(), Some(0));
    node.restart();
}
on_one_and_two_cores!(a_second_node_on_the_same_directory_is_refused_with_the_pid_of_the_first);

fn a_graceful_stop_seals_the_journal_with_all_publishers(cores: usize) {
    let mut node = Rollcall::with(Options::cores(cores).set("session.drain_ms", 300));
    let services = services(50);
    let mut publisher = node.client();
    publisher.publish_all(&services, "a", 1, "a");
    let mut observer = node.client();
    observer.subscribe_all(&services);
    let held = observer.lists_until(&services, &["a"]);

    // The second stop happens before any client has reconnected.
    for _ in 0..2 {
        assert_eq!(node.stop().code(), Some(0));

        for shard in segments(node.data_dir()) {
            let tail = shard.last().expect("a live segment").puts().1;
            assert_eq!(tail, Tail::Sealed);
        }
        node.restart();
    }

    let mut observer = node.client();
    observer.subscribe_all(&services);
    let mut lists = observer.lists_until(&services, &["a"]);
    assert_eq!(lists.len(), held.len(), "{lists:#?}");
    lists.sort_by_key(|list| list.data_id.clone());
    let mut held = held;
    held.sort_by_key(|list| list.data_id.clone());
    assert_eq!(lists, held, "lists and versions are unchanged");
    assert_eq!(node.logged(TORN).len() + node.logged(DAMAGED).len(), 0);
}
on_one_and_two_cores!(a_graceful_stop_seals_the_journal_with_all_publishers);

/// Appends a truncated fragment. Its declared length exceeds the bytes written but fits the block, as that of any real fragment does.
fn append_torn_fragment(segment: &Segment) {
    let len = segment.len();
    let room = BLOCK_BYTES - usize::try_from(len).expect("a few blocks") % BLOCK_BYTES;
    let says = u8::try_from((room - 7).min(200)).expect("at most 200");
    let mut begun = vec![0, 0, 0, 0, says, 0, 1];
    begun.resize(7 + usize::from(says) / 2, 0x5a);
    overwrite(&segment.path, len, &begun);
}

fn assert_damage_is_logged(node: &Rollcall, segment: &Segment, damaged: Range<u64>, torn_at: u64) {
    let [damage] = &node.logged(DAMAGED)[..] else { panic!("{:#?}", node.log()) };
    let [torn] = &node.logged(TORN)[..] else { panic!("{:#?}", node.log()) };
    for line in [damage, torn] {
        assert_eq!(line["file"], segment.path.display().to_string(), "{line}");
    }
    let [from, to, offset] =
        [(damage, "from"), (damage, "to"), (torn, "offset")].map(|(line, key)| line[key].as_u64());
    assert!(from.is_some_and(|from| from <= damaged.start), "{damage}");
    // The damaged range ends with the block, or with the batch that continues in the next
    // block.
    assert!(to.is_some_and(|to| (damaged.end..damaged.end + 1_000).contains(&to)), "{damage}");
    assert_eq!(offset, Some(torn_at), "{torn}");
}

fn damage_and_a_torn_tail_lose_only_their_block_and_are_logged(cores: usize) {
    let mut node = Rollcall::start(cores);
    let services = services(4_000);
    let value = "x".repeat(300);
    let mut publisher = node.client();
    publisher.publish_all(&services, "a", 1, &value);
    let mut observer = node.client();
    observer.subscribe_all(&services);
    observer.lists_until(&services, &[&value]);
    node.kill();
    drop(publisher);
    let segments = segments(node.data_dir()).into_iter().flatten();
    let segment = segments.max_by_key(Segment::len).expect("a segment");
    let len = segment.len();
    let damaged_at = BLOCK_BYTES as u64 * 3 / 2;
    let block_end = BLOCK_BYTES as u64 * 2;
    let lost = segment.services_between(damaged_at, block_end);
    overwrite(&segment.path, damaged_at, &[0x5a; 16]);
    append_torn_fragment(&segment);
    node.restart();

    assert_damage_is_logged(&node, &segment, damaged_at..block_end, len);
    assert_eq!(node.metric("rollcall_journal_damages_total"), 1);
    let (gone, sound): (Vec<_>, Vec<_>) =
        services.iter().cloned().partition(|service| lost.contains(service));
    assert!(!gone.is_empty() && gone.len() < services.len() / 4, "{gone:?}");
    let mut observer = node.client();
    observer.subscribe_all(&services);
    for list in observer.lists_until(&sound, &[&value]) {
        let is_lost = lost.contains(&list.data_id.to_string()) && list.zones.is_empty();
        assert!(is_lost || list.strings() == [Text::from(value.as_str())], "{list:#?}");
    }

    // Lost publishers return when their client registers again, and the damage is not read a
    // second time.
    let mut publisher = node.client();
    publisher.publish_all(&services, "a", 1, &value);
    observer.lists_until(&gone, &[&value]);
    node.kill();
    node.restart();
    assert_eq!(node.metric("rollcall_journal_damages_total"), 0);
    assert_eq!(node.logged(DAMAGED).len(), 1, "only the first start logs the damage");
    let mut observer = node.client();
    observer.subscribe_all(&services);
    assert_eq!(observer.lists_until(&services, &[&value]).len(), services.len());
}
on_one_and_two_cores!(damage_and_a_torn_tail_lose_only_their_block_and_are_logged);

fn a_damaged_manifest_header_or_generation_file_loses_no_publisher(cores: usize) {
    let mut node = Rollcall::start(cores);
    let services = services(50);
    let mut publisher = node.client();
    publisher.publish_all(&services, "a", 1, "a");
    let mut observer = node.client();
    observer.subscribe_all(&services);
    observer.lists_until(&services, &["a"]);
    node.kill();
    drop(publisher);
    cpu::release();

    for round in 0..3 {
        // The last segment may not exist yet, because a snapshot starts after each recovery.
        for segment in segments(node.data_dir()).into_iter().flatten().filter(|it| it.path.exists())
        {
            match round {
                0 => overwrite(
                    &segment.path.with_file_name(JournalFile::Manifest.to_string()),
                    12,
                    &[0x5a],
                ),
                1 => overwrite(&segment.path, 12, &[0x5a]),
                _ => overwrite(&node.data_dir().join("journal/current"), 12, &[0x5a]),
            }
        }
        node.restart();

        let mut observer = node.client();
        observer.subscribe_all(&services);
        assert_eq!(observer.lists_until(&services, &["a"]).len(), services.len());
        node.kill_now();
    }
    assert!(!node.logged(DAMAGED).is_empty());
    node.restart();
    assert_eq!(node.metric("rollcall_journal_damages_total"), 0);
}
on_one_and_two_cores!(a_damaged_manifest_header_or_generation_file_loses_no_publisher);

fn missing_files_are_reported_and_the_remaining_data_is_served(cores: usize) {
    let mut node = Rollcall::start(cores);
    let services = services(50);
    node.client().publish_all(&services, "a", 1, "gone with its client");
    let mut publisher = node.client();
    publisher.publish_all(&services, "b", 1, "b");
    let mut observer = node.client();
    observer.subscribe_all(&services);
    observer.lists_until(&services, &["b"]);
    node.kill();
    drop(publisher);
    cpu::release();
    let shard = node.data_dir().join("journal/0/0");
    fs::write(shard.join("manifest"), b"").expect("a writable folder");

    node.restart();

    assert_eq!(
        node.logged("cannot read the journal manifest; replaying all segments found").len(),
        1
    );
    assert_eq!(node.metric("rollcall_journal_damages_total"), 1);
    assert_eq!(node.metric("rollcall_journal_gaps"), 1);
    assert!(shard.join("manifest.damaged").exists());
    let mut observer = node.client();
    observer.subscribe_all(&services);
    assert_eq!(observer.lists_until(&services, &["b"]).len(), services.len());

    // Remove a whole shard.
    node.kill_now();
    fs::remove_dir_all(&shard).expect("the path exists");
    node.restart();
    assert_eq!(node.metric("rollcall_journal_gaps"), 1);
}
on_one_and_two_cores!(missing_files_are_reported_and_the_remaining_data_is_served);

fn a_data_directory_is_for_its_user_only(cores: usize) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let data_dir = folder.path().join("data");
    let mut node = Rollcall::on(Options::cores(cores), &data_dir);
    node.client().publish_all(&["service".to_owned()], "a", 1, "a");
    // A running node renames files.
    node.kill();

    let mut folders = vec![data_dir];
    while let Some(folder) = folders.pop() {
        let mode =
            |path: &Path| fs::metadata(path).expect("it is there").permissions().mode() & 0o777;
        assert_eq!(mode(&folder), 0o700, "{}", folder.display());
        for entry in fs::read_dir(&folder).expect("a writable folder") {
            let path = entry.expect("an entry").path();
            match path.is_dir() {
                true => folders.push(path),
                false => assert_eq!(mode(&path), 0o600, "{}", path.display()),
            }
        }
    }
}
on_one_and_two_cores!(a_data_directory_is_for_its_user_only);

fn a_crash_while_a_snapshot_replaces_the_log_loses_no_publisher(cores: usize) {
    let seed = Random::seed();
    println!("ROLLCALL_CRASH_SEED={seed}");
    let mut random = Random::new(seed);
    let mut node = Rollcall::start(cores);
    let services = services(20);
    let padding = "x".repeat(100_000);
    let mut snapshots = 0;
    let mut round = 0;
    for _ in 0..4 {
        let mut publisher = node.client();
        let mut value;
        let mut disk = 0;
        // Grow the log until a snapshot replaces it.
        loop {
            round += 1;
            value = format!("{round} {padding}");
            publisher.publish_all(&services, "a", round, &value);
            let before =
                std::mem::replace(&mut disk, bytes_below(&node.data_dir().join("journal")));
            let live = value.len() * services.len();
            assert!(disk <= 3 * live as u64 + DISK_SLACK_BYTES, "{disk} bytes for {live}");
            if disk < before || disk > 40 << 20 {
                break;
            }
        }
        // An earlier subscriber would not read while the log grows, and be closed on a slow machine.
        let mut observer = node.client();
        observer.subscribe_all(&services);
        observer.lists_until(&services, &[&value]);
        node.wait_for_journal();
        random.pause(Duration::from_millis(60));

        node.kill_now();
        snapshots += segments(node.data_dir())
            .iter()
            .filter(|shard| shard.iter().all(|it| it.expected.segment > 0))
            .count();
        node.restart();

        let mut observer = node.client();
        observer.subscribe_all(&services);
        assert_eq!(observer.lists_until(&services, &[&value]).len(), services.len());
    }
    assert!(snapshots > 0, "no log was replaced");
    assert_eq!(node.logged(DAMAGED).len(), 0);
}
on_one_and_two_cores!(a_crash_while_a_snapshot_replaces_the_log_loses_no_publisher);

fn versions_are_above_all_reserved_ones_though_the_clock_was_set_back_an_hour(cores: usize) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let version = clock_version(HOUR_MS);
    let version_limit = clock_version(HOUR_MS + 60_000);
    write_journal(folder.path(), boot_id(), version, version_limit);
    let mut node = Rollcall::on(Options::cores(cores), folder.path());
    let mut observer = node.client();
    observer.subscribe_all(&["old".to_owned(), "new".to_owned()]);

    let old = observer.list_until(|list| list.data_id == "old");
    assert_eq!(
        (old.version, old.strings()),
        (version.wire(), vec!["before".into()]),
        "the restored list is unchanged"
    );

    let mut last = version_limit.wire();
    for round in 2..=4 {
        let mut publisher = node.client();
        for service in ["old", "new"] {
            let value = format!("round {round}");
            publisher.publish_all(&[service.to_owned()], "a", round, &value);
            let list = observer.list_of(&[&value]);
            assert!(list.version > last, "{service} has {} after {last}", list.version);
            last = list.version;
        }
        node.kill_now();
        node.restart();
        observer = node.client();
        observer.subscribe_all(&["old".to_owned(), "new".to_owned()]);
    }
}
on_one_and_two_cores!(versions_are_above_all_reserved_ones_though_the_clock_was_set_back_an_hour);

fn a_list_is_held_after_a_power_loss_until_its_publishers_reconnect(cores: usize) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (version, version_limit) = (clock_version(0), clock_version(60_000));
    write_journal(folder.path(), [7; 16], version, version_limit);
    let node = Rollcall::on(Options::cores(cores), folder.path());
    let services = ["old".to_owned()];
    let mut observer = node.client();
    observer.subscribe_all(&services);
    // Any push so far, even from another core, would arrive before the heartbeat response.
    assert_eq!(node.metric("rollcall_publishers_awaiting"), 1);
    observer.heartbeat();
    assert_eq!(observer.take_received_lists(), [], "a possibly stale list was pushed");

    let mut publisher = node.client();
    publisher.publish_all(&services, "a", 2, "after");

    let list = observer.list();
    assert_eq!(list.strings(), ["after"]);
    assert!(list.version > version_limit.wire(), "the version must exceed {version_limit:?}");
}
on_one_and_two_cores!(a_list_is_held_after_a_power_loss_until_its_publishers_reconnect);

fn a_run_with_the_journal_off_deletes_the_stale_journal(cores: usize) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    write_journal(folder.path(), boot_id(), clock_version(0), clock_version(60_000));
    // Even a damaged journal does not prevent the start.
    fs::write(folder.path().join("journal/current"), b"damaged").expect("a writable folder");
    let mut node = Rollcall::on(Options::cores(cores).set("data.journal", "off"), folder.path());
    assert!(!folder.path().join("journal").exists());
    assert_eq!(node.stop().code(), Some(0));

    let node = Rollcall::on(Options::cores(cores), folder.path());

    assert_eq!(node.metric("rollcall_publishers_awaiting"), 0);
    let mut observer = node.client();
    observer.subscribe_all(&["old".to_owned()]);
    assert_eq!(observer.list().strings(), [""; 0], "a stale publisher was restored");
}
on_one_and_two_cores!(a_run_with_the_journal_off_deletes_the_stale_journal);

fn a_missing_pending_segment_is_not_an_error(cores: usize) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let version = clock_version(0);
    write_journal(folder.path(), boot_id(), version, clock_version(60_000));
    let manifest = folder.path().join("journal/0/0").join(JournalFile::Manifest.to_string());
    // Simulate a kill after the manifest listed the next segment but before that segment was
    // written.
    let next = Manifest { key: 1, segments: vec![0, 1], is_last_pending: true, next_segment: 2 };
    fs::write(manifest, next.encode()).expect("a writable folder");

    let node = Rollcall::on(Options::cores(cores), folder.path());

    let mut observer = node.client();
    observer.subscribe_all(&["old".to_owned()]);
    assert_eq!(observer.list().strings(), ["before"]);
    let mut publisher = node.client();
    publisher.publish_all(&["new".to_owned()], "a", 1, "new");
    observer.subscribe_all(&["new".to_owned()]);
    observer.list_of(&["new"]);
    // The log may report a slow disk at any time, so check only that it does not mention this
    // segment.
    let mut log = node.log().into_iter();
    assert_eq!(log.find(|line| line.contains("0000000001.segment")), None);
}
on_one_and_two_cores!(a_missing_pending_segment_is_not_an_error);

fn boot_id() -> [u8; 16] {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("the kernel's boot id");
    let id = u128::from_str_radix(&text.trim().replace('-', ""), 16).expect("hexadecimal digits");
    id.to_be_bytes()
}
