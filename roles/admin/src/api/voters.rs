//! Changes the meta (Raft) membership, by node name or, as in SOFARegistry 5.4.2, by address.

mod change;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use rollcall_base::admin_api::change::ChangeResponse;
use rollcall_base::admin_api::cluster::Recovery;
use rollcall_base::http::params::{Params, json_body};
use rollcall_base::http::reply::{self, ApiError};
use rollcall_io::http::HttpResponse;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::NodeId;
use serde_json::json;

use super::nodes::host_of;
use super::{ApiCall, cluster, discovery, voter_list};
use crate::node::{AdminNode, ClusterFacts};
use plan::Candidate;

/// `/api/cluster/meta/add?node=` and `/api/cluster/meta/remove?node=`: starts or stops the meta
/// role on a node. A node that is down can be removed too.
///
/// With `replacing=`, a node is added only if that other node can be removed afterwards.
pub async fn change(
    node: &dyn AdminNode,
    call: &ApiCall,
    runs_meta: bool,
) -> Result<HttpResponse, ApiError> {
    let name = call.params.required("node")?;
    let cluster = cluster::require_cluster(node)?;
    let find = |name: &str, may_be_absent: bool| match cluster::find(&cluster, name) {
        Ok(member) => Ok(member.id),
        Err(unknown) => {
            let absent = absent_voter(&cluster, name).filter(|_| may_be_absent);
            absent.ok_or(unknown)
        }
    };
    let target = find(name, !runs_meta)?;
    if let Some(old) = call.params.value("replacing").filter(|_| runs_meta)
        && let Err(why) = check_replacement(node, find(old, true)?, target).await
    {
        return Ok(reply::refused(why));
    }
    Ok(respond(node.change_meta(target, runs_meta).await))
}

async fn check_replacement(node: &dyn AdminNode, old: NodeId, new: NodeId) -> Result<(), Message> {
    let candidates = change::candidates(node).await?;
    let mut wanted = voters_among(&candidates);
    wanted.insert(new);
    wanted.remove(&old);
    plan::steps(&candidates, &wanted).map(drop)
}

fn voters_among(candidates: &[Candidate]) -> BTreeSet<NodeId> {
    let voters = candidates.iter().filter(|it| it.is_voter);
    voters.map(|it| it.id).collect()
}

/// Finds a voter that is absent from the node list. One that was never recorded has only its id.
fn absent_voter(cluster: &ClusterFacts, name: &str) -> Option<NodeId> {
    let id = match cluster::find_absent(cluster, name) {
        Ok(Some(absent)) => absent.id,
        _ => NodeId(u64::from_str_radix(name, 16).ok()?),
    };
    let health = cluster.health.as_ref();
    // A node without the meta role does not know the voters.
    health.is_none_or(|it| it.voters.contains(&id)).then_some(id)
}

/// `/api/cluster/meta/recover`: restarts the cluster from this node's state after a majority of
/// meta nodes was permanently lost.
pub async fn recover(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    match node.recover().await {
        Ok(resumed) => {
            let recovery = Recovery {
                generation: resumed.generation,
                log_index: resumed.last_index,
                unconfirmed: resumed.unconfirmed,
            };
            reply::json(&ChangeResponse::confirmed(Some(recovery), Vec::new()))
        }
        Err(why) => reply::refused(why),
    }
}

/// `/manage/queryPeer`: the hosts of the voters, including those that are down. Voters that share a
/// host have their ports too.
pub async fn peers(node: &dyn AdminNode, call: &ApiCall) -> HttpResponse {
    let Some(cluster) = node.cluster() else {
        return reply::json(&[discovery::local_host(node, &node.facts(), &call.request)]);
    };
    let voters = voter_list::current(node, &cluster).await;
    let names = voters.iter().map(|voter| {
        let host = host_of(&voter.address);
        match voters.iter().filter(|it| host_of(&it.address) == host).count() {
            1 => host,
            _ => &voter.address,
        }
    });
    reply::json(&names.collect::<BTreeSet<_>>())
}

