//! This node's view of the cluster, as used by `rollcall status`, and changes to slot placement.

use rollcall_base::admin_api::cluster::{
    ClusterView, NodeCounts, NodeReasons, NodeSlots, NodeStatus, RaftView, SlotHolder,
    SlotPlacement, SlotTotals, StandaloneNode, StandaloneView,
};
use rollcall_base::config::COPIES;
use rollcall_base::http::params;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_base::process::release::Release;
use rollcall_base::text::near_matches;
use rollcall_cluster::pressure::NodePressure;
use rollcall_cluster::slots::NodeState;
use rollcall_core::query::CoreCounts;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::cluster::NodeRecord as Listed;
use rollcall_meta_core::membership::{UnhealthyNode, forget_absent_node};
use rollcall_meta_core::{MetaCommand, drained};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::raft::RaftStatus;

use super::{ApiCall, meta, voter_list};
use crate::faults::{self, HealthInputs, NodeLine};
use crate::node::{AdminNode, ClusterFacts, NodeFacts, SlotFacts, split_refusal};
use crate::operations::settings;
use crate::queries::gather;
use crate::queries::survey::centers;
use crate::queries::survey::pressure::ClusterPressure;
use crate::readiness::unready_reason;

/// `/api/cluster`: the nodes, the leader, and the counts of each node that responds.
pub async fn show(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    match node.cluster() {
        Some(cluster) => reply::json(&cluster_view(node, &cluster).await),
        None => reply::json(&standalone_view(node).await),
    }
}

async fn standalone_view(node: &dyn AdminNode) -> StandaloneView {
    let (facts, pressure) = (node.facts(), ClusterPressure::gather(node));
    let centers = centers::gather(node);
    let counts = gather::counts(node).await.ok();
    let all_faults = fault_texts(node, &facts, None, &[]);
    StandaloneView {
        cluster: (),
        ready: unready_reason(&facts).is_none(),
        own_reasons: faults::own_reasons(&facts),
        healthy: all_faults.is_empty(),
        faults: all_faults,
        runtime: facts.runtime.to_owned(),
        warnings: facts.warnings.to_vec(),
        overload: pressure.await.notices,
        center_problems: centers::problem_lines(&centers.await),
        nodes: [StandaloneNode {
            state: faults::own_state(&facts).to_owned(),
            version: facts.release.version.to_owned(),
            commit: facts.release.commit.map(str::to_owned),
            encryption_key: facts.keys.current_id().map(|it| it.to_string()),
            roles: facts.roles.to_string(),
            counts: counts.as_ref().map(node_counts),
            pressure: facts.pressure,
        }],
    }
}

async fn cluster_view(node: &dyn AdminNode, cluster: &ClusterFacts) -> ClusterView {
    let (facts, pressure) = (node.facts(), ClusterPressure::gather(node));
    let centers = centers::gather(node);
    let (counts, silent) = gather::member_counts(node, cluster).await;
    let pressure = pressure.await;
    let (mut nodes, mut absent) = (Vec::new(), Vec::new());
    for line in faults::node_lines(&facts, cluster, &silent) {
        let id = &line.node.id;
        let status = node_status(&line, cluster, counts.get(id), pressure.by_node.get(id).copied());
        match line.absent_since_ms {
            None => nodes.push(status),
            Some(_) => absent.push(status),
        }
    }
    let mut all_faults = fault_texts(node, &facts, Some(cluster), &silent);
    all_faults.extend(stopped_voters(node, cluster, &silent).await);
    ClusterView {
        cluster: Some(cluster.name.clone()),
        id: cluster.id.map(hex),
        node: Some(hex(cluster.node.0)),
        epoch: cluster.epoch,
        generation: cluster.generation,
        log_index: cluster.log_index,
        leader: cluster.leader.map(|id| hex(id.0)),
        is_up_to_date: cluster.is_up_to_date,
        raft: cluster.health.as_ref().map(raft_view),
        ready: unready_reason(&facts).is_none(),
        degraded_mode: facts.is_isolated,
        own_reasons: faults::own_reasons(&facts),
        unhealthy: faults::unhealthy_nodes(&facts, cluster).iter().map(node_reasons).collect(),
        healthy: all_faults.is_empty(),
        faults: all_faults,
        runtime: facts.runtime.to_owned(),
        warnings: facts.warnings.iter().cloned().chain(cluster.failover_warning()).collect(),
        overload: pressure.notices,
        center_problems: centers::problem_lines(&centers.await),
        slots: cluster.slots.as_ref().map(|slots| slot_totals(node, slots)),
        nodes,
        absent,
    }
}

fn fault_texts(
    node: &dyn AdminNode,
    facts: &NodeFacts,
    cluster: Option<&ClusterFacts>,
    silent: &[NodeId],
) -> Vec<Message> {
    let all = faults::all(HealthInputs {
        facts,
        cluster,
        is_push_stopped: node.meta().is_push_stopped(),
        silent,
    });
    all.into_iter().map(|fault| fault.text).collect()
}

