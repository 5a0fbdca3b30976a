//! What a node answers over HTTP: discovery for clients, health, diagnosis, operators' changes, metrics.
//!
//! Every role has a port and a table of paths of its own, as in SOFARegistry. Nothing of the registry lives here: the
//! handlers ask the cores through `Node` and add up.

pub(crate) mod api;
pub(crate) mod auth;
pub(crate) mod console;
mod endpoint;
mod gather;
pub mod metrics;
mod node;
pub(crate) mod params;
mod peer_query;
pub(crate) mod reply;
mod routes;
mod server;
mod survey;

#[cfg(test)]
pub(crate) mod fake;
#[cfg(test)]
mod tests;

pub use crate::runtime::messages::{Departure, Leaving};
pub use auth::access::Access;
pub use node::{
    Advertise, ClusterFacts, Facts, Node, NodeEntry, NotProposed, Pending, Phase, Proposed,
    RaftFacts, Roles, SlotFacts, Unanswered, Welcome, WholeAnswer,
};
pub use peer_query::Digest;
pub use server::Admin;

pub(crate) use api::busiest::{Busiest, Busy};
pub(crate) use api::centers::configure as configure_center;
pub(crate) use api::services::{named as services_named, names as service_names};
pub(crate) use gather::counts;
pub(crate) use routes::is_for_operators;
pub(crate) use survey::load::Load;

/// Which server of SOFARegistry a port stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Clients find servers here; 9603 by default.
    Session,
    /// Operators change things here; 9615 by default.
    Meta,
    /// What is stored can be looked at here; 9622 by default.
    Data,
}

impl Role {
    /// Its name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Session => "session",
            Self::Meta => "meta",
            Self::Data => "data",
        }
    }
}
