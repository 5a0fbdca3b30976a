//! Test fixtures for all database files: simulated storage and a full disk.

use std::fs;
use std::path::Path;
use std::process::Command;

use redb::{Database, StorageBackend, WriteTransaction};
use tempfile::TempDir;

use super::DatabaseSpec;

impl DatabaseSpec {
    /// Opens a database on simulated storage. `prepare` fills a new one.
    pub(crate) fn open_on(
        &self,
        storage: impl StorageBackend,
        prepare: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<Database, redb::Error> {
        let is_new = storage.len()? == 0;
        let database = self.builder().create_with_backend(storage)?;
        if is_new {
            self.initialize(&database, None, prepare)?;
        }
        Ok(database)
    }
}

/// A file system of 4 MiB that a test can fill up.
pub(crate) struct SmallFileSystem(TempDir);

impl SmallFileSystem {
    /// Needs the privilege to mount.
    pub(crate) fn mount() -> Self {
        let full = Self(tempfile::tempdir().expect("a temporary directory"));
        let path = full.0.path();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=4m", "tmpfs"]).arg(path);
        let is_mounted = mount.output().is_ok_and(|it| it.status.success());
        assert!(is_mounted, "cannot mount a tmpfs: run `.ci/run system` as root");
        full
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn fill(&self) {
        let filled = fs::write(self.0.path().join("filler"), vec![1; 8 << 20]);
        assert!(filled.is_err(), "it is full");
    }

    pub(crate) fn free(&self) {
        fs::remove_file(self.0.path().join("filler")).expect("the filler");
    }
}

impl Drop for SmallFileSystem {
    fn drop(&mut self) {
        let mut umount = Command::new("umount");
        // Lazily, because a failing test may still have the file open.
        let _ = umount.arg("--lazy").arg(self.0.path()).output();
    }
}
