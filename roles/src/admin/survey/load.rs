//! A snapshot of one node's counters. The difference between two snapshots gives rates.

use rollcall_core::stats::Stats;
use rollcall_io::host;
use serde::{Deserialize, Serialize};

use crate::admin::gather;
use crate::admin::node::{Node, Unanswered};

/// What a node tells of itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Load {
    /// How long the process has been up when that was.
    pub(crate) up_ms: u64,
    /// Memory of the process.
    pub(crate) resident_bytes: u64,
    /// The counters of each core, by the names of the fields of `Stats`.
    pub(crate) cores: Vec<Stats>,
}

impl Load {
    /// Those of this node.
    pub(crate) async fn here(node: &dyn Node) -> Result<Self, Unanswered> {
        let cores = gather::stats(node).await?;
        Ok(Self {
            // That clock began with the process.
            up_ms: node.monotonic().0 / 1_000_000,
            resident_bytes: host::resident_bytes().unwrap_or_default(),
            cores,
        })
    }
}
