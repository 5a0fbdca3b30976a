//! A start on what former lives left: which journals are the truth, and what they hold.
//!
//! Each core replays its own shard. If the number of cores has changed since, every core reads the journals of all and keeps what is
//! its own; what it kept must be in a journal of its own before the old ones go, so all cores together begin an *era*, a directory of
//! its own, and one file says which era is the truth.

mod shard;
#[cfg(test)]
mod tests;

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use rollcall_core::cluster::slots;
use rollcall_core::data::journal::manifest::{Current, ManifestError};
use rollcall_core::data::journal::replay::Replayed;
use rollcall_core::data::journal::segment::HeaderError;
use rollcall_core::data::journal::{Durability, Former};
use rollcall_core::model::names::{CoreId, Interner};
use rollcall_core::support::tables::Seed;
use rollcall_io::file::{DiskError, Folder, read_if_there, replace, set_aside};
use rollcall_io::host;

use shard::{End, Reader, Reading};

/// The directory of all eras, in the data directory.
pub(crate) const JOURNAL: &str = "journal";
/// The file that says which era is the truth.
pub(crate) const CURRENT: &str = "current";
/// The file beside that directory which says that there was one: all of it may be lost.
const BEGUN: &str = "begun";
/// The file that says by which rule its services belong to cores.
const RULE: &str = "ring";
/// Until a node belongs to a cluster.
pub(crate) const CLUSTER: u64 = 0;

/// The journals of a node.
#[derive(Clone, Debug)]
pub(crate) struct Journals {
    root: PathBuf,
    /// Where this life writes.
    era: u64,
    cores: u16,
    /// Former lives have said that this era is the truth.
    is_current: bool,
    /// Former lives were ready, and have said so.
    was_begun: bool,
    /// What former lives said is lost.
    is_doubtful: bool,
    /// Former lives kept a journal, and nothing of it is there.
    is_gone: bool,
    /// Something could not be read.
    is_damaged: Arc<AtomicBool>,
    /// The disk does not say that services belong to cores by the rule of this build.
    rule_is_new: bool,
    /// Where former lives wrote, if that was another era.
    before: Option<Current>,
    durability: Durability,
    boot_id: [u8; 16],
}

/// Why what is on the disk cannot be taken over.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoveryError {
    #[error("{0}")]
    Disk(DiskError),
    #[error("{0}: {1}")]
    Manifest(PathBuf, ManifestError),
    #[error("{0}: {1}")]
    Segment(PathBuf, HeaderError),
    /// Reading a directory or a small file.
    #[error("{0}: {1}")]
    Unreadable(PathBuf, io::Error),
    /// What this file said is not known, and without it older or shorter lists might be shown.
    #[error(
        "{file}: {why}; restore the file from a copy that is as recent as the rest of the journal, or move {journal} away to start without a \
         journal (subscribers then see only publishers that have reconnected); `rollcall journal {}` shows what is readable",
        .journal.parent().unwrap_or(.journal).display()
    )]
    Lost {
        file: PathBuf,
        why: String,
        /// The directory of all eras.
        journal: PathBuf,
    },
}

/// What one shard begins with.
pub(crate) struct Recovered {
    pub(crate) former: Former,
    pub(crate) replayed: Replayed,
    /// Stretches of the journal that could not be read.
    pub(crate) damages: u64,
}

impl Journals {
    /// Finds out which era is the truth. Nothing is changed.
    pub(crate) fn find(
        data_dir: &Path,
        cores: u16,
        durability: Durability,
    ) -> Result<Self, RecoveryError> {
        let root = data_dir.join(JOURNAL);
        let (is_said, current) = match durability {
            // What is there counts for nothing, and will be removed.
            Durability::Off => (false, None),
            _ => match said(&root)? {
                Ok(said) => (true, Some(said)),
                Err(why) => (false, unsaid(&root, &why)?),
            },
        };
        let rule_is_new = match current {
            Some(_) => !is_rule_said(&root)?,
            None => true,
        };
        if current.is_some() && rule_is_new {
            tracing::warn!(target: "rollcall::recovery", journal = %root.display(), "the journal may use a different mapping of services to cores; rewriting it");
        }
        let is_gone = durability != Durability::Off
            && current.is_none()
            && root.with_extension(BEGUN).exists();
        if is_gone {
            tracing::error!(target: "rollcall::recovery", journal = %root.display(), "the journal is missing; withholding pushes until publishers have had time to reconnect");
        }
        let is_other = |current: &Current| current.cores != cores || rule_is_new;
        let before = current.filter(is_other);
        let era = current.map_or(0, |current| current.era);
        Ok(Self {
            root,
            // The number may come from a directory name, and only has to differ from the previous one.
            era: era.wrapping_add(u64::from(before.is_some())),
            cores,
            is_current: is_said && before.is_none(),
            was_begun: is_said,
            rule_is_new,
            is_doubtful: !is_said && current.is_some(),
            is_gone,
            is_damaged: Arc::default(),
            before,
            durability,
            boot_id: host::boot_id(),
        })
    }