/// One fault for each voter that has stopped without being recorded, as under a leader of an earlier
/// release. A node without the meta role must ask the leader for those.
async fn stopped_voters(
    node: &dyn AdminNode,
    cluster: &ClusterFacts,
    silent: &[NodeId],
) -> Vec<Message> {
    let is_member = |id: NodeId| cluster.nodes.iter().any(|it| it.id == id);
    let responds = |id: NodeId| is_member(id) && !silent.contains(&id);
    if cluster.health.is_some() || !cluster.leader.is_some_and(responds) {
        return Vec::new();
    }
    let is_reported = |id: NodeId| {
        cluster.unhealthy.iter().any(|it| it.id == id) || cluster.name_of(id).is_some()
    };
    let voters = voter_list::current(node, cluster).await;
    let stopped = voters.iter().filter(|it| !is_member(it.id) && !is_reported(it.id));
    stopped.map(|it| faults::voter_down(&it.address, it.id)).collect()
}

/// `/api/servers/slot?dataInfoId=`: a service's slot, its owner and its replicas. A standalone node
/// has no slots.
pub async fn slot(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let id = params::data_info_id("dataInfoId", call.params.required("dataInfoId")?)?;
    let found = node.slot_of(&id);
    let nodes = node.cluster().map(|cluster| cluster.nodes);
    let nodes = nodes.unwrap_or_default();
    let named = |id: NodeId| {
        let member = nodes.iter().find(|member| member.id == id);
        SlotHolder { id: hex(id.0), name: member.map(|member| member.name.to_string()) }
    };
    let row = found.as_ref().map(|(_, row)| row);
    let copies = row.into_iter().flat_map(|row| row.holders().skip(1));
    Ok(reply::json(&SlotPlacement {
        data_info_id: id.to_string(),
        slot: found.as_ref().map(|(slot, _)| slot.0),
        epoch: row.map(|row| row.epoch.0),
        complete: row.map(|row| row.is_complete),
        owner: row.map(|row| named(row.owner)),
        replicas: copies.map(named).collect(),
    }))
}

/// `/api/cluster/drain?node=` and `/api/cluster/undrain?node=`: moves all slots off a node, or lets
/// it hold slots again. `node` is a name, id or address.
pub async fn set_state(
    node: &dyn AdminNode,
    call: &ApiCall,
    state: NodeState,
) -> Result<HttpResponse, ApiError> {
    // Another node may have been drained a moment ago.
    settings::require_current(node).await?;
    let cluster = require_cluster(node)?;
    let target = find(&cluster, call.params.required("node")?)?.id;
    let leaving = cluster.slots.map(|slots| slots.leaving).unwrap_or_default();
    let stays = |it: &Listed| it.roles.data && it.id != target && !leaving.contains(&it.id);
    if state == NodeState::Leaving && !cluster.nodes.iter().any(stays) {
        return Ok(reply::refused(message!(
            "last_data_node",
            "cannot drain the last data node: no other node can take its slots"
        )));
    }
    if let Some(command) = drain_command(node, target, state == NodeState::Leaving)
        && let Err(refusal) = split_refusal(node.propose(command).await)?
    {
        return Ok(reply::refused(refusal.to_message()));
    }
    match split_refusal(node.set_state(target, state).await)? {
        Ok(()) => Ok(reply::success()),
        Err(refusal) => Ok(reply::refused(refusal.to_message())),
    }
}

/// `/api/cluster/forget?node=`: declares that a node that is down or stopped will not return.
pub async fn forget(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let changed = settings::change(node, |state| {
        let (cluster, name) = (require_cluster(node)?, call.params.required("node")?);
        let Some(absent) = find_absent(&cluster, name)? else {
            let member = find(&cluster, name)?.label();
            return Ok(Err(message!(
                "node_is_member",
                "node {member} is a member that is not down or stopped; drain and stop it first",
                member
            )));
        };
        if absent.roles.meta {
            let (label, id) = (absent.label(), hex(absent.id.0));
            return Ok(Err(message!(
                "node_is_meta",
                "node {label} is a meta node; remove it with `rollcall meta remove {id}`",
                label,
                id
            )));
        }
        Ok(Ok(Some(forget_absent_node(state, absent.id))))
    });
    changed.await.map(meta::response)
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
        MetaCommand::Put { data_info_id, version, value: "true".into() }
    } else {
        MetaCommand::Remove { data_info_id, version }
    })
}

/// The node's cluster, or an error on a standalone node.
pub(crate) fn require_cluster(node: &dyn AdminNode) -> Result<ClusterFacts, ApiError> {
    node.cluster().ok_or(ApiError::Invalid {
        why: message!("standalone", "this node is not part of a cluster"),
    })
}

