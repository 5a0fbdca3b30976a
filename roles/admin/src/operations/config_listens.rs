//! The listeners of config entries on all session nodes, for the Nacos API.

use rollcall_core::config_store::{ListenSelection, ListenStatus};
use rollcall_protocol::refusal::Refusal;

use crate::node::AdminNode;
use crate::queries::survey::listens::cluster_listens;

/// One row for each address and entry. It checks no permission.
pub async fn list(
    node: &dyn AdminNode,
    selection: &ListenSelection,
) -> Result<Vec<ListenStatus>, Refusal> {
    cluster_listens(node, selection).await
}
