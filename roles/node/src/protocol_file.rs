//! Records the highest link protocol of the release that has last opened the data directory in a cluster.

use std::path::Path;

use rollcall_cluster::link::ProtocolRange;
use rollcall_io::file::{check_regular_file, read_if_exists, replace};

const FILE: &str = "protocol";

fn read(directory: &Path) -> Option<u8> {
    let file = directory.join(FILE);
    let bytes = check_regular_file(&file).and_then(|()| read_if_exists(&file)).ok()??;
    str::from_utf8(&bytes).ok()?.trim().parse().ok()
}

/// Whether that release can share a cluster with this one.
pub(crate) fn is_supported(directory: &Path) -> bool {
    read(directory) >= Some(ProtocolRange::SUPPORTED.lowest)
}

/// Records that later starts need not wait. The directory must be locked.
pub(crate) fn record(directory: &Path) {
    let protocol = ProtocolRange::SUPPORTED.highest;
    if read(directory) != Some(protocol)
        && let Err(error) = replace(&directory.join(FILE), format!("{protocol}\n").as_bytes())
    {
        tracing::warn!(target: "rollcall::node", %error, "cannot record the link protocol; the next start waits for the meta nodes");
    }
}
