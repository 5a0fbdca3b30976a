//! Replays the journal of a shard. Keeps every intact record and logs any damage.

use std::path::Path;
use std::time::Duration;

use rollcall_core::data::journal::manifest::{Manifest, ManifestError};
use rollcall_core::data::journal::replay::{Replay, Replayed};
use rollcall_core::data::journal::segment::{
    Expected, Header, HeaderError, Scanned, Scanner, Tail,
};
use rollcall_core::data::journal::{File, Former};
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{CoreId, Interner};
use rollcall_core::support::tables::Seed;
use rollcall_io::clock::Clock;
use rollcall_io::file::{DiskError, Folder};
use rollcall_io::host;

use super::{CLUSTER, RecoveryError};

/// How often a long replay logs its progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// One core's replay of its own shard, or of all shards.
pub(super) struct Reading<'a> {
    core: CoreId,
    replay: Replay,
    names: &'a mut Interner,
    is_mine: &'a dyn Fn(u64) -> bool,
    began: Instant,
    reported: Instant,
    bytes: u64,
    /// The id of the current boot.
    boot_id: [u8; 16],
    /// The number of written regions that cannot be read.
    pub(super) damages: u64,
}

/// Options for reading a shard.
#[derive(Clone, Copy)]
pub(super) struct Reader {
    /// The shard will be written again, so torn tails are truncated and unreferenced files are
    /// removed.
    pub(super) cleans: bool,
    /// A previous run finished its startup, so the shard must exist.
    pub(super) was_begun: bool,
}

/// How the last segment of a shard ends.
#[derive(Clone, Copy)]
pub(super) struct End {
    pub(super) boot_id: Option<[u8; 16]>,
    pub(super) is_sealed: bool,
}

/// The segments of a shard.
struct Known {
    manifest: Manifest,
    /// The manifest is intact and all its segments exist.
    is_sound: bool,
}

