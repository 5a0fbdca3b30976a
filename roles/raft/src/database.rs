//! Opens the redb files of a node. A file is created atomically, records its format version, and is
//! checked when it is opened.
//!
//! redb syncs every change, survives any crash and detects damage itself. Every call blocks.

mod conversion;
mod scratch;
mod secret_table;

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use redb::{Builder, Database, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};
use rollcall_io::encryption::{Cipher, KeyHeader, KeyUse, Keyring, WrongKey};
use rollcall_io::file::check_regular_file;
use rollcall_meta_core::FileFormat;
use serde::de::DeserializeOwned;

pub(crate) use conversion::{CheckedFile, TableWalk, remove_unfinished};
pub(crate) use secret_table::SecretTable;

/// The table for the file's metadata and other single values.
pub(crate) const METADATA: TableDefinition<&str, &[u8]> = TableDefinition::new("about");
/// The same table, for [`STATE_KEY`].
pub(crate) const SECRET_METADATA: SecretTable<&str> = SecretTable(METADATA);
/// The key of the saved settings, which are the only secret in that table.
pub(crate) const STATE_KEY: &str = "state";
/// The key of the format version.
pub(crate) const FORMAT_KEY: &str = "format";
/// The key of the last version that the rows of the config entries include, while they are behind.
pub(crate) const DEFERRED_KEY: &str = "config_rows";
/// The format version of a file that is encrypted or has that key, so that earlier releases refuse it.
const LATEST_FORMAT: u32 = 7;
/// In such a file, the key of the version that it would have otherwise.
const CONTENT_FORMAT_KEY: &str = "content_format";
/// In an encrypted file, the key of its [`KeyHeader`].
const ENCRYPTION_KEY: &str = "encryption";
/// The page cache for a file that is being created or converted.
const CREATION_CACHE_BYTES: usize = 16 << 20;
/// How long a start waits for the file lock. The kernel releases a killed process's locks one by
/// one.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// How often the lock is retried.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Describes one kind of database file.
#[derive(Debug)]
pub(crate) struct DatabaseSpec {
    /// The file name in the data directory.
    pub(crate) file: &'static str,
    /// The format version of a file without config entries.
    pub(crate) format: u32,
    /// The version for config entries without a history.
    pub(crate) format_with_configs: u32,
    /// The version for upgraded settings.
    pub(crate) upgraded_format: u32,
    /// The version once config entries are stored as records.
    pub(crate) record_format: u32,
    /// The version once the cluster commits rounds.
    pub(crate) round_format: u32,
    /// The version once config entries can be drafts, or have percentages or approvals.
    pub(crate) extended_format: u32,
    /// The oldest format version that this build reads.
    pub(crate) oldest_format: u32,
    /// The size of the page cache.
    pub(crate) cache_bytes: usize,
    /// Text for operators: what the file holds, and what to do if it is damaged.
    pub(crate) remedy: &'static str,
    /// Visits every table other than [`METADATA`].
    pub(crate) tables: fn(&mut TableWalk<'_>) -> Result<(), redb::Error>,
}

/// An open database file.
pub(crate) struct OpenedDatabase {
    pub(crate) path: PathBuf,
    pub(crate) database: Database,
    pub(crate) cipher: Cipher,
    /// The file was just created.
    pub(crate) is_new: bool,
    /// The file's format version.
    pub(crate) format: u32,
}

/// Why a database file cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A file system error, or another process holds the file.
    #[error("{0}: {1}; make sure that this user can read and write the file")]
    File(PathBuf, redb::Error),
    #[error(
        "{0} {1}; set [encryption] key_file to that key, or previous_key_file to change it. The file was not changed"
    )]
    Key(PathBuf, WrongKey),
    #[error(
        "{0}: cannot change its encryption: {1}; the file is unchanged, and the disk needs room for a copy of it"
    )]
    Conversion(PathBuf, redb::Error),
    /// The file is foreign, incomplete or corrupted.
    #[error("{path}: damaged: {what}; {remedy}")]
    Damaged {
        /// The database file.
        path: PathBuf,
        /// What is wrong.
        what: String,
        /// What to do.
        remedy: &'static str,
    },
    /// The file has a format version that this build does not read.
    #[error(
        "{path}: file format {found} is not supported (this version uses format {known}); start the version that wrote it"
    )]
    Format {
        /// The database file.
        path: PathBuf,
        /// The file's format version.
        found: u32,
        /// The latest format version that this build writes.
        known: u32,
    },
}

