//! File operations that run on the executor's blocking thread.

use std::collections::BTreeMap;
use std::fs::File as OsFile;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use rollcall_protocol::model::disk::{DiskOperation, JournalFile};

use super::OpenFile;
use super::error::DiskError;
use super::folder::JournalFolder;

/// An operation with everything it needs.
pub(super) struct BlockingJob {
    folder: JournalFolder,
    directory: Arc<OsFile>,
    /// The target file, if it is open.
    open: Option<Arc<OpenFile>>,
    /// Files to remove or replace. The blocking thread closes them first, because freeing their
    /// space can be slow.
    closed: Vec<Arc<OpenFile>>,
    operation: DiskOperation,
}

/// The outcome of an operation.
pub(super) struct BlockingOutcome {
    pub(super) result: Result<(), DiskError>,
    pub(super) buffer: Vec<u8>,
    /// A file that the operation opened.
    pub(super) opened: Option<(JournalFile, Arc<OpenFile>)>,
}

impl BlockingOutcome {
    pub(super) fn panicked(folder: &JournalFolder) -> Self {
        let error = io::Error::other("the I/O thread panicked");
        Self {
            result: Err(DiskError::new("working in", folder.path(), &error)),
            buffer: Vec::new(),
            opened: None,
        }
    }
}

impl BlockingJob {
    pub(super) fn new(
        folder: &JournalFolder,
        directory: &Arc<OsFile>,
        files: &mut BTreeMap<JournalFile, Arc<OpenFile>>,
        operation: DiskOperation,
    ) -> Self {
        let (mut open, mut closed) = (None, Vec::new());
        match &operation {
            DiskOperation::Write { file, .. } | DiskOperation::Sync { file } => {
                open = files.get(file).cloned();
            }
            // After the replacement, the open handle would refer to the old file.
            DiskOperation::Replace { file, .. } => closed.extend(files.remove(file)),
            DiskOperation::Remove { files: gone } => {
                closed.extend(gone.iter().filter_map(|file| files.remove(file)));
            }
        }
        Self { folder: folder.clone(), directory: Arc::clone(directory), open, closed, operation }
    }

    pub(super) fn run(mut self) -> BlockingOutcome {
        self.closed.clear();
        let (mut buffer, mut opened) = (Vec::new(), None);
        let result =
            match std::mem::replace(&mut self.operation, DiskOperation::Remove { files: vec![] }) {
                DiskOperation::Write { file, at, bytes } => {
                    let written = self.open(file, true, &mut opened).and_then(|open| {
                        let written = open.file.write_all_at(&bytes, at);
                        written.map_err(|error| self.failed("writing", file, &error))
                    });
                    buffer = bytes;
                    written
                }
                DiskOperation::Sync { file } => {
                    self.open(file, false, &mut opened).and_then(|open| {
                        let synced = self.sync(&open);
                        synced.map_err(|error| self.failed("syncing", file, &error))
                    })
                }
                DiskOperation::Replace { file, bytes } => {
                    let replaced = self.folder.replace(file, &bytes);
                    buffer = bytes;
                    replaced
                }
                DiskOperation::Remove { files } => self.folder.remove(&files),
            };
        BlockingOutcome { result, buffer, opened }
    }

    fn open(
        &self,
        file: JournalFile,
        create: bool,
        opened: &mut Option<(JournalFile, Arc<OpenFile>)>,
    ) -> Result<Arc<OpenFile>, DiskError> {
        if let Some(open) = &self.open {
            return Ok(Arc::clone(open));
        }
        let open = OpenFile::new(self.folder.open(file, create)?);
        *opened = Some((file, Arc::clone(&open)));
        Ok(open)
    }

    fn sync(&self, open: &OpenFile) -> io::Result<()> {
        open.file.sync_data()?;
        if !open.is_entry_synced.load(Relaxed) {
            self.directory.sync_all()?;
            open.is_entry_synced.store(true, Relaxed);
        }
        Ok(())
    }

    fn failed(&self, action: &str, file: JournalFile, error: &io::Error) -> DiskError {
        DiskError::new(action, &self.folder.path_of(file), error)
    }
}
