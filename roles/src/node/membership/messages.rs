//! The messages between the control executors of nodes.

use rollcall_core::cluster::link::Topic;
use rollcall_core::meta::cluster::{ClusterCommand, ClusterState, Outcome};
use rollcall_core::meta::consensus::{NotCommitted, Place};
use rollcall_core::model::names::NodeId;
use serde::{Deserialize, Serialize};

/// A long poll: [`FollowRequest`], answered by [`FollowResponse`] on a change or after a timeout.
pub(super) const FOLLOW: Topic = Topic(1);
/// A [`ClusterCommand`], answered by [`ProposeResponse`].
pub(super) const PROPOSE: Topic = Topic(2);
/// A [`NodeRequest`](super::node_requests::NodeRequest). The response depends on its kind.
pub(super) const INQUIRE: Topic = Topic(3);
/// A [`LeaseRenewal`], without a response.
pub(super) const RENEW: Topic = Topic(4);

/// A node's heartbeat to the leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Renewal {
    /// The sender's incarnation.
    pub(super) incarnation: u64,
    /// The sender's number of clients.
    pub(super) clients: u64,
}

/// Asks for the commands after a log index.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Follow {
    pub(super) after: Place,
    /// The leader, as far as the follower knows.
    pub(super) leader: Option<NodeId>,
}

/// The changes, and the current leader.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Followed {
    pub(super) leader: Option<NodeId>,
    pub(super) news: News,
}

/// The changes that a follower lacks.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum News {
    /// The commands in log order; empty if there are none.
    Commands(Vec<(Place, ClusterCommand)>),
    /// The whole state at this log index.
    State(Place, Box<ClusterState>),
}

/// A log index at or after the command, and the command's outcome.
pub(super) type Placed = Result<(Place, Outcome), NotCommitted>;
