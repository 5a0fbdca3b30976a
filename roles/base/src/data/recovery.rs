//! Finds the current journal at startup and replays it.
//!
//! Each core replays its own shard. If the number of cores has changed, every core reads all shards
//! and keeps its own services. Those must be in new journals before the old ones are deleted. So
//! all cores start a new *generation* in a separate directory, and one file names the current
//! generation.

mod shard;
#[cfg(test)]
mod tests;

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use rollcall_cluster::slots;
use rollcall_core::data::journal::manifest::{CurrentGeneration, ManifestError};
use rollcall_core::data::journal::replay::Replayed;
use rollcall_core::data::journal::segment::HeaderError;
use rollcall_core::data::journal::{Durability, ExistingLog};
use rollcall_io::file::{DiskError, JournalFolder, read_if_exists, replace, set_aside};
use rollcall_io::host;
use rollcall_protocol::model::names::{CoreId, Interner};
use rollcall_protocol::support::tables::Seed;

use shard::{ShardEnd, ShardReadOptions, ShardReplayer};

/// The directory of all generations, inside the data directory.
pub const JOURNAL: &str = "journal";
/// The file that names the current generation.
pub const CURRENT: &str = "current";
/// The extension of the marker file next to the journal directory. It reveals a journal that was
/// lost entirely.
const MARKER_EXTENSION: &str = "begun";
/// The file that records how services map to cores.
const MAPPING_FILE: &str = "ring";
/// The cluster id in segment headers. Zero means that the journal is not tied to a cluster.
pub const CLUSTER: u64 = 0;

/// The journals of a node.
#[derive(Clone, Debug)]
pub struct Journals {
    root: PathBuf,
    /// The generation that this process writes.
    generation: u64,
    cores: u16,
    /// The `current` file already names this generation.
    is_current: bool,
    /// The `current` file is valid, so a previous run finished its startup.
    was_initialized: bool,
    /// The `current` file is missing or damaged, and the generation was inferred.
    is_generation_inferred: bool,
    /// A previous run had a journal, and all of it is missing.
    is_missing: bool,
    /// A core found damage during replay.
    is_damaged: Arc<AtomicBool>,
    /// The disk does not record this build's mapping of services to cores.
    is_mapping_new: bool,
    /// The generation to migrate from, if the journal must be rewritten.
    migrate_from: Option<CurrentGeneration>,
    durability: Durability,
    boot_id: [u8; 16],
}

/// Why the journal cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// A file operation failed.
    #[error("{0}")]
    Disk(DiskError),
    /// The manifest at this path is invalid.
    #[error("{0}: {1}")]
    Manifest(PathBuf, ManifestError),
    /// The segment at this path has an invalid header.
    #[error("{0}: {1}")]
    Segment(PathBuf, HeaderError),
    /// A directory or a small file cannot be accessed.
    #[error("{0}: {1}")]
    Unreadable(PathBuf, io::Error),
    /// The content of this file is lost. Without it, clients could receive older or shorter lists.
    #[error(
        "{file}: {why}; restore the file from a copy that is as recent as the rest of the journal, or move {journal} away to start without a \
         journal (subscribers then see only publishers that have reconnected); `rollcall journal {}` shows what is readable",
        .journal.parent().unwrap_or(.journal).display()
    )]
    Lost {
        /// The missing or damaged file.
        file: PathBuf,
        /// What is wrong with the file.
        why: String,
        /// The directory of all generations.
        journal: PathBuf,
    },
}

/// The recovered state of one shard.
pub struct RecoveredShard {
    /// The log that earlier runs left on disk.
    pub previous_run: ExistingLog,
    /// The result of replaying that log.
    pub replayed: Replayed,
    /// The number of journal regions that could not be read.
    pub damages: u64,
}

