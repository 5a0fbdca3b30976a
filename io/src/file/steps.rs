//! The single system calls that make up a journal write or sync, done without blocking the core.

use std::ffi::CString;
use std::fs::File as OsFile;
use std::io;
use std::sync::Arc;

/// The result of a step, with the buffer that it was given.
pub(super) enum StepResult {
    Opened(io::Result<OsFile>),
    Allocated(io::Result<()>),
    Written(io::Result<usize>, Vec<u8>),
    Synced(io::Result<()>),
}

/// Does one step at a time. The caller keeps the file open until the step has ended.
pub(super) trait FileSteps {
    /// Opens a file for writing, and creates it if it is missing.
    fn open(&mut self, directory: &Arc<OsFile>, name: CString);
    /// Reserves `bytes` bytes from offset `at`, without changing the file's length.
    fn allocate(&mut self, file: &Arc<OsFile>, at: u64, bytes: u64);
    /// Writes `bytes[from..]` at offset `at`.
    fn write(&mut self, file: &Arc<OsFile>, at: u64, bytes: Vec<u8>, from: usize);
    /// Flushes a file's data to stable storage.
    fn sync(&mut self, file: &Arc<OsFile>);
    /// The result of the current step, if it has ended.
    fn poll(&mut self) -> Option<StepResult>;
    /// Makes the end of the current step wake the core. Returns false if it has already ended.
    fn prepare_sleep(&mut self) -> bool;
}
