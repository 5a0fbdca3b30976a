//! A fake node with two cores and realistic rows, for tests of the HTTP handlers.

use std::cell::{Cell, Ref, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use rollcall_core::cluster::link::Advertised;
use rollcall_core::cluster::slots::{NodeState, Row, Slot};
use rollcall_core::machine::Instant;
use rollcall_core::meta::cluster::Node as Listed;
use rollcall_core::meta::{Applied, MetaCommand, MetaState};
use rollcall_core::model::names::{CoreId, DataInfoId, NodeId, RegisterId, Scope};
use rollcall_core::model::publisher::{Holder, Publisher};
use rollcall_core::protocol::sofa::Boxes;
use rollcall_core::query::{
    Answer, BusyRow, ConfiguratorRow, ConnectionRow, Counts, Cursor, DataInfoIdRow, DatumRow,
    HeldPublisher, Introduction, Order, PublisherRow, Query, RegistrationRow, Selection, Slice,
    SubscribedRow, SubscriberRow,
};
use rollcall_core::session::lane;
use rollcall_core::session::pushes::TopicKey;
use rollcall_core::stats::Stats;

use crate::meta::raft::{Resumed, Times};
use crate::runtime::messages::Departure;

use super::node::{
    ClusterFacts, Facts, Node, NotProposed, Pending, Phase, Proposed, Roles, Unanswered, Welcome,
    WholeAnswer,
};
use super::peer_query::Digest;

/// Rows of one core.
#[derive(Default)]
pub(super) struct FakeCore {
    pub(super) publishers: Vec<PublisherRow>,
    pub(super) subscribers: Vec<SubscriberRow>,
    pub(super) configurators: Vec<ConfiguratorRow>,
    pub(super) datums: Vec<DatumRow>,
    pub(super) connections: Vec<ConnectionRow>,
    pub(super) stats: Stats,
}

pub(super) struct FakeNode {
    pub(super) facts: RefCell<Facts>,
    pub(super) cores: RefCell<Vec<FakeCore>>,
    pub(super) meta: RefCell<MetaState>,
    pub(super) orders: RefCell<Vec<Order>>,
    pub(super) departures: RefCell<Vec<Departure>>,
    /// The addresses of its only interface other than loopback.
    pub(super) interface: RefCell<Vec<IpAddr>>,
    /// Rows per slice; few, so that paging is always tested.
    pub(super) slice: usize,
    /// A core that does not respond.
    pub(super) silent: Option<CoreId>,
    pub(super) now: Cell<Instant>,
    /// The simulated duration of each query.
    pub(super) answers_within: Duration,
    /// The number of queries so far.
    pub(super) asked: Cell<usize>,
    /// The number of calls to `yield_now`.
    pub(super) rests: Cell<usize>,
    pub(super) whole_answer: WholeAnswer,
    /// Its cluster; `None` for a single node.
    pub(super) cluster: RefCell<Option<ClusterFacts>>,
    /// What its peers answer, in the order of the queries; after that they do not respond.
    pub(super) peer_answers: RefCell<Vec<String>>,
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
    };
    let first = FakeCore {
        publishers: vec![publisher],
        configurators: vec![configurator],
        datums: vec![datum],
        connections: vec![connection(CLIENT)],
        ..FakeCore::default()
    };
    let second = FakeCore {
        subscribers: vec![subscriber],
        ..FakeCore::default()
    };
    with_cores(vec![first, second])
}

pub(super) fn empty() -> FakeNode {
    with_cores(vec![FakeCore::default(), FakeCore::default()])
}

pub(super) fn with_cores(cores: Vec<FakeCore>) -> FakeNode {
    let facts = Facts {
        cores: u16::try_from(cores.len()).expect("a few"),
        phase: Phase::Serving,
        roles: Roles::ALL,
        data_center: "DefaultDataCenter".into(),
        zone: "DEFAULT_ZONE".into(),
        bolt: "0.0.0.0:9600".parse().expect("an address"),
        advertise: None,
        started_ms: 1_795_364_900_000,
        troubles: Vec::new(),
        warnings: [].into(),
        runtime: "io_uring",
        welcome: Welcome::AsOthers,
        others: Vec::new(),
        raft: None,
        cluster: None,
        tls_ends_ms: None,
    };
    FakeNode {
        facts: RefCell::new(facts),
        cores: RefCell::new(cores),
        meta: RefCell::default(),
        orders: RefCell::default(),
        departures: RefCell::default(),
        interface: RefCell::default(),
        slice: 2,
        silent: None,
        now: Cell::default(),
        answers_within: Duration::ZERO,
        asked: Cell::default(),
        rests: Cell::default(),
        whole_answer: WholeAnswer::default(),
        cluster: RefCell::default(),
        peer_answers: RefCell::default(),
    }
}

