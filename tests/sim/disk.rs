//! A simulated disk. It is slow, fails and fills up, tears operations that are in flight at a
//! crash, and loses unsynced writes in any order.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_core::data;
use rollcall_core::data::journal::ExistingLog;
use rollcall_core::data::journal::manifest::Manifest;
use rollcall_core::data::journal::replay::{Replay, Replayed};
use rollcall_core::data::journal::segment::{
    ExpectedSegment, Scanned, Scanner, SegmentHeader, Tail,
};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::disk::{DiskFailure, DiskOperation, DiskQueue, JournalFile};
use rollcall_protocol::model::names::Interner;
use rollcall_protocol::support::tables::Seed;

use crate::random::Random;

/// The disk of one shard.
#[derive(Default)]
pub(crate) struct SimDisk {
    page_cache: BTreeMap<JournalFile, Vec<u8>>,
    /// The files on stable storage. The manifest may be older than the one in the page cache.
    durable: BTreeMap<JournalFile, Vec<u8>>,
    /// Writes since the last sync of their file.
    unsynced: Vec<CachedWrite>,
    /// The number of writes so far.
    writes: u64,
    /// Removed files, which may reappear after a power loss.
    removed: BTreeSet<JournalFile>,
    in_flight: Vec<PendingOperation>,
    fails_until: Instant,
    /// Whether every operation is fast enough that pushes always wait for it.
    pub(crate) is_steady: bool,
    /// Whether a failure only means a full disk, so that an empty marker file can still be created.
    is_only_full: bool,
}

/// A write that is in the page cache.
struct CachedWrite {
    number: u64,
    file: JournalFile,
    at: usize,
    bytes: Vec<u8>,
}

struct PendingOperation {
    /// The number of the operation, counted over all disks.
    number: usize,
    at: Instant,
    queue: DiskQueue,
    operation: DiskOperation,
    sync_content: Option<SyncContent>,
}

/// What a sync makes durable: the cached content of the file when the sync starts, and the write
/// count at that time.
struct SyncContent {
    bytes: Vec<u8>,
    writes: u64,
}

/// A completed operation.
pub(crate) struct DiskResult {
    pub(crate) queue: DiskQueue,
    pub(crate) result: Result<(), DiskFailure>,
    pub(crate) buffer: Vec<u8>,
}

impl From<DiskResult> for data::Event {
    fn from(done: DiskResult) -> Self {
        Self::Disk { queue: done.queue, result: done.result, buffer: done.buffer }
    }
}

/// The result of reading a journal at startup.
pub(crate) struct RecoveredJournal {
    pub(crate) former: ExistingLog,
    pub(crate) replayed: Replayed,
    /// Whether a log segment was removed to make room for a snapshot, and its version limits with
    /// it.
    pub(crate) lacks_log: bool,
}

impl SimDisk {
    pub(crate) fn new(is_only_full: bool) -> Self {
        Self { is_only_full, ..Self::default() }
    }

    pub(crate) fn submit(
        &mut self,
        number: usize,
        at: Instant,
        queue: DiskQueue,
        operation: DiskOperation,
    ) {
        let is_busy = self.in_flight.iter().any(|it| it.queue == queue);
        assert!(!is_busy, "two operations in {queue:?}");
        let sync_content = match &operation {
            DiskOperation::Sync { file } => {
                let bytes = self.page_cache.get(file).cloned();
                let writes = self.writes;
                bytes.map(|bytes| SyncContent { bytes, writes })
            }
            _ => None,
        };
        self.in_flight.push(PendingOperation { number, at, queue, operation, sync_content });
    }

    /// Makes operations fail until this time.
    pub(crate) fn fail_until(&mut self, until: Instant) {
        self.fails_until = until;
    }

    /// The oldest operation that completes by this time.
    pub(crate) fn next_due(&self, until: Instant) -> Option<usize> {
        self.in_flight.iter().find(|it| it.at <= until).map(|it| it.number)
    }

    pub(crate) fn completes_at(&self) -> Option<Instant> {
        self.in_flight.iter().map(|it| it.at).min()
    }

    pub(crate) fn finish(&mut self, number: usize) -> DiskResult {
        let index = self.in_flight.iter().position(|it| it.number == number);
        let ended = self.in_flight.remove(index.expect("it is under way"));
        let queue = ended.queue;
        let fails = ended.at < self.fails_until;
        let result = match &ended.operation {
            DiskOperation::Remove { .. } => Ok(()),
            DiskOperation::Replace { bytes, .. } if self.is_only_full && bytes.is_empty() => Ok(()),
            _ if fails => Err(failure("no space left")),
            DiskOperation::Sync { .. } if ended.sync_content.is_none() => {
                Err(failure("no such file"))
            }
            _ => Ok(()),
        };
        let buffer = match result {
            Ok(()) => self.perform(ended.operation, ended.sync_content),
            Err(_) => Vec::new(),
        };
        DiskResult { queue, result, buffer }
    }

