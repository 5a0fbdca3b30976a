//! The nodes that have left the member list and are expected back.
//!
//! The leader stores them in the admin settings, so a node that restarts can still name them.

use serde::{Deserialize, Serialize};

use crate::cluster::NodeRecord;
use crate::cluster_settings::absent_nodes_id;
use crate::{MetaCommand, MetaState};
use rollcall_protocol::model::names::NodeId;

/// A former member that has not returned, been replaced or been removed by an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbsentNode {
    /// Its last entry in the member list.
    pub node: NodeRecord,
    /// When it left, in Unix milliseconds.
    pub since_ms: u64,
    /// Whether it failed. Otherwise it was stopped or drained.
    pub has_failed: bool,
    /// Whether its lease expired without a sign that its process has exited. Its clients may still be connected.
    #[serde(default)]
    pub is_silent: bool,
}

/// The stored nodes. A value that cannot be parsed counts as empty.
pub(super) fn load(settings: &MetaState) -> Vec<AbsentNode> {
    let text = settings.value(&absent_nodes_id());
    let nodes = text.and_then(|text| serde_json::from_str(text).ok());
    nodes.unwrap_or_default()
}

/// The command that replaces the stored nodes. It is refused if another change came first.
pub(super) fn store(settings: &MetaState, nodes: &[AbsentNode]) -> MetaCommand {
    let data_info_id = absent_nodes_id();
    let stored = settings.provided(&data_info_id);
    let text = serde_json::to_string(nodes).expect("strings and numbers always serialize");
    MetaCommand::Put {
        version: stored.map_or(1, |stored| stored.version.saturating_add(1)),
        data_info_id,
        value: text.into(),
    }
}

/// The command with which an operator declares that an absent node will not return.
pub fn forget_absent_node(settings: &MetaState, node: NodeId) -> MetaCommand {
    let mut nodes = load(settings);
    nodes.retain(|absent| absent.node.id != node);
    store(settings, &nodes)
}

/// Whether a session node has failed and is expected back. It may be cut off with its clients.
pub fn lacks_session_node(settings: &MetaState) -> bool {
    !failed_session_nodes(settings).is_empty()
}

/// The session nodes that have failed and are expected back.
pub fn failed_session_nodes(settings: &MetaState) -> Vec<AbsentNode> {
    let mut nodes = load(settings);
    nodes.retain(|it| it.has_failed && it.node.roles.session);
    nodes
}

/// The session nodes that fell silent and have not returned.
pub fn silent_session_nodes(settings: &MetaState) -> Vec<AbsentNode> {
    let mut nodes = load(settings);
    nodes.retain(|it| it.is_silent && it.node.roles.session);
    nodes
}
