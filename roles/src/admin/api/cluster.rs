//! This node's view of the cluster, as used by `rollcall status`, and changes to slot placement.

use std::collections::BTreeMap;

use rollcall_core::cluster::slots::NodeState;
use rollcall_core::meta::MetaCommand;
use rollcall_core::meta::cluster::NodeRecord as Listed;
use rollcall_core::meta::drained;
use rollcall_core::meta::membership::UnhealthyNode;
use rollcall_core::model::names::NodeId;
use rollcall_core::query::CoreCounts;
use rollcall_io::http::HttpResponse;
use serde_json::{Value, json};

use super::{ApiCall, health, meta, voter_list};
use crate::admin::node::{AdminNode, ClusterFacts};
use crate::admin::reply::ApiError;
use crate::admin::{faults, gather, params, reply};
use crate::config::COPIES;

/// `/api/cluster`: the nodes, the leader, and the counts of each node that responds. Ids are
/// strings, because some JSON parsers lose precision on 64-bit numbers.
pub(in crate::admin) async fn show(node: &dyn AdminNode) -> HttpResponse {
    let facts = node.facts();
    let is_ready = health::unready_reason(&facts).is_none();
    let troubles = faults::own_reasons(&facts);
    let Some(cluster) = node.cluster() else {
        let counts = gather::counts(node).await.ok();
        let standalone = json!({
            "cluster": null, "ready": is_ready, "troubles": troubles, "faults": troubles,
            "runtime": facts.runtime, "warnings": &*facts.warnings,
            "nodes": [{ "version": env!("CARGO_PKG_VERSION"), "roles": facts.roles.to_string(), "counts": counts.map(counts_json) }],
        });
        return reply::json(&standalone);
    };
    // Send all queries before awaiting any.
    let counting: Vec<_> = cluster
        .nodes
        .iter()
        .map(|it| node.counts_of(it.id))
        .collect();
    let mut nodes = Vec::with_capacity(cluster.nodes.len());
    let mut silent = Vec::new();
    for (member, counts) in cluster.nodes.iter().zip(counting) {
        let counts = counts.await;
        silent.extend(counts.is_none().then_some(member.id));
        nodes.push(entry(member, counts, &cluster));
    }
    let unhealthy = faults::unhealthy_nodes(&facts, &cluster);
    let mut all_faults = faults::of_cluster(&facts, &cluster, &silent);
    all_faults.extend(stopped_voters(node, &cluster, &silent).await);
    let health = cluster.health.as_ref().map(|health| {
        let addresses = health.voter_addresses.iter();
        let addresses: BTreeMap<_, _> = addresses.map(|(id, address)| (hex(id.0), address)).collect();
        json!({
            "term": health.term, "written": health.last_index, "applied": health.applied,
            "silenceMs": health.last_contact_age.map(|silence| u64::try_from(silence.as_millis()).unwrap_or(u64::MAX)),
            "voters": health.voters.iter().map(|id| hex(id.0)).collect::<Vec<_>>(),
            "addresses": addresses,
        })
    });
    reply::json(&json!({
        "cluster": cluster.name,
        "id": cluster.id.map(hex),
        "node": hex(cluster.node.0),
        "epoch": cluster.epoch,
        "generation": cluster.generation,
        "place": cluster.log_index,
        "leader": cluster.leader.map(|id| hex(id.0)),
        "inStep": cluster.is_up_to_date,
        "raft": health,
        "ready": is_ready,
        "degradedMode": facts.is_isolated,
        "troubles": troubles,
        "unhealthy": unhealthy.iter().map(unhealthy_json).collect::<Vec<_>>(),
        "faults": all_faults,
        "runtime": facts.runtime,
        "warnings": &*facts.warnings,
        "slots": cluster.slots.as_ref().map(|slots| json!({
            "count": slots.count, "moving": slots.moving, "incomplete": slots.incomplete,
            "notLevel": slots.out_of_sync, "short": slots.under_replicated, "copies": slots.replica_count,
            "areKept": node.meta().is_rebalancing_paused(),
        })),
        "nodes": nodes,
    }))
}

/// One fault for each voter that has left the cluster in order. A node without the meta role learns
/// of those only from the leader.
async fn stopped_voters(
    node: &dyn AdminNode,
    cluster: &ClusterFacts,
    silent: &[NodeId],
) -> Vec<String> {
    let is_member = |id: NodeId| cluster.nodes.iter().any(|it| it.id == id);
    let responds = |id: NodeId| is_member(id) && !silent.contains(&id);
    if cluster.health.is_some() || !cluster.leader.is_some_and(responds) {
        return Vec::new();
    }
    let is_reported = |id: NodeId| cluster.unhealthy.iter().any(|it| it.id == id);
    let voters = voter_list::current(node, cluster).await;
    let stopped = voters
        .iter()
        .filter(|it| !is_member(it.id) && !is_reported(it.id));
    stopped
        .map(|it| faults::voter_down(&it.address, it.id))
        .collect()
}

/// `/api/servers/slot?dataInfoId=`: a service's slot, its owner and its replicas. A standalone node
/// has no slots.
pub(in crate::admin) fn slot(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let id = params::data_info_id("dataInfoId", call.params.required("dataInfoId")?)?;
    let found = node.slot_of(&id);
    let nodes = node.cluster().map(|cluster| cluster.nodes);
    let nodes = nodes.unwrap_or_default();
    let named = |id: NodeId| {
        let member = nodes.iter().find(|member| member.id == id);
        json!({ "id": hex(id.0), "name": member.map(|member| &member.name) })
    };
    let row = found.as_ref().map(|(_, row)| row);
    let copies = row.into_iter().flat_map(|row| row.holders().skip(1));
    Ok(reply::json(&json!({
        "dataInfoId": id.to_string(),
        "slot": found.as_ref().map(|(slot, _)| slot.0),
        "counter": row.map(|row| row.epoch.0),
        "complete": row.map(|row| row.is_complete),
        "owner": row.map(|row| named(row.owner)),
        "copies": copies.map(named).collect::<Vec<_>>(),
    })))
}

