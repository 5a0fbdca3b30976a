//! Admin queries to the data cores, and their results. This is the only way to read the cores'
//! state from outside.
//!
//! The HTTP server holds no registry state. It sends a query to one core or to all, and merges the
//! results. Results come in pages, so a large query never keeps a core from its clients for long.

pub mod address;
pub mod centers;
pub mod names;
mod page_builder;
pub mod topic;
pub mod totals;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use rollcall_cluster::slots::Slot;
use rollcall_cluster::stats::Stats;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::listeners::ListenerList;
use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId, Name, RegisterId, Scope};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;
use serde::{Deserialize, Serialize};

use crate::access::cut_offs::{ClientAccess, KeyPlan};
use crate::config_store::{ListenSelection, ListenSlice, ListenerId, ListenerQuery};

use address::AddressSearch;
pub(crate) use page_builder::{PageBuilder, RowSize};
use topic::TopicKey;

/// A query to a core. Each core answers for its own state, and the caller merges the results.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Query {
    /// Totals of connections, registrations and datums. Returns [`QueryResult::Counts`].
    Counts,
    /// The publishers of this node's clients, from their home core. Of the leases, it has only those that no owner has yet,
    /// because this node was isolated. Returns [`QueryResult::Publishers`].
    Publishers {
        /// The rows to return.
        #[serde(rename = "of")]
        selection: Selection,
        /// The start of the page.
        after: PageCursor,
    },
    /// The subscribers, from the core of their socket. Returns [`QueryResult::Subscribers`].
    Subscribers {
        /// The rows to return.
        #[serde(rename = "of")]
        selection: Selection,
        /// The start of the page.
        after: PageCursor,
    },
    /// The number of subscribed clients per topic on this core. A service can have several rows.
    /// Returns [`QueryResult::Subscribed`].
    Subscribed {
        /// The start of the page.
        after: PageCursor,
    },
    /// The configurators, from the core of their socket. Returns [`QueryResult::Configurators`].
    Configurators {
        /// The rows to return.
        #[serde(rename = "of")]
        selection: Selection,
        /// The start of the page.
        after: PageCursor,
    },
    /// The services with a publisher, a subscriber or a served lease on this node. Only the home core reports a
    /// service, so no id appears twice. Returns [`QueryResult::DataInfoIds`].
    DataInfoIds {
        /// The start of the page.
        after: PageCursor,
    },
    /// The datum of a service, if this core owns it. Returns [`QueryResult::Datum`].
    Datum { data_info_id: DataInfoId },
    /// The datums that this core owns, including empty ones. Returns [`QueryResult::Datums`].
    Datums {
        /// The start of the page.
        after: PageCursor,
    },
    /// The publishers in the datums that this core owns. Returns [`QueryResult::Publishers`].
    StoredPublishers {
        /// The rows to return.
        #[serde(rename = "of")]
        selection: Selection,
        /// The start of the page.
        after: PageCursor,
    },
    /// The connections of this core. Returns [`QueryResult::Connections`].
    Connections {
        /// If set, selects only the connection from this address.
        address: Option<SocketAddr>,
        /// The start of the page.
        after: PageCursor,
    },
    /// The counters of this core. Returns [`QueryResult::Stats`].
    Stats,
    /// The services of this core's shard with the highest recent change rate. Returns
    /// [`QueryResult::Busiest`].
    Busiest {
        /// A substring that the service name must contain, ignoring case.
        #[serde(rename = "named")]
        name_filter: String,
    },
    /// The topics of some services that have subscribers on this node, from their home core.
    /// Returns [`QueryResult::Topics`].
    #[serde(rename = "Parts")]
    Topics {
        #[serde(rename = "of")]
        services: Arc<[DataInfoId]>,
    },
    /// The number of clients on this core that subscribe to each topic. Returns
    /// [`QueryResult::Subscribed`].
    SubscribedTo {
        #[serde(rename = "parts")]
        topics: Arc<[TopicKey]>,
    },
    /// The publishers in the list of a service, all at once. Returns [`QueryResult::Listed`].
    Listed {
        data_info_id: DataInfoId,
        /// If set, selects only the publishers of this instance.
        address: Option<InstanceAddress>,
        /// The bytes that an override is about to add to each of their values at that address.
        /// Without an address, the bytes of a new instance; a query with any selects no publishers.
        metadata_bytes: usize,
    },
    /// A page of sorted service names. Returns [`QueryResult::Names`].
    Names(Arc<names::NameQuery>),
    /// The clients that listen to a config entry. Returns [`QueryResult::Listeners`].
    Listeners(Arc<ListenerQuery>),
    /// Like [`Query::Datums`], without those that exist only because they were read.
    Services {
        /// The start of the page.
        after: PageCursor,
    },
    /// The slots of this core of which it has no whole copy. Returns [`QueryResult::LackingSlots`].
    LackingSlots,
    /// The numbers of services and instances. Returns [`QueryResult::Totals`].
    Totals(Arc<totals::TotalsQuery>),
    /// What each connection would lose through a change of the keys. Returns [`QueryResult::Access`].
    ConnectionAccess(Arc<KeyPlan>, PageCursor),
    /// The same for each long poll of config entries.
    PollAccess(Arc<KeyPlan>, PageCursor),
    /// The listens of an entry or of an address, after a listener. Returns [`QueryResult::Listens`].
    Listens(Arc<ListenSelection>, Option<ListenerId>),
    /// The services that have failed over on this node, or one of them with its remote instances.
    /// Returns [`QueryResult::Failovers`].
    Failovers(Option<DataInfoId>, PageCursor),
    /// The state of each followed data center. Returns [`QueryResult::Centers`].
    Centers,
    /// The services that have appeared or left since a position. Returns [`QueryResult::NameChanges`].
    NameChanges(Option<u64>),
    /// The listed leases in the slots that this core serves. Returns [`QueryResult::Publishers`].
    Leases(Selection, PageCursor),
    /// Like [`Query::ConnectionAccess`], for each of those leases.
    LeaseAccess(Arc<KeyPlan>, PageCursor),
}

