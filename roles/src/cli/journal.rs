//! `rollcall journal`: reports the contents of a data directory's journal and any damage.
//!
//! The command only reads, so a node may be using the directory. A shard whose segments are
//! replaced during the read is read again.

mod report;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};

use rollcall_base::data::recovery::{self, CURRENT, JOURNAL};
use rollcall_core::data::journal::manifest::{CurrentGeneration, Manifest, ManifestError};
use rollcall_core::data::journal::record::{JournalEntry, Record};
use rollcall_core::data::journal::replay::{Replay, Replayed};
use rollcall_core::data::journal::segment::{
    ExpectedSegment, Scanned, Scanner, SegmentHeader, SegmentWriter, Tail,
};
use rollcall_core::limits::JOURNAL_SLICE_BYTES;
use rollcall_io::file::{DiskError, JournalFolder, read_if_exists};
use rollcall_io::host;
use rollcall_protocol::model::disk::JournalFile;
use rollcall_protocol::model::names::Interner;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::tables::Seed;

/// The number of attempts to read a shard that a node is compacting. A read is faster than the
/// writes that trigger a compaction, so few are needed.
const READS_MAX: usize = 10;

/// The contents and damage of a journal.
#[derive(Debug)]
pub struct JournalReport {
    path: PathBuf,
    current: CurrentGeneration,
    cluster: Option<u64>,
    shards: Vec<ShardReport>,
    faults: Vec<JournalFault>,
}

/// The contents of one core's directory.
#[derive(Debug, Default)]
struct ShardReport {
    core: u16,
    segments: Vec<SegmentReport>,
    /// The size that a snapshot of the live data would have.
    live_bytes: u64,
    publishers: usize,
    services: usize,
    version_limit: Option<DatumVersion>,
}

#[derive(Debug)]
struct SegmentReport {
    number: u64,
    bytes: u64,
    records: u64,
    damaged: usize,
    end: SegmentEnd,
}

#[derive(Debug)]
enum SegmentEnd {
    At(Tail),
    /// The manifest lists the segment, but it has not been created yet.
    NotCreated,
    /// The manifest lists the segment and it was created, but it is empty or missing.
    Lost,
    /// The manifest does not list the segment. It is left over from a compaction, and the next
    /// start removes it.
    Stray,
    /// The scanner rejected the segment.
    Refused,
}

/// A damaged file or byte range.
#[derive(Debug)]
struct JournalFault {
    path: PathBuf,
    range: Option<(u64, u64)>,
    why: String,
}

/// Why the journal cannot be inspected.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// The directory has no journal.
    #[error("{}: no journal found; give the data directory of a node", .0.display())]
    NotFound(PathBuf),
    /// A file or directory cannot be read.
    #[error("cannot read {path}: {1}", path = .0.display())]
    Unreadable(PathBuf, io::Error),
    /// A shard's file cannot be read.
    #[error("{0}")]
    Disk(DiskError),
    /// A newer version wrote the journal.
    #[error("{path}: {1}", path = .0.display())]
    Newer(PathBuf, ManifestError),
    /// The node replaces files faster than they can be read.
    #[error("{}: the journal changed during each of {READS_MAX} reads; retry when the node is less busy", .0.display())]
    Changing(PathBuf),
}

/// Reads the journal in this data directory.
pub fn inspect(data_directory: &Path) -> Result<JournalReport, JournalError> {
    let path = data_directory.join(JOURNAL);
    let mut faults = Vec::new();
    let current = current(&path, &mut faults)?;
    let mut report = JournalReport { current, cluster: None, shards: Vec::new(), faults, path };
    for core in 0..current.cores {
        report.read_shard(core)?;
    }
    Ok(report)
}