/// Finds the member with this name, id or address.
pub fn find<'a>(cluster: &'a ClusterFacts, name: &str) -> Result<&'a Listed, ApiError> {
    if let Some(member) = find_among(cluster.nodes.iter(), name)? {
        return Ok(member);
    }
    let why = match find_absent(cluster, name)? {
        Some(absent) => message!(
            "node_is_down",
            "node {label} is down; see `rollcall status`",
            label = absent.label()
        ),
        None => {
            let nodes = cluster.nodes.iter().chain(cluster.absent.iter().map(|it| &it.node));
            let near = near_matches::among(name, nodes.map(|it| &*it.name));
            message!(
                "node_unknown",
                "unknown node {name:?}{near}; see `rollcall status`",
                name,
                near
            )
        }
    };
    Err(ApiError::Invalid { why })
}

/// Finds the former member with this name, id or address.
pub(super) fn find_absent<'a>(
    cluster: &'a ClusterFacts,
    name: &str,
) -> Result<Option<&'a Listed>, ApiError> {
    find_among(cluster.absent.iter().map(|it| &it.node), name)
}

fn find_among<'a>(
    nodes: impl Iterator<Item = &'a Listed>,
    name: &str,
) -> Result<Option<&'a Listed>, ApiError> {
    let is_match =
        |it: &&Listed| [&*it.name, &*hex(it.id.0), &*it.advertised.links].contains(&name);
    let mut matches = nodes.filter(is_match);
    match (matches.next(), matches.next()) {
        (found, None) => Ok(found),
        _ => Err(ApiError::Invalid {
            why: message!(
                "node_ambiguous",
                "several nodes are named {name:?}; use the id or address from `rollcall status`",
                name
            ),
        }),
    }
}

/// `/api/cluster/copies?count=`: sets how many nodes store each service.
pub async fn set_replica_count(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let copies = parse_replica_count("count", call.params.required("count")?)?;
    let version = meta::clock_version(node);
    meta::apply(node, MetaCommand::SetReplicas { copies, version }).await
}

/// Parses a replica count and checks its range.
pub(crate) fn parse_replica_count(name: &'static str, text: &str) -> Result<u8, ApiError> {
    let copies = text.parse().ok().filter(|copies| COPIES.contains(copies));
    let (least, most) = (COPIES.start(), COPIES.end());
    copies.ok_or_else(|| ApiError::Parameter {
        name,
        why: message!(
            "parameter_between",
            "must be from {least} to {most}, not {text}",
            least,
            most,
            text
        ),
    })
}

fn raft_view(raft: &RaftStatus) -> RaftView {
    let addresses = raft.voter_addresses.iter();
    RaftView {
        term: raft.term,
        written: raft.last_index,
        applied: raft.applied,
        silence_ms: raft
            .last_contact_age
            .map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        voters: raft.voters.iter().map(|id| hex(id.0)).collect(),
        addresses: addresses.map(|(id, address)| (hex(id.0), address.clone())).collect(),
    }
}

fn slot_totals(node: &dyn AdminNode, slots: &SlotFacts) -> SlotTotals {
    SlotTotals {
        count: slots.count,
        moving: slots.moving,
        incomplete: slots.incomplete,
        out_of_sync: slots.out_of_sync,
        under_replicated: slots.under_replicated,
        replica_count: slots.replica_count,
        lacking_copies: slots.lacking_copies,
        is_rebalancing_paused: node.meta().is_rebalancing_paused(),
    }
}

fn node_status(
    line: &NodeLine<'_>,
    cluster: &ClusterFacts,
    counts: Option<&CoreCounts>,
    pressure: Option<NodePressure>,
) -> NodeStatus {
    let (member, slots) = (line.node, cluster.slots.as_ref());
    let slots = slots.filter(|_| line.absent_since_ms.is_none());
    let held = slots.map(|slots| {
        let (owned, copied) = slots.held.get(&member.id).copied().unwrap_or_default();
        let leaving = slots.leaving.contains(&member.id);
        NodeSlots { owned: owned as u64, copied: copied as u64, leaving }
    });
    let release = Release::parse(member.release());
    NodeStatus {
        id: hex(member.id.0),
        name: member.name.to_string(),
        state: line.state.to_owned(),
        absent_since_ms: line.absent_since_ms,
        roles: member.roles.to_string(),
        leads: cluster.leader == Some(member.id),
        incarnation: hex(member.incarnation),
        address: member.advertised.links.to_string(),
        clients_at: member.advertised.clients.as_deref().map(str::to_owned),
        zone: member.zone.to_string(),
        weight: member.weight,
        failure_domain: member.failure_domain().to_owned(),
        version: release.version.to_owned(),
        commit: release.commit.map(str::to_owned),
        encryption_key: member.encryption_key().map(str::to_owned),
        slots: held,
        counts: counts.map(node_counts),
        pressure,
    }
}

fn node_reasons(node: &UnhealthyNode) -> NodeReasons {
    NodeReasons {
        id: hex(node.id.0),
        name: node.name.to_string(),
        address: node.address.to_string(),
        state: faults::state(node).to_owned(),
        reasons: node.reasons.clone(),
    }
}

fn node_counts(counts: &CoreCounts) -> NodeCounts {
    NodeCounts {
        clients: counts.connections,
        publishers: counts.publishers,
        subscribers: counts.subscribers,
    }
}

fn hex(id: u64) -> String {
    format!("{id:016x}")
}