/// A cluster of the nodes n1 and n2, as n1 sees it.
pub(crate) fn two_nodes() -> ClusterFacts {
    let node = |number: u64| Listed {
        id: NodeId(number),
        incarnation: 1,
        name: format!("n{number}").as_str().into(),
        roles: Roles::ALL,
        advertised: Advertised {
            links: format!("10.0.0.{number}:9610").into(),
            clients: None,
        },
        zone: "DEFAULT_ZONE".into(),
        weight: 2,
        version: "1.0.0".into(),
        remembers: true,
    };
    ClusterFacts {
        name: "test".into(),
        id: Some(1),
        node: NodeId(1),
        epoch: 1,
        generation: 0,
        place: 1,
        leader: Some(NodeId(1)),
        is_in_step: true,
        nodes: vec![node(1), node(2)],
        slots: None,
        health: None,
        commits: Times::default(),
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
        address: address(text),
        core: CoreId(0),
        protocol: "bolt1".into(),
        told: Introduction {
            labels: vec![("zone".into(), "DEFAULT_ZONE".into())],
            ..Introduction::default()
        },
        app: Some("golden-app".into()),
        zone: Some("DEFAULT_ZONE".into()),
        received_bytes: 1200,
        sent_bytes: 3400,
        opened_ms: 1_795_364_962_000,
        heard_ms: None,
        publishers: 1,
        subscribers: 1,
        configurators: 1,
    }
}