    fn perform(&mut self, operation: DiskOperation, found: Option<SyncContent>) -> Vec<u8> {
        match operation {
            DiskOperation::Write { file, at, bytes } => {
                let at = usize::try_from(at).expect("small files");
                put(self.page_cache.entry(file).or_default(), at, &bytes);
                self.writes += 1;
                self.unsynced.push(CachedWrite {
                    number: self.writes,
                    file,
                    at,
                    bytes: bytes.clone(),
                });
                return bytes;
            }
            DiskOperation::Sync { file } => {
                let SyncContent { bytes, writes } = found.expect("looked at when it began");
                self.durable.insert(file, bytes);
                self.unsynced.retain(|it| it.file != file || it.number > writes);
            }
            DiskOperation::Replace { file, bytes } => {
                self.page_cache.insert(file, bytes.clone());
                self.durable.insert(file, bytes);
                self.removed.clear();
            }
            DiskOperation::Remove { files } => self.remove(&files),
        }
        Vec::new()
    }

    fn remove(&mut self, files: &[JournalFile]) {
        for file in files {
            self.page_cache.remove(file);
            self.unsynced.retain(|it| it.file != *file);
            self.removed.insert(*file);
        }
    }

    /// Simulates a killed process: each operation in flight is done fully, partly or not at all.
    pub(crate) fn lose_process(&mut self, survival: &mut Survival<'_>) {
        for lost in std::mem::take(&mut self.in_flight) {
            if !survival.keeps(600) {
                continue;
            }
            match lost.operation {
                DiskOperation::Write { file, at, mut bytes } => {
                    bytes.truncate(survival.part_of(bytes.len()));
                    self.perform(DiskOperation::Write { file, at, bytes }, None);
                }
                DiskOperation::Replace { file, bytes } if !survival.is_whole() => {
                    // The file was renamed, but the directory was not synced.
                    self.page_cache.insert(file, bytes);
                }
                DiskOperation::Remove { mut files } => {
                    files.truncate(survival.part_of(files.len()));
                    self.remove(&files);
                }
                DiskOperation::Sync { .. } if lost.sync_content.is_none() => {}
                whole => drop(self.perform(whole, lost.sync_content)),
            }
        }
    }

    /// Simulates a power loss: any part of the unsynced data may survive.
    pub(crate) fn lose_power(&mut self, survival: &mut Survival<'_>) {
        self.lose_process(survival);
        for mut written in std::mem::take(&mut self.unsynced) {
            if survival.keeps_one(500) {
                if !survival.is_whole() {
                    written.bytes.truncate(survival.part_of(written.bytes.len()));
                }
                let content = self.durable.entry(written.file).or_default();
                put(content, written.at, &written.bytes);
            }
        }
        for file in std::mem::take(&mut self.removed) {
            if survival.keeps_one(500) {
                self.durable.remove(&file);
            }
        }
        if survival.keeps_one(500)
            && let Some(manifest) = self.page_cache.remove(&JournalFile::Manifest)
        {
            self.durable.insert(JournalFile::Manifest, manifest);
        }
        self.page_cache = self.durable.clone();
    }

    /// Reads the journal as startup does: truncates torn tails and removes unreferenced files.
    pub(crate) fn replay(&mut self, shard: u16, tables: Seed, key: u64) -> RecoveredJournal {
        let mut replay = Replay::new(tables);
        let (manifest, mut has_gap) = self.manifest(key);
        let is_lost = has_gap;
        has_gap |= self.page_cache.contains_key(&JournalFile::Gap);
        let mut lacks_log = false;
        let mut names = Interner::new(tables);
        let mut boot_id = None;
        let mut segments = Vec::new();
        let mut is_damaged = false;
        for &segment in &manifest.segments {
            let bytes = self.page_cache.get_mut(&JournalFile::Segment(segment));
            let Some(bytes) = bytes.filter(|bytes| !bytes.is_empty()) else {
                let may_miss =
                    manifest.is_last_pending && manifest.segments.last() == Some(&segment);
                lacks_log |= !may_miss;
                continue;
            };
            let mut scanner = Scanner::new(ExpectedSegment {
                cluster: None,
                shard,
                segment,
                salt: (!is_lost).then(|| manifest.salt(segment)),
            });
            let scanned = scanner.scan(bytes, |scanned| match scanned {
                Scanned::Record { record, .. } => replay.add(&record, &mut names, |_| true),
                Scanned::Damage { .. } => is_damaged = true,
            });
            if scanned.is_err() {
                // Startup sets such a segment aside.
                assert!(is_lost, "a segment of ours");
                continue;
            }
            let written_in = scanner.header().map(|header| header.boot_id);
            let tail = scanner.finish();
            boot_id = match tail {
                Tail::Sealed => None,
                _ => Some(written_in.unwrap_or_default()),
            };
            if let Tail::Torn { offset } | Tail::Damaged { offset, .. } = tail {
                bytes.truncate(usize::try_from(offset).expect("small files"));
            }
            segments.push((segment, bytes.len() as u64));
        }
        self.clean(&segments);
        let replayed = replay.finish();
        let former = ExistingLog {
            segments,
            records: replayed.records,
            next_segment: manifest.next_segment,
            boot_id,
            key: manifest.key,
            needs_snapshot: is_damaged || is_lost,
            has_gap: has_gap || lacks_log || is_damaged,
        };
        RecoveredJournal { former, replayed, lacks_log }
    }