/// `/api/cluster/drain?node=` and `/api/cluster/undrain?node=`: moves all slots off a node, or lets
/// it hold slots again. `node` is a name, id or address.
pub(in crate::admin) async fn set_state(
    node: &dyn AdminNode,
    call: &ApiCall,
    state: NodeState,
) -> Result<HttpResponse, ApiError> {
    let cluster = require_cluster(node)?;
    let target = find(&cluster, call.params.required("node")?)?.id;
    let leaving = cluster.slots.map(|slots| slots.leaving).unwrap_or_default();
    let stays = |it: &Listed| it.roles.data && it.id != target && !leaving.contains(&it.id);
    if state == NodeState::Leaving && !cluster.nodes.iter().any(stays) {
        return Ok(reply::refused(
            "cannot drain the last data node: no other node can take its slots",
        ));
    }
    if let Some(command) = drain_command(node, target, state == NodeState::Leaving)
        && let Err(refusal) = reply::split_refusal(node.propose(command).await)?
    {
        return Ok(reply::refused(&refusal.to_string()));
    }
    match reply::split_refusal(node.set_state(target, state).await)? {
        Ok(()) => Ok(reply::success()),
        Err(refusal) => Ok(reply::refused(&refusal.to_string())),
    }
}

/// The command that records whether a node is drained, so that the state survives the node's
/// restart. Returns `None` if the record is already correct.
fn drain_command(node: &dyn AdminNode, target: NodeId, is_drained: bool) -> Option<MetaCommand> {
    if drained::is_drained(&node.meta(), target) == is_drained {
        return None;
    }
    let data_info_id = drained::id(target);
    let version = meta::next_version(node, &data_info_id);
    Some(if is_drained {
        MetaCommand::Put {
            data_info_id,
            version,
            value: "true".into(),
        }
    } else {
        MetaCommand::Remove {
            data_info_id,
            version,
        }
    })
}

/// The node's cluster, or an error on a standalone node.
pub(in crate::admin) fn require_cluster(node: &dyn AdminNode) -> Result<ClusterFacts, ApiError> {
    node.cluster().ok_or(ApiError::Invalid {
        why: "this node is not part of a cluster".into(),
    })
}

/// Finds the node with this name, id or address.
pub(in crate::admin) fn find<'a>(
    cluster: &'a ClusterFacts,
    name: &str,
) -> Result<&'a Listed, ApiError> {
    let invalid = |why: String| ApiError::Invalid { why };
    let is_match =
        |it: &&Listed| [&*it.name, &*hex(it.id.0), &*it.advertised.links].contains(&name);
    let target: Vec<_> = cluster.nodes.iter().filter(is_match).collect();
    match target[..] {
        [target] => Ok(target),
        [] => Err(invalid(format!(
            "unknown node {name:?}; see `rollcall status`"
        ))),
        _ => Err(invalid(format!(
            "several nodes are named {name:?}; use the id or address from `rollcall status`"
        ))),
    }
}

/// `/api/cluster/copies?count=`: sets how many nodes store each service.
pub(in crate::admin) async fn set_replica_count(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let copies = parse_replica_count("count", call.params.required("count")?)?;
    let version = meta::clock_version(node);
    meta::apply(node, MetaCommand::SetReplicas { copies, version }).await
}

/// Parses a replica count and checks its range.
pub(in crate::admin) fn parse_replica_count(
    name: &'static str,
    text: &str,
) -> Result<u8, ApiError> {
    let copies = text.parse().ok().filter(|copies| COPIES.contains(copies));
    let (least, most) = (COPIES.start(), COPIES.end());
    copies.ok_or_else(|| ApiError::Parameter {
        name,
        why: format!("must be from {least} to {most}, not {text}"),
    })
}

fn entry(member: &Listed, counts: Option<CoreCounts>, cluster: &ClusterFacts) -> Value {
    let held = cluster.slots.as_ref().map(|slots| {
        let (owned, copied) = slots.held.get(&member.id).copied().unwrap_or_default();
        let is_leaving = slots.leaving.contains(&member.id);
        json!({ "owned": owned, "copied": copied, "leaving": is_leaving })
    });
    json!({
        "id": hex(member.id.0),
        "name": member.name,
        "roles": member.roles.to_string(),
        "leads": cluster.leader == Some(member.id),
        "incarnation": hex(member.incarnation),
        "address": member.advertised.links,
        "clientsAt": member.advertised.clients,
        "zone": member.zone,
        "weight": member.weight,
        "version": member.version,
        "slots": held,
        "counts": counts.map(counts_json),
    })
}

fn unhealthy_json(node: &UnhealthyNode) -> Value {
    json!({
        "id": hex(node.id.0),
        "name": node.name,
        "address": node.address,
        "state": faults::state(node),
        "reasons": node.reasons,
    })
}

fn counts_json(counts: CoreCounts) -> Value {
    json!({
        "clients": counts.connections,
        "publishers": counts.publishers,
        "subscribers": counts.subscribers,
    })
}

fn hex(id: u64) -> String {
    format!("{id:016x}")
}
