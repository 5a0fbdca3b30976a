//! Keeps a refusal cheap while the disk is full.
//!
//! After a failed write, redb must open the file again and read all of it. So a write that is likely
//! to fail in the same way first tests the disk with a temporary file.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::database::probe_disk;

/// Beyond its rows, a write takes room for the pages that lead to them.
const PAGES_BYTES: usize = 256 << 10;
/// An entry is stored itself and in its history, and redb rounds its size up to a power of two.
const COPIES: usize = 3;
/// A larger test would cost more than it saves.
const PROBE_BYTES_MAX: usize = 32 << 20;
/// After this time a write is tried without a test, because it may fit into the file's free pages.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The writes that have failed since the last one that succeeded.
#[derive(Clone, Copy, Debug)]
pub(super) struct WriteFailure {
    /// The size of the smallest.
    bytes: usize,
    last_at: Instant,
}

impl WriteFailure {
    pub(super) fn record(failure: &mut Option<Self>, bytes: usize) {
        *failure = Some(Self {
            bytes: failure.map_or(bytes, |it| it.bytes.min(bytes)),
            last_at: Instant::now(),
        });
    }

    /// Fails if the disk beside `file` lacks the room for a write of this size. A much smaller write than
    /// those that failed is tried anyway.
    pub(super) fn check_disk(self, file: &Path, bytes: usize) -> io::Result<()> {
        if bytes < self.bytes / 2 || self.last_at.elapsed() >= RETRY_INTERVAL {
            return Ok(());
        }
        probe_disk(&file.with_extension("probe"), PROBE_BYTES_MAX.min(PAGES_BYTES + COPIES * bytes))
    }
}