    /// How sure a restart finds everything.
    pub(crate) fn durability(&self) -> Durability {
        self.durability
    }

    /// How many shards there are.
    pub(crate) fn cores(&self) -> u16 {
        self.cores
    }

    /// Which start of the machine this is.
    pub(crate) fn boot_id(&self) -> [u8; 16] {
        self.boot_id
    }

    /// Where everything is written anew, nothing may be there: an earlier start that did so may have been killed.
    pub(crate) fn make_room(&self) -> Result<(), RecoveryError> {
        if !self.must_move() {
            return Ok(());
        }
        let path = self.root.join(self.era.to_string());
        match remove_if_there(&path) {
            Ok(_) => Ok(()),
            Err(error) => Err(RecoveryError::Unreadable(path, error)),
        }
    }

    /// Whether what former lives left belongs to another number of cores.
    pub(crate) fn must_move(&self) -> bool {
        self.before.is_some()
    }

    /// Where this core writes.
    pub(crate) fn path_of(&self, core: CoreId) -> PathBuf {
        self.path_in(self.era, core)
    }

    /// All cores have what is theirs: from here on their era is the truth, and older ones go.
    pub(crate) fn begin_era(&self) -> Result<(), RecoveryError> {
        if self.durability == Durability::Off {
            self.remove_outdated();
            return Ok(());
        }
        // What is said already needs no room on a disk that may have none.
        if !self.is_current {
            let Self { era, cores, .. } = *self;
            let current = Current { era, cores };
            replace(&self.root.join(CURRENT), &current.encode()).map_err(RecoveryError::Disk)?;
        }
        self.say_rule();
        self.say_begun();
        self.remove_other_eras()
    }

    /// Leaves a word outside of the journal, for whoever finds that it is gone.
    fn say_begun(&self) {
        let file = self.root.with_extension(BEGUN);
        if !file.exists()
            && let Err(error) = replace(&file, b"")
        {
            tracing::warn!(target: "rollcall::recovery", %error, "cannot write the journal marker file; a later start cannot detect a missing journal");
        }
    }

    /// After the era, which counts: without that a start would take over under this rule what was written under another.
    fn say_rule(&self) {
        if !self.rule_is_new {
            return;
        }
        let said = replace(&self.root.join(RULE), rule().as_bytes());
        if let Err(error) = said {
            tracing::warn!(target: "rollcall::recovery", %error, "cannot record the mapping of services to cores; the next start will rewrite the journal");
        }
    }

    /// Whether there was a life before this one of which something is known.
    pub(crate) fn has_former(&self) -> bool {
        self.is_current || self.before.is_some()
    }