fn address(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

impl FakeNode {
    fn answer(&self, core: CoreId, query: Query) -> Answer {
        let cores = self.cores.borrow();
        let core = &cores[core.index()];
        match query {
            Query::Counts => Answer::Counts(core.counts()),
            Query::Publishers { of, after } | Query::StoredPublishers { of, after } => {
                let rows = self.slice(&core.publishers, after, |row| is_of(&of, &row.registration));
                Answer::Publishers(Slice {
                    rows: rows.rows.iter().map(held).collect(),
                    next: rows.next,
                })
            }
            Query::Subscribers { of, after } => {
                Answer::Subscribers(self.slice(&core.subscribers, after, |row| {
                    is_of(&of, &row.registration)
                }))
            }
            Query::Subscribed { after } => {
                Answer::Subscribed(self.slice(&core.subscribed(), after, |_| true))
            }
            Query::Configurators { of, after } => {
                Answer::Configurators(self.slice(&core.configurators, after, |row| {
                    is_of(&of, &row.registration)
                }))
            }
            Query::DataInfoIds { after } => {
                Answer::DataInfoIds(self.slice(&core.ids(), after, |_| true))
            }
            Query::Datum { data_info_id } => Answer::Datum(
                core.datums
                    .iter()
                    .find(|datum| datum.data_info_id == data_info_id)
                    .cloned(),
            ),
            Query::Datums { after } => Answer::Datums(self.slice(&core.datums, after, |_| true)),
            Query::Connections { address, after } => {
                let is_meant = |row: &ConnectionRow| address.is_none_or(|it| row.address == it);
                Answer::Connections(self.slice(&core.connections, after, is_meant))
            }
            Query::Busiest { .. } => Answer::Busiest(core.busy()),
            Query::Parts { of } => Answer::Parts(core.parts(&of)),
            Query::SubscribedTo { parts } => {
                let rows = core.subscribed().into_iter();
                let is_meant = |row: &SubscribedRow| {
                    let mut parts = parts.iter();
                    parts.any(|part| part.data_info_id == row.data_info_id)
                };
                Answer::Subscribed(Slice::last(rows.filter(is_meant).collect()))
            }
            Query::Stats => Answer::Stats(Box::new(core.stats.clone())),
        }
    }

    /// Pages through `rows`, using the index as the cursor. Like a real core, it examines only a
    /// few rows per query.
    fn slice<T: Clone>(
        &self,
        rows: &[T],
        after: Cursor,
        is_wanted: impl Fn(&T) -> bool,
    ) -> Slice<T> {
        let start = match after {
            Cursor::Place { place, .. } => usize::try_from(place).expect("a small place"),
            _ => 0,
        };
        let end = rows.len().min(start + self.slice);
        let wanted = rows[start..end].iter().filter(|row| is_wanted(row));
        Slice {
            rows: wanted.cloned().collect(),
            next: (end < rows.len()).then_some(Cursor::at(end as u64)),
        }
    }

    /// Applies a command, as every core and the control executor would.
    pub(super) fn apply(&self, command: MetaCommand) -> Result<Applied, NotProposed> {
        self.meta
            .borrow_mut()
            .apply(command)
            .map_err(NotProposed::Refused)
    }

    pub(super) fn is_off(&self, ip: &str, app: &str) -> bool {
        let ip: IpAddr = ip.parse().expect("an address");
        let side = rollcall_core::meta::Side::Publisher;
        self.meta.borrow().is_client_off(side, ip, app)
    }
}

impl FakeCore {
    fn counts(&self) -> Counts {
        Counts {
            connections: self.connections.len() as u64,
            publishers: self.publishers.len() as u64,
            subscribers: self.subscribers.len() as u64,
            configurators: self.configurators.len() as u64,
            datums: self.datums.len() as u64,
            stored_publishers: self.datums.iter().map(|datum| datum.publishers).sum(),
            awaiting_publishers: 0,
        }
    }

    /// Each datum changes once a second.
    fn busy(&self) -> Vec<BusyRow> {
        let rows = self.datums.iter().map(|datum| BusyRow {
            datum: datum.clone(),
            changes_per_second: 1.0,
        });
        rows.collect()
    }

    /// The home of a service is the core that has its datum.
    fn parts(&self, of: &[DataInfoId]) -> Vec<TopicKey> {
        let ids = self.datums.iter().map(|datum| &datum.data_info_id);
        let parts = ids.filter(|id| of.contains(id)).map(|id| TopicKey {
            data_info_id: id.clone(),
            slice: lane::Slice::All,
        });
        parts.collect()
    }

    fn subscribed(&self) -> Vec<SubscribedRow> {
        let rows = self.subscribers.iter().map(|row| SubscribedRow {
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
fn held(row: &PublisherRow) -> HeldPublisher {
    let registration = &row.registration;
    let order = rollcall_core::model::publisher::Order {
        version: registration.version,
        stamp: 1,
        timestamp: registration.client_ms,
    };
    let publisher = Publisher {
        register_id: registration.regist_id.clone(),
        holder: Holder::NOBODY,
        order,
        zone: registration.zone.clone().expect("publishers have a zone"),
        app: registration.app.clone().unwrap_or_default(),
        address: registration.address.into(),
        registered_ms: registration
            .registered_ms
            .try_into()
            .expect("a time of our age"),
        boxes: row.boxes.iter().map(String::as_str).collect::<Boxes>(),
    };
    HeldPublisher {
        data_info_id: registration.data_info_id.clone(),
        publisher: publisher.into(),
    }
}

fn is_of(of: &Selection, row: &RegistrationRow) -> bool {
    match of {
        Selection::All => true,
        Selection::DataInfoId(id) => row.data_info_id == *id,
        Selection::Connections(addresses) => addresses.contains(&row.address),
    }
}

impl Node for Rc<FakeNode> {
    fn facts(&self) -> Facts {
        self.facts.borrow().clone()
    }

    fn addresses_beside(&self, ip: IpAddr) -> Vec<IpAddr> {
        let interface = self.interface.borrow();
        if interface.contains(&ip) {
            interface.clone()
        } else {
            Vec::new()
        }
    }

    fn wall_ms(&self) -> u64 {
        1_795_365_000_000
    }

    fn monotonic(&self) -> Instant {
        self.now.get()
    }

    fn rest(&self) -> Pending<()> {
        self.rests.set(self.rests.get() + 1);
        Box::pin(std::future::ready(()))
    }

    fn whole_answer(&self) -> Option<WholeAnswer> {
        self.whole_answer.take()
    }

    fn meta(&self) -> Ref<'_, MetaState> {
        self.meta.borrow()
    }

    fn ask(&self, core: CoreId, query: Query) -> Pending<Result<Answer, Unanswered>> {
        let node = Self::clone(self);
        self.now.set(self.now.get() + self.answers_within);
        self.asked.set(self.asked.get() + 1);
        Box::pin(async move {
            match node.silent {
                Some(silent) if silent == core => Err(Unanswered {
                    core: Some(core),
                    why: "it is busy".into(),
                }),
                _ => Ok(node.answer(core, query)),
            }
        })
    }

    fn order(&self, order: Order) -> Pending<Result<u64, Unanswered>> {
        self.orders.borrow_mut().push(order);
        Box::pin(std::future::ready(Ok(1)))
    }

    fn send_away(&self, departure: Departure) {
        self.departures.borrow_mut().push(departure);
    }

    fn cluster(&self) -> Option<ClusterFacts> {
        self.cluster.borrow().clone()
    }

    fn slot_of(&self, _: &DataInfoId) -> Option<(Slot, Row)> {
        None
    }

    fn counts_of(&self, _: NodeId) -> Pending<Option<Counts>> {
        Box::pin(std::future::ready(None))
    }

    fn digest_of(&self, _: NodeId, _: Digest) -> Pending<Option<Vec<u8>>> {
        let mut answers = self.peer_answers.borrow_mut();
        let answer = (!answers.is_empty()).then(|| answers.remove(0).into_bytes());
        Box::pin(std::future::ready(answer))
    }

    fn set_state(&self, _: NodeId, _: NodeState) -> Pending<Result<(), NotProposed>> {
        unreachable!("it is in no cluster")
    }

    fn change_meta(&self, _: NodeId, _: bool) -> Pending<Result<(), String>> {
        unreachable!("it is in no cluster")
    }

    fn begin_anew(&self) -> Pending<Result<Resumed, String>> {
        unreachable!("it is in no cluster")
    }

    fn propose(&self, command: MetaCommand) -> Pending<Result<Proposed, NotProposed>> {
        let applied = self.apply(command);
        let proposed = applied.map(|applied| Proposed { applied, met: 2 });
        Box::pin(std::future::ready(proposed))
    }
}
