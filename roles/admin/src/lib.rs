//! The HTTP server for operators and for server discovery: health, diagnostics, admin changes,
//! metrics and the web console.
//!
//! As in SOFARegistry, each role has its own port and route table. No registry state lives here:
//! the handlers query the cores through [`AdminNode`] and aggregate the results.
//!
//! `server` finds a request in its route table, authorizes it with `auth`, and calls a handler in
//! `api` or `console`.
//!
//! The reads and changes themselves lie below the server and never import it, because clients need
//! them too: [`operations`], and the cluster-wide `queries` that they are built on.
//!
//! This crate is internal to the `rollcall` binary and may change in any release.
//! It may use the `core` crates, `rollcall-io`, `rollcall-base` and `rollcall-raft`.
#![forbid(unsafe_code)]

pub mod api;
mod auth;
pub mod config_store;
pub mod console;
mod faults;
mod late_peers;
pub mod metrics;
mod node;
pub mod operations;
mod peer_query;
mod queries;
mod readiness;
mod server;

#[cfg(test)]
mod fake;
#[cfg(test)]
mod tests;

pub use late_peers::LatePeers;
pub use node::{
    AdminNode, AdvertisedBolt, ClusterFacts, ConfigStoreFacts, DiscoveryPreference,
    LargeResponsePermit, NodeEntry, NodeFacts, NodePhase, Pending, ProposalError, ProposalOutcome,
    QueryError, RaftFacts, SlotFacts,
};
pub use peer_query::{AdminPeerQuery, PeerError};
use rollcall_cluster::link::Roles;
pub use server::AdminServer;

pub use api::centers::configure as configure_center;
pub use api::nacos::moves::redirects;
pub use operations::audit::audit_change;
pub use operations::dns_names::resolve as services_named;
pub use queries::gather::counts;
pub use readiness::readiness;
pub use server::routes::is_nacos_admin_path;

/// The SOFARegistry server that an HTTP port stands in for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Server discovery for clients; port 9603 by default.
    Session,
    /// Admin changes; port 9615 by default.
    Meta,
    /// Inspection of stored data; port 9622 by default.
    Data,
}

impl Role {
    /// The role's name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Session => "session",
            Self::Meta => "meta",
            Self::Data => "data",
        }
    }

    /// Whether a node with these roles has this one.
    fn is_in(self, roles: Roles) -> bool {
        match self {
            Self::Session => roles.session,
            Self::Meta => roles.meta,
            Self::Data => roles.data,
        }
    }
}
