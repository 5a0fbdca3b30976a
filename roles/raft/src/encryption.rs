//! Brings the database files of a data directory to the node's key, before the node opens them.

use std::path::{Path, PathBuf};
use std::thread;

use rollcall_io::encryption::Keyring;

use crate::database::{CheckedFile, DatabaseSpec, OpenError, remove_unfinished};
use crate::{raft, store};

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
    /// Reads all files, and changes none.
    pub fn open(directory: &Path, keys: &Keyring) -> Result<Self, OpenError> {
        let checked = thread::scope(|scope| {
            let start = |(spec, path)| scope.spawn(move || CheckedFile::open(spec, path, keys));
            let join = |it: thread::ScopedJoinHandle<'_, _>| it.join();
            files(directory).map(start).map(join)
        });
        let checked = checked.map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        checked.into_iter().filter_map(Result::transpose).collect::<Result<_, _>>().map(Self)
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
