//! The queries that one node's admin server sends to another node.
//!
//! They are defined apart from the code that answers them, because both that code and the
//! `AdminNode` trait depend on them. They are serialized on peer links, so the order of variants
//! and fields is fixed.

mod catalog;
mod scan;
mod scope;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rollcall_cluster::history::HistoryFilter;
use rollcall_core::config_store::ListenSelection;
use rollcall_core::query::AdminCommand;
use rollcall_io::links::{LinkRequestError, SendError};
use rollcall_meta_core::auth::KeyEdits;
use rollcall_meta_core::balance::Transfers;
use rollcall_meta_core::config_store::ConfigKey;
use rollcall_protocol::dns::NameSearch;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::listeners::ListenerState;
use rollcall_protocol::model::names::DataInfoId;
use serde::{Deserialize, Serialize};

pub(super) use catalog::{CatalogPeerQuery, PageRequest, ScanFilter};
pub(super) use scan::{RowFilter, ScanPosition, ScanRequest, ScanTable};
pub use scope::{ScopedQuery, ServiceScope};

/// A query that a node sends to a peer on behalf of a caller.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum AdminPeerQuery {
    /// A service's registrations on the peer's connections.
    Registrations(RegistrationKinds, DataInfoId),
    /// A service with all its publishers, if the peer stores it.
    Datum(DataInfoId),
    /// Keeps the indexes of the later variants. No supported release sends it.
    Services(DataInfoId),
    /// The peer's part of a survey.
    Console(Survey),
    /// The peer's services that match these DNS names.
    Named(Vec<NameSearch>),
    /// A query for an instance override. Its answer is bincode.
    Overrides(OverrideQuery),
    /// A part of a request to SOFARegistry's operator API.
    Operator(OperatorQuery),
    /// A step in balancing clients.
    Balance(BalanceQuery),
    /// A query for the Nacos catalog. Its answer is bincode.
    Catalog(CatalogPeerQuery),
    /// A query about the history of changes.
    History(HistoryQuery),
    /// A query for a key without an admin role.
    Scoped(Arc<ServiceScope>, ScopedQuery),
}

/// Why a request to another node has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerError {
    /// No link is usable, or it closed before the response arrived.
    Unreachable,
    /// The response did not arrive in time.
    TimedOut,
    /// The request exceeds the frame limit, so it was not sent.
    Oversized,
    /// The response would be incomplete or too large, or a relay has failed. The link carries no reason.
    Declined,
    /// The response is not of the expected type.
    Undecodable,
}

impl From<LinkRequestError> for PeerError {
    fn from(error: LinkRequestError) -> Self {
        match error {
            LinkRequestError::Unsent(SendError::TooLong { .. }) => Self::Oversized,
            LinkRequestError::Unsent(_) | LinkRequestError::Ended => Self::Unreachable,
            LinkRequestError::TimedOut => Self::TimedOut,
            LinkRequestError::Unserved => Self::Declined,
        }
    }
}

/// What a node asks for the history of changes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum HistoryQuery {
    /// To a data node: the entries in its files.
    Search(HistoryFilter),
    /// To a data node: store the note with this JSON.
    Note(String),
    /// To the owner of a service: the version of its list.
    Version(DataInfoId),
    /// To a session or data node: its subscribers, with their acknowledgements.
    Subscribers(HistoryFilter),
}

/// What a node asks to move clients between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BalanceQuery {
    /// To a heavy node: move this many clients to each of these nodes.
    Transfer(Transfers),
    /// To a light node: its Nacos address. An unspecified IP address stands for its advertised host.
    NacosListener,
}

/// What a node asks before it changes an override, or to show instances.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum OverrideQuery {
    /// To the owner of a service: who has registered an address, and whether this many bytes of
    /// metadata can be added to its instances.
    Occupancy(DataInfoId, InstanceAddress, usize),
    /// To the owner of a service: its publishers, or those of one address.
    Publishers(DataInfoId, Option<InstanceAddress>),
    /// To the owner of a service: whether its list has room for an instance of this size.
    Room(DataInfoId, usize),
    /// Like `Publishers`, to a replica.
    ReplicatedPublishers(DataInfoId, Option<InstanceAddress>),
    /// To a session node: the services that have failed over there, or one of them with its remote
    /// instances.
    Failovers(Option<DataInfoId>),
}

/// What a node asks others in order to answer SOFARegistry's operator API.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum OperatorQuery {
    /// To a session node: the version of the list of disabled clients that it has applied.
    DisabledVersion,
    /// To a session node: the addresses in that list.
    DisabledAddresses,
    /// To a session node: run this command, and count the affected connections.
    Execute(AdminCommand),
    /// To a session node: the services of the clients at these addresses.
    ClientServices(Vec<IpAddr>),
    /// To a meta node: the voters.
    Voters,
    /// To a session node: the nodes of other data centers that have the role with this name.
    CenterNodes(String),
    /// To a session node: the identity of the server at each of these addresses of other data centers.
    CenterIdentities(Vec<Box<str>>),
}

/// The kinds of registrations to include.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RegistrationKinds {
    pub subscribers: bool,
    pub(super) watchers: bool,
    pub publishers: bool,
}

/// A query that is sent to every node, and whose results are merged.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Survey {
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
    /// One page of a table, for a cluster-wide listing.
    Scan(ScanRequest),
    /// The version and the instance counts of each of these services.
    Health(Vec<DataInfoId>),
    /// The listeners of a config entry.
    Listeners(ConfigKey),
    /// What limits the node at present.
    Pressure,
    /// Like `Service`, without this many of the first publishers and subscribers.
    ServiceFrom(DataInfoId, usize),
    /// The first listeners of an entry in sorted order, or those that follow a position.
    ListenersAfter(ConfigKey, Option<(ListenerState, SocketAddr)>),
    /// The clients that this change of the keys would cut off.
    CutOffs(KeyEdits),
    /// The listens of a config entry or of an address.
    Listens(ListenSelection),
    /// The reports of all cores about the other data centers.
    Centers,
}

/// Selects a page of connections. An empty field matches everything.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ConnectionFilter {
    /// An address, with or without a port, or a prefix of one.
    pub address: String,
    /// The application name.
    pub app: TextMatch,
    pub zone: String,
    pub protocol: String,
    /// The page starts after this address.
    pub after: Option<SocketAddr>,
}

/// A case-insensitive substring, or an exact value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TextMatch {
    Part(String),
    Whole(String),
}

impl Default for TextMatch {
    fn default() -> Self {
        Self::Part(String::new())
    }
}
