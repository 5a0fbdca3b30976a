//! Files of redb as a node keeps them: made whole or not at all, with a format that they say themselves, checked when they are opened.
//!
//! redb syncs each change, is whole after any crash and finds damage by itself. Every call blocks.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use redb::{Builder, Database, ReadableDatabase, TableDefinition, WriteTransaction};
use rollcall_io::file::refuse_irregular;
use serde::de::DeserializeOwned;

/// What a file says about itself, and whatever there is one of.
pub(crate) const ABOUT: TableDefinition<&str, &[u8]> = TableDefinition::new("about");
/// The key of the format.
pub(crate) const FORMAT_KEY: &str = "format";
/// How long a start waits for the file: the kernel lets go of a killed process's locks one after the other.
const RELEASE_PATIENCE: Duration = Duration::from_millis(500);
/// How often it looks.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// One kind of file.
#[derive(Debug)]
pub(crate) struct Kind {
    /// Its name in the data directory.
    pub(crate) file: &'static str,
    /// How its content is written.
    pub(crate) format: u32,
    /// From this form on it is read.
    pub(crate) oldest_format: u32,
    /// Memory for its pages.
    pub(crate) cache_bytes: usize,
    /// What it holds, and what an operator may do if that is damaged.
    pub(crate) remedy: &'static str,
}

/// A file that is open.
pub(crate) struct Opened {
    /// Where it is.
    pub(crate) path: PathBuf,
    /// Its content.
    pub(crate) database: Database,
    /// There was no such file.
    pub(crate) is_new: bool,
    /// How its content is written.
    pub(crate) format: u32,
}

/// Why it cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    /// The file system says no.
    #[error("{0}: {1}; make sure that this user can read and write the file")]
    File(PathBuf, redb::Error),
    /// What is there was not written by us, or not to its end, or has changed since.
    #[error("{path}: damaged: {what}; {remedy}")]
    Damaged {
        /// Where.
        path: PathBuf,
        /// What is wrong.
        what: String,
        /// What to do.
        remedy: &'static str,
    },
    /// Another version of this program wrote it.
    #[error(
        "{path}: file format {found} is not supported (this version uses format {known}); start the version that wrote it"
    )]
    Format {
        /// Where.
        path: PathBuf,
        /// What it says.
        found: u32,
        /// What this version writes.
        known: u32,
    },
}

impl Kind {
    /// Opens the file in this directory. If it is not there it is made, with the tables and content that `prepare` gives it.
    pub(crate) fn open(
        &self,
        directory: &Path,
        prepare: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<Opened, OpenError> {
        let path = directory.join(self.file);
        let unusable = |error| OpenError::File(path.clone(), error);
        refuse_irregular(&path).map_err(|error| unusable(error.into()))?;
        let is_new = !path.exists();
        if is_new {
            self.make(&path, prepare).map_err(unusable)?;
        }
        let database = patiently(|| self.reopen(&path)).map_err(|error| self.told(&path, error))?;
        let format = self.format_of(&path, &database)?;
        Ok(Opened {
            path,
            database,
            is_new,
            format,
        })
    }

    /// Opens the file at this path as it is.
    pub(crate) fn reopen(&self, path: &Path) -> Result<Database, redb::Error> {
        Ok(self.builder().open(path)?)
    }

    fn builder(&self) -> Builder {
        let mut builder = Database::builder();
        builder.set_cache_size(self.cache_bytes);
        // Without it damage may end the process rather than be an error.
        builder.set_check_integrity_on_open(true);
        builder
    }

    /// Something in the file is not what was written there.
    pub(crate) fn damaged(&self, path: &Path, what: impl fmt::Display) -> OpenError {
        OpenError::Damaged {
            path: path.to_owned(),
            what: what.to_string(),
            remedy: self.remedy,
        }
    }

    /// What an error means for the operator.
    pub(crate) fn told(&self, path: &Path, error: redb::Error) -> OpenError {
        match error {
            redb::Error::DatabaseAlreadyOpen => OpenError::File(path.to_owned(), error),
            redb::Error::Io(ref said) if said.raw_os_error().is_some() => {
                OpenError::File(path.to_owned(), error)
            }
            damage => self.damaged(path, damage),
        }
    }

    /// Makes the file under another name first: one that is not whole never has this name, and an empty one is damage.
    fn make(
        &self,
        path: &Path,
        prepare: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), redb::Error> {
        let next = path.with_extension("next");
        if next.exists() {
            fs::remove_file(&next)?;
        }
        let mut options = OpenOptions::new();
        options.write(true).create_new(true);
        options.mode(0o600).open(&next)?;
        let database = Database::create(&next)?;
        self.fill(&database, prepare)?;
        drop(database);
        fs::rename(&next, path)?;
        let directory = path.parent().unwrap_or(Path::new("."));
        Ok(File::open(directory)?.sync_all()?)
    }

    fn fill(
        &self,
        database: &Database,
        prepare: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), redb::Error> {
        let write = begin(database)?;
        write
            .open_table(ABOUT)?
            .insert(FORMAT_KEY, &self.format.to_le_bytes()[..])?;
        prepare(&write)?;
        Ok(write.commit()?)
    }

    fn format_of(&self, path: &Path, database: &Database) -> Result<u32, OpenError> {
        let format = about(database, FORMAT_KEY).map_err(|error| self.told(path, error))?;
        let format = format.and_then(|bytes| bytes.try_into().ok());
        match format.map(u32::from_le_bytes) {
            Some(format) if (self.oldest_format..=self.format).contains(&format) => Ok(format),
            Some(found) => Err(OpenError::Format {
                path: path.to_owned(),
                found,
                known: self.format,
            }),
            None => Err(self.damaged(path, "the format number is missing")),
        }
    }
}

/// Begins a change. Each is on the medium before the file says that it is the last: with one phase less, a last change that was damaged
/// later is taken for one that was never finished, and what somebody was told is gone without a word.
pub(crate) fn begin(database: &Database) -> Result<WriteTransaction, redb::Error> {
    let mut write = database.begin_write()?;
    write.set_two_phase_commit(true);
    Ok(write)
}

/// What is written under this key of [`ABOUT`].
pub(crate) fn about(database: &Database, key: &str) -> Result<Option<Vec<u8>>, redb::Error> {
    let about = database.begin_read()?.open_table(ABOUT)?;
    Ok(about.get(key)?.map(|bytes| bytes.value().to_vec()))
}

/// A value in the form in which files hold it.
pub(crate) fn encode<T: serde::Serialize>(value: &T) -> Vec<u8> {
    bincode::serialize(value).expect("strings, numbers and lists always serialize")
}

/// A value that a file holds.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    bincode::deserialize(bytes).ok()
}

/// Tries again while another process has the file.
fn patiently(attempt: impl Fn() -> Result<Database, redb::Error>) -> Result<Database, redb::Error> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(redb::Error::DatabaseAlreadyOpen) if started.elapsed() < RELEASE_PATIENCE => {
                thread::sleep(LOOK_INTERVAL);
            }
            ended => return ended,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
