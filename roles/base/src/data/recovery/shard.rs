//! Replays the journal of a shard. Keeps every intact record and logs any damage.

use std::path::Path;
use std::time::Duration;

use rollcall_core::data::journal::ExistingLog;
use rollcall_core::data::journal::manifest::{Manifest, ManifestError};
use rollcall_core::data::journal::replay::{Replay, Replayed};
use rollcall_core::data::journal::segment::{
    ExpectedSegment, HeaderError, Scanned, Scanner, SegmentHeader, Tail,
};
use rollcall_io::clock::Clock;
use rollcall_io::file::{DiskError, JournalFolder};
use rollcall_io::host;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::disk::JournalFile;
use rollcall_protocol::model::names::{CoreId, Interner};
use rollcall_protocol::support::tables::Seed;

use super::{CLUSTER, RecoveryError};

/// How often a long replay logs its progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// One core's replay of its own shard, or of all shards.
pub(super) struct ShardReplayer<'a> {
    core: CoreId,
    replay: Replay,
    names: &'a mut Interner,
    is_mine: &'a dyn Fn(u64) -> bool,
    started_at: Instant,
    reported_at: Instant,
    bytes: u64,
    /// The id of the current boot.
    boot_id: [u8; 16],
    /// The number of written regions that cannot be read.
    pub(super) damages: u64,
}

/// Options for reading a shard.
#[derive(Clone, Copy)]
pub(super) struct ShardReadOptions {
    /// The shard will be written again, so torn tails are truncated and unreferenced files are
    /// removed.
    pub(super) cleans: bool,
    /// A previous run finished its startup, so the shard must exist.
    pub(super) was_initialized: bool,
}

/// How the last segment of a shard ends.
#[derive(Clone, Copy)]
pub(super) struct ShardEnd {
    pub(super) boot_id: Option<[u8; 16]>,
    pub(super) is_sealed: bool,
}

struct ShardSegments {
    manifest: Manifest,
    /// The manifest is intact and all its segments exist.
    is_intact: bool,
}

impl<'a> ShardReplayer<'a> {
    pub(super) fn new(
        core: CoreId,
        seed: Seed,
        names: &'a mut Interner,
        is_mine: &'a dyn Fn(u64) -> bool,
    ) -> Self {
        let started_at = Clock::monotonic();
        Self {
            core,
            replay: Replay::new(seed),
            names,
            is_mine,
            started_at,
            reported_at: started_at,
            bytes: 0,
            boot_id: host::boot_id(),
            damages: 0,
        }
    }

    /// Replays a shard. Returns the state that its journal continues from and how the previous run
    /// ended, or `None` for an absent shard.
    pub(super) fn read_shard(
        &mut self,
        shard: CoreId,
        folder: &JournalFolder,
        options: ShardReadOptions,
    ) -> Result<(Option<ExistingLog>, Option<ShardEnd>), RecoveryError> {
        let damages = self.damages;
        let Some(ShardSegments { manifest, is_intact }) = self.list_segments(folder, options)?
        else {
            return Ok((None, None));
        };
        let mut segments = Vec::new();
        let mut end = None;
        for &segment in &manifest.segments {
            let file = JournalFile::Segment(segment);
            // A segment that was never started need not be kept, and cannot be synced.
            if folder.len(file).map_err(RecoveryError::Disk)? == 0 {
                continue;
            }
            let salt = is_intact.then(|| manifest.salt(segment));
            if let Some(read) = self.read_segment(shard, folder, segment, salt, options)? {
                end = Some(read);
                let len = folder.len(file).map_err(RecoveryError::Disk)?;
                segments.push((segment, len));
            }
        }
        let has_mark = folder.list().map_err(RecoveryError::Disk)?;
        let has_mark = has_mark.contains(&JournalFile::Gap);
        if has_mark {
            let folder = folder.path().display();
            tracing::warn!(target: "rollcall::recovery::shard", %folder, "a disk write failed in the previous run, so the journal may be stale; withholding pushes until publishers have had time to reconnect");
        }
        if options.cleans {
            clean(folder, &segments).map_err(RecoveryError::Disk)?;
        }
        let is_damaged = self.damages > damages;
        let previous_run = ExistingLog {
            segments,
            next_segment: manifest.next_segment,
            key: manifest.key,
            needs_snapshot: !is_intact || is_damaged,
            has_gap: has_mark || is_damaged,
            ..ExistingLog::default()
        };
        Ok((Some(previous_run), end))
    }

