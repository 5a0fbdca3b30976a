//! What nodes ask of a meta node over the links between their control executors.

use rollcall_core::cluster::link::Topic;
use rollcall_core::meta::cluster::{ClusterCommand, ClusterState, Outcome};
use rollcall_core::meta::consensus::{NotCommitted, Place};
use rollcall_core::model::names::NodeId;
use serde::{Deserialize, Serialize};

/// [`Follow`], answered by [`Followed`] as soon as there is something, or after a while.
pub(super) const FOLLOW: Topic = Topic(1);
/// A [`ClusterCommand`], answered by [`Placed`].
pub(super) const PROPOSE: Topic = Topic(2);
/// An [`Inquiry`](super::inquiries::Inquiry), answered by what it asks for.
pub(super) const INQUIRE: Topic = Topic(3);
/// A notice, [`Renewal`].
pub(super) const RENEW: Topic = Topic(4);

/// A process is there.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Renewal {
    /// Which.
    pub(super) incarnation: u64,
    /// How many clients it has.
    pub(super) clients: u64,
}

/// What comes after this place?
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Follow {
    pub(super) after: Place,
    /// Who leads, as far as the follower knows.
    pub(super) leader: Option<NodeId>,
}

/// What came, and who leads.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Followed {
    pub(super) leader: Option<NodeId>,
    pub(super) news: News,
}

/// What a follower did not know.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum News {
    /// Commands in their sequence; none if nothing came.
    Commands(Vec<(Place, ClusterCommand)>),
    /// The state after this place.
    State(Place, Box<ClusterState>),
}

/// A place up to which the command is in, and what came of it.
pub(super) type Placed = Result<(Place, Outcome), NotCommitted>;
