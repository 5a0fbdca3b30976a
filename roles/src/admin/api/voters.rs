//! Changes the meta (Raft) membership, by node name or, as in SOFARegistry 5.4.2, by address.

use std::collections::BTreeMap;

use rollcall_core::meta::cluster::NodeRecord as Listed;
use rollcall_core::model::names::NodeId;
use rollcall_io::http::HttpResponse;
use serde_json::json;

use super::{ApiCall, cluster, discovery};
use crate::admin::node::{AdminNode, ClusterFacts};
use crate::admin::params::{Params, json_body};
use crate::admin::reply::{self, ApiError, GenericResponse};

/// `/api/cluster/meta/add?node=` and `/api/cluster/meta/remove?node=`: starts or stops the meta
/// role on a node. A node that has left the cluster is given by its id.
pub(in crate::admin) async fn change(
    node: &dyn AdminNode,
    call: &ApiCall,
    runs_meta: bool,
) -> Result<HttpResponse, ApiError> {
    let name = call.params.required("node")?;
    let cluster = cluster::require_cluster(node)?;
    let gone = || absent_voter(&cluster, name).filter(|_| !runs_meta);
    let target = match cluster::find(&cluster, name) {
        Ok(member) => member.id,
        Err(unknown) => gone().ok_or(unknown)?,
    };
    Ok(respond(node.change_meta(target, runs_meta).await))
}

/// Parses the id of a voter that is absent from the node list.
fn absent_voter(cluster: &ClusterFacts, name: &str) -> Option<NodeId> {
    let id = NodeId(u64::from_str_radix(name, 16).ok()?);
    let health = cluster.health.as_ref();
    // A node without the meta role does not know the voters.
    health
        .is_none_or(|it| it.voters.contains(&id))
        .then_some(id)
}

/// `/api/cluster/meta/recover`: restarts the cluster from this node's state after a majority of
/// meta nodes was permanently lost.
pub(in crate::admin) async fn recover(node: &dyn AdminNode) -> HttpResponse {
    match node.recover().await {
        Ok(resumed) => reply::json(&GenericResponse {
            success: true,
            message: None,
            data: json!({
                "generation": resumed.generation, "place": resumed.last_index, "unsure": resumed.unconfirmed,
            }),
        }),
        Err(why) => reply::refused(&why),
    }
}

/// `/manage/queryPeer`: the hosts of the meta nodes.
pub(in crate::admin) fn peers(node: &dyn AdminNode, call: &ApiCall) -> HttpResponse {
    let Some(cluster) = node.cluster() else {
        return reply::json(&[discovery::local_host(node, &node.facts(), &call.request)]);
    };
    let metas = cluster.nodes.iter().filter(|member| member.roles.meta);
    reply::json(&metas.map(host).collect::<Vec<_>>())
}

/// `/manage/changePeer` with the form field `ipAddressList`: makes exactly these nodes the meta
/// nodes.
pub(in crate::admin) async fn change_peers(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let requested = match requested_addresses(call)? {
        Ok(requested) => requested,
        Err(refused) => return Ok(refused),
    };
    let Some(cluster) = node.cluster() else {
        return Ok(standalone_response(&requested));
    };
    let (mut added, mut removed) = (Vec::new(), Vec::new());
    for address in &requested {
        match cluster.nodes.iter().find(|it| host(it) == address) {
            Some(found) if !found.roles.meta => added.push(found.id),
            Some(_) => {}
            None => {
                return Ok(reply::refused(&format!(
                    "no node has the address {address}"
                )));
            }
        }
    }
    for member in cluster.nodes.iter().filter(|member| member.roles.meta) {
        if !requested.iter().any(|address| host(member) == address) {
            removed.push(member.id);
        }
    }
    let added = added.into_iter().map(|id| (id, true));
    let removed = removed.into_iter().map(|id| (id, false));
    for (id, runs_meta) in added.chain(removed) {
        if let Err(why) = node.change_meta(id, runs_meta).await {
            return Ok(reply::refused(&why));
        }
    }
    Ok(reply::success())
}

/// `/manage/resetPeer` with the form field `ipAddressList`: makes this node the only meta node. The
/// others join it when they restart.
pub(in crate::admin) async fn reset_peers(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let requested = match requested_addresses(call)? {
        Ok(requested) => requested,
        Err(refused) => return Ok(refused),
    };
    if node.cluster().is_none() {
        return Ok(standalone_response(&requested));
    }
    Ok(respond(node.recover().await.map(drop)))
}

/// `/manage/removePeer` with `{"ip":"dataCenter"}`: stops the meta role on these nodes.
pub(in crate::admin) async fn remove_peers(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let body = &call.request.body;
    let named = if body.is_empty() {
        json!({})
    } else {
        json_body(call.headers(), body)?
    };
    let named = serde_json::from_value::<BTreeMap<String, String>>(named);
    let named = named.map_err(|error| ApiError::Body {
        why: format!("must be {{\"ip\":\"dataCenter\"}}: {error}"),
    })?;
    if named.is_empty() {
        return Ok(reply::refused("Input node map is empty!"));
    }
    let mut failed = 0;
    for address in named.keys() {
        let nodes = node.cluster().map(|cluster| cluster.nodes);
        let nodes = nodes.unwrap_or_default();
        let target = nodes.iter().find(|it| it.roles.meta && host(it) == address);
        let removed = match target {
            Some(target) => node.change_meta(target.id, false).await.is_ok(),
            None => false,
        };
        failed += usize::from(!removed);
    }
    Ok(match failed {
        0 => reply::success(),
        // The exact text of SOFARegistry, including the typo.
        _ => reply::refused(&format!(
            "Nod remove all peer node,there are {failed} exception!"
        )),
    })
}

/// The addresses in the form, or SOFARegistry 5.4.2's response to an empty list.
fn requested_addresses(call: &ApiCall) -> Result<Result<Vec<String>, HttpResponse>, ApiError> {
    let body = &call.request.body;
    let params = if body.is_empty() {
        Params::default()
    } else {
        Params::from_form(call.headers(), body)?
    };
    let given = params.raw("ipAddressList");
    let addresses = given.unwrap_or_default().split(',').map(str::trim);
    let addresses: Vec<_> = addresses
        .filter(|address| !address.is_empty())
        .map(str::to_owned)
        .collect();
    Ok(if addresses.is_empty() {
        Err(reply::refused(&format!(
            "Empty ipAddressList from input: {}",
            given.unwrap_or("null")
        )))
    } else {
        Ok(addresses)
    })
}

fn standalone_response(requested: &[String]) -> HttpResponse {
    match requested {
        [_] => reply::success(),
        _ => reply::refused("this node is not part of a cluster; start all nodes with --meta"),
    }
}

fn respond(outcome: Result<(), String>) -> HttpResponse {
    match outcome {
        Ok(()) => reply::success(),
        Err(why) => reply::refused(&why),
    }
}

/// A node's address without the port, which is how SOFARegistry 5.4.2 identifies it.
fn host(member: &Listed) -> &str {
    let links = &*member.advertised.links;
    let host = links.rsplit_once(':').map_or(links, |(host, _)| host);
    host.trim_matches(['[', ']'])
}
