//! A snapshot of one node's counters. The difference between two snapshots gives rates.

use rollcall_base::admin_api::cluster::NodeLoad;
use rollcall_io::host;

use crate::node::{AdminNode, QueryError};
use crate::queries::gather;

/// Takes a snapshot of this node.
pub(crate) async fn local_load(node: &dyn AdminNode) -> Result<NodeLoad, QueryError> {
    let cores = gather::stats(node).await?;
    Ok(NodeLoad {
        // The monotonic clock starts with the process.
        up_ms: node.monotonic().0 / 1_000_000,
        resident_bytes: host::resident_bytes().unwrap_or_default(),
        cores,
    })
}
