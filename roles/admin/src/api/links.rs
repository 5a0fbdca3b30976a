//! The current peer links of this node.

use rollcall_base::http::reply;
use rollcall_core::cluster::link::NodeIdentity;
use rollcall_io::http::HttpResponse;
use rollcall_io::links::LinkInfo;
use serde_json::{Value, json};

use super::ApiCall;
use crate::node::AdminNode;

/// `/api/links`: this node's identity and each established link. Ids are strings, because some JSON
/// parsers lose precision on 64-bit numbers.
pub(crate) async fn list(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    let facts = node.facts();
    let Some(local) = &facts.cluster else {
        return reply::json(&json!({ "cluster": null, "node": null, "links": [] }));
    };
    let identity = local.identity();
    let mut links = local.link_table().links();
    links.sort_by(|one, other| sort_key(one).cmp(&sort_key(other)));
    reply::json(&json!({
        "cluster": identity.cluster,
        "node": node_json(&identity),
        "links": links.iter().map(link).collect::<Vec<_>>(),
    }))
}

fn sort_key(link: &LinkInfo) -> (&str, &str, u16) {
    let name = &*link.hello.identity.name;
    (name, link.direction.as_str(), link.purpose.0)
}

fn node_json(identity: &NodeIdentity) -> Value {
    json!({
        "id": format!("{:016x}", identity.node.0),
        "name": identity.name,
        "incarnation": format!("{:016x}", identity.incarnation),
        "roles": identity.roles.to_string(),
        "address": identity.advertised.links,
        "clients": identity.advertised.clients,
    })
}

fn link(link: &LinkInfo) -> Value {
    json!({
        "peer": node_json(&link.hello.identity),
        "direction": link.direction.as_str(),
        "purpose": link.purpose.to_string(),
        "address": link.address.to_string(),
        "relay": link.relay,
        "tls": link.is_tls,
        "ageMs": u64::try_from(link.age.as_millis()).unwrap_or(u64::MAX),
        "queueBytes": link.queue_bytes,
        "queueAgeMs": u64::try_from(link.queue_age.as_millis()).unwrap_or(u64::MAX),
    })
}
