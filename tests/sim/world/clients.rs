//! The clients of a world: publishers that move between nodes and unregister, and one
//! subscriber per node that watches every service.

pub(crate) mod churn;
pub(super) mod fleet;
pub(super) mod load;
pub(super) mod rust_client;

use std::collections::BTreeMap;

use rollcall_core::session::request::{ClientRequest, RegistrationInfo};
use rollcall_core::session::response::{ClientResponse, ReplyTo};
use rollcall_meta_core::cluster::ClusterId;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::lifetime::Lifetime;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId, Scope};
use rollcall_protocol::sofa::Boxes;

use super::NODES_MAX;
use super::checks::invariants::{
    ConfirmedChange, ListedEntry, PublisherId, PushedList, RegistrationStatus, SeenList,
    VersionedList,
};
use super::nodes::SERVICES;
use rust_client::{RustClientRequest, SimRustClient};

/// A client connection: its node, its id there, and its number in the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterConnection {
    pub(super) node: usize,
    pub(super) connect_id: ConnectId,
    pub(super) number: u64,
}

#[derive(Default)]
pub(super) struct ClusterClient {
    pub(super) connection: Option<ClusterConnection>,
    pub(super) reconnects_at: Instant,
    /// The only node that the client reaches, if it does not reach all.
    pub(super) only_node: Option<usize>,
    pub(super) publishers: Vec<ClusterPublisher>,
    /// Whether the client only updates its publishers, and never leaves a node by itself.
    pub(super) is_steady: bool,
    /// The number of the last connection that the client closed. All earlier ones are closed too.
    pub(super) closed_through: u64,
    /// See [`RegistrationStatus::stranded_through`].
    pub(super) stranded_through: u64,
    /// See [`RegistrationStatus::lost_connection`]. By service.
    pub(super) lost_connections: [u64; SERVICES],
    /// The number of the last connection whose node exited before an outage. The grace period of its
    /// registrations may end at an owner that has not noticed its isolation yet.
    pub(super) orphaned_through: u64,
    /// The number of its last connection to each node.
    pub(super) last_connections: [u64; NODES_MAX],
    /// When a response to the Rust client was last lost. It takes long to send a request again.
    pub(super) lost_response_at: Instant,
    /// A fixed timestamp for all registrations, as the Node.js client uses across connections.
    pub(super) timestamp: Option<u64>,
    /// The Rust client that sends the requests. Without one, the client behaves like the Java
    /// client.
    pub(super) rust_client: Option<SimRustClient>,
}

pub(super) struct ClusterPublisher {
    pub(super) service: usize,
    pub(super) id: PublisherId,
    pub(super) version: i64,
    pub(super) is_registered: bool,
    pub(super) sent_at: Option<Instant>,
    pub(super) is_answered: bool,
    /// When a node first answered the current request with success.
    pub(super) answered_at: Option<Instant>,
    /// The highest version that was answered with success on the current connection.
    pub(super) answered_version: i64,
    /// The last registration or removal that the owner confirmed.
    pub(super) confirmed: Option<ConfirmedChange>,
    /// The connection whose registration was on disk when the last unwritten changes were lost.
    pub(super) stored_connection: Option<u64>,
    /// The highest version of its service when that registration was confirmed.
    pub(super) stored_above: i64,
}

/// A subscriber of all services.
pub(super) struct ClusterSubscriber {
    pub(super) connection: Option<ClusterConnection>,
    pub(super) reconnects_at: Instant,
    /// The only node that the subscriber reaches, if it does not reach all.
    pub(super) only_node: Option<usize>,
    /// The cluster of the node that it last connected to.
    pub(super) cluster: ClusterId,
    /// The list of each service with the highest version, which a client would use.
    pub(super) held: BTreeMap<usize, VersionedList>,
    /// The same among the lists of owners.
    pub(super) seen: BTreeMap<usize, SeenList>,
    /// The last push of each service on the current connection.
    pub(super) pushed: BTreeMap<usize, VersionedList>,
    /// The number of pushes of each service.
    pub(super) pushes: [u32; SERVICES],
}

