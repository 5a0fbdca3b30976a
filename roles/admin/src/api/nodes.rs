//! SOFARegistry's node lists: the nodes of each role, in this data center and in the others.

pub(super) mod remote;

use std::collections::BTreeMap;

use rollcall_base::config::SofaFormat;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_protocol::message;
use rollcall_protocol::model::names::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::json::Url;
use super::{ApiCall, discovery, format};
use crate::Role;
use crate::node::{AdminNode, ClusterFacts, NodeFacts, NodePhase};

/// A node in the list of one role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RoleNode {
    /// Known only for a member of this cluster.
    #[serde(skip)]
    pub(super) id: Option<NodeId>,
    host: String,
    /// The Bolt address of a session node, and the peer address of any other.
    address: Option<String>,
    zone: Option<String>,
    state: NodeCondition,
}

/// Whether a node serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum NodeCondition {
    Ready,
    Degraded,
    /// An operator has moved its slots away, or is doing so.
    Drained,
    Stopping,
    Unready,
    /// It is in a data center that did not list its nodes.
    #[serde(other)]
    Unknown,
}

impl NodeCondition {
    fn is_serving(self) -> bool {
        matches!(self, Self::Ready | Self::Degraded | Self::Drained)
    }

    fn of_this_node(facts: &NodeFacts) -> Self {
        match facts.phase {
            NodePhase::Draining => Self::Stopping,
            NodePhase::Starting => Self::Unready,
            NodePhase::Serving if facts.unready_reason.is_some() => Self::Unready,
            NodePhase::Serving if facts.degraded_reasons.is_empty() => Self::Ready,
            NodePhase::Serving => Self::Degraded,
        }
    }

    fn of_member(facts: &NodeFacts, cluster: &ClusterFacts, id: NodeId) -> Self {
        let health = match cluster.unhealthy.iter().find(|it| it.id == id) {
            _ if id == cluster.node => Self::of_this_node(facts),
            _ if cluster.unready.contains(&id) => Self::Unready,
            Some(_) => Self::Degraded,
            None => Self::Ready,
        };
        let is_leaving = cluster.slots.iter().any(|it| it.leaving.contains(&id));
        match health {
            _ if cluster.stopping.contains(&id) => Self::Stopping,
            Self::Ready if is_leaving => Self::Drained,
            health => health,
        }
    }
}

/// Parses the `{type}` of a path. SOFARegistry ignores its case.
pub(super) fn parse_role(name: &str) -> Result<Role, ApiError> {
    let mut roles = [Role::Session, Role::Data, Role::Meta].into_iter();
    let role = roles.find(|role| role.as_str().eq_ignore_ascii_case(name));
    role.ok_or_else(|| ApiError::Parameter {
        name: "type",
        why: message!("parameter_node_type", "must be session, data or meta, not {name:?}", name),
    })
}

/// The host of a `host:port` address, without the brackets of an IPv6 address.
pub(super) fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// The name of a node in a list: its host, as in SOFARegistry, or its address if another node of
/// the list has the same host.
pub(super) fn key<'a>(node: &'a RoleNode, all: &[RoleNode]) -> &'a str {
    let is_shared = all.iter().filter(|it| it.host == node.host).count() > 1;
    let address = node.address.as_deref().filter(|_| is_shared);
    address.unwrap_or(&node.host)
}

/// The members of this cluster that have a role, sorted by address. A node that is down is no
/// member.
pub(super) fn local(node: &dyn AdminNode, call: &ApiCall, role: Role) -> Vec<RoleNode> {
    let facts = node.facts();
    let Some(cluster) = node.cluster() else {
        return vec![RoleNode {
            id: None,
            host: discovery::local_host(node, &facts, &call.request),
            address: None,
            state: NodeCondition::of_this_node(&facts),
            zone: Some(facts.zone),
        }];
    };
    let entry = |member: &NodeRecord| {
        let clients = member.advertised.clients.as_deref();
        let address = clients.filter(|_| role == Role::Session);
        let address = address.unwrap_or(&member.advertised.links);
        RoleNode {
            id: Some(member.id),
            host: host_of(address).to_owned(),
            address: Some(address.to_owned()),
            zone: Some(member.zone.to_string()),
            state: NodeCondition::of_member(&facts, &cluster, member.id),
        }
    };
    let members = cluster.nodes.iter().filter(|it| role.is_in(it.roles));
    let mut nodes: Vec<_> = members.map(entry).collect();
    nodes.sort_by(|one, other| one.address.cmp(&other.address));
    nodes
}