/// The current generation. If its marker file is damaged or missing, assumes the highest one
/// present.
fn current(path: &Path, faults: &mut Vec<JournalFault>) -> Result<CurrentGeneration, JournalError> {
    let file = path.join(CURRENT);
    let read =
        read_if_exists(&file).map(|bytes| bytes.map(|bytes| CurrentGeneration::decode(&bytes)));
    let damaged = match read {
        Ok(Some(Ok(current))) => return Ok(current),
        Ok(Some(Err(newer @ ManifestError::Newer { .. }))) => {
            return Err(JournalError::Newer(file, newer));
        }
        Ok(Some(Err(error))) => error.to_string(),
        Ok(None) => "missing".to_owned(),
        Err(error) => return Err(JournalError::Unreadable(file, error)),
    };
    let generation =
        numbered(path)?.pop().ok_or_else(|| JournalError::NotFound(path.to_owned()))?;
    // A directory whose number is too large for a core is not a shard.
    let shards = numbered(&path.join(generation.to_string()))?.into_iter();
    let cores = shards.filter_map(|core| u16::try_from(core).ok()?.checked_add(1)).max();
    faults.push(JournalFault {
        path: file,
        range: None,
        why: format!("{damaged}; assuming that generation {generation} is current"),
    });
    Ok(CurrentGeneration { generation, cores: cores.unwrap_or(0) })
}

fn numbered(path: &Path) -> Result<Vec<u64>, JournalError> {
    recovery::numbered_entries(path)
        .map_err(|error| JournalError::Unreadable(path.to_owned(), error))
}

impl JournalReport {
    /// The number of damaged regions. A torn tail does not count, because a killed node leaves one.
    pub fn damages(&self) -> usize {
        self.faults.len()
    }

    fn read_shard(&mut self, core: u16) -> Result<(), JournalError> {
        let path = self.path.join(self.current.generation.to_string()).join(core.to_string());
        let folder = JournalFolder::new(&path);
        let mut manifest = read_file(&folder, JournalFile::Manifest)?;
        for _ in 0..READS_MAX {
            let mut reader = ShardReader::new(&path, core, self.cluster);
            reader.read(&folder, &manifest)?;
            let before =
                std::mem::replace(&mut manifest, read_file(&folder, JournalFile::Manifest)?);
            if before == manifest {
                self.cluster = reader.cluster;
                let (shard, faults) = reader.finish();
                self.shards.push(shard);
                self.faults.extend(faults);
                return Ok(());
            }
        }
        Err(JournalError::Changing(path))
    }
}

/// One attempt to read a shard.
struct ShardReader<'a> {
    path: &'a Path,
    /// The cluster id in the first valid segment header.
    cluster: Option<u64>,
    shard: ShardReport,
    faults: Vec<JournalFault>,
    replay: Replay,
    names: Interner,
}

impl<'a> ShardReader<'a> {
    fn new(path: &'a Path, core: u16, cluster: Option<u64>) -> Self {
        let seed = Seed(host::random());
        Self {
            path,
            cluster,
            shard: ShardReport { core, ..ShardReport::default() },
            faults: Vec::new(),
            replay: Replay::new(seed),
            names: Interner::new(seed),
        }
    }

    fn read(&mut self, folder: &JournalFolder, manifest: &[u8]) -> Result<(), JournalError> {
        let files = folder.list()?;
        if files.contains(&JournalFile::Gap) {
            let why =
                "the disk failed: the journal may lack changes that subscribers have received";
            self.fault(JournalFile::Gap, None, why.to_owned());
        }
        let segments = files.into_iter().filter_map(|file| match file {
            JournalFile::Segment(number) => Some(number),
            JournalFile::Manifest | JournalFile::Gap => None,
        });
        let present: Vec<_> = segments.collect();
        let manifest = match Manifest::decode(manifest) {
            Ok(manifest) => manifest,
            Err(ManifestError::BadMagic) if manifest.is_empty() && present.is_empty() => {
                return Ok(());
            }
            Err(newer @ ManifestError::Newer { .. }) => {
                return Err(JournalError::Newer(
                    self.path.join(JournalFile::Manifest.to_string()),
                    newer,
                ));
            }
            Err(error) => {
                self.fault(JournalFile::Manifest, None, format!("{error}; reading all segments"));
                return present
                    .into_iter()
                    .try_for_each(|number| self.read_segment(folder, number, None));
            }
        };
        for &number in &manifest.segments {
            let is_last = manifest.segments.last() == Some(&number);
            if folder.len(JournalFile::Segment(number))? > 0 {
                self.read_segment(folder, number, Some(manifest.salt(number)))?;
            } else if is_last && manifest.is_last_pending {
                self.add(number, 0, 0, SegmentEnd::NotCreated);
            } else {
                self.add(number, 0, 0, SegmentEnd::Lost);
                self.fault(JournalFile::Segment(number), None, "empty or missing".to_owned());
            }
        }
        for number in present.into_iter().filter(|number| !manifest.segments.contains(number)) {
            let bytes = folder.len(JournalFile::Segment(number))?;
            self.add(number, bytes, 0, SegmentEnd::Stray);
        }
        Ok(())
    }