/// A one-time operator command for the cores of this node. It is not stored.
///
/// Here and in [`Selection`], an IPv4 client of an IPv6 socket is identified by its IPv4 address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Order")]
pub enum AdminCommand {
    /// Drops the registrations of these clients at once. They stay connected, and can register
    /// again.
    #[serde(rename = "Off")]
    DropRegistrations(ClientSelector),
    /// Closes the connections of these clients, so that they reconnect and register again.
    #[serde(rename = "Open")]
    Reconnect(ClientSelector),
}

impl Query {
    /// Whether the result is a few numbers that need no table scan.
    pub fn is_cheap(&self) -> bool {
        matches!(self, Self::Counts | Self::Stats | Self::Centers | Self::Datum { .. })
    }
}

impl AdminCommand {
    /// The clients that the command applies to.
    pub fn clients(&self) -> &ClientSelector {
        let (Self::DropRegistrations(clients) | Self::Reconnect(clients)) = self;
        clients
    }

    /// Whether the command removes the clients' registrations.
    pub fn drops_registrations(&self) -> bool {
        matches!(self, Self::DropRegistrations(_))
    }
}

/// The rows that a query selects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selection {
    /// All rows of the core.
    All,
    /// The rows of one service.
    DataInfoId(DataInfoId),
    /// The rows of the connections from these addresses. The tables are scanned once, however many
    /// addresses there are.
    Connections(Arc<BTreeSet<SocketAddr>>),
    /// The rows of the clients at an address, and the publishers whose values name it.
    Address(Arc<AddressSearch>),
}

impl Selection {
    /// Whether the selection admits rows of this client address.
    pub(crate) fn includes_peer(&self, peer: SocketAddr) -> bool {
        match self {
            Self::All | Self::DataInfoId(_) => true,
            Self::Connections(peers) => peers.contains(&peer),
            Self::Address(search) => search.matches_client(peer),
        }
    }
}

