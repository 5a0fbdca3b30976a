//! The queries that one node's admin server sends to another node.
//!
//! They are defined apart from the code that answers them, because both that code and the
//! `AdminNode` trait depend on them. They are serialized on peer links, so the order of variants
//! and fields is fixed.

use std::net::SocketAddr;

use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::dns::NameSearch;
use serde::{Deserialize, Serialize};

/// A query that a node sends to a peer on behalf of a caller.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum AdminPeerQuery {
    /// A service's registrations on the peer's connections.
    Registrations(RegistrationKinds, DataInfoId),
    /// A service with all its publishers, if the peer stores it.
    Datum(DataInfoId),
    /// The names of the peer's services that have publishers, in the tenant and group of this id.
    Services(DataInfoId),
    /// The peer's part of a survey.
    Console(Survey),
    /// The peer's services that match these DNS names.
    Named(Vec<NameSearch>),
}

/// The kinds of registrations to include.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RegistrationKinds {
    pub(super) subscribers: bool,
    pub(super) watchers: bool,
    pub(super) publishers: bool,
}

/// A query that is sent to every node, and whose results are merged.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Survey {
    /// One page of services.
    Services(ServiceFilter),
    /// The publishers and subscribers of one service.
    Service(DataInfoId),
    /// One page of client connections.
    Connections(ConnectionFilter),
    /// The most frequently changing services whose names contain this text.
    Busiest(String),
    /// The number of subscribers of each of these services.
    Followed(Vec<DataInfoId>),
    /// The counters of each core.
    Load,
}

/// Selects a page of services.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ServiceFilter {
    /// A case-insensitive substring of the name.
    pub(super) named: String,
    /// The page starts after this id.
    pub(super) after: String,
}

/// Selects a page of connections. An empty field matches everything.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ConnectionFilter {
    /// An address, with or without a port, or a prefix of one.
    pub(super) address: String,
    /// The application name.
    pub(super) app: TextMatch,
    pub(super) zone: String,
    pub(super) protocol: String,
    /// The page starts after this address.
    pub(super) after: Option<SocketAddr>,
}

/// A case-insensitive substring, or an exact value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum TextMatch {
    Part(String),
    Whole(String),
}

impl Default for TextMatch {
    fn default() -> Self {
        Self::Part(String::new())
    }
}
