//! Keeps a refusal cheap while the disk is full.
//!
//! After a failed write, redb must open the file again and read all of it. So a write that is likely
//! to fail in the same way first tests the disk with a temporary file.

use std::io;
use std::path::Path;

use crate::database::probe_disk;

/// Beyond its rows, a write takes room for the pages that lead to them.
const PAGES_BYTES: usize = 256 << 10;
/// An entry is stored itself and in its history, and redb rounds its size up to a power of two.
const COPIES: usize = 3;
/// A larger test would cost more than it saves.
const PROBE_BYTES_MAX: usize = 32 << 20;

/// The writes that have failed since the last one that succeeded.
#[derive(Clone, Copy, Debug)]
pub(super) struct WriteFailure {
    /// The size of the smallest.
    bytes: usize,
}

impl WriteFailure {
    pub(super) fn record(failure: &mut Option<Self>, bytes: usize) {
        *failure = Some(Self { bytes: failure.map_or(bytes, |it| it.bytes.min(bytes)) });
    }

    /// Fails if the disk beside `file` lacks the room for a write of this size. A much smaller write than
    /// those that failed is tried anyway, because it may fit into the file's free pages.
    pub(super) fn check_disk(self, file: &Path, bytes: usize) -> io::Result<()> {
        if bytes < self.bytes / 2 {
            return Ok(());
        }
        probe_disk(&file.with_extension("probe"), PROBE_BYTES_MAX.min(PAGES_BYTES + COPIES * bytes))
    }
}