impl Journals {
    /// Determines the current generation. Changes nothing on disk.
    pub fn find(
        data_dir: &Path,
        cores: u16,
        durability: Durability,
    ) -> Result<Self, RecoveryError> {
        let root = data_dir.join(JOURNAL);
        let (is_recorded, current) = match durability {
            // An existing journal is ignored, and removed later.
            Durability::Off => (false, None),
            _ => match read_current(&root)? {
                Ok(recorded) => (true, Some(recorded)),
                Err(why) => (false, infer_current(&root, &why)?),
            },
        };
        let is_mapping_new = match current {
            Some(_) => !is_mapping_recorded(&root)?,
            None => true,
        };
        if current.is_some() && is_mapping_new {
            tracing::warn!(target: "rollcall::recovery", journal = %root.display(), "the journal may use a different mapping of services to cores; rewriting it");
        }
        let is_missing = durability != Durability::Off
            && current.is_none()
            && root.with_extension(MARKER_EXTENSION).exists();
        if is_missing {
            tracing::error!(target: "rollcall::recovery", journal = %root.display(), "the journal is missing; withholding pushes until publishers have had time to reconnect");
        }
        let is_other = |current: &CurrentGeneration| current.cores != cores || is_mapping_new;
        let migrate_from = current.filter(is_other);
        let generation = current.map_or(0, |current| current.generation);
        Ok(Self {
            root,
            // The number may come from a directory name, and only has to differ from the previous one.
            generation: generation.wrapping_add(u64::from(migrate_from.is_some())),
            cores,
            is_current: is_recorded && migrate_from.is_none(),
            was_initialized: is_recorded,
            is_mapping_new,
            is_generation_inferred: !is_recorded && current.is_some(),
            is_missing,
            is_damaged: Arc::default(),
            migrate_from,
            durability,
            boot_id: host::boot_id(),
        })
    }

    /// When journal writes are fsynced.
    pub fn durability(&self) -> Durability {
        self.durability
    }

    /// The number of shards.
    pub fn cores(&self) -> u16 {
        self.cores
    }

    /// The kernel's id of the current boot.
    pub fn boot_id(&self) -> [u8; 16] {
        self.boot_id
    }

    /// Clears the target directory of a migration. An earlier migration may have been killed
    /// halfway.
    pub fn clear_migration_target(&self) -> Result<(), RecoveryError> {
        if !self.needs_migration() {
            return Ok(());
        }
        let path = self.root.join(self.generation.to_string());
        match remove_if_exists(&path) {
            Ok(_) => Ok(()),
            Err(error) => Err(RecoveryError::Unreadable(path, error)),
        }
    }

    /// Whether the journal must be rewritten for another number of cores or another mapping.
    pub fn needs_migration(&self) -> bool {
        self.migrate_from.is_some()
    }

    /// The directory that this core writes to.
    pub fn path_of(&self, core: CoreId) -> PathBuf {
        self.path_in(self.generation, core)
    }

    /// Makes this generation the current one and removes the others. Called when all cores have
    /// recovered their services.
    pub fn commit_generation(&self) -> Result<(), RecoveryError> {
        if self.durability == Durability::Off {
            self.remove_outdated();
            return Ok(());
        }
        // Skipping a needless write lets the node start on a full disk.
        if !self.is_current {
            let Self { generation, cores, .. } = *self;
            let current = CurrentGeneration { generation, cores };
            replace(&self.root.join(CURRENT), &current.encode()).map_err(RecoveryError::Disk)?;
        }
        self.write_mapping();
        self.write_marker();
        self.remove_other_generations()
    }

    /// Writes a marker outside the journal directory, so that a later start can detect a missing
    /// journal.
    fn write_marker(&self) {
        let file = self.root.with_extension(MARKER_EXTENSION);
        if !file.exists()
            && let Err(error) = replace(&file, b"")
        {
            tracing::warn!(target: "rollcall::recovery", %error, "cannot write the journal marker file; a later start cannot detect a missing journal");
        }
    }

    /// Records the mapping. This must follow the write of `current`, or a start after a crash would
    /// read the old generation with the new mapping.
    fn write_mapping(&self) {
        if !self.is_mapping_new {
            return;
        }
        let written = replace(&self.root.join(MAPPING_FILE), mapping_text().as_bytes());
        if let Err(error) = written {
            tracing::warn!(target: "rollcall::recovery", %error, "cannot record the mapping of services to cores; the next start will rewrite the journal");
        }
    }

