//! Brings the database files of a data directory to the node's key, before the node opens them.

use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::thread;

use rollcall_io::encryption::Keyring;

use crate::database::{CheckedFile, DatabaseSpec, OpenError, remove_unfinished};
use crate::raft;
use crate::store::{self, StoredSettings};

/// The database files of a directory. They open with the node's keys, and no record is altered.
pub struct CheckedDatabases(Vec<CheckedFile>);

fn files(directory: &Path) -> [(&'static DatabaseSpec, PathBuf); 3] {
    let settings = directory.join(store::SPEC.file);
    [
        (&store::SPEC, settings.clone()),
        (&raft::SPEC, directory.join(raft::SPEC.file)),
        (&store::SPEC, settings.with_extension(store::BACKUP_EXTENSION)),
    ]
}

impl CheckedDatabases {
    /// Reads all files, and changes none. Also returns the settings, so that a start reads them only once.
    pub fn open(
        directory: &Path,
        keys: &Keyring,
    ) -> Result<(Self, Option<StoredSettings>), OpenError> {
        let [(spec, path), others @ ..] = files(directory);
        thread::scope(|scope| {
            let check = |(spec, path)| {
                scope.spawn(move || CheckedFile::open(spec, path, keys, |_, _| Ok(())))
            };
            let others = others.map(check);
            let (file, settings) = CheckedFile::open(spec, path, keys, store::read)?.unzip();
            let mut files = Vec::from_iter(file);
            for other in others {
                let other = other.join().unwrap_or_else(|panic| resume_unwind(panic))?;
                files.extend(other.map(|(file, ())| file));
            }
            Ok((Self(files), settings))
        })
    }

    /// Rewrites each file that lacks the current key. Returns whether there was one.
    pub fn convert(self, directory: &Path, keys: &Keyring) -> Result<bool, OpenError> {
        for (_, path) in files(directory) {
            remove_unfinished(&path).map_err(|error| OpenError::Conversion(path, error.into()))?;
        }
        self.0.into_iter().try_fold(false, |any, file| Ok(file.convert(keys)? || any))
    }
}

#[cfg(test)]
mod tests;
