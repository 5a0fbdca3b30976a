//! The load counters of any node in the cluster. Clients compute rates from two responses.

use rollcall_base::http::reply::{ApiError, JSON, json, typed};
use rollcall_io::http::HttpResponse;

use super::{ApiCall, cluster};
use crate::node::{AdminNode, label};
use crate::peer_query::{AdminPeerQuery, Survey};
use crate::survey::load::NodeLoad;

/// `/api/load?node=`: the counters of the node with this name, id or address, or of this node.
pub(crate) async fn show(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let facts = node.cluster().zip(call.params.value("node"));
    let Some((facts, name)) = facts else {
        return Ok(json(&NodeLoad::local(node).await?));
    };
    let target = cluster::find(&facts, name)?;
    if target.id == facts.node {
        return Ok(json(&NodeLoad::local(node).await?));
    }
    let query = AdminPeerQuery::Console(Survey::Load);
    let body = node.query_peer(target.id, query).await;
    let body = body.ok_or_else(|| ApiError::Unavailable {
        why: format!("node {} did not respond", label(target)),
    })?;
    Ok(typed(JSON, body))
}
