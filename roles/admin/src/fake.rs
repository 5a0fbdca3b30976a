//! A fake node with two cores and realistic rows, for tests of the queries and of the HTTP handlers.
//!
//! `rollcall-admin-server` compiles this file too. A feature would compile the server a second time.

use std::cell::{Cell, Ref, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rollcall_base::process::release::Release;
use rollcall_cluster::history::{Cause, Change, HistoryEntry};
use rollcall_cluster::link::{Advertised, Roles};
use rollcall_cluster::slots::{NodeState, Slot, SlotRow, SlotTable};
use rollcall_cluster::stats::Stats;
use rollcall_core::config_store::ListenerQuery;
use rollcall_core::query::centers::CenterReport;
use rollcall_core::query::topic::{Projection, TopicKey};
use rollcall_core::query::{
    AdminCommand, BusyRow, ClientInfo, ConfiguratorRow, ConnectionRow, CoreCounts, DataInfoIdRow,
    DatumRow, PageCursor, PublisherRow, Query, QueryResult, RegistrationRow, ResultPage, Selection,
    SharedPublisher, SubscribedRow, SubscriberRow,
};
use rollcall_core::worker::client_move::ClientMove;
use rollcall_meta_core::cluster::NodeRecord as Listed;
use rollcall_meta_core::config_store::{
    BatchContext, ConfigStore, ConfigVersion, ConfigWrite, VersionPage, VersionQuery,
};
use rollcall_meta_core::{AppliedCommand, MetaCommand, MetaRefusal, MetaState, UnfilteredConfigs};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::listeners::{ListenerList, ListenerRow};
use rollcall_protocol::model::names::{CoreId, DataInfoId, NodeId, RegisterId, Scope};
use rollcall_protocol::model::publisher::{Holder, Publisher};
use rollcall_protocol::sofa::Boxes;
use rollcall_protocol::support::budget::MemoryBudget;
use rollcall_protocol::support::listing_memory::ListingMemory;
use rollcall_protocol::support::transfer_memory::TransferMemory;
use rollcall_raft::raft::{LatencyTotals, RecoveryPoint};

use rollcall_admin::api::peer_queries;
use rollcall_admin::config_store::ConfigNode;
use rollcall_admin::late_peers::LatePeers;
use rollcall_admin::node::{
    AdminNode, ClusterFacts, DiscoveryPreference, LargeResponsePermit, NodeFacts, NodePhase,
    Pending, ProposalError, ProposalOutcome, QueryError,
};
use rollcall_admin::peer_query::{AdminPeerQuery, PeerError};

/// Rows of one core.
#[derive(Default)]
pub(super) struct FakeCore {
    pub(super) publishers: Vec<PublisherRow>,
    pub(super) subscribers: Vec<SubscriberRow>,
    pub(super) configurators: Vec<ConfiguratorRow>,
    pub(super) datums: Vec<DatumRow>,
    pub(super) connections: Vec<ConnectionRow>,
    /// The listeners of every config entry.
    pub(super) listeners: Vec<ListenerRow>,
    pub(super) stats: Stats,
    pub(super) centers: Vec<CenterReport>,
}

pub(super) struct FakeNode {
    pub(super) facts: RefCell<NodeFacts>,
    pub(super) cores: RefCell<Vec<FakeCore>>,
    pub(super) meta: RefCell<MetaState>,
    pub(super) commands: RefCell<Vec<AdminCommand>>,
    pub(super) departures: RefCell<Vec<ClientMove>>,
    /// The addresses of its only interface other than loopback.
    pub(super) interface: RefCell<Vec<IpAddr>>,
    /// Rows per slice; few, so that paging is always tested.
    pub(super) slice: usize,
    /// A core that does not respond.
    pub(super) unresponsive: Option<CoreId>,
    pub(super) now: Cell<Instant>,
    /// The simulated duration of each query.
    pub(super) query_duration: Duration,
    /// The number of queries so far.
    pub(super) queries: Cell<usize>,
    /// The number of calls to `yield_now`.
    pub(super) yields: Cell<usize>,
    pub(super) large_response_permit: LargeResponsePermit,
    pub(super) late_peers: LatePeers,
    /// Its cluster; `None` for a single node.
    pub(super) cluster: RefCell<Option<ClusterFacts>>,
    pub(super) slot_table: Option<SlotTable>,
    /// What other nodes have committed, and this one applies before its next proposal.
    pub(super) unapplied: RefCell<Vec<MetaCommand>>,
    /// What its peers answer, in the order of the queries; after that they do not respond.
    pub(super) peer_answers: RefCell<Vec<String>>,
    /// A node that answers the queries to peers instead.
    pub(super) peer: RefCell<Option<Rc<dyn AdminNode>>>,
    /// The config history, oldest first.
    pub(super) versions: RefCell<Vec<ConfigVersion>>,
}

pub(super) const CLIENT: &str = "127.0.0.1:58568";

/// The client of the captured SOFARegistry responses: a publisher, a configurator and the datum on
/// core 0, and a subscriber on core 1.
pub(super) fn golden() -> FakeNode {
    let publisher = PublisherRow {
        registration: registration(
            "com.example.golden.Echo",
            "7d81966d-0d1f-4d69-aff9-1d8af914796d",
            1,
        ),
        boxes: vec!["10.0.0.1:12200?weight=100".into()],
    };
    let subscriber = SubscriberRow {
        registration: registration(
            "com.example.golden.Echo",
            "942a31f0-439a-446f-934d-89c34ab02c0a",
            1,
        ),
        scope: Scope::DataCenter,
        acknowledged: None,
    };
    let configurator = ConfiguratorRow {
        registration: registration(
            "com.example.golden.Config",
            "8d2bc38f-b86e-4c3a-9092-d721251a844e",
            0,
        ),
    };
    let datum = DatumRow {
        data_info_id: id("com.example.golden.Echo"),
        version: 8_162_278_206_996_480,
        publishers: 1,
        is_listed_at_stop: None,
    };
    let first = FakeCore {
        publishers: vec![publisher],
        configurators: vec![configurator],
        datums: vec![datum],
        connections: vec![connection(CLIENT)],
        ..FakeCore::default()
    };
    let second = FakeCore { subscribers: vec![subscriber], ..FakeCore::default() };
    with_cores(vec![first, second])
}

pub(crate) fn listing_memory() -> Arc<ListingMemory> {
    let budget = MemoryBudget::new(64 << 20);
    ListingMemory::new(&budget, &TransferMemory::new(&budget))
}

pub(super) fn empty() -> FakeNode {
    with_cores(vec![FakeCore::default(), FakeCore::default()])
}

pub(super) fn with_cores(cores: Vec<FakeCore>) -> FakeNode {
    let facts = NodeFacts {
        cores: u16::try_from(cores.len()).expect("the core count fits in u16"),
        phase: NodePhase::Serving,
        roles: Roles::ALL,
        data_center: "DefaultDataCenter".into(),
        cluster_id: Default::default(),
        zone: "DEFAULT_ZONE".into(),
        bolt: "0.0.0.0:9600".parse().expect("a valid address"),
        nacos: None,
        advertise: None,
        nacos_port: None,
        started_ms: 1_795_364_900_000,
        degraded_reasons: Vec::new(),
        unready_reason: None,
        is_isolated: false,
        warnings: [].into(),
        runtime: "io_uring",
        release: Release::parse(env!("CARGO_PKG_VERSION")),
        preference: DiscoveryPreference::Normal,
        peers: Vec::new(),
        raft: None,
        cluster: None,
        tls_expires_ms: None,
        history: None,
        listings: listing_memory(),
        pressure: Default::default(),
        refused_settings: 0,
        sofa_format: rollcall_base::config::SofaFormat::V5,
        trust: None,
        keys: Default::default(),
        configs: Default::default(),
    };
    FakeNode {
        facts: RefCell::new(facts),
        cores: RefCell::new(cores),
        meta: RefCell::default(),
        commands: RefCell::default(),
        departures: RefCell::default(),
        interface: RefCell::default(),
        slice: 2,
        unresponsive: None,
        now: Cell::default(),
        query_duration: Duration::ZERO,
        queries: Cell::default(),
        yields: Cell::default(),
        large_response_permit: LargeResponsePermit::default(),
        late_peers: LatePeers::default(),
        cluster: RefCell::default(),
        slot_table: None,
        unapplied: RefCell::default(),
        versions: RefCell::default(),
        peer_answers: RefCell::default(),
        peer: RefCell::default(),
    }
}

/// A cluster of the nodes n1 and n2, as n1 sees it.
pub(crate) fn two_nodes() -> ClusterFacts {
    let node = |number: u64| Listed {
        id: NodeId(number),
        incarnation: 1,
        name: format!("n{number}").as_str().into(),
        roles: Roles::ALL,
        advertised: Advertised { links: format!("10.0.0.{number}:9610").into(), clients: None },
        zone: "DEFAULT_ZONE".into(),
        weight: 2,
        version: "1.0.0".into(),
        has_previous_data: true,
    };
    ClusterFacts {
        name: "test".into(),
        id: Some(1),
        node: NodeId(1),
        epoch: 1,
        generation: 0,
        log_index: 1,
        leader: Some(NodeId(1)),
        is_up_to_date: true,
        nodes: vec![node(1), node(2)],
        slots: None,
        health: None,
        commits: LatencyTotals::default(),
        clock_skew_ms: 0,
        failover_shortfall: None,
        unhealthy: Vec::new(),
        unready: Vec::new(),
        stopping: Vec::new(),
        absent: Vec::new(),
        has_been_replicated: true,
    }
}

pub(super) fn id(data_id: &str) -> DataInfoId {
    DataInfoId::new(data_id, "", "")
}

pub(super) fn registration(data_id: &str, regist_id: &str, version: i64) -> RegistrationRow {
    RegistrationRow {
        data_info_id: id(data_id),
        regist_id: RegisterId::new(regist_id),
        zone: Some("DEFAULT_ZONE".into()),
        app: Some("golden-app".into()),
        process_id: None,
        address: address(CLIENT),
        version,
        client_ms: 1_795_364_962_334,
        registered_ms: 1_795_364_962_342,
    }
}

pub(super) fn connection(text: &str) -> ConnectionRow {
    ConnectionRow {
        id: None,
        keys: vec!["anonymous".into()],
        address: address(text),
        core: CoreId(0),
        protocol: "bolt1".into(),
        client_info: ClientInfo {
            labels: vec![("zone".into(), "DEFAULT_ZONE".into())],
            ..ClientInfo::default()
        },
        app: Some("golden-app".into()),
        zone: Some("DEFAULT_ZONE".into()),
        received_bytes: 1200,
        sent_bytes: 3400,
        opened_ms: 1_795_364_962_000,
        last_received_ms: None,
        publishers: 1,
        subscribers: 1,
        configurators: 1,
    }
}

/// The registration of the instance with this number, as its owner records it.
pub(super) fn history_entry(number: u32, at_ms: u64) -> HistoryEntry {
    HistoryEntry {
        at_ms,
        service: id("shop"),
        address: format!("host-{number}:80"),
        app: String::new(),
        client: None,
        node: None,
        node_name: None,
        version: Some(number.into()),
        change: Change::Added,
        cause: Cause::Registered,
        by: None,
        detail: None,
        is_copy: false,
    }
}

fn address(text: &str) -> SocketAddr {
    text.parse().expect("a valid address")
}

impl FakeNode {
    fn catch_up(&self) {
        for earlier in self.unapplied.take() {
            self.apply(earlier).expect("it was committed");
        }
    }

    fn answer(&self, core: CoreId, query: Query) -> QueryResult {
        let cores = self.cores.borrow();
        let core = &cores[core.index()];
        match query {
            Query::Counts => QueryResult::Counts(core.counts()),
            Query::Names(_) | Query::NameChanges(_) | Query::Totals(_) => {
                unreachable!("only the Nacos ports ask this")
            }
            Query::Leases(..) => QueryResult::Publishers(ResultPage::last(Vec::new())),
            Query::ConnectionAccess(..) | Query::PollAccess(..) | Query::LeaseAccess(..) => {
                QueryResult::Access(ResultPage::last(Vec::new()))
            }
            Query::Centers => QueryResult::Centers(core.centers.clone()),
            Query::LackingSlots => QueryResult::LackingSlots(Some(Default::default())),
            Query::Failovers(..) => QueryResult::Failovers(ResultPage::last(Vec::new())),
            Query::Listens(..) => QueryResult::Listens(Default::default()),
            Query::Listeners(query) => QueryResult::Listeners(core.listener_slice(&query)),
            Query::Listed { data_info_id, .. } => listed(core, &data_info_id),
            Query::Publishers { selection: services, after }
            | Query::StoredPublishers { selection: services, after } => {
                let rows = self.slice(&core.publishers, after, |row| match &services {
                    Selection::Address(search) => search.matches_publisher(&held(row).publisher),
                    other => is_of(other, &row.registration),
                });
                QueryResult::Publishers(ResultPage {
                    rows: rows.rows.iter().map(held).collect(),
                    next: rows.next,
                })
            }
            Query::Subscribers { selection: services, after } => QueryResult::Subscribers(
                self.slice(&core.subscribers, after, |row| is_of(&services, &row.registration)),
            ),
            Query::Subscribed { after } => {
                QueryResult::Subscribed(self.slice(&core.subscribed(), after, |_| true))
            }
            Query::Configurators { selection: services, after } => QueryResult::Configurators(
                self.slice(&core.configurators, after, |row| is_of(&services, &row.registration)),
            ),
            Query::DataInfoIds { after } => {
                QueryResult::DataInfoIds(self.slice(&core.ids(), after, |_| true))
            }
            Query::Datum { data_info_id } => QueryResult::Datum(
                core.datums.iter().find(|datum| datum.data_info_id == data_info_id).cloned(),
            ),
            Query::Datums { after } | Query::Services { after } => {
                QueryResult::Datums(self.slice(&core.datums, after, |_| true))
            }
            Query::Connections { address, after } => {
                let is_match = |row: &ConnectionRow| address.is_none_or(|it| row.address == it);
                QueryResult::Connections(self.slice(&core.connections, after, is_match))
            }
            Query::Busiest { .. } => QueryResult::Busiest(core.busy()),
            Query::Topics { services } => QueryResult::Topics(core.parts(&services)),
            Query::SubscribedTo { topics } => {
                let rows = core.subscribed().into_iter();
                let is_match = |row: &SubscribedRow| {
                    let mut topics = topics.iter();
                    topics.any(|part| part.data_info_id == row.data_info_id)
                };
                QueryResult::Subscribed(ResultPage::last(rows.filter(is_match).collect()))
            }
            Query::Stats => QueryResult::Stats(Box::new(core.stats.clone())),
        }
    }

    /// Pages through `rows`, using the index as the cursor. Like a real core, it examines only a
    /// few rows per query.
    fn slice<T: Clone>(
        &self,
        rows: &[T],
        after: PageCursor,
        is_match: impl Fn(&T) -> bool,
    ) -> ResultPage<T> {
        let start = match after {
            PageCursor::Position { position, .. } => {
                usize::try_from(position).expect("the position fits in usize")
            }
            _ => 0,
        };
        let end = rows.len().min(start + self.slice);
        let matching = rows[start..end].iter().filter(|row| is_match(row));
        ResultPage {
            rows: matching.cloned().collect(),
            next: (end < rows.len()).then_some(PageCursor::at(end as u64)),
        }
    }

    /// Applies a command, as every core and the control executor would.
    pub(super) fn apply(&self, command: MetaCommand) -> Result<AppliedCommand, ProposalError> {
        self.meta.borrow_mut().apply(command).map_err(ProposalError::Refused)
    }

    pub(super) fn is_off(&self, ip: &str, app: &str) -> bool {
        let ip: IpAddr = ip.parse().expect("a valid address");
        let side = rollcall_meta_core::RegistrationSide::Publisher;
        self.meta.borrow().is_client_off(side, ip, app)
    }
}

impl FakeCore {
    fn counts(&self) -> CoreCounts {
        CoreCounts {
            connections: self.connections.len() as u64,
            publishers: self.publishers.len() as u64,
            subscribers: self.subscribers.len() as u64,
            configurators: self.configurators.len() as u64,
            datums: self.datums.len() as u64,
            stored_publishers: self.datums.iter().map(|datum| datum.publishers).sum(),
            awaiting_publishers: 0,
        }
    }

    fn listener_slice(&self, query: &ListenerQuery) -> ListenerList {
        let slice = self.listeners.iter().skip(query.skipped).take(query.examined);
        let slice = slice.filter(|it| Some((it.state, it.address)) > query.after);
        ListenerList {
            count: self.listeners.len(),
            listeners: slice.cloned().collect(),
            ..ListenerList::default()
        }
    }

    /// Each datum changes once a second.
    fn busy(&self) -> Vec<BusyRow> {
        let rows = self
            .datums
            .iter()
            .map(|datum| BusyRow { datum: datum.clone(), changes_per_second: 1.0 });
        rows.collect()
    }

    /// The home of a service is the core that has its datum.
    fn parts(&self, of: &[DataInfoId]) -> Vec<TopicKey> {
        let ids = self.datums.iter().map(|datum| &datum.data_info_id);
        let parts = ids
            .filter(|id| of.contains(id))
            .map(|id| TopicKey { data_info_id: id.clone(), projection: Projection::All });
        parts.collect()
    }

    fn subscribed(&self) -> Vec<SubscribedRow> {
        let rows = self.subscribers.iter().map(|row| SubscribedRow {
            is_lookup: false,
            data_info_id: row.registration.data_info_id.clone(),
            clients: 1,
        });
        rows.collect()
    }

    /// The fake has one home per id: the core with its publishers.
    fn ids(&self) -> Vec<DataInfoIdRow> {
        let rows = self.datums.iter().map(|datum| DataInfoIdRow {
            data_info_id: datum.data_info_id.clone(),
            publishers: datum.publishers,
        });
        rows.collect()
    }
}

/// The record that a core would hold.
fn held(row: &PublisherRow) -> SharedPublisher {
    let registration = &row.registration;
    let precedence = rollcall_protocol::model::publisher::Precedence {
        version: registration.version,
        stamp: 1,
        timestamp: registration.client_ms,
    };
    let publisher = Publisher {
        register_id: registration.regist_id.clone(),
        holder: Holder::RESTORED,
        precedence,
        zone: registration.zone.clone().expect("publishers have a zone"),
        app: registration.app.clone().unwrap_or_default(),
        address: registration.address.into(),
        registered: Registered(registration.registered_ms.cast_unsigned()),
        boxes: row.boxes.iter().map(String::as_str).collect::<Boxes>(),
    };
    SharedPublisher { data_info_id: registration.data_info_id.clone(), publisher: publisher.into() }
}

fn is_of(of: &Selection, row: &RegistrationRow) -> bool {
    match of {
        Selection::All => true,
        Selection::DataInfoId(id) => row.data_info_id == *id,
        Selection::Connections(addresses) => addresses.contains(&row.address),
        Selection::Address(search) => search.matches_client(row.address),
    }
}

impl ConfigNode for FakeNode {
    fn configs(&self) -> Ref<'_, ConfigStore> {
        Ref::map(self.meta(), MetaState::configs)
    }

    fn write_config(&self, write: ConfigWrite) -> Pending<Result<ProposalOutcome, ProposalError>> {
        self.catch_up();
        let batch = self.configs().edit_batch(write.command);
        let context = BatchContext { memory_limit: usize::MAX, writes: vec![write.context] };
        let applied =
            self.apply(MetaCommand::RecordedBatch(batch, context)).expect("a batch has results");
        let result = match applied.config_results() {
            [Err(refusal)] => Err(ProposalError::Refused(MetaRefusal::Config(refusal.clone()))),
            _ => Ok(ProposalOutcome { applied, affected: 2 }),
        };
        Box::pin(std::future::ready(result))
    }

    fn config_versions(&self, query: VersionQuery) -> Pending<Result<VersionPage, QueryError>> {
        let all = self.versions.borrow();
        let of_key =
            all.iter().rev().filter(|it| query.key.as_ref().is_none_or(|key| *key == it.key));
        let total = of_key.clone().count();
        let page = of_key
            .filter(|it| query.below.is_none_or(|id| it.id < id))
            .skip(query.skip)
            .take(query.limit);
        let versions: Vec<_> = page.map(ConfigVersion::summary).collect();
        let may_lack_later = query.checks_gaps
            && versions.first().zip(query.below).is_some_and(|(first, below)| {
                (first.id..below).any(|id| all.iter().all(|it| it.id != id))
            });
        Box::pin(std::future::ready(Ok(VersionPage { total, versions, may_lack_later })))
    }

    fn config_version(&self, id: u64) -> Pending<Result<Option<ConfigVersion>, QueryError>> {
        let version = self.versions.borrow().iter().find(|it| it.id == id).cloned();
        Box::pin(std::future::ready(Ok(version)))
    }
}