    fn read_segment(
        &mut self,
        folder: &JournalFolder,
        number: u64,
        salt: Option<u64>,
    ) -> Result<(), JournalError> {
        let mut scanner = Scanner::new(ExpectedSegment {
            cluster: self.cluster,
            shard: self.shard.core,
            segment: number,
            salt,
        });
        let (mut bytes, mut records, mut refused) = (0, 0, None);
        let mut damages = Vec::new();
        folder.read(JournalFile::Segment(number), |piece| {
            bytes += piece.len() as u64;
            if refused.is_some() {
                return;
            }
            let read = scanner.scan(piece, |found| match found {
                Scanned::Record { record, .. } => {
                    records += 1;
                    self.take(&record);
                }
                Scanned::Damage { from, to, kind } => damages.push(((from, to), kind)),
            });
            refused = read.err();
        })?;
        self.cluster = self.cluster.or(scanner.header().map(|header| header.cluster));
        let end = match &refused {
            Some(_) => SegmentEnd::Refused,
            None => SegmentEnd::At(scanner.finish()),
        };
        self.add(number, bytes, records, end);
        if let Some(segment) = self.shard.segments.last_mut() {
            segment.damaged = damages.len();
        }
        for (range, kind) in damages {
            self.fault(JournalFile::Segment(number), Some(range), kind.to_string());
        }
        if let Some(error) = refused {
            self.fault(JournalFile::Segment(number), None, error.to_string());
        }
        Ok(())
    }

    fn take(&mut self, record: &Record<'_>) {
        if let Record::VersionLimit { version } = record {
            self.shard.version_limit = self.shard.version_limit.max(Some(*version));
        }
        self.replay.add(record, &mut self.names, |_| true);
    }

    fn add(&mut self, number: u64, bytes: u64, records: u64, end: SegmentEnd) {
        self.shard.segments.push(SegmentReport { number, bytes, records, damaged: 0, end });
    }

    fn fault(&mut self, file: JournalFile, range: Option<(u64, u64)>, why: String) {
        self.faults.push(JournalFault { path: self.path.join(file.to_string()), range, why });
    }

    fn finish(self) -> (ShardReport, Vec<JournalFault>) {
        let replayed = self.replay.finish();
        let publishers = replayed.services.iter().map(|service| service.publishers.len());
        let shard = ShardReport {
            publishers: publishers.clone().sum(),
            services: publishers.filter(|&count| count > 0).count(),
            live_bytes: live_bytes(&replayed),
            ..self.shard
        };
        (shard, self.faults)
    }
}

/// The size of a snapshot of the replayed state.
fn live_bytes(replayed: &Replayed) -> u64 {
    let mut out = Vec::new();
    let mut writer = SegmentWriter::new(&SegmentHeader::default(), &mut out);
    for service in &replayed.services {
        if service.publishers.is_empty() {
            writer.append(&JournalEntry::empty(&service.data_info_id, service.version), &mut out);
        }
        for publisher in &service.publishers {
            let entry = JournalEntry::put(&service.data_info_id, publisher, service.version);
            writer.append(&entry, &mut out);
            if out.len() >= JOURNAL_SLICE_BYTES {
                writer.close(&mut out);
                out.clear();
            }
        }
    }
    writer.close(&mut out);
    writer.len()
}

/// Reads a small file. A missing file reads as empty.
fn read_file(folder: &JournalFolder, file: JournalFile) -> Result<Vec<u8>, DiskError> {
    let mut bytes = Vec::new();
    folder.read(file, |piece| bytes.extend_from_slice(piece))?;
    Ok(bytes)
}

impl From<DiskError> for JournalError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}