    /// Whether a journal of a previous run exists.
    pub fn has_previous_run(&self) -> bool {
        self.is_current || self.migrate_from.is_some()
    }

    /// Removes the journal when journaling is off, because it becomes older than what subscribers
    /// have received.
    fn remove_outdated(&self) {
        let journal = self.root.display();
        let outdated = self.root.with_extension("outdated");
        // The rename removes everything atomically. Half a journal would be refused as damaged.
        let removed = remove_if_exists(&outdated)
            .and_then(|_| existed(fs::remove_file(self.root.with_extension(MARKER_EXTENSION))))
            .and_then(|_| existed(fs::rename(&self.root, &outdated)))
            .and_then(|_| remove_if_exists(&outdated));
        match removed {
            Ok(true) => {
                tracing::info!(target: "rollcall::recovery", %journal, "removed the old journal because journaling is off")
            }
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(target: "rollcall::recovery", %journal, %error, "cannot remove the old journal; delete it before you turn journaling on again");
            }
        }
    }

    fn remove_other_generations(&self) -> Result<(), RecoveryError> {
        for generation in generations(&self.root)? {
            if generation != self.generation {
                let path = self.root.join(generation.to_string());
                let removed = if self.is_damaged.load(Relaxed) {
                    set_aside(&path).map(|moved_to| {
                        let (generation, moved_to) = (path.display(), moved_to.display());
                        tracing::warn!(target: "rollcall::recovery", era = %generation, kept = %moved_to, "moved a damaged journal generation aside");
                    })
                } else {
                    fs::remove_dir_all(&path)
                };
                removed.map_err(|error| RecoveryError::Unreadable(path, error))?;
            }
        }
        Ok(())
    }

    /// Replays the journal for this core. Blocks. Truncates torn tails and removes unreferenced
    /// files.
    pub fn recover(
        &self,
        core: CoreId,
        seed: Seed,
        names: &mut Interner,
        is_mine: &dyn Fn(u64) -> bool,
    ) -> Result<RecoveredShard, RecoveryError> {
        let mut replayer = ShardReplayer::new(core, seed, names, is_mine);
        let mut previous_run = ExistingLog { key: host::random(), ..ExistingLog::default() };
        let mut ends = Vec::new();
        let options = ShardReadOptions {
            cleans: self.migrate_from.is_none(),
            was_initialized: self.was_initialized,
        };
        match self.migrate_from {
            Some(before) => {
                for other in (0..before.cores).map(CoreId) {
                    let folder = JournalFolder::new(self.path_in(before.generation, other));
                    let (recovered, end) = replayer.read_shard(other, &folder, options)?;
                    previous_run.has_gap |= recovered.is_some_and(|recovered| recovered.has_gap);
                    ends.extend(end);
                }
                previous_run.needs_snapshot = true;
            }
            None => {
                let folder = JournalFolder::new(self.path_of(core));
                let (recovered, end) = replayer.read_shard(core, &folder, options)?;
                previous_run = recovered.unwrap_or(previous_run);
                ends.extend(end);
            }
        }
        previous_run.boot_id = self.unsealed_boot_id(&ends);
        let mut damages = replayer.damages;
        if damages > 0 {
            self.is_damaged.store(true, Relaxed);
        }
        let replayed = replayer.finish();
        if self.migrate_from.is_none() && replayed.skipped_services > 0 {
            damages += 1;
            let services = replayed.skipped_services;
            tracing::warn!(
                target: "rollcall::recovery",
                core = core.0,
                services,
                "ignoring journaled services that belong to another core"
            );
        }
        // A first start that was killed also lacks `current`, but it pushed nothing to clients.
        let is_lost =
            self.is_missing || self.is_generation_inferred && !replayed.services.is_empty();
        damages += u64::from(is_lost);
        previous_run.has_gap |= is_lost;
        previous_run.records = replayed.records;
        Ok(RecoveredShard { previous_run, damages, replayed })
    }

    /// The boot in which the unsealed shards were written, or `None` if all are sealed.
    fn unsealed_boot_id(&self, ends: &[ShardEnd]) -> Option<[u8; 16]> {
        let written_in = |end: &ShardEnd| {
            if end.is_sealed { None } else { Some(end.boot_id.unwrap_or_default()) }
        };
        // If the shards differ, a boot id other than the current one wins.
        let boots = ends.iter().filter_map(written_in);
        boots.max_by_key(|boot_id| *boot_id != self.boot_id)
    }

    fn path_in(&self, generation: u64, core: CoreId) -> PathBuf {
        self.root.join(generation.to_string()).join(core.0.to_string())
    }
}