    /// Behind a life that writes nothing down, what former ones wrote is older than what subscribers were shown by it.
    fn remove_outdated(&self) {
        let journal = self.root.display();
        let outdated = self.root.with_extension("outdated");
        // All of it goes at once: half of a journal would be refused as damaged.
        let removed = remove_if_there(&outdated)
            .and_then(|_| if_there(fs::remove_file(self.root.with_extension(BEGUN))))
            .and_then(|_| if_there(fs::rename(&self.root, &outdated)))
            .and_then(|_| remove_if_there(&outdated));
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

    fn remove_other_eras(&self) -> Result<(), RecoveryError> {
        for era in eras(&self.root)? {
            if era != self.era {
                let path = self.root.join(era.to_string());
                let removed = if self.is_damaged.load(Relaxed) {
                    set_aside(&path).map(|kept| {
                        let (era, kept) = (path.display(), kept.display());
                        tracing::warn!(target: "rollcall::recovery", %era, %kept, "moved a damaged journal generation aside");
                    })
                } else {
                    fs::remove_dir_all(&path)
                };
                removed.map_err(|error| RecoveryError::Unreadable(path, error))?;
            }
        }
        Ok(())
    }

    /// Reads what this core begins with. Blocks. Torn tails are cut, files that nobody names removed.
    pub(crate) fn recover(
        &self,
        core: CoreId,
        seed: Seed,
        names: &mut Interner,
        is_mine: &dyn Fn(u64) -> bool,
    ) -> Result<Recovered, RecoveryError> {
        let mut reading = Reading::new(core, seed, names, is_mine);
        let mut former = Former {
            key: host::random(),
            ..Former::default()
        };
        let mut ends = Vec::new();
        let reader = Reader {
            cleans: self.before.is_none(),
            was_begun: self.was_begun,
        };
        match self.before {
            Some(before) => {
                for other in (0..before.cores).map(CoreId) {
                    let folder = Folder::new(self.path_in(before.era, other));
                    let (known, end) = reading.read_shard(other, &folder, reader)?;
                    former.has_gap |= known.is_some_and(|known| known.has_gap);
                    ends.extend(end);
                }
                former.needs_snapshot = true;
            }
            None => {
                let folder = Folder::new(self.path_of(core));
                let (known, end) = reading.read_shard(core, &folder, reader)?;
                former = known.unwrap_or(former);
                ends.extend(end);
            }
        }
        let written_in = |end: &End| {
            if end.is_sealed {
                None
            } else {
                Some(end.boot_id.unwrap_or_default())
            }
        };
        // Of several shards that of another start of the machine counts.
        let boots = ends.iter().filter_map(written_in);
        former.boot_id = boots.max_by_key(|boot_id| *boot_id != self.boot_id);
        let mut damages = reading.damages;
        if damages > 0 {
            self.is_damaged.store(true, Relaxed);
        }
        let replayed = reading.finish();
        if self.before.is_none() && replayed.unwanted > 0 {
            damages += 1;
            let services = replayed.unwanted;
            tracing::warn!(
                target: "rollcall::recovery",
                core = core.0,
                services,
                "ignoring journaled services that belong to another core"
            );
        }
        // A first start that was killed has said nothing either, and shown nothing.
        let is_lost = self.is_gone || self.is_doubtful && !replayed.services.is_empty();
        damages += u64::from(is_lost);
        former.has_gap |= is_lost;
        former.records = replayed.records;
        Ok(Recovered {
            former,
            damages,
            replayed,
        })
    }

    fn path_in(&self, era: u64, core: CoreId) -> PathBuf {
        self.root.join(era.to_string()).join(core.0.to_string())
    }
}

/// The rule by which services belong to cores, as its file says it.
fn rule() -> String {
    format!("{:016x}\n", slots::rule())
}

/// Whether the disk says that the rule is this build's. One that says nothing was left by a build from before there were slots, or by a first
/// start that was killed.
fn is_rule_said(root: &Path) -> Result<bool, RecoveryError> {
    let path = root.join(RULE);
    let said = read_if_there(&path).map_err(|error| RecoveryError::Unreadable(path, error))?;
    Ok(said.is_some_and(|said| said == rule().as_bytes()))
}

/// What the file says that says which era is the truth; or why it does not.
fn said(root: &Path) -> Result<Result<Current, String>, RecoveryError> {
    let path = root.join(CURRENT);
    let read = read_if_there(&path);
    let Some(bytes) = read.map_err(|error| RecoveryError::Unreadable(path.clone(), error))? else {
        return Ok(Err("missing".to_owned()));
    };
    match Current::decode(&bytes) {
        Ok(current) => Ok(Ok(current)),
        Err(error @ ManifestError::Newer { .. }) => Err(RecoveryError::Manifest(path, error)),
        Err(error) => Ok(Err(error.to_string())),
    }
}

/// What is the truth if no file says it: nothing, or the only era that is there. Of several, one was being replaced by the other.
fn unsaid(root: &Path, why: &str) -> Result<Option<Current>, RecoveryError> {
    let file = root.join(CURRENT);
    let lost = |and: &str| {
        Err(RecoveryError::lost(
            file.clone(),
            format!("{why}, {and}"),
            root,
        ))
    };
    match eras(root)?[..] {
        [] if !file.exists() => Ok(None),
        [] => lost("and no journal generation exists"),
        [era] => match eras(&root.join(era.to_string()))?.pop() {
            Some(last) => {
                let cores = u16::try_from(last.saturating_add(1)).unwrap_or(u16::MAX);
                tracing::warn!(target: "rollcall::recovery", file = %file.display(), why, era, cores, "cannot read which journal generation is current; using the only one");
                Ok(Some(Current { era, cores }))
            }
            // The very first start was killed.
            None if era == 0 => Ok(None),
            None => lost("and the only journal generation is empty"),
        },
        _ => lost("and several journal generations exist"),
    }
}

fn eras(path: &Path) -> Result<Vec<u64>, RecoveryError> {
    numbered(path).map_err(|error| RecoveryError::Unreadable(path.to_owned(), error))
}

/// Removes a directory with all in it; whether there was one.
fn remove_if_there(path: &Path) -> io::Result<bool> {
    if_there(fs::remove_dir_all(path))
}

/// Whether something was there for what was done.
fn if_there(done: io::Result<()>) -> io::Result<bool> {
    match done {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// The directories with numbers for names, in order: eras, or the shards of one.
pub(crate) fn numbered(path: &Path) -> io::Result<Vec<u64>> {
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
        Self::Lost {
            file,
            why,
            journal: journal.to_owned(),
        }
    }
}
