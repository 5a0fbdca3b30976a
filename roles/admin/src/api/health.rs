//! Liveness and readiness checks, in SOFARegistry's format and as `/livez`, `/readyz` and
//! `/readyz/replicated`.
//!
//! A node that waits for its cluster reports that it is starting. It reports another state only
//! after all parts of its roles are up. A node that cannot serve is unready on every port.
//!
//! Every node has all three admin ports. `/health/check` describes a port's role, so it fails if the
//! node lacks that role. `/readyz` describes the process, so one probe suits all nodes.

use std::cell::Cell;

use hyper::StatusCode;
use rollcall_base::http::reply::{CommonResponse, json_with, text};
use rollcall_io::http::HttpResponse;
use rollcall_protocol::message;

use super::ApiCall;
use crate::Role;
use crate::node::{AdminNode, ClusterFacts, NodeFacts, NodePhase};
use crate::queries::gather;
use crate::readiness::unready_reason;

/// `/health/check`: 200 or 500 with the component states that SOFARegistry monitoring parses, and
/// the reasons if the node is unready or degraded. 404 if the node does not have the role.
pub async fn check(node: &dyn AdminNode, call: &ApiCall) -> HttpResponse {
    let role = call.port;
    let facts = &node.facts();
    if !role.is_in(facts.roles) {
        let (role, roles) = (role.as_str(), facts.roles);
        let message = message!(
            "lacks_role",
            "this node does not have the {role} role; its roles are {roles}",
            role,
            roles = roles.to_string()
        );
        let outcome = CommonResponse { success: false, message: Some(&message) };
        return json_with(StatusCode::NOT_FOUND, &outcome);
    }
    let started = facts.phase != NodePhase::Starting;
    let success = is_ready(role, facts);
    let mut message = match role {
        Role::Session => format!(
            "SessionServerBoot RaftClientManager:{started}, MetaServerStart:{started}, SchedulerStart:{started}, \
             HttpServerStart:true, SessionServerStart:{success}, ConnectDataServer:{started}"
        ),
        Role::Meta => format!(
            "MetaServerBoot sessionRegisterServer:{started}, dataRegisterServerStart:{started}, \
             otherMetaRegisterServerStart:{started}, httpServerStart:true, raftServerStart:{started}, \
             raftClientStart:{started}, raftManagerStart:{started}, raftStatus:{}",
            raft_status(facts)
        ),
        Role::Data => format!(
            "DataServerBoot severForSession:{started}, severForDataSync:{started}, httpServer:true, \
             schedulerStarted:{started}, status:{}",
            if started { "WORKING" } else { "INITIAL" }
        ),
    };
    if let Some(reason) = &facts.unready_reason {
        message = format!("{message}, unready: {reason}");
    }
    if let Some(degraded) = degraded(facts) {
        message = format!("{message}, {degraded}");
    }
    let status = if success { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR };
    json_with(status, &CommonResponse { success, message: Some(&message) })
}

fn raft_status(facts: &NodeFacts) -> &'static str {
    match facts.raft {
        _ if facts.phase == NodePhase::Starting => "false",
        None => "Leader",
        Some(raft) if !raft.is_ready => "false",
        Some(raft) if raft.is_leader => "Leader",
        Some(_) => "Follower",
    }
}

/// `/livez`: succeeds whenever the node can respond.
pub fn alive() -> HttpResponse {
    text("ok")
}

/// `/readyz`: whether the node should receive traffic.
pub async fn ready(node: &dyn AdminNode, call: &ApiCall) -> HttpResponse {
    let facts = &node.facts();
    if is_ready(call.port, facts) {
        return degraded(facts).map_or_else(|| text("ok"), text);
    }
    unavailable(unready_reason(facts).unwrap_or("no leader").to_owned())
}

/// `/readyz/replicated`: like `/readyz`, but only from the moment at which a rolling update may stop
/// the next node. `has_passed` remembers that moment, so that a later failover fails no probe.
pub async fn replicated(
    node: &dyn AdminNode,
    call: &ApiCall,
    has_passed: &Cell<bool>,
) -> HttpResponse {
    let is_waiting = !has_passed.get() && is_ready(call.port, &node.facts());
    if is_waiting && let Some(cluster) = node.cluster() {
        if let Some(awaited) = awaited_replicas(node, cluster).await {
            return unavailable(format!("waiting for replicas: {awaited}"));
        }
        has_passed.set(true);
    }
    ready(node, call).await
}

/// What the slot table still lacks, or else this node: the table lists an asynchronous replica
/// before its data has arrived.
async fn awaited_replicas(node: &dyn AdminNode, cluster: ClusterFacts) -> Option<String> {
    if cluster.has_been_replicated {
        let loading: u64 = match gather::stats(node).await {
            Ok(cores) => cores.iter().map(|core| core.replicas_loading).sum(),
            Err(error) => return Some(error.to_string()),
        };
        return (loading > 0).then(|| format!("this node is still loading {loading} slots"));
    }
    let slots = cluster.slots.unwrap_or_default();
    let paused = if node.meta().is_rebalancing_paused() {
        "; rebalancing is paused: run `rollcall moves resume`"
    } else {
        ""
    };
    Some(format!(
        "{} slots are under-replicated, {} catching up, {} incomplete, {} moving{paused}",
        slots.under_replicated, slots.out_of_sync, slots.incomplete, slots.moving
    ))
}

fn unavailable(reason: String) -> HttpResponse {
    let mut response = text(reason);
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
}

/// The reasons why a serving node is degraded, if any.
fn degraded(facts: &NodeFacts) -> Option<String> {
    let reasons = facts.degraded_reasons.join("; ");
    (!reasons.is_empty()).then(|| format!("degraded: {reasons}"))
}

/// `/version`.
pub async fn version(_: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    text(concat!("rollcall ", env!("CARGO_PKG_VERSION")))
}

/// A draining node still stores data and accepts admin commands; only its session role is not
/// ready.
fn is_ready(role: Role, facts: &NodeFacts) -> bool {
    // Only the meta role needs a leader. Clients are served without one.
    let has_leader = facts.raft.is_none_or(|raft| raft.is_ready);
    match facts.phase {
        NodePhase::Starting => false,
        _ if facts.unready_reason.is_some() => false,
        _ if role == Role::Meta && !has_leader => false,
        NodePhase::Serving => true,
        NodePhase::Draining => role != Role::Session,
    }
}
