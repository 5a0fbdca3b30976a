//! The history of changes, and the versions that subscribers have acknowledged.

use std::net::SocketAddr;

use rollcall_protocol::model::names::{DataInfoId, Name};
use serde::{Deserialize, Serialize};

/// `/api/history` and `/v1/history`.
#[derive(Serialize, Deserialize)]
pub struct ChangeHistory {
    /// Oldest first.
    pub entries: Vec<InstanceChange>,
    /// Whether older changes are omitted.
    pub truncated: bool,
    /// The data nodes that did not respond, or that keep no history.
    pub unanswered: Vec<Name>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InstanceChange {
    /// In UTC.
    pub time: String,
    pub time_ms: u64,
    pub service: String,
    pub group: String,
    pub instance_id: String,
    pub address: String,
    pub app: String,
    pub client: Option<SocketAddr>,
    /// The name of the client's node, or its id if no node remembers the name.
    pub node: Option<String>,
    /// The version of the list.
    pub version: Option<i64>,
    pub change: String,
    pub cause: String,
    /// Who gave the command that caused it.
    pub by: Option<String>,
    pub detail: Option<String>,
}

impl InstanceChange {
    pub fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.service, &self.instance_id, &self.group)
    }
}

/// `/api/subscribers`.
#[derive(Serialize, Deserialize)]
pub struct SubscriberList {
    pub subscribers: Vec<SubscriberStatus>,
    /// The version of the list, if the request names one service.
    pub version: Option<i64>,
    pub truncated: bool,
    pub unanswered: Vec<Name>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SubscriberStatus {
    pub service: String,
    pub group: String,
    pub instance_id: String,
    pub address: SocketAddr,
    pub app: Name,
    pub node: Name,
    #[serde(flatten)]
    pub acknowledged: Acknowledged,
}

/// The last push that a subscriber has acknowledged.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Acknowledged {
    pub acknowledged_version: Option<i64>,
    pub acknowledged_at_ms: Option<u64>,
    /// In UTC.
    pub acknowledged_at: Option<String>,
    /// Whether that is the version of the list.
    pub is_current: Option<bool>,
}
