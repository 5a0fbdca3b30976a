//! A snapshot of one node's counters. The difference between two snapshots gives rates.

use rollcall_core::stats::Stats;
use rollcall_io::host;
use serde::{Deserialize, Serialize};

use crate::gather;
use crate::node::{AdminNode, QueryError};

/// The load counters of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeLoad {
    /// The process uptime at the time of the snapshot.
    pub up_ms: u64,
    /// The resident memory of the process.
    pub resident_bytes: u64,
    /// The counters of each core, serialized under the field names of `Stats`.
    pub cores: Vec<Stats>,
}

impl NodeLoad {
    /// Takes a snapshot of this node.
    pub(crate) async fn local(node: &dyn AdminNode) -> Result<Self, QueryError> {
        let cores = gather::stats(node).await?;
        Ok(Self {
            // The monotonic clock starts with the process.
            up_ms: node.monotonic().0 / 1_000_000,
            resident_bytes: host::resident_bytes().unwrap_or_default(),
            cores,
        })
    }
}
