//! Detects that TLS files were replaced, and waits until their writer has finished.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use crate::executor::rt;

/// How often the files are examined. With the next constant, it bounds the delay of a revocation.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long changed files must stay the same before they are read.
const SETTLE_TIME: Duration = Duration::from_millis(200);

/// Changes whenever a file is written or replaced, also by a copy that keeps its modification time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileStamp {
    inode: u64,
    bytes: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl FileStamp {
    /// Returns `None` if the file cannot be examined.
    pub(crate) fn of(file: &Path) -> Option<Self> {
        let metadata = std::fs::metadata(file).ok()?;
        Some(Self {
            inode: metadata.ino(),
            bytes: metadata.len(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        })
    }
}

/// Sleeps until the next poll. Returns true, and updates `last`, if the stamps differ from it and have
/// settled.
pub async fn poll_files<T: PartialEq>(last: &mut T, stamps: impl Fn() -> T) -> bool {
    rt::sleep_aligned(POLL_INTERVAL).await;
    let current = stamps();
    if current == *last {
        return false;
    }
    rt::sleep(SETTLE_TIME).await;
    let has_settled = stamps() == current;
    if has_settled {
        *last = current;
    }
    has_settled
}
