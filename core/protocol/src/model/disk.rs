//! The interface between the journal and the disk: operations and their results.

use std::fmt;

/// A file in one shard's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum JournalFile {
    /// The list of valid segments.
    Manifest,
    /// Exists while pushed changes may be missing from the segments. The next start then recovers
    /// as after a power loss.
    Gap,
    /// A file of records, by its number.
    Segment(u64),
}

impl fmt::Display for JournalFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Manifest => f.write_str("manifest"),
            Self::Gap => f.write_str("gap"),
            Self::Segment(number) => write!(f, "{number:010}.segment"),
        }
    }
}

/// An operation for the disk to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskOperation {
    /// Writes bytes at an offset, creating the file if needed. Completes when the kernel has them.
    Write {
        /// The file to write.
        file: JournalFile,
        /// The offset in bytes.
        at: u64,
        /// The data.
        bytes: Vec<u8>,
    },
    /// Fsyncs the file and its directory entry.
    Sync {
        /// The file to sync.
        file: JournalFile,
    },
    /// Replaces the whole file, atomically and durably.
    Replace {
        /// The file to replace.
        file: JournalFile,
        /// The new content.
        bytes: Vec<u8>,
    },
    /// Removes files. A missing file is not an error.
    Remove {
        /// The files to remove.
        files: Vec<JournalFile>,
    },
}

/// Why a disk operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskFailure {
    /// The disk is full.
    pub is_full: bool,
    /// The file and the operating system's error, as text.
    pub message: String,
}

/// Each queue has at most one operation in flight. The two queues are independent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskQueue {
    /// The writes that pushes wait for.
    Foreground,
    /// Fsyncs, snapshots and manifests.
    Background,
}