/// `/manage/changePeer` with the form field `ipAddressList`: makes exactly these nodes the meta
/// nodes, or changes nothing.
pub async fn change_peers(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let requested = match requested_addresses(call)? {
        Ok(requested) => requested,
        Err(refused) => return Ok(refused),
    };
    if node.cluster().is_none() {
        return Ok(standalone_response(&requested));
    }
    let changed = async {
        let candidates = change::candidates(&**node).await?;
        let wanted = requested.iter().map(|it| plan::resolve(&candidates, it));
        change::apply(node, &candidates, wanted.collect::<Result<_, _>>()?).await
    };
    Ok(respond(changed.await))
}

/// `/manage/resetPeer` with this node in the form field `ipAddressList`: makes it the only meta
/// node after the majority was lost.
pub async fn reset_peers(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let requested = match requested_addresses(call)? {
        Ok(requested) => requested,
        Err(refused) => return Ok(refused),
    };
    let Some(endpoint) = node.facts().cluster else {
        return Ok(standalone_response(&requested));
    };
    let own = endpoint.identity().advertised.links;
    let is_own = |text: &str| text == &*own || text.trim_matches(['[', ']']) == host_of(&own);
    if !matches!(&requested[..], [only] if is_own(only)) {
        return Ok(reply::refused(message!(
            "reset_peer_list",
            "resetPeer continues from one meta node, so ipAddressList must be only {own}; other meta nodes join when they start with empty data directories",
            own
        )));
    }
    Ok(respond(node.recover().await.map(drop)))
}

/// `/manage/removePeer` with `{"ip":"dataCenter"}`: removes all of these voters, or none.
pub async fn remove_peers(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let body = &call.request.body;
    let named = if body.is_empty() { json!({}) } else { json_body(call.headers(), body)? };
    let named = serde_json::from_value::<BTreeMap<String, String>>(named);
    let named = named.map_err(|error| ApiError::Body {
        why: message!("peer_map_body", "must be {\"ip\":\"dataCenter\"}: {error}", error),
    })?;
    if named.is_empty() {
        return Ok(reply::refused(Message::verbatim("Input node map is empty!")));
    }
    // The first sentence is the exact text of SOFARegistry, including the typo.
    let count = named.len();
    let explain = |why| format!("Nod remove all peer node,there are {count} exception! {why}");
    Ok(respond(remove_voters(node, &named).await.map_err(|why| explain(why).into_message())))
}

async fn remove_voters(
    node: &Rc<dyn AdminNode>,
    named: &BTreeMap<String, String>,
) -> Result<(), Message> {
    let own = node.facts().data_center;
    if let Some(other) = named.values().find(|center| **center != own) {
        return Err(message!(
            "peer_other_center",
            "this data center is {own:?}, not {other:?}",
            own,
            other
        ));
    }
    if node.cluster().is_none() {
        return Err(message!("standalone", "this node is not part of a cluster"));
    }
    let mut voters = change::candidates(&**node).await?;
    voters.retain(|it| it.is_voter);
    let mut wanted = voters_among(&voters);
    for address in named.keys() {
        let voter = plan::resolve(&voters, address);
        wanted.remove(
            &voter
                .map_err(|why| message!("among_meta_nodes", "among the meta nodes, {why}", why))?,
        );
    }
    change::apply(node, &voters, wanted).await
}

/// The addresses in the form, or SOFARegistry 5.4.2's response to an empty list.
fn requested_addresses(call: &ApiCall) -> Result<Result<Vec<String>, HttpResponse>, ApiError> {
    let body = &call.request.body;
    let params =
        if body.is_empty() { Params::default() } else { Params::from_form(call.headers(), body)? };
    let given = params.raw("ipAddressList");
    let addresses = given.unwrap_or_default().split(',').map(str::trim);
    let addresses: Vec<_> =
        addresses.filter(|address| !address.is_empty()).map(str::to_owned).collect();
    Ok(if addresses.is_empty() {
        Err(reply::refused(
            format!("Empty ipAddressList from input: {}", given.unwrap_or("null")).into_message(),
        ))
    } else {
        Ok(addresses)
    })
}

fn standalone_response(requested: &[String]) -> HttpResponse {
    match requested {
        [_] => reply::success(),
        _ => reply::refused(message!(
            "needs_cluster",
            "this node is not part of a cluster; start all nodes with --meta"
        )),
    }
}

fn respond(outcome: Result<(), Message>) -> HttpResponse {
    match outcome {
        Ok(()) => reply::success(),
        Err(why) => reply::refused(why),
    }
}