    /// Lists the segments. Falls back to all segment files if the manifest is unreadable or names a
    /// missing one.
    fn list_segments(
        &mut self,
        folder: &JournalFolder,
        options: ShardReadOptions,
    ) -> Result<Option<ShardSegments>, RecoveryError> {
        let bytes = folder.read_whole(JournalFile::Manifest).map_err(RecoveryError::Disk)?;
        let on_disk = segments_in(folder)?;
        let path = folder.path().join(JournalFile::Manifest.to_string());
        let decoded = match bytes.as_deref().map(Manifest::decode) {
            Some(Err(error @ ManifestError::Newer { .. })) => {
                return Err(RecoveryError::Manifest(path, error));
            }
            None if on_disk.is_empty() && !options.was_initialized => return Ok(None),
            None => Err("missing".to_owned()),
            Some(decoded) => decoded.map_err(|error| error.to_string()),
        };
        let is_readable = decoded.is_ok();
        match decoded {
            Ok(manifest) => {
                let lost = self.has_missing_segment(folder, &manifest)?;
                if !lost {
                    return Ok(Some(ShardSegments { manifest, is_intact: true }));
                }
            }
            Err(error) => {
                self.damages += 1;
                tracing::warn!(target: "rollcall::recovery::shard", file = %path.display(), error, segments = on_disk.len(), "cannot read the journal manifest; replaying all segments found");
            }
        }
        if options.cleans && bytes.is_some() && !is_readable {
            move_aside(folder, JournalFile::Manifest)?;
        }
        let header = on_disk.iter().find_map(|&segment| header(folder, segment));
        Ok(Some(ShardSegments {
            manifest: Manifest::reconstruct(on_disk, header.as_ref(), host::random()),
            is_intact: false,
        }))
    }

    /// Whether a segment that was started is missing or empty.
    fn has_missing_segment(
        &mut self,
        folder: &JournalFolder,
        manifest: &Manifest,
    ) -> Result<bool, RecoveryError> {
        let mut lost = false;
        for &segment in &manifest.segments {
            let file = JournalFile::Segment(segment);
            let is_last = manifest.segments.last() == Some(&segment);
            let may_begin = is_last && manifest.is_last_pending;
            if !may_begin && folder.len(file).map_err(RecoveryError::Disk)? == 0 {
                lost = true;
                self.damages += 1;
                let file = folder.path().join(file.to_string());
                tracing::warn!(target: "rollcall::recovery::shard", file = %file.display(), "journal segment empty or missing; replaying the other segments");
            }
        }
        Ok(lost)
    }

