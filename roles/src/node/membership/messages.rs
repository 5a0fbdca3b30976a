//! The messages between the control executors of nodes.

use rollcall_core::cluster::link::LinkTopic;
use rollcall_core::meta::cluster::{ClusterCommand, ClusterState, CommandResult};
use rollcall_core::meta::consensus::{LogIndex, NotCommitted};
use rollcall_core::model::names::NodeId;
use serde::{Deserialize, Serialize};

/// A long poll: [`FollowRequest`], answered by [`FollowResponse`] on a change or after a timeout.
pub(super) const FOLLOW: LinkTopic = LinkTopic(1);
/// A [`ClusterCommand`], answered by [`ProposeResponse`].
pub(super) const PROPOSE: LinkTopic = LinkTopic(2);
/// A [`NodeRequest`](super::node_requests::NodeRequest). The response depends on its kind.
pub(super) const NODE_REQUEST: LinkTopic = LinkTopic(3);
/// A [`LeaseRenewal`], without a response.
pub(super) const RENEW: LinkTopic = LinkTopic(4);

/// A node's heartbeat to the leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct LeaseRenewal {
    /// The sender's incarnation.
    pub(super) incarnation: u64,
    /// The sender's number of clients.
    pub(super) clients: u64,
}

/// Asks for the commands after a log index.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct FollowRequest {
    pub(super) after: LogIndex,
    /// The leader, as far as the follower knows.
    pub(super) leader: Option<NodeId>,
}

/// The changes, and the current leader.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FollowResponse {
    pub(super) leader: Option<NodeId>,
    #[serde(rename = "news")]
    pub(super) changes: ClusterChanges,
}

/// The changes that a follower lacks.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ClusterChanges {
    /// The commands in log order; empty if there are none.
    Commands(Vec<(LogIndex, ClusterCommand)>),
    /// The whole state at this log index.
    State(LogIndex, Box<ClusterState>),
}

/// A log index at or after the command, and the command's outcome.
pub(super) type ProposeResponse = Result<(LogIndex, CommandResult), NotCommitted>;