impl<'a> Reading<'a> {
    pub(super) fn new(
        core: CoreId,
        seed: Seed,
        names: &'a mut Interner,
        is_mine: &'a dyn Fn(u64) -> bool,
    ) -> Self {
        let began = Clock::monotonic();
        Self {
            core,
            replay: Replay::new(seed),
            names,
            is_mine,
            began,
            reported: began,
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
        folder: &Folder,
        reader: Reader,
    ) -> Result<(Option<Former>, Option<End>), RecoveryError> {
        let damages = self.damages;
        let Some(Known { manifest, is_sound }) = self.known(folder, reader)? else {
            return Ok((None, None));
        };
        let mut segments = Vec::new();
        let mut end = None;
        for &segment in &manifest.segments {
            let file = File::Segment(segment);
            // A segment that was never started need not be kept, and cannot be synced.
            if folder.len(file).map_err(RecoveryError::Disk)? == 0 {
                continue;
            }
            let salt = is_sound.then(|| manifest.salt(segment));
            if let Some(read) = self.read_segment(shard, folder, segment, salt, reader)? {
                end = Some(read);
                let len = folder.len(file).map_err(RecoveryError::Disk)?;
                segments.push((segment, len));
            }
        }
        let has_mark = folder.list().map_err(RecoveryError::Disk)?;
        let has_mark = has_mark.contains(&File::Gap);
        if has_mark {
            let folder = folder.path().display();
            tracing::warn!(target: "rollcall::recovery::shard", %folder, "a disk write failed in the previous run, so the journal may be stale; withholding pushes until publishers have had time to reconnect");
        }
        if reader.cleans {
            clean(folder, &segments).map_err(RecoveryError::Disk)?;
        }
        let is_damaged = self.damages > damages;
        let former = Former {
            segments,
            next_segment: manifest.next_segment,
            key: manifest.key,
            needs_snapshot: !is_sound || is_damaged,
            has_gap: has_mark || is_damaged,
            ..Former::default()
        };
        Ok((Some(former), end))
    }

    /// Lists the segments. Falls back to all segment files if the manifest is unreadable or names a
    /// missing one.
    fn known(&mut self, folder: &Folder, reader: Reader) -> Result<Option<Known>, RecoveryError> {
        let bytes = folder
            .read_whole(File::Manifest)
            .map_err(RecoveryError::Disk)?;
        let there = segments_in(folder)?;
        let path = folder.path().join(File::Manifest.to_string());
        let decoded = match bytes.as_deref().map(Manifest::decode) {
            Some(Err(error @ ManifestError::Newer { .. })) => {
                return Err(RecoveryError::Manifest(path, error));
            }
            None if there.is_empty() && !reader.was_begun => return Ok(None),
            None => Err("missing".to_owned()),
            Some(decoded) => decoded.map_err(|error| error.to_string()),
        };
        let is_readable = decoded.is_ok();
        match decoded {
            Ok(manifest) => {
                let lost = self.lost(folder, &manifest)?;
                if !lost {
                    return Ok(Some(Known {
                        manifest,
                        is_sound: true,
                    }));
                }
            }
            Err(error) => {
                self.damages += 1;
                tracing::warn!(target: "rollcall::recovery::shard", file = %path.display(), error, segments = there.len(), "cannot read the journal manifest; replaying all segments found");
            }
        }
        if reader.cleans && bytes.is_some() && !is_readable {
            keep(folder, File::Manifest)?;
        }
        let header = there.iter().find_map(|&segment| header(folder, segment));
        Ok(Some(Known {
            manifest: Manifest::made_up(there, header.as_ref(), host::random()),
            is_sound: false,
        }))
    }

    /// Whether a segment that was started is missing or empty.
    fn lost(&mut self, folder: &Folder, manifest: &Manifest) -> Result<bool, RecoveryError> {
        let mut lost = false;
        for &segment in &manifest.segments {
            let file = File::Segment(segment);
            let is_last = manifest.segments.last() == Some(&segment);
            let may_begin = is_last && manifest.is_last_to_begin;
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
        folder: &Folder,
        segment: u64,
        salt: Option<u64>,
        reader: Reader,
    ) -> Result<Option<End>, RecoveryError> {
        let file = File::Segment(segment);
        let mut scanner = Scanner::new(Expected {
            cluster: Some(CLUSTER),
            shard: shard.0,
            segment,
            salt,
        });
        let path = folder.path().join(file.to_string());
        let (mut refused, mut len) = (None, 0);
        let read = folder.read(file, |chunk| {
            len += chunk.len() as u64;
            if refused.is_some() {
                return;
            }
            let found = |scanned: Scanned<'_>| match scanned {
                Scanned::Record { record, .. } => {
                    self.replay.take(&record, self.names, self.is_mine);
                }
                Scanned::Damage { from, to, why } => {
                    self.damages += 1;
                    tracing::warn!(target: "rollcall::recovery::shard", file = %path.display(), from, to, %why, "journal damaged; keeping the intact records");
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
                if reader.cleans {
                    keep(folder, file)?;
                }
                return Ok(None);
            }
            Some(error) => return Err(RecoveryError::Segment(path, error)),
            None => {}
        }
        let (end, len) = self.end_of(&path, scanner, len);
        if reader.cleans {
            // Truncating also releases the space that was preallocated after the end.
            folder.truncate(file, len).map_err(RecoveryError::Disk)?;
        }
        Ok(Some(end))
    }

    /// Returns how a fully scanned segment ends, and its valid length.
    fn end_of(&mut self, path: &Path, scanner: Scanner, len: u64) -> (End, u64) {
        let boot_id = scanner.header().map(|header| header.boot_id);
        let tail = scanner.finish();
        let is_of_this_start = boot_id == Some(self.boot_id);
        let counts = match tail {
            // The host has not rebooted, so the kernel lost no write. A bad tail is real damage.
            Tail::Damaged { offset, why } if is_of_this_start => {
                self.damages += 1;
                tracing::warn!(target: "rollcall::recovery::shard", file = %path.display(), from = offset, to = len, %why, "journal damaged; keeping the intact records");
                offset
            }
            Tail::Torn { offset } | Tail::Damaged { offset, .. } => {
                tracing::info!(target: "rollcall::recovery::shard", file = %path.display(), offset, "journal ends with an incomplete write; truncating it");
                offset
            }
            _ => len,
        };
        let end = End {
            boot_id,
            is_sealed: tail == Tail::Sealed,
        };
        (end, counts)
    }

    fn report_progress(&mut self, path: &Path, bytes: usize) {
        self.bytes += bytes as u64;
        let now = Clock::monotonic();
        if now.since(self.reported) >= PROGRESS_EVERY {
            self.reported = now;
            let seconds = now.since(self.began).as_secs();
            tracing::info!(target: "rollcall::recovery::shard", core = self.core.0, file = %path.display(), bytes = self.bytes, seconds, "replaying the journal");
        }
    }

    pub(super) fn finish(self) -> Replayed {
        let replayed = self.replay.finish();
        let took = Clock::monotonic().since(self.began);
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
fn clean(folder: &Folder, segments: &[(u64, u64)]) -> Result<(), DiskError> {
    let is_kept = |file: &File| match *file {
        File::Manifest | File::Gap => true,
        File::Segment(number) => segments.iter().any(|&(kept, _)| kept == number),
    };
    folder.make()?;
    let mut files = folder.list()?;
    files.retain(|file| !is_kept(file));
    // A killed node may have replaced the manifest without a sync. The new manifest must be durable
    // before files that only the old one names are removed.
    folder.sync()?;
    folder.remove(&files)
}

fn segments_in(folder: &Folder) -> Result<Vec<u64>, RecoveryError> {
    let files = folder.list().map_err(RecoveryError::Disk)?;
    let segments = files.into_iter().filter_map(|file| match file {
        File::Segment(segment) => Some(segment),
        File::Manifest | File::Gap => None,
    });
    Ok(segments.collect())
}

/// The header of a segment, if it is valid.
fn header(folder: &Folder, segment: u64) -> Option<Header> {
    let mut header = None;
    let mut look = |chunk: &[u8]| {
        header = header.take().or_else(|| Header::decode(chunk).ok());
        false
    };
    folder.read_while(File::Segment(segment), &mut look).ok()?;
    header
}

/// Moves an unreadable file aside and logs its new path.
fn keep(folder: &Folder, file: File) -> Result<(), RecoveryError> {
    let kept = folder.set_aside(file).map_err(RecoveryError::Disk)?;
    let path = folder.path().join(file.to_string());
    tracing::warn!(target: "rollcall::recovery::shard", file = %path.display(), kept = %kept.display(), "moved an unreadable journal file aside");
    Ok(())
}