    fn read_segment(
        &mut self,
        shard: CoreId,
        folder: &JournalFolder,
        segment: u64,
        salt: Option<u64>,
        options: ShardReadOptions,
    ) -> Result<Option<ShardEnd>, RecoveryError> {
        let file = JournalFile::Segment(segment);
        let mut scanner =
            Scanner::new(ExpectedSegment { cluster: Some(CLUSTER), shard: shard.0, segment, salt });
        let path = folder.path().join(file.to_string());
        let (mut refused, mut len) = (None, 0);
        let read = folder.read(file, |chunk| {
            len += chunk.len() as u64;
            if refused.is_some() {
                return;
            }
            let found = |scanned: Scanned<'_>| match scanned {
                Scanned::Record { record, .. } => {
                    self.replay.add(&record, self.names, self.is_mine);
                }
                Scanned::Damage { from, to, kind } => {
                    self.damages += 1;
                    tracing::warn!(target: "rollcall::recovery::shard", file = %path.display(), from, to, why = %kind, "journal damaged; keeping the intact records");
                }
            };
            refused = scanner.scan(chunk, found).err();
            self.report_progress(&path, chunk.len());
        });
        read.map_err(RecoveryError::Disk)?;
        match refused {
            // Only a missing manifest leads here: with its salt the segment could be read anyway.
            Some(error @ (HeaderError::Damaged | HeaderError::NotASegment)) => {
                self.damages += 1;
                tracing::warn!(target: "rollcall::recovery::shard", file = %path.display(), %error, "cannot read a journal segment");
                if options.cleans {
                    move_aside(folder, file)?;
                }
                return Ok(None);
            }
            Some(error) => return Err(RecoveryError::Segment(path, error)),
            None => {}
        }
        let (end, len) = self.end_of(&path, scanner, len);
        if options.cleans {
            // Truncating also releases the space that was preallocated after the end.
            folder.truncate(file, len).map_err(RecoveryError::Disk)?;
        }
        Ok(Some(end))
    }

    /// Returns how a fully scanned segment ends, and its valid length.
    fn end_of(&mut self, path: &Path, scanner: Scanner, len: u64) -> (ShardEnd, u64) {
        let boot_id = scanner.header().map(|header| header.boot_id);
        let tail = scanner.finish();
        let is_same_boot = boot_id == Some(self.boot_id);
        let valid_len = match tail {
            // The host has not rebooted, so the kernel lost no write. A bad tail is real damage.
            Tail::Damaged { offset, kind } if is_same_boot => {
                self.damages += 1;
                tracing::warn!(target: "rollcall::recovery::shard", file = %path.display(), from = offset, to = len, why = %kind, "journal damaged; keeping the intact records");
                offset
            }
            Tail::Torn { offset } | Tail::Damaged { offset, .. } => {
                tracing::info!(target: "rollcall::recovery::shard", file = %path.display(), offset, "journal ends with an incomplete write; truncating it");
                offset
            }
            _ => len,
        };
        let end = ShardEnd { boot_id, is_sealed: tail == Tail::Sealed };
        (end, valid_len)
    }

    fn report_progress(&mut self, path: &Path, bytes: usize) {
        self.bytes += bytes as u64;
        let now = Clock::monotonic();
        if now.since(self.reported_at) >= PROGRESS_EVERY {
            self.reported_at = now;
            let seconds = now.since(self.started_at).as_secs();
            tracing::info!(target: "rollcall::recovery::shard", core = self.core.0, file = %path.display(), bytes = self.bytes, seconds, "replaying the journal");
        }
    }

    pub(super) fn finish(self) -> Replayed {
        let replayed = self.replay.finish();
        let took = Clock::monotonic().since(self.started_at);
        let services = replayed.services.iter();
        let publishers: usize = services.map(|service| service.publishers.len()).sum();
        if replayed.records == 0 {
            return replayed;
        }
        tracing::info!(
            target: "rollcall::recovery::shard",
            core = self.core.0,
            publishers,
            services = replayed.services.len(),
            records = replayed.records,
            bytes = self.bytes,
            ms = took.as_millis() as u64,
            "replayed the journal; waiting for publishers to reconnect"
        );
        replayed
    }
}

/// Removes the files that are not referenced.
fn clean(folder: &JournalFolder, segments: &[(u64, u64)]) -> Result<(), DiskError> {
    let is_referenced = |file: &JournalFile| match *file {
        JournalFile::Manifest | JournalFile::Gap => true,
        JournalFile::Segment(number) => segments.iter().any(|&(listed, _)| listed == number),
    };
    folder.create()?;
    let mut files = folder.list()?;
    files.retain(|file| !is_referenced(file));
    // A killed node may have replaced the manifest without a sync. The new manifest must be durable
    // before files that only the old one names are removed.
    folder.sync()?;
    folder.remove(&files)
}

fn segments_in(folder: &JournalFolder) -> Result<Vec<u64>, RecoveryError> {
    let files = folder.list().map_err(RecoveryError::Disk)?;
    let segments = files.into_iter().filter_map(|file| match file {
        JournalFile::Segment(segment) => Some(segment),
        JournalFile::Manifest | JournalFile::Gap => None,
    });
    Ok(segments.collect())
}

/// The header of a segment, if it is valid.
fn header(folder: &JournalFolder, segment: u64) -> Option<SegmentHeader> {
    let mut header = None;
    let mut on_chunk = |chunk: &[u8]| {
        header = header.take().or_else(|| SegmentHeader::decode(chunk).ok());
        false
    };
    folder.read_while(JournalFile::Segment(segment), &mut on_chunk).ok()?;
    header
}

/// Moves an unreadable file aside and logs its new path.
fn move_aside(folder: &JournalFolder, file: JournalFile) -> Result<(), RecoveryError> {
    let moved_to = folder.set_aside(file).map_err(RecoveryError::Disk)?;
    let path = folder.path().join(file.to_string());
    tracing::warn!(target: "rollcall::recovery::shard", file = %path.display(), kept = %moved_to.display(), "moved an unreadable journal file aside");
    Ok(())
}
