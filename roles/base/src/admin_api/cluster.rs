//! A node's view of its cluster, and the recovery of a cluster.

use std::collections::BTreeMap;

use rollcall_cluster::pressure::NodePressure;
use rollcall_cluster::stats::Stats;
use rollcall_protocol::message::Message;
use serde::{Deserialize, Serialize};

/// `/api/cluster` on a member of a cluster. The defaults let it read a [`StandaloneView`] too.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterView {
    /// The name of the cluster. `None` on a standalone node.
    pub cluster: Option<String>,
    /// `None` until the cluster is formed.
    pub id: Option<String>,
    /// The id of the queried node.
    pub node: Option<String>,
    #[serde(default)]
    pub epoch: u64,
    #[serde(default)]
    pub generation: u32,
    #[serde(default, rename = "place")]
    pub log_index: u64,
    pub leader: Option<String>,
    #[serde(default, rename = "inStep")]
    pub is_up_to_date: bool,
    /// `None` on a node without the meta role.
    pub raft: Option<RaftView>,
    pub ready: bool,
    /// Whether the queried node is isolated.
    #[serde(default)]
    pub degraded_mode: bool,
    /// Why the queried node is unready or degraded.
    #[serde(rename = "troubles")]
    pub own_reasons: Vec<Message>,
    #[serde(default)]
    pub unhealthy: Vec<NodeReasons>,
    /// Whether there are no faults.
    pub healthy: bool,
    /// Everything that is wrong with the cluster.
    pub faults: Vec<Message>,
    /// The I/O runtime of the queried node.
    pub runtime: String,
    /// The warnings of the queried node. They are not faults.
    pub warnings: Vec<Message>,
    /// What limits the nodes at present. These are not faults either.
    #[serde(default)]
    pub overload: Vec<Message>,
    /// One line for each remote data center that has a problem. These are not faults either.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub center_problems: Vec<Message>,
    pub slots: Option<SlotTotals>,
    pub nodes: Vec<NodeStatus>,
    /// The former members that are expected back.
    #[serde(default)]
    pub absent: Vec<NodeStatus>,
}

/// `/api/cluster` on a standalone node. Its fields are some of those of a [`ClusterView`].
#[derive(Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
#[serde(rename_all = "camelCase")]
pub struct StandaloneView {
    /// Always null.
    pub cluster: (),
    pub ready: bool,
    #[serde(rename = "troubles")]
    pub own_reasons: Vec<Message>,
    pub healthy: bool,
    pub faults: Vec<Message>,
    pub runtime: String,
    pub warnings: Vec<Message>,
    pub overload: Vec<Message>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub center_problems: Vec<Message>,
    pub nodes: [StandaloneNode; 1],
}

/// Some of the fields of a [`NodeStatus`], in another order.
#[derive(Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct StandaloneNode {
    pub state: String,
    pub version: String,
    pub commit: Option<String>,
    #[serde(rename = "encryptionKey", skip_serializing_if = "Option::is_none")]
    pub encryption_key: Option<String>,
    pub roles: String,
    pub counts: Option<NodeCounts>,
    pub pressure: NodePressure,
}

/// A member or a former member.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    #[serde(default)]
    pub id: String,
    #[serde(default)]
    pub name: String,
    /// `up`, `degraded`, `unready`, `unresponsive`, `stopping`, `stopped` or `down`.
    pub state: String,
    /// When a former member left.
    pub absent_since_ms: Option<u64>,
    /// Separated by commas.
    pub roles: String,
    #[serde(default)]
    pub leads: bool,
    #[serde(default)]
    pub incarnation: String,
    /// Its peer address.
    #[serde(default)]
    pub address: String,
    pub clients_at: Option<String>,
    #[serde(default)]
    pub zone: String,
    #[serde(default)]
    pub weight: u16,
    #[serde(default)]
    pub failure_domain: String,
    pub version: String,
    pub commit: Option<String>,
    /// The id of the key with which it encrypts its data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption_key: Option<String>,
    pub slots: Option<NodeSlots>,
    /// `None` if the node does not respond.
    pub counts: Option<NodeCounts>,
    pub pressure: Option<NodePressure>,
}

impl NodeStatus {
    /// Its name and address, as messages show it.
    pub fn label(&self) -> String {
        format!("{} ({})", self.name, self.address)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct NodeSlots {
    pub owned: u64,
    /// The slots of which it has a replica.
    pub copied: u64,
    /// Whether the node is being drained.
    pub leaving: bool,
}

impl NodeSlots {
    pub fn total(&self) -> u64 {
        self.owned.saturating_add(self.copied)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct NodeCounts {
    pub clients: u64,
    pub publishers: u64,
    pub subscribers: u64,
}

/// Why a node is unhealthy.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeReasons {
    pub id: String,
    pub name: String,
    pub address: String,
    /// `down`, `unready` or `degraded`.
    pub state: String,
    pub reasons: Vec<Message>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RaftView {
    pub term: u64,
    /// The last index in the log.
    pub written: u64,
    pub applied: u64,
    /// The time since the last contact with a leader or, on a leader, with a majority.
    pub silence_ms: Option<u64>,
    pub voters: Vec<String>,
    /// The peer address of each meta node, by id.
    pub addresses: BTreeMap<String, String>,
}

/// The numbers of slots in each state.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SlotTotals {
    pub count: usize,
    pub moving: usize,
    pub incomplete: usize,
    /// The slots with a replica that is catching up.
    #[serde(rename = "notLevel")]
    pub out_of_sync: usize,
    /// The slots with fewer replicas than the running nodes could hold.
    #[serde(rename = "short")]
    pub under_replicated: usize,
    #[serde(rename = "copies")]
    pub replica_count: usize,
    /// Like `under_replicated`, counting the nodes that are expected back.
    pub lacking_copies: usize,
    #[serde(rename = "areKept")]
    pub is_rebalancing_paused: bool,
}

/// `/api/servers/slot`. On a standalone node it has only the id of the service.
#[derive(Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
#[serde(rename_all = "camelCase")]
pub struct SlotPlacement {
    pub data_info_id: String,
    pub slot: Option<u16>,
    /// The ownership epoch.
    #[serde(rename = "counter")]
    pub epoch: Option<u64>,
    pub complete: Option<bool>,
    pub owner: Option<SlotHolder>,
    #[serde(rename = "copies")]
    pub replicas: Vec<SlotHolder>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct SlotHolder {
    pub id: String,
    /// `None` if the node is not a member.
    pub name: Option<String>,
}

/// The data of `/api/cluster/meta/recover`: the point from which the cluster continues.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Recovery {
    pub generation: u32,
    #[serde(rename = "place")]
    pub log_index: u64,
    /// The number of kept entries that were not known to be committed.
    #[serde(rename = "unsure")]
    pub unconfirmed: u64,
}

/// `/api/load`: the counters of one node. The difference between two responses gives rates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeLoad {
    /// The uptime of the process.
    pub up_ms: u64,
    pub resident_bytes: u64,
    pub cores: Vec<Stats>,
}