/// The position in a core's tables at which the next page starts.
///
/// A row that exists during the whole scan is returned exactly once. A row that is added or removed
/// meanwhile may be missed. One exception: if the registration table of a service grows between two
/// pages, that service is returned again from its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PageCursor {
    /// The start of the scan.
    #[default]
    Start,
    /// An entry of a table with stable positions, and an offset within the entry.
    #[serde(rename = "Place")]
    Position {
        /// The position of the entry.
        #[serde(rename = "place")]
        position: u64,
        /// The number of its rows already returned.
        #[serde(rename = "within")]
        offset: u64,
    },
    /// A datum, and the last of its publishers that was returned.
    Datum {
        /// The position of the datum.
        #[serde(rename = "place")]
        position: u64,
        /// The zone and id of the publisher to continue after, if any.
        #[serde(rename = "behind")]
        after: Option<(Name, RegisterId)>,
    },
    /// A service, in ring order, and a position among its registrations.
    Service {
        data_info_id: DataInfoId,
        /// The position in the service's registration table.
        #[serde(rename = "within")]
        position: u64,
    },
}

impl PageCursor {
    /// The first row of the entry at this position.
    pub fn at(position: u64) -> Self {
        Self::Position { position, offset: 0 }
    }

    /// The position and offset, or zeros if the cursor has no position.
    pub fn position(&self) -> (u64, u64) {
        match *self {
            Self::Position { position, offset } => (position, offset),
            Self::Datum { position, .. } => (position, 0),
            Self::Start | Self::Service { .. } => (0, 0),
        }
    }
}

/// One page of rows, with at most `limits::QUERY_SLICE_BYTES_MAX` of text plus one row. It has at most
/// `limits::QUERY_ROWS_MAX` rows, or `limits::QUERY_SCAN_ENTRIES_MAX` datums or topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultPage<T> {
    /// The rows. Can be empty although more pages follow, if the core scanned many rows that did
    /// not match.
    pub rows: Vec<T>,
    /// The start of the next page, or `None` after the last.
    pub next: Option<PageCursor>,
}

impl<T> ResultPage<T> {
    /// A final page.
    pub fn last(rows: Vec<T>) -> Self {
        Self { rows, next: None }
    }
}

/// A core's result for a [`Query`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum QueryResult {
    /// For [`Query::Counts`].
    Counts(CoreCounts),
    /// For [`Query::Publishers`], [`Query::StoredPublishers`] and [`Query::Leases`].
    Publishers(ResultPage<SharedPublisher>),
    /// For [`Query::Subscribers`].
    Subscribers(ResultPage<SubscriberRow>),
    /// For [`Query::Subscribed`] and [`Query::SubscribedTo`].
    Subscribed(ResultPage<SubscribedRow>),
    /// For [`Query::Configurators`].
    Configurators(ResultPage<ConfiguratorRow>),
    /// For [`Query::DataInfoIds`].
    DataInfoIds(ResultPage<DataInfoIdRow>),
    /// For [`Query::Datum`].
    Datum(Option<DatumRow>),
    /// For [`Query::Datums`].
    Datums(ResultPage<DatumRow>),
    /// For [`Query::Connections`].
    Connections(ResultPage<ConnectionRow>),
    /// For [`Query::Stats`].
    Stats(Box<Stats>),
    /// For [`Query::Busiest`]: at most `limits::BUSIEST_MAX` rows, highest change rate first.
    Busiest(Vec<BusyRow>),
    /// For [`Query::Topics`]: at most `limits::QUERY_SCAN_ENTRIES_MAX` topics.
    #[serde(rename = "Parts")]
    Topics(Vec<TopicKey>),
    /// For [`Query::Listed`].
    Listed(ListedPublishers),
    /// For [`Query::Names`]. `None` while the core updates its directory, which each query advances.
    Names(Option<names::NamePage>),
    /// For [`Query::Listeners`].
    Listeners(ListenerList),
    /// For [`Query::LackingSlots`]. `None` if the core has not joined a cluster.
    LackingSlots(Option<Vec<Slot>>),
    /// For [`Query::Totals`]. `None` while the core updates its counters, which each query advances.
    Totals(Option<totals::RegistryTotals>),
    /// For [`Query::ConnectionAccess`], [`Query::PollAccess`] and [`Query::LeaseAccess`].
    Access(ResultPage<ClientAccess>),
    /// For [`Query::Listens`].
    Listens(ListenSlice),
    /// For [`Query::Failovers`].
    Failovers(ResultPage<FailoverRow>),
    /// For [`Query::Centers`].
    Centers(Vec<centers::CenterReport>),
    /// For [`Query::NameChanges`]. `None` as for [`Self::Names`].
    NameChanges(Option<names::CoreChanges>),
}

