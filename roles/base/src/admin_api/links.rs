//! The peer links of a node.

use serde::Serialize;

/// `/api/links`. A standalone node has no identity and no links.
#[derive(Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct LinkList {
    pub cluster: Option<String>,
    pub node: Option<LinkedNode>,
    pub links: Vec<LinkStatus>,
}

/// One end of a link.
#[derive(Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct LinkedNode {
    pub id: String,
    pub name: String,
    pub incarnation: String,
    pub roles: String,
    /// The address that it advertises to peers.
    pub address: String,
    /// The address that it advertises to clients.
    pub clients: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
#[serde(rename_all = "camelCase")]
pub struct LinkStatus {
    pub peer: LinkedNode,
    pub direction: String,
    pub purpose: String,
    /// The remote address of the connection.
    pub address: String,
    /// The node through which the link runs, unless it is direct.
    pub relay: Option<String>,
    pub tls: bool,
    pub age_ms: u64,
    pub queue_bytes: usize,
    pub queue_age_ms: u64,
}
