//! The load counters of any node in the cluster. Clients compute rates from two responses.

use rollcall_base::http::reply::{ApiError, JSON, json, typed};
use rollcall_io::http::HttpResponse;
use rollcall_protocol::message;

use super::{ApiCall, cluster};
use crate::node::{AdminNode, label};
use crate::peer_query::Survey;
use crate::queries::peers::{ask, peer_queries};
use crate::queries::survey::load::local_load;

peer_queries! {
    // Another release has other counters, which decoding would lose.
    Load -> raw(Vec<u8>) = Console(Survey::Load);
}

/// `/api/load?node=`: the counters of the node with this name, id or address, or of this node.
pub async fn show(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let facts = node.cluster().zip(call.params.value("node"));
    let Some((facts, name)) = facts else {
        return Ok(json(&local_load(node).await?));
    };
    let target = cluster::find(&facts, name)?;
    if target.id == facts.node {
        return Ok(json(&local_load(node).await?));
    }
    let body = ask(node, target.id, Load).await;
    let body = body.map_err(|_| ApiError::Unavailable {
        why: message!("node_unanswered", "node {node} did not respond", node = label(target)),
    })?;
    Ok(typed(JSON, body))
}