/// A service whose consumers get the instances of another data center.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverRow {
    pub service: DataInfoId,
    pub center: Name,
    /// The remote instances, without overrides. Empty unless the query names the service.
    pub publishers: Vec<Arc<Publisher>>,
}

/// Publishers in the list of one service. The records are shared, so the core copies no data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedPublishers {
    /// The selected publishers.
    pub publishers: Vec<Arc<Publisher>>,
    /// Whether the core owns or replicates the whole list. If not, some publishers may be missing.
    pub is_complete: bool,
    /// Whether the list has room for the metadata.
    pub has_room: bool,
}

/// The totals of one core. Their sum over all cores is the total of the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoreCounts {
    /// Open client connections, counted by the socket's core.
    pub connections: u64,
    /// Publishers of this node's clients, and the leases and persistent instances that it serves, counted by the home core.
    pub publishers: u64,
    /// Subscribers, counted by the socket's core.
    pub subscribers: u64,
    /// Configurators, counted by the socket's core.
    pub configurators: u64,
    /// Datums that this core owns and that have had a publisher.
    pub datums: u64,
    /// Publishers in the datums that this core owns.
    pub stored_publishers: u64,
    /// Stored publishers that were recovered after a restart and wait for their client.
    pub awaiting_publishers: u64,
}

impl CoreCounts {
    /// Adds the totals of another core.
    pub fn add(&mut self, other: &Self) {
        self.connections = self.connections.saturating_add(other.connections);
        self.publishers = self.publishers.saturating_add(other.publishers);
        self.subscribers = self.subscribers.saturating_add(other.subscribers);
        self.configurators = self.configurators.saturating_add(other.configurators);
        self.datums = self.datums.saturating_add(other.datums);
        self.stored_publishers = self.stored_publishers.saturating_add(other.stored_publishers);
        self.awaiting_publishers =
            self.awaiting_publishers.saturating_add(other.awaiting_publishers);
    }
}

/// The fields common to all kinds of registration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistrationRow {
    pub data_info_id: DataInfoId,
    /// The id that the client gave the registration.
    pub regist_id: RegisterId,
    /// The client's zone; a configurator may have none.
    pub zone: Option<Name>,
    /// The application, if the client named one.
    pub app: Option<Name>,
    /// The process id, if the client sent one.
    pub process_id: Option<Name>,
    /// The client address of the connection that holds the registration.
    pub address: SocketAddr,
    /// The client's version of the registration.
    pub version: i64,
    /// The registration time by the client's clock.
    pub client_ms: i64,
    /// The registration time by the server's clock.
    pub registered_ms: i64,
}

/// A publisher as its core stores it. The record is shared, so the core does not copy its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedPublisher {
    pub data_info_id: DataInfoId,
    /// The record.
    pub publisher: Arc<Publisher>,
}

/// A publisher, decoded for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublisherRow {
    /// The common fields.
    pub registration: RegistrationRow,
    /// The published strings. Lone surrogates appear as replacement characters.
    pub boxes: Vec<String>,
}

