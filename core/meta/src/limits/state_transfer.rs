//! Limits for sending the cluster state to nodes that follow the meta nodes.

use std::time::Duration;

use super::{CONFIG_STORE_BYTES_MAX, LINK_HELLO_BYTES_MAX, NODES_MAX, SETTINGS_BYTES_MAX};

/// Maximum number of commands retained for nodes that follow the meta nodes. A node that is further
/// behind receives a snapshot.
pub const META_BACKLOG_COMMANDS_MAX: usize = 1_024;
/// Maximum total size of those commands.
pub const META_BACKLOG_BYTES_MAX: usize = 4 << 20;
/// Replaces both limits while a node is catching up, so that the commands that follow a snapshot
/// are still there when its transfer ends. A quarter of the memory budget limits it too.
pub const META_CATCH_UP_BYTES_MAX: usize = 128 << 20;
/// A meta node frees its encoded snapshot and the longer backlog when no node has used them for this
/// long. It outlasts the redial of a lost link.
pub const META_CATCH_UP_IDLE: Duration = Duration::from_secs(15);
/// Timeout of a long poll for new commands. The node then polls again.
pub const META_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// If a meta node does not answer a poll in this time, the leader that it reported is forgotten.
pub const META_POLL_SILENCE_MAX: Duration = Duration::from_millis(2_500);
/// Maximum encoded size of a cluster state within the limits: the admin settings, the configuration
/// entries, the nodes, and the slot table, whose rows take less than 256 bytes.
pub const CLUSTER_STATE_BYTES_MAX: usize = SETTINGS_BYTES_MAX
    + CONFIG_STORE_BYTES_MAX
    + super::UPLOADS_BYTES_MAX
    + NODES_MAX * LINK_HELLO_BYTES_MAX
    + (8 << 20);
/// Maximum size of a state that a node accepts from another. It leaves room for a state in which an
/// earlier release has stored longer ids.
pub const STATE_TRANSFER_BYTES_MAX: usize = 2 << 30;
/// Timeout of a request for changes or for a piece.
pub const STATE_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