impl AdminNode for FakeNode {
    fn facts(&self) -> NodeFacts {
        self.facts.borrow().clone()
    }

    fn interface_addresses(&self, ip: IpAddr) -> Vec<IpAddr> {
        let interface = self.interface.borrow();
        if interface.contains(&ip) { interface.clone() } else { Vec::new() }
    }

    fn wall_ms(&self) -> u64 {
        1_795_365_000_000
    }

    fn monotonic(&self) -> Instant {
        self.now.get()
    }

    fn yield_now(&self) -> Pending<()> {
        self.yields.set(self.yields.get() + 1);
        Box::pin(std::future::ready(()))
    }

    fn large_response_permit(&self) -> Option<LargeResponsePermit> {
        self.large_response_permit.take()
    }

    fn meta(&self) -> Ref<'_, MetaState> {
        self.meta.borrow()
    }

    fn query_core(&self, core: CoreId, query: Query) -> Pending<Result<QueryResult, QueryError>> {
        self.now.set(self.now.get() + self.query_duration);
        self.queries.set(self.queries.get() + 1);
        Box::pin(std::future::ready(match self.unresponsive {
            Some(unresponsive) if unresponsive == core => {
                Err(QueryError { core: Some(core), why: Message::verbatim("it is busy") })
            }
            _ => Ok(self.answer(core, query)),
        }))
    }

    fn execute(&self, command: AdminCommand) -> Pending<Result<u64, QueryError>> {
        self.commands.borrow_mut().push(command);
        Box::pin(std::future::ready(Ok(1)))
    }

    fn move_clients(&self, departure: ClientMove) {
        self.departures.borrow_mut().push(departure);
    }

    fn cluster(&self) -> Option<ClusterFacts> {
        self.cluster.borrow().clone()
    }

    fn slot_of(&self, _: &DataInfoId) -> Option<(Slot, SlotRow)> {
        None
    }

    fn slot_table(&self) -> Option<SlotTable> {
        self.slot_table.clone()
    }

    fn counts_of(&self, _: NodeId) -> Pending<Option<CoreCounts>> {
        Box::pin(std::future::ready(None))
    }

    fn query_peer(&self, _: NodeId, query: AdminPeerQuery) -> Pending<Result<Vec<u8>, PeerError>> {
        if let Some(peer) = self.peer.borrow().clone() {
            return Box::pin(async move {
                peer_queries::answer(peer, query).await.ok_or(PeerError::Declined)
            });
        }
        let mut answers = self.peer_answers.borrow_mut();
        let answer = (!answers.is_empty()).then(|| answers.remove(0).into_bytes());
        Box::pin(std::future::ready(answer.ok_or(PeerError::TimedOut)))
    }

    fn late_peers(&self) -> &LatePeers {
        &self.late_peers
    }

    fn set_state(&self, _: NodeId, _: NodeState) -> Pending<Result<(), ProposalError>> {
        unreachable!("the fake node is not in a cluster")
    }

    fn change_meta(&self, _: NodeId, _: bool) -> Pending<Result<(), Message>> {
        unreachable!("the fake node is not in a cluster")
    }

    fn recover(&self) -> Pending<Result<RecoveryPoint, Message>> {
        Box::pin(std::future::ready(Err(Message::verbatim("the fake node is not in a cluster"))))
    }

    fn propose(&self, command: MetaCommand) -> Pending<Result<ProposalOutcome, ProposalError>> {
        self.catch_up();
        let applied = self.apply(command);
        let proposed = applied.map(|applied| ProposalOutcome { applied, affected: 2 });
        Box::pin(std::future::ready(proposed))
    }
}

/// All publishers of a service on one core.
fn listed(core: &FakeCore, service: &DataInfoId) -> QueryResult {
    let rows = core.publishers.iter();
    let rows = rows.filter(|row| row.registration.data_info_id == *service);
    QueryResult::Listed(rollcall_core::query::ListedPublishers {
        publishers: rows.map(|row| held(row).publisher).collect(),
        is_complete: true,
        has_room: true,
    })
}

/// Runs a future that is immediately ready.
pub(super) fn run_ready<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => panic!("the fake node answers at once"),
    }
}