impl From<SharedPublisher> for PublisherRow {
    fn from(shared: SharedPublisher) -> Self {
        let publisher = &*shared.publisher;
        let texts = publisher.boxes.texts().flatten();
        Self {
            registration: RegistrationRow {
                data_info_id: shared.data_info_id,
                regist_id: publisher.register_id.clone(),
                zone: Some(Name::clone(&publisher.zone)),
                app: Some(Name::clone(&publisher.app)).filter(|app| !app.is_empty()),
                process_id: None,
                address: publisher.address.into(),
                version: publisher.precedence.version,
                client_ms: publisher.precedence.timestamp,
                registered_ms: i64::try_from(publisher.registered.wall_ms()).unwrap_or(i64::MAX),
            },
            boxes: texts.map(|text| text.to_string_lossy().into_owned()).collect(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriberRow {
    /// The common fields.
    pub registration: RegistrationRow,
    /// The scope of the subscription.
    pub scope: Scope,
    /// The newest list that it has acknowledged. It is not part of the layout between nodes.
    #[serde(skip)]
    pub acknowledged: Option<Acknowledgement>,
}

/// A subscriber's acknowledgement of a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The version of the list.
    pub version: DatumVersion,
    /// When it arrived, in Unix milliseconds.
    pub at_ms: u64,
}

/// A topic with subscribers on one core.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscribedRow {
    pub data_info_id: DataInfoId,
    /// The number of clients. A client with several scopes counts once for each.
    pub clients: u64,
    /// The only client is the DNS cache, which subscribes to every name that is looked up.
    #[serde(default)]
    pub is_lookup: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfiguratorRow {
    /// The common fields.
    pub registration: RegistrationRow,
}

/// A service that is in use on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataInfoIdRow {
    pub data_info_id: DataInfoId,
    /// The number of its publishers on this node.
    pub publishers: u64,
}

/// A datum without its publishers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatumRow {
    pub data_info_id: DataInfoId,
    /// The version, as it appears in pushes.
    pub version: i64,
    /// The number of publishers.
    pub publishers: u64,
    /// While pushes are stopped, whether consumers may get publishers from the time of the stop. It is not sent to other nodes.
    #[serde(skip)]
    pub is_listed_at_stop: Option<bool>,
}

/// A datum that changed recently.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BusyRow {
    /// Its current state.
    pub datum: DatumRow,
    /// Its change rate over the last few seconds.
    pub changes_per_second: f64,
}

/// Whether `name` contains `part`, ignoring ASCII case.
pub fn contains_ignoring_case(name: &str, part: &str) -> bool {
    let part = part.as_bytes();
    let mut windows = name.as_bytes().windows(part.len().max(1));
    part.is_empty() || windows.any(|position| position.eq_ignore_ascii_case(part))
}

/// What a client reported about itself when it connected. Empty if its protocol has no handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientInfo {
    /// The connection id that the server assigned.
    pub connection: Option<Name>,
    /// The name and version of the client library.
    pub client_version: Option<Name>,
    /// Further attributes, as names and values.
    pub labels: Vec<(Name, Name)>,
}

/// A client connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionRow {
    /// The connection, if it is on this node.
    #[serde(skip)]
    pub id: Option<ConnectId>,
    /// The names of its access keys, with `anonymous` for none. Empty if they are unknown.
    #[serde(default)]
    pub keys: Vec<Name>,
    /// The client's address.
    pub address: SocketAddr,
    /// The core that owns the socket.
    pub core: CoreId,
    /// `bolt1`, `bolt2`, `nacos`, `v1` or `dns`; `unknown` before the first Bolt request.
    pub protocol: Name,
    /// What the client reported about itself.
    #[serde(rename = "told")]
    pub client_info: ClientInfo,
    /// The application, if the client named one.
    pub app: Option<Name>,
    /// The zone of the latest registration.
    pub zone: Option<Name>,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// When the connection was accepted, in Unix milliseconds.
    pub opened_ms: u64,
    /// When data was last received, in Unix milliseconds, if the transport records that.
    #[serde(rename = "heard_ms")]
    pub last_received_ms: Option<u64>,
    /// The number of publishers.
    pub publishers: u64,
    /// The number of subscribers.
    pub subscribers: u64,
    /// The number of configurators.
    pub configurators: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_a_name_is_found_in_any_case() {
        assert!(contains_ignoring_case("com.example.Echo", "ECHO"));
        assert!(contains_ignoring_case("com.example.Echo", ""));
        assert!(contains_ignoring_case("", ""));
        assert!(!contains_ignoring_case("Echo", "echoes"));
        assert!(contains_ignoring_case("服务", "务"));
    }

    #[test]
    fn absurd_counts_from_a_peer_do_not_overflow() {
        let largest = || CoreCounts { publishers: u64::MAX, ..CoreCounts::default() };
        let mut counts = largest();

        counts.add(&largest());

        assert_eq!(counts.publishers, u64::MAX);
    }
}
