//! What operators can read and change: the handlers of the admin API, the metrics, and the operations behind
//! them. `rollcall-admin-server` routes requests here.
//!
//! No registry state lives here: the handlers query the cores through [`AdminNode`] and aggregate the results.
//!
//! The reads and changes themselves never import `api` or `auth`, because clients need them too:
//! [`catalog`], [`config_store`], [`operations`], and the cluster-wide `queries` that they are built on.
//!
//! This crate is internal to the `rollcall` binary and may change in any release.
//! It may use the `core` crates, `rollcall-io`, `rollcall-base` and `rollcall-raft`.
#![forbid(unsafe_code)]

pub mod api;
pub mod auth;
pub mod catalog;
pub mod config_store;
pub mod faults;
pub mod late_peers;
pub mod metrics;
pub mod node;
pub mod operations;
pub mod peer_query;
pub mod queries;
mod readiness;

#[cfg(test)]
extern crate self as rollcall_admin;
#[cfg(test)]
#[allow(dead_code, reason = "the tests of the admin server use the rest")]
mod fake;

pub use late_peers::LatePeers;
pub use node::{
    AdminNode, AdvertisedBolt, ClusterFacts, ConfigStoreFacts, DiscoveryPreference,
    LargeResponsePermit, NodeEntry, NodeFacts, NodePhase, Pending, ProposalError, ProposalOutcome,
    QueryError, RaftFacts, SlotFacts,
};
pub use peer_query::{AdminPeerQuery, PeerError};
use rollcall_cluster::link::Roles;

pub use api::centers::configure as configure_center;
pub use api::nacos::moves::redirects;
pub use operations::audit::audit_change;
pub use operations::dns_names::resolve as services_named;
pub use queries::gather::counts;
pub use queries::survey::listen_statuses::cluster_listens;
pub use readiness::readiness;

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