impl DatabaseSpec {
    /// Opens the file in `directory`. A missing file is created, and `prepare` adds its tables and
    /// initial content. The pages of a file that `is_checked` are not read again.
    pub(crate) fn open(
        &self,
        directory: &Path,
        keys: &Keyring,
        is_checked: bool,
        prepare: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<OpenedDatabase, OpenError> {
        let path = directory.join(self.file);
        let unusable = |error| OpenError::File(path.clone(), error);
        check_regular_file(&path).map_err(|error| unusable(error.into()))?;
        let is_new = !path.exists();
        if is_new {
            let header = keys.current.as_ref().map(|key| key.new_header());
            let initialize = |it: &Database| self.initialize(it, header, prepare);
            create_atomically(&path, initialize).map_err(unusable)?;
        }
        let mut builder = self.builder();
        builder.set_check_integrity_on_open(!is_checked);
        let database = retry_while_locked(|| Ok(builder.open(&path)?))
            .map_err(|error| self.classify_error(&path, error))?;
        let format = self.format_of(&path, &database)?;
        let cipher = self.cipher_of(&path, &database, keys)?;
        Ok(OpenedDatabase { path, database, cipher, is_new, format })
    }

    /// The cipher for the records of an open file.
    pub(crate) fn cipher_of(
        &self,
        path: &Path,
        database: &Database,
        keys: &Keyring,
    ) -> Result<Cipher, OpenError> {
        let header = read_header(database).map_err(|error| self.classify_error(path, error))?;
        let key = header.map(|it| keys.of_file(&it, KeyUse::DataDirectory)).transpose();
        let key = key.map_err(|wrong| OpenError::Key(path.to_owned(), wrong))?;
        Ok(key.as_ref().map(Cipher::new).unwrap_or_default())
    }

    /// The version number of a format in this file.
    pub(crate) fn format_for(&self, format: FileFormat) -> u32 {
        match format {
            FileFormat::Settings => self.format,
            FileFormat::Configs => self.format_with_configs,
            FileFormat::Upgraded => self.upgraded_format,
            FileFormat::Records => self.record_format,
            FileFormat::Rounds => self.round_format,
            FileFormat::ExtendedRecords => self.extended_format,
        }
    }

    /// Opens an existing file without checking its format.
    pub(crate) fn reopen(&self, path: &Path) -> Result<Database, redb::Error> {
        Ok(self.builder().open(path)?)
    }

    fn builder(&self) -> Builder {
        let mut builder = Database::builder();
        builder.set_cache_size(self.cache_bytes);
        // Without this check, damage may cause a panic instead of an error.
        builder.set_check_integrity_on_open(true);
        builder
    }

    /// The error for a damaged file.
    pub(crate) fn damaged(&self, path: &Path, what: impl fmt::Display) -> OpenError {
        OpenError::Damaged { path: path.to_owned(), what: what.to_string(), remedy: self.remedy }
    }

    /// Classifies a redb error as a file system problem or as damage.
    pub(crate) fn classify_error(&self, path: &Path, error: redb::Error) -> OpenError {
        match error {
            redb::Error::DatabaseAlreadyOpen => OpenError::File(path.to_owned(), error),
            redb::Error::Io(ref io_error) if io_error.raw_os_error().is_some() => {
                OpenError::File(path.to_owned(), error)
            }
            damage => self.damaged(path, damage),
        }
    }

    fn initialize(
        &self,
        database: &Database,
        header: Option<KeyHeader>,
        prepare: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), redb::Error> {
        let write = begin_write(database)?;
        write_header(&write, header, self.format)?;
        prepare(&write)?;
        Ok(write.commit()?)
    }

    fn format_of(&self, path: &Path, database: &Database) -> Result<u32, OpenError> {
        let read = |key| {
            let bytes = read_metadata(database, key).map_err(|it| self.classify_error(path, it))?;
            Ok(bytes.and_then(|bytes| bytes.try_into().ok()).map(u32::from_le_bytes))
        };
        let format = match read(FORMAT_KEY)? {
            Some(LATEST_FORMAT) => read(CONTENT_FORMAT_KEY)?,
            format => format,
        };
        match format {
            Some(format) if (self.oldest_format..=self.extended_format).contains(&format) => {
                Ok(format)
            }
            Some(found) => {
                Err(OpenError::Format { path: path.to_owned(), found, known: LATEST_FORMAT })
            }
            None => Err(self.damaged(path, "the format number is missing")),
        }
    }
}

/// Creates or replaces a file under a temporary name first. An incomplete file then never has the
/// final name, and an empty file is damage.
fn create_atomically(
    path: &Path,
    fill: impl FnOnce(&Database) -> Result<(), redb::Error>,
) -> Result<(), redb::Error> {
    let next = path.with_extension("next");
    remove_unfinished(path)?;
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    options.mode(0o600).open(&next)?;
    let filled = Builder::new().set_cache_size(CREATION_CACHE_BYTES).create(&next);
    // After a failure, the copy would keep a disk full.
    let filled = filled.map_err(Into::into).and_then(|database| fill(&database));
    filled.inspect_err(|_| drop(remove_unfinished(path)))?;
    fs::rename(&next, path)?;
    let directory = path.parent().unwrap_or(Path::new("."));
    Ok(File::open(directory)?.sync_all()?)
}

/// Begins a write transaction with two-phase commit, which syncs the data before it marks the
/// commit as the latest. With one phase, redb would take a later damaged commit for an unfinished
/// one and silently drop an acknowledged change.
pub(crate) fn begin_write(database: &Database) -> Result<WriteTransaction, redb::Error> {
    let mut write = database.begin_write()?;
    write.set_two_phase_commit(true);
    Ok(write)
}

/// Checks with a temporary file at `path` that the disk takes this many bytes, and syncs them.
pub(crate) fn probe_disk(path: &Path, bytes: usize) -> io::Result<()> {
    let written = File::create(path).and_then(|mut file| {
        io::copy(&mut io::repeat(1).take(bytes as u64), &mut file)?;
        file.sync_data()
    });
    // The next probe overwrites a file that is left.
    let _ = fs::remove_file(path);
    written
}

/// Records what a new file is: encrypted or not, and of which format version.
fn write_header(
    write: &WriteTransaction,
    header: Option<KeyHeader>,
    format: u32,
) -> Result<(), redb::Error> {
    if let Some(header) = header {
        write.open_table(METADATA)?.insert(ENCRYPTION_KEY, header.to_string().as_bytes())?;
    }
    set_format(write, format)
}

/// `None` if the file is not encrypted.
pub(crate) fn read_header(database: &Database) -> Result<Option<KeyHeader>, redb::Error> {
    let invalid = || redb::Error::Corrupted("the id of the file's key is invalid".to_owned());
    let stored = read_metadata(database, ENCRYPTION_KEY)?;
    stored.map(|it| KeyHeader::parse(&it).ok_or_else(invalid)).transpose()
}

fn format_key(write: &WriteTransaction) -> Result<&'static str, redb::Error> {
    let metadata = write.open_table(METADATA)?;
    let is_latest =
        metadata.get(ENCRYPTION_KEY)?.is_some() || metadata.get(DEFERRED_KEY)?.is_some();
    Ok(if is_latest { CONTENT_FORMAT_KEY } else { FORMAT_KEY })
}

