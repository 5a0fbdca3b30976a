//! How busy a node is, as its cores have counted: whoever asks twice knows what happened between.

use rollcall_core::stats::Stats;
use rollcall_io::host;
use rollcall_io::http::Response;
use serde::{Deserialize, Serialize};

use super::cluster;
use crate::admin::console::Survey;
use crate::admin::node::{Node, Unanswered, label};
use crate::admin::reply::{JSON, Problem, json, typed};
use crate::admin::{Asked, Digest, gather};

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

/// `/api/load?node=`: those of a node of the cluster, which is named by its name, id or address, or of this one.
pub(in crate::admin) async fn show(node: &dyn Node, asked: &Asked) -> Result<Response, Problem> {
    let facts = node.cluster().zip(asked.params.value("node"));
    let Some((facts, name)) = facts else {
        return Ok(json(&Load::here(node).await?));
    };
    let meant = cluster::find(&facts, name)?;
    if meant.id == facts.node {
        return Ok(json(&Load::here(node).await?));
    }
    let digest = Digest::Console(Survey::Load);
    let told = node.digest_of(meant.id, digest).await;
    let told = told.ok_or_else(|| Problem::Unavailable {
        why: format!("node {} did not respond", label(meant)),
    })?;
    Ok(typed(JSON, told))
}