impl ClusterSubscriber {
    pub(super) fn new(cluster: ClusterId, connects_at: Instant) -> Self {
        Self {
            connection: None,
            reconnects_at: connects_at,
            only_node: None,
            cluster,
            held: BTreeMap::new(),
            seen: BTreeMap::new(),
            pushed: BTreeMap::new(),
            pushes: [0; SERVICES],
        }
    }

    /// Forgets the lists and versions of a service, which no node may remember. Its own node remembers
    /// what it has pushed on the current connection.
    pub(super) fn forget(&mut self, service: usize) {
        if self.connection.is_none() {
            self.pushed.remove(&service);
        }
        self.seen.remove(&service);
        self.held.remove(&service);
        self.held.extend(self.pushed.get(&service).map(|it| (service, it.clone())));
    }
}

impl ClusterPublisher {
    pub(super) fn new(service: usize, id: PublisherId) -> Self {
        Self {
            service,
            id,
            version: 1,
            is_registered: true,
            sent_at: None,
            is_answered: false,
            answered_at: None,
            answered_version: 0,
            confirmed: None,
            stored_connection: None,
            stored_above: 0,
        }
    }

    pub(super) fn resend(&mut self) {
        (self.is_answered, self.answered_at, self.sent_at) = (false, None, None);
    }
}

impl ClusterClient {
    /// Whether the client may have something to send.
    pub(super) fn is_busy(&self) -> bool {
        self.rust_client.is_some() || self.publishers.iter().any(|one| !one.is_answered)
    }

    /// Returns the requests that are due, with their request ids.
    pub(super) fn requests(&mut self, now: Now, ids: &[DataInfoId]) -> Vec<(u32, ClientRequest)> {
        if self.rust_client.is_some() {
            return self.rust_client_requests(now, ids);
        }
        let Some(wire) = self.connection else {
            return Vec::new();
        };
        let timestamp = self.timestamp.unwrap_or(now.wall_ms);
        let now = now.monotonic;
        let publishers = self.publishers.iter_mut().filter(|one| {
            let is_due = |at: Instant| now.since(at).as_millis() >= 1000;
            !one.is_answered && one.sent_at.is_none_or(is_due)
        });
        let requests = publishers.map(|one| {
            one.sent_at = Some(now);
            let text = format!("{} {} {}", one.id, one.version, wire.number);
            let units: Vec<u16> = text.encode_utf16().collect();
            let request = ClientRequest::Publisher {
                info: declared(&ids[one.service], &one.id.to_string(), one.version, timestamp),
                boxes: one.is_registered.then(|| Boxes::from_utf16([units.as_slice()])),
            };
            (1, request)
        });
        requests.collect()
    }

    fn rust_client_requests(&mut self, now: Now, ids: &[DataInfoId]) -> Vec<(u32, ClientRequest)> {
        let library = self.rust_client.as_mut().expect("it has one");
        if self.connection.is_none() {
            library.disconnected();
        }
        for one in &mut self.publishers {
            one.is_answered |= library.apply(now.monotonic, one, ids);
        }
        let wire = self.connection.iter();
        let outgoing = wire.flat_map(|wire| library.requests(now, wire.number));
        let requests = outgoing.map(|outgoing| {
            let RustClientRequest { number, id, request } = outgoing;
            let mut publishers = self.publishers.iter_mut();
            if let Some(one) = publishers.find(|one| one.id == id) {
                one.sent_at = Some(now.monotonic);
            }
            (number, request)
        });
        requests.collect()
    }

    pub(super) fn on_connected(&mut self, now: Instant, wire: ClusterConnection) {
        self.connection = Some(wire);
        self.last_connections[wire.node] = wire.number;
        if let Some(library) = &mut self.rust_client {
            library.connected(now);
        }
        for one in &mut self.publishers {
            one.resend();
            one.answered_version = 0;
        }
    }

