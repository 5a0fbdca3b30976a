//! Disk errors, classified by cause.

use std::io::{self, ErrorKind};
use std::path::Path;

/// A failed disk operation. The message names the operation, the file and the OS error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct DiskError {
    /// The class of the failure.
    pub kind: DiskErrorKind,
    message: String,
}

/// The cause of a disk error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskErrorKind {
    /// The disk or a quota is full. Removing files resolves it.
    Full,
    /// Mounted read-only, as the kernel does when a file system is damaged.
    ReadOnly,
    /// A device error. Data written since the last successful sync may be lost, even if the next
    /// sync succeeds.
    Io,
    /// Anything else, such as a missing directory or permission.
    Other,
}

impl DiskError {
    pub(super) fn new(action: &str, path: &Path, error: &io::Error) -> Self {
        let kind = match (error.kind(), error.raw_os_error()) {
            (ErrorKind::StorageFull | ErrorKind::QuotaExceeded, _) => DiskErrorKind::Full,
            (ErrorKind::ReadOnlyFilesystem, _) => DiskErrorKind::ReadOnly,
            (_, Some(libc::EIO)) => DiskErrorKind::Io,
            _ => DiskErrorKind::Other,
        };
        Self { kind, message: format!("{action} {}: {error}", path.display()) }
    }
}