    /// Returns the manifest and whether it was lost, which means that segments exist without one.
    fn manifest(&self, key: u64) -> (Manifest, bool) {
        if let Some(manifest) = self.page_cache.get(&JournalFile::Manifest) {
            let manifest = Manifest::decode(manifest).expect("it is replaced as a whole");
            return (manifest, false);
        }
        let segments = self.page_cache.iter().filter_map(|(file, bytes)| match *file {
            JournalFile::Segment(segment) => Some((segment, SegmentHeader::decode(bytes).ok())),
            JournalFile::Manifest | JournalFile::Gap => None,
        });
        let (segments, headers): (Vec<_>, Vec<_>) = segments.unzip();
        let is_lost = !segments.is_empty();
        let header = headers.into_iter().flatten().next();
        (Manifest::reconstruct(segments, header.as_ref(), key), is_lost)
    }

    fn clean(&mut self, kept: &[(u64, u64)]) {
        let is_kept = |file: &JournalFile| match file {
            JournalFile::Manifest | JournalFile::Gap => true,
            JournalFile::Segment(number) => kept.iter().any(|(kept, _)| kept == number),
        };
        if let Some(manifest) = self.page_cache.get(&JournalFile::Manifest) {
            // Sync the manifest before removing files that only an older manifest lists.
            self.durable.insert(JournalFile::Manifest, manifest.clone());
        }
        let files = self.page_cache.keys().copied();
        let strays: Vec<_> = files.filter(|file| !is_kept(file)).collect();
        self.remove(&strays);
    }

    /// The duration of an operation. Long ones are rare.
    pub(crate) fn delay(&self, random: &mut Random) -> Duration {
        let ms = match random.below(1000) {
            _ if self.is_steady => random.below(10),
            0..5 => 30 + random.below(200),
            5..300 => 10 + random.below(10),
            _ => random.below(10),
        };
        Duration::from_millis(ms)
    }
}

/// Decides which of the data at risk survives a crash.
pub(crate) enum Survival<'a> {
    Nothing,
    /// The first half of everything divisible, and every second indivisible item.
    Half(usize),
    Everything,
    Random(&'a mut Random),
}

impl Survival<'_> {
    /// Whether at least part of a divisible item survives.
    fn keeps(&mut self, per_mille: u64) -> bool {
        match self {
            Self::Nothing => false,
            Self::Half(_) | Self::Everything => true,
            Self::Random(random) => random.chance(per_mille),
        }
    }

    /// Whether one of many items survives.
    fn keeps_one(&mut self, per_mille: u64) -> bool {
        match self {
            Self::Half(seen) => {
                *seen += 1;
                seen.is_multiple_of(2)
            }
            _ => self.keeps(per_mille),
        }
    }

    /// Whether a surviving item is complete.
    fn is_whole(&mut self) -> bool {
        match self {
            Self::Nothing | Self::Half(_) => false,
            Self::Everything => true,
            Self::Random(random) => random.chance(700),
        }
    }

    fn part_of(&mut self, len: usize) -> usize {
        match self {
            Self::Nothing => 0,
            Self::Half(_) => len / 2,
            Self::Everything => len,
            Self::Random(random) => random.index(len + 1),
        }
    }
}

fn failure(message: &str) -> DiskFailure {
    let (is_full, message) = (true, message.to_owned());
    DiskFailure { is_full, message }
}

fn put(content: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    content.resize(content.len().max(at + bytes.len()), 0);
    content[at..at + bytes.len()].copy_from_slice(bytes);
}