/// Records the format version of the file's content.
pub(crate) fn set_format(write: &WriteTransaction, format: u32) -> Result<(), redb::Error> {
    let key = format_key(write)?;
    let mut metadata = write.open_table(METADATA)?;
    match key {
        FORMAT_KEY => metadata.remove(CONTENT_FORMAT_KEY)?,
        _ => metadata.insert(FORMAT_KEY, &LATEST_FORMAT.to_le_bytes()[..])?,
    };
    metadata.insert(key, &format.to_le_bytes()[..])?;
    Ok(())
}

/// Like [`set_format`], unless the file has a higher version.
pub(crate) fn raise_format(write: &WriteTransaction, format: u32) -> Result<(), redb::Error> {
    let key = format_key(write)?;
    let stored = write.open_table(METADATA)?.get(key)?.and_then(|it| it.value().try_into().ok());
    if stored.map(u32::from_le_bytes) < Some(format) {
        set_format(write, format)?;
    }
    Ok(())
}

/// Reads a value of the [`METADATA`] table.
pub(crate) fn read_metadata(
    database: &Database,
    key: &str,
) -> Result<Option<Vec<u8>>, redb::Error> {
    let metadata = database.begin_read()?.open_table(METADATA)?;
    Ok(metadata.get(key)?.map(|bytes| bytes.value().to_vec()))
}

/// Serializes a value with bincode.
pub fn encode<T: serde::Serialize>(value: &T) -> Vec<u8> {
    bincode::serialize(value).expect("strings, numbers and lists always serialize")
}

/// Deserializes a value with bincode.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    bincode::deserialize(bytes).ok()
}

/// Retries while another process holds the file.
fn retry_while_locked(
    attempt: impl Fn() -> Result<Database, redb::Error>,
) -> Result<Database, redb::Error> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(redb::Error::DatabaseAlreadyOpen) if started.elapsed() < LOCK_TIMEOUT => {
                thread::sleep(LOCK_RETRY_INTERVAL);
            }
            ended => return ended,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