/// The mapping of services to cores, as it is written to its file.
fn mapping_text() -> String {
    format!("{:016x}\n", slots::mapping_fingerprint())
}

/// Whether the disk records this build's mapping. The file is missing after a build without slots,
/// or after a first start that was killed.
fn is_mapping_recorded(root: &Path) -> Result<bool, RecoveryError> {
    let path = root.join(MAPPING_FILE);
    let recorded = read_if_exists(&path).map_err(|error| RecoveryError::Unreadable(path, error))?;
    Ok(recorded.is_some_and(|recorded| recorded == mapping_text().as_bytes()))
}

/// Reads the `current` file. The inner error is the reason why it is missing or damaged.
fn read_current(root: &Path) -> Result<Result<CurrentGeneration, String>, RecoveryError> {
    let path = root.join(CURRENT);
    let read = read_if_exists(&path);
    let Some(bytes) = read.map_err(|error| RecoveryError::Unreadable(path.clone(), error))? else {
        return Ok(Err("missing".to_owned()));
    };
    match CurrentGeneration::decode(&bytes) {
        Ok(current) => Ok(Ok(current)),
        Err(error @ ManifestError::Newer { .. }) => Err(RecoveryError::Manifest(path, error)),
        Err(error) => Ok(Err(error.to_string())),
    }
}

/// Infers the current generation without the `current` file: none, or the only one on disk. Several
/// generations are an error, because one was replacing the other.
fn infer_current(root: &Path, why: &str) -> Result<Option<CurrentGeneration>, RecoveryError> {
    let file = root.join(CURRENT);
    let lost = |and: &str| Err(RecoveryError::lost(file.clone(), format!("{why}, {and}"), root));
    match generations(root)?[..] {
        [] if !file.exists() => Ok(None),
        [] => lost("and no journal generation exists"),
        [generation] => match generations(&root.join(generation.to_string()))?.pop() {
            Some(last) => {
                let cores = u16::try_from(last.saturating_add(1)).unwrap_or(u16::MAX);
                tracing::warn!(target: "rollcall::recovery", file = %file.display(), why, era = generation, cores, "cannot read which journal generation is current; using the only one");
                Ok(Some(CurrentGeneration { generation, cores }))
            }
            // The first start was killed.
            None if generation == 0 => Ok(None),
            None => lost("and the only journal generation is empty"),
        },
        _ => lost("and several journal generations exist"),
    }
}

fn generations(path: &Path) -> Result<Vec<u64>, RecoveryError> {
    numbered_entries(path).map_err(|error| RecoveryError::Unreadable(path.to_owned(), error))
}

/// Removes a directory tree. Returns whether it existed.
fn remove_if_exists(path: &Path) -> io::Result<bool> {
    existed(fs::remove_dir_all(path))
}

/// Maps success to `true` and "not found" to `false`.
fn existed(done: io::Result<()>) -> io::Result<bool> {
    match done {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// The numeric names in a directory, sorted: the generations, or the shards of one generation.
pub fn numbered_entries(path: &Path) -> io::Result<Vec<u64>> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut numbers = Vec::new();
    for entry in entries {
        let name = entry?.file_name();
        numbers.extend(name.to_str().and_then(|name| name.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

impl RecoveryError {
    fn lost(file: PathBuf, why: String, journal: &Path) -> Self {
        Self::Lost { file, why, journal: journal.to_owned() }
    }
}
