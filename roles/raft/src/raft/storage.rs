//! Opens the Raft file at startup, and again after a failure.

use std::future::Future;
use std::path::{Path, PathBuf};

use rollcall_io::encryption::Keyring;
use rollcall_io::executor::rt;
use rollcall_meta_core::limits;
use rollcall_protocol::model::names::NodeId;

use super::disk::RaftDisk;
use super::file::RaftFile;
use crate::database::probe_disk;

/// The temporary file that tests a disk.
const PROBE_FILE: &str = "raft.probe";

/// Holds the Raft file of one node: a directory, or simulated storage in tests.
pub(super) trait RaftStorage: 'static {
    /// Opens the closed file again. Fails while the disk does not work.
    fn reopen(&self) -> impl Future<Output = Result<RaftDisk, String>>;
}

/// The data directory of a meta node.
#[derive(Clone, Debug)]
pub(super) struct RaftDirectory {
    pub(super) path: PathBuf,
    pub(super) node: NodeId,
    pub(super) keys: Keyring,
}

impl RaftDirectory {
    /// Opens or creates the file. An empty directory must come with a new node id.
    pub(super) async fn open(&self) -> Result<RaftDisk, String> {
        let Self { path, node, keys } = self.clone();
        start_disk(move || RaftFile::open(&path, node.0, &keys).map_err(|error| error.to_string()))
            .await
    }
}

impl RaftStorage for RaftDirectory {
    async fn reopen(&self) -> Result<RaftDisk, String> {
        let Self { path, node, keys } = self.clone();
        start_disk(move || {
            probe(&path)?;
            RaftFile::reopen(&path, node.0, &keys).map_err(|error| error.to_string())
        })
        .await
    }
}

async fn start_disk(
    open: impl FnOnce() -> Result<RaftFile, String> + Send + 'static,
) -> Result<RaftDisk, String> {
    let opened = rt::on_thread(open).await;
    let file = opened.ok_or_else(|| "the thread that opens the Raft log failed".to_owned())??;
    RaftDisk::start(file).map_err(|error| error.to_string())
}

/// Checks that the disk has free space and syncs. The Raft file also opens on a full disk.
fn probe(directory: &Path) -> Result<(), String> {
    let written = probe_disk(&directory.join(PROBE_FILE), limits::RAFT_DISK_PROBE_BYTES);
    written.map_err(|error| format!("{}: {error}", directory.display()))
}
