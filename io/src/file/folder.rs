//! Blocking access to a directory of journal files, for startup, tools and the blocking thread.

use std::fs::{self, DirBuilder, File as OsFile, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rollcall_protocol::model::disk::JournalFile;

use super::error::DiskError;

/// The chunk size of [`JournalFolder::read`]. A multiple of the journal's block size (32 KiB).
const CHUNK_BYTES: usize = 256 << 10;
/// Only this user may read what clients publish and operators set.
pub(super) const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;
/// How many damaged files of one name are kept.
const SET_ASIDE_MAX: usize = 100;

/// The files of one shard. Every call blocks.
#[derive(Clone, Debug)]
pub struct JournalFolder {
    path: PathBuf,
}

impl JournalFolder {
    /// Refers to the directory at `path` without accessing it.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    /// Creates the directory and its parents if needed, and fsyncs the new entries.
    pub fn create(&self) -> Result<(), DiskError> {
        create_directories(&self.path).map_err(|error| DiskError::new("making", &self.path, &error))
    }

    /// The journal files, sorted. Other files are ignored, and a missing directory counts as empty.
    pub fn list(&self) -> Result<Vec<JournalFile>, DiskError> {
        let failed = |error| DiskError::new("listing", &self.path, &error);
        let entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(failed)?,
        };
        let mut files = Vec::new();
        for entry in entries {
            let name = entry.map_err(failed)?.file_name();
            files.extend(name.to_str().and_then(parse_file_name));
        }
        files.sort();
        Ok(files)
    }

    /// The length of a file, or 0 if it is missing.
    pub fn len(&self, file: JournalFile) -> Result<u64, DiskError> {
        let path = self.path_of(file);
        let len = check_regular_file(&path).and_then(|()| fs::metadata(&path));
        match len {
            Ok(metadata) => Ok(metadata.len()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
            Err(error) => Err(DiskError::new("inspecting", &path, &error)),
        }
    }

    /// Reads a file in chunks whose size is a multiple of 32 KiB, except for the last. A missing
    /// file counts as empty.
    pub fn read(&self, file: JournalFile, mut take: impl FnMut(&[u8])) -> Result<(), DiskError> {
        self.read_while(file, |chunk| {
            take(chunk);
            true
        })
    }

    /// Reads a small file whole. Returns `None` if it is missing.
    pub fn read_whole(&self, file: JournalFile) -> Result<Option<Vec<u8>>, DiskError> {
        let path = self.path_of(file);
        read_if_exists(&path).map_err(|error| DiskError::new("reading", &path, &error))
    }

    /// Like `read`, but stops when `take` returns false.
    pub fn read_while(
        &self,
        file: JournalFile,
        mut take: impl FnMut(&[u8]) -> bool,
    ) -> Result<(), DiskError> {
        let path = self.path_of(file);
        let failed = |error| DiskError::new("reading", &path, &error);
        let Some(mut source) = open_if_exists(&path).map_err(failed)? else {
            return Ok(());
        };
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        loop {
            chunk.clear();
            let mut rest = (&mut source).take(CHUNK_BYTES as u64);
            rest.read_to_end(&mut chunk).map_err(failed)?;
            let wants_more = chunk.is_empty() || take(&chunk);
            if chunk.len() < CHUNK_BYTES || !wants_more {
                return Ok(());
            }
        }
    }

    /// Truncates a file to `len` bytes.
    pub fn truncate(&self, file: JournalFile, len: u64) -> Result<(), DiskError> {
        let path = self.path_of(file);
        let cut = || {
            check_regular_file(&path)?;
            OpenOptions::new().write(true).open(&path)?.set_len(len)
        };
        cut().map_err(|error| DiskError::new("truncating", &path, &error))
    }

    /// Replaces a file atomically: a crash leaves either the old or the new content.
    pub fn replace(&self, file: JournalFile, bytes: &[u8]) -> Result<(), DiskError> {
        replace(&self.path_of(file), bytes)
    }

    /// Fsyncs the directory, which makes replacements and removals durable.
    pub fn sync(&self) -> Result<(), DiskError> {
        let synced = sync_directory(&self.path);
        synced.map_err(|error| DiskError::new("syncing", &self.path, &error))
    }

    /// Renames a damaged file to preserve it, and returns its new path.
    pub fn set_aside(&self, file: JournalFile) -> Result<PathBuf, DiskError> {
        let path = self.path_of(file);
        let new_path = set_aside(&path);
        new_path.map_err(|error| DiskError::new("setting aside", &path, &error))
    }

    /// Removes files, ignoring missing ones.
    pub fn remove(&self, files: &[JournalFile]) -> Result<(), DiskError> {
        for file in files {
            let path = self.path_of(*file);
            match fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(DiskError::new("removing", &path, &error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub(super) fn open(&self, file: JournalFile, create: bool) -> Result<OsFile, DiskError> {
        let path = self.path_of(file);
        let opened = check_regular_file(&path).and_then(|()| {
            let mut options = OpenOptions::new();
            options.write(true).create(create).truncate(false);
            options.mode(FILE_MODE).open(&path)
        });
        opened.map_err(|error| DiskError::new("opening", &path, &error))
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn path_of(&self, file: JournalFile) -> PathBuf {
        self.path.join(file.to_string())
    }
}

/// Replaces a file atomically: a crash leaves either the old or the new content.
pub fn replace(path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
    let next = path.with_extension("next");
    let written = || {
        check_regular_file(&next)?;
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true);
        let file = options.mode(FILE_MODE).open(&next)?;
        file.write_all_at(bytes, 0)?;
        file.sync_data()?;
        fs::rename(&next, path)?;
        sync_directory(path.parent().unwrap_or(Path::new("")))
    };
    written().map_err(|error| DiskError::new("replacing", path, &error))
}

/// Reads a small file whole. Returns `None` if it is missing.
pub fn read_if_exists(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let Some(mut file) = open_if_exists(path)? else {
        return Ok(None);
    };
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

/// Renames a damaged file so that it is not overwritten, and returns its new path.
pub fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let name = |number: usize| match number {
        0 => format!("{}.damaged", path.display()),
        _ => format!("{}.{number}.damaged", path.display()),
    };
    let free = (0..SET_ASIDE_MAX).map(name).map(PathBuf::from);
    let free = free.into_iter().find(|path| !path.exists());
    let new_path = free.ok_or(ErrorKind::AlreadyExists)?;
    fs::rename(path, &new_path)?;
    Ok(new_path)
}

fn open_if_exists(path: &Path) -> io::Result<Option<OsFile>> {
    check_regular_file(path)?;
    match OsFile::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

/// Fails if `path` exists but is not a regular file. Opening a pipe, for example, could block
/// forever.
pub fn check_regular_file(path: &Path) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(metadata) if !metadata.is_file() => Err(io::Error::other("not a regular file")),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Creates directories recursively, and fsyncs the parent of each new one.
fn create_directories(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().unwrap_or(Path::new(""));
    if parent != Path::new("") {
        create_directories(parent)?;
    }
    match DirBuilder::new().mode(DIRECTORY_MODE).create(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    sync_directory(parent)
}

fn sync_directory(path: &Path) -> io::Result<()> {
    let path = if path == Path::new("") { Path::new(".") } else { path };
    OsFile::open(path)?.sync_all()
}

/// Parses the name of a journal file.
fn parse_file_name(name: &str) -> Option<JournalFile> {
    let segment = name.split('.').next()?.parse().map(JournalFile::Segment);
    let files = [segment.unwrap_or(JournalFile::Manifest), JournalFile::Gap];
    files.into_iter().find(|file| file.to_string() == name)
}
