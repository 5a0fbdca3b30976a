//! The load counters of any node in the cluster. Clients compute rates from two responses.

use rollcall_io::http::Response;

use super::{Asked, cluster};
use crate::admin::node::{Node, label};
use crate::admin::peer_query::{Digest, Survey};
use crate::admin::reply::{JSON, Problem, json, typed};
use crate::admin::survey::load::Load;

/// `/api/load?node=`: the counters of the node with this name, id or address, or of this node.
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
