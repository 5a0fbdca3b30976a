//! Limits for sending the cluster state to nodes that follow the meta nodes.

use std::time::Duration;

use super::link::LINK_FRAME_BYTES_MAX;
use super::membership::NODES_MAX;

/// Maximum number of commands retained for nodes that follow the meta nodes. A node that is further
/// behind receives a snapshot.
pub const META_BACKLOG_COMMANDS_MAX: usize = 1_024;
/// Maximum total size of those commands, so that they fit in one frame.
pub const META_BACKLOG_BYTES_MAX: usize = LINK_FRAME_BYTES_MAX / 2;
/// Maximum number of nodes that long-poll one meta node for new commands.
pub const META_FOLLOWERS_MAX: usize = NODES_MAX;
/// Timeout of that long poll. The node then polls again.
pub const META_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of a standalone node's state that its cluster adopts. It is sent in one frame.
pub const ADOPTED_BYTES_MAX: usize = LINK_FRAME_BYTES_MAX / 2;
