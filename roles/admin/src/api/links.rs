//! The current peer links of this node.

use rollcall_base::admin_api::links::{LinkList, LinkStatus, LinkedNode};
use rollcall_base::http::reply;
use rollcall_cluster::link::NodeIdentity;
use rollcall_io::http::HttpResponse;
use rollcall_io::links::LinkInfo;

use super::ApiCall;
use crate::node::AdminNode;

/// `/api/links`: this node's identity and each established link.
pub async fn list(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    let facts = node.facts();
    let Some(local) = &facts.cluster else {
        return reply::json(&LinkList { cluster: None, node: None, links: Vec::new() });
    };
    let identity = local.identity();
    let mut links = local.link_table().links();
    links.sort_by(|one, other| sort_key(one).cmp(&sort_key(other)));
    reply::json(&LinkList {
        cluster: Some(identity.cluster.to_string()),
        node: Some(linked_node(&identity)),
        links: links.iter().map(link_status).collect(),
    })
}

fn sort_key(link: &LinkInfo) -> (&str, &str, u16) {
    let name = &*link.hello.identity.name;
    (name, link.direction.as_str(), link.purpose.0)
}

fn linked_node(identity: &NodeIdentity) -> LinkedNode {
    LinkedNode {
        id: format!("{:016x}", identity.node.0),
        name: identity.name.to_string(),
        incarnation: format!("{:016x}", identity.incarnation),
        roles: identity.roles.to_string(),
        address: identity.advertised.links.to_string(),
        clients: identity.advertised.clients.as_deref().map(str::to_owned),
    }
}

fn link_status(link: &LinkInfo) -> LinkStatus {
    LinkStatus {
        peer: linked_node(&link.hello.identity),
        direction: link.direction.as_str().to_owned(),
        purpose: link.purpose.to_string(),
        address: link.address.to_string(),
        relay: link.relay.as_deref().map(str::to_owned),
        tls: link.security.is_tls(),
        age_ms: u64::try_from(link.age.as_millis()).unwrap_or(u64::MAX),
        queue_bytes: link.queue_bytes,
        queue_age_ms: u64::try_from(link.queue_age.as_millis()).unwrap_or(u64::MAX),
    }
}