/// The nodes of each data center, this one first.
async fn by_center(
    node: &dyn AdminNode,
    call: &ApiCall,
    role: Role,
) -> Vec<(String, Vec<RoleNode>)> {
    let mut others: BTreeMap<_, _> = remote::of_all_centers(node, role).await;
    let own = node.facts().data_center;
    others.remove(&own);
    let own = (own, local(node, call, role));
    std::iter::once(own).chain(others).collect()
}

/// `/digest/{type}/node/query` on the meta port: the nodes of a role by data center, with their
/// states.
pub async fn query(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let (role, format) = (parse_role(&call.capture)?, node.facts().sofa_format);
    let mut centers = Map::new();
    for (center, nodes) in by_center(node, call, role).await {
        let entries = nodes.iter().map(|node| {
            let mut entry = match format {
                SofaFormat::V5 => v5_entry(role, node, &center),
                SofaFormat::V6 => v6_entry(role, node, &center),
            };
            entry["state"] = json!(node.state);
            if let Some(address) = &node.address {
                entry["address"] = json!(address);
            }
            (key(node, &nodes).to_owned(), entry)
        });
        let entries = Value::Object(entries.collect());
        centers.insert(center, entries);
    }
    Ok(reply::json(&centers))
}

/// A node with the fields that SOFARegistry 5.4.2 shows for its role.
fn v5_entry(role: Role, node: &RoleNode, center: &str) -> Value {
    let (host, url) = (&node.host, Url::of_host(&node.host));
    let is_serving = node.state.is_serving();
    let status = if is_serving { "WORKING" } else { "INIT" };
    match role {
        Role::Session => json!({
            "nodeUrl": url, "regionId": node.zone, "name": null, "nodeStatus": status, "nodeType": "SESSION", "ip": host,
        }),
        Role::Data => json!({
            "nodeUrl": url, "nodeName": host, "dataCenter": center, "regionId": null, "nodeStatus": status,
            "registrationTimestamp": 0, "nodeType": "DATA", "ip": host,
        }),
        Role::Meta => json!({
            "nodeType": "META", "nodeUrl": url, "dataCenter": center, "name": host, "regionId": null,
            "nodeStatus": status, "ip": host,
        }),
    }
}

/// A node with the fields that SOFARegistry 6.x shows for every role.
fn v6_entry(role: Role, node: &RoleNode, center: &str) -> Value {
    let (host, zone) = (&node.host, node.zone.as_ref());
    json!({
        "nodeUrl": format::v6_url(host, 0), "regionId": zone.filter(|_| role == Role::Session), "dataCenter": center,
        "nodeName": host, "nodeType": role.as_str().to_uppercase(), "ip": host, "addressString": format!("{host}:0"),
    })
}

fn serving_hosts(nodes: &[RoleNode]) -> Vec<&str> {
    let serving = nodes.iter().filter(|it| it.state.is_serving());
    serving.map(|it| it.host.as_str()).collect()
}

/// `/digest/{type}/serverList/query` on the session port: the host of each node that serves a role
/// in this data center. With `details=true`, all nodes of the role with their states, which is how
/// another data center lists them.
pub async fn server_list(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let nodes = local(node, call, parse_role(&call.capture)?);
    Ok(match call.params.boolean("details")? {
        Some(true) => reply::json(&nodes),
        _ => reply::json(&serving_hosts(&nodes)),
    })
}

/// `/digest/{type}/serverList/query` on the data port: the same by data center. As in SOFARegistry
/// 5.4.2, the list of data nodes excludes this node.
pub async fn server_list_by_center(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let role = parse_role(&call.capture)?;
    let mut centers = by_center(node, call, role).await;
    if let (Role::Data, Some((_, nodes))) = (role, centers.first_mut()) {
        let own = node.cluster().map(|cluster| cluster.node);
        nodes.retain(|it| it.id != own);
    }
    let hosts = centers.iter();
    let hosts = hosts.map(|(center, nodes)| (center.clone(), json!(serving_hosts(nodes))));
    Ok(reply::json(&hosts.collect::<Map<_, _>>()))
}