    /// Handles a response. Returns the index of the publisher whose current request it confirms.
    pub(super) fn on_answer(
        &mut self,
        now: Instant,
        reply_to: ReplyTo,
        answer: &ClientResponse,
    ) -> Option<usize> {
        let answered = match (&mut self.rust_client, answer) {
            (Some(library), answer) => library.on_response(now, reply_to, answer),
            (None, ClientResponse::Registered { register_id, version, .. }) => {
                register_id.with_text(|text| Some((PublisherId::parse(text)?, *version)))
            }
            // A rejected request is sent again.
            (None, _) => None,
        };
        let (id, version) = answered?;
        let index = self.publishers.iter().position(|one| one.id == id)?;
        let one = &mut self.publishers[index];
        one.answered_version = one.answered_version.max(version);
        if one.version != version {
            return None;
        }
        one.is_answered = true;
        one.answered_at.get_or_insert(now);
        Some(index)
    }

    /// The status of one of this client's registrations.
    pub(super) fn registration(
        &self,
        service: usize,
        id: PublisherId,
        may_be_resynced: bool,
    ) -> RegistrationStatus {
        // The client may have replaced the publisher with another.
        let is_wanted = |one: &ClusterPublisher| one.id == id && one.is_registered;
        RegistrationStatus {
            is_registered: self.publishers.iter().any(is_wanted),
            closed_through: self.closed_through,
            stranded_through: self.stranded_through,
            lost_connection: self.lost_connections[service],
            may_be_resynced,
        }
    }

    /// The confirmed registrations and removals that lists of this service must reflect.
    pub(super) fn confirmed(
        &self,
        service: usize,
    ) -> impl Iterator<Item = (PublisherId, ConfirmedChange)> {
        let publishers = self.publishers.iter().filter(move |one| one.service == service);
        let confirmed = publishers.filter_map(|one| Some((one, one.confirmed?)));
        // Skip what the client has changed since, and what belonged to a closed connection.
        confirmed
            .filter(|(one, it)| one.is_registered == it.entry.is_some())
            .filter(|(_, it)| {
                it.entry.is_none_or(|(_, connection)| {
                    connection > self.closed_through.max(self.stranded_through)
                })
            })
            .map(|(one, it)| (one.id, it))
    }

    /// The client's entries in the final list of a service.
    pub(super) fn published(&self, service: usize) -> PushedList {
        let Some(wire) = self.connection else {
            return PushedList::new();
        };
        let publishers = self.publishers.iter();
        publishers
            .filter(|one| one.is_registered && one.service == service)
            .map(|one| (one.id, (one.version, wire.number)))
            .collect()
    }
}

/// The subscription request for a service. Its registration id names the service.
pub(super) fn subscription(service: usize, ids: &[DataInfoId]) -> ClientRequest {
    ClientRequest::Subscriber {
        info: declared(&ids[service], &format!("s{service}"), 1, 0),
        scope: Scope::Global,
        compression: None,
        registers: true,
    }
}

/// Parses a published text into registration id, client version and connection number.
pub(super) fn parse_entry(text: &str) -> (PublisherId, ListedEntry) {
    let mut parts = text.split(' ');
    let mut part = || parts.next().expect("three parts");
    let id = PublisherId::parse(part()).expect("an id");
    let version = part().parse().expect("a version");
    let number = part().parse().expect("a number");
    (id, (version, number))
}

pub(super) fn declared(
    id: &DataInfoId,
    register_id: &str,
    version: i64,
    timestamp: u64,
) -> RegistrationInfo {
    RegistrationInfo {
        data_info_id: id.clone(),
        register_id: RegisterId::new(register_id),
        version,
        timestamp: timestamp.cast_signed(),
        zone: "zone".into(),
        app: "app".into(),
        lifetime: Lifetime::Default,
    }
}
