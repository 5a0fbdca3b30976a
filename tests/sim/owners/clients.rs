//! The clients of a cluster world: publishers that move between nodes and unregister, and one
//! subscriber per node that watches every service.

use std::collections::BTreeMap;

use rollcall_core::cluster::slots::Epoch;
use rollcall_core::limits;
use rollcall_core::machine::{Instant, Now};
use rollcall_core::model::names::{ConnectId, DataInfoId, RegisterId, Scope};
use rollcall_core::protocol::sofa::Boxes;
use rollcall_core::session::request::{ClientRequest, RegistrationInfo};
use rollcall_core::session::response::{ClientResponse, ReplyTo};

use super::invariants::{ConfirmedChange, PushedList, RegistrationStatus, SeenList};
use super::rust_client::{RustClientRequest, SimRustClient};

/// A client connection: its node, its id there, and its number in the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterConnection {
    pub(super) node: usize,
    pub(super) connect_id: ConnectId,
    pub(super) number: u64,
}

pub(super) struct ClusterClient {
    pub(super) number: usize,
    pub(super) connection: Option<ClusterConnection>,
    pub(super) reconnects_at: Instant,
    pub(super) publishers: Vec<ClusterPublisher>,
    pub(super) is_alive: bool,
    /// The number of the last connection that the client closed. All earlier ones are closed too.
    pub(super) closed_through: u64,
    /// A fixed timestamp for all registrations, as the Node.js client uses across connections.
    pub(super) timestamp: Option<u64>,
    /// The Rust client that sends the requests. Without one, the client behaves like the Java
    /// client.
    pub(super) rust_client: Option<SimRustClient>,
}

pub(super) struct ClusterPublisher {
    pub(super) service: usize,
    pub(super) id: String,
    pub(super) version: i64,
    pub(super) is_registered: bool,
    pub(super) sent_at: Option<Instant>,
    /// Whether the request is a resend, which a session may answer without the owner.
    pub(super) is_repeated: bool,
    pub(super) is_answered: bool,
    /// The last registration or removal that the owner confirmed.
    pub(super) confirmed: Option<ConfirmedChange>,
}

/// A subscriber of all services.
pub(super) struct ClusterSubscriber {
    pub(super) connection: Option<ClusterConnection>,
    pub(super) reconnects_at: Instant,
    pub(super) seen: BTreeMap<usize, SeenList>,
    /// The last version of each service that was pushed on the current connection.
    pub(super) pushed: BTreeMap<usize, i64>,
}

impl ClusterPublisher {
    fn mark_sent(&mut self, now: Instant) {
        self.is_repeated = self.sent_at.replace(now).is_some();
    }
}

impl ClusterClient {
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
            one.mark_sent(now);
            let text = format!("{} {} {}", one.id, one.version, wire.number);
            let units: Vec<u16> = text.encode_utf16().collect();
            let request = ClientRequest::Publisher {
                info: declared(&ids[one.service], &one.id, one.version, timestamp),
                boxes: one
                    .is_registered
                    .then(|| Boxes::from_utf16([units.as_slice()])),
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
            let RustClientRequest {
                number,
                id,
                request,
            } = outgoing;
            let mut publishers = self.publishers.iter_mut();
            if let Some(one) = publishers.find(|one| one.id == id) {
                one.mark_sent(now.monotonic);
            }
            (number, request)
        });
        requests.collect()
    }

    pub(super) fn on_connected(&mut self, now: Instant, wire: ClusterConnection) {
        self.connection = Some(wire);
        if let Some(library) = &mut self.rust_client {
            library.connected(now);
        }
        for one in &mut self.publishers {
            one.is_answered = false;
            one.sent_at = None;
        }
    }

    /// Handles a response. `newest` has the latest version of each service and the epoch of its
    /// owner.
    pub(super) fn on_answer(
        &mut self,
        now: Instant,
        reply_to: ReplyTo,
        answer: &ClientResponse,
        newest: &[Option<(i64, Epoch)>],
    ) {
        let answered = match (&mut self.rust_client, answer) {
            (Some(library), answer) => library.on_response(now, reply_to, answer),
            (
                None,
                ClientResponse::Registered {
                    register_id,
                    version,
                    ..
                },
            ) => Some((register_id.to_string(), *version)),
            // A rejected request is sent again.
            (None, _) => None,
        };
        let Some((id, version)) = answered else {
            return;
        };
        let connection = self.connection.map_or(0, |wire| wire.number);
        let mut publishers = self.publishers.iter_mut();
        let Some(one) = publishers.find(|one| one.id == id && one.version == version) else {
            return;
        };
        one.is_answered = true;
        // After this timeout a session responds without waiting for the owner.
        let is_by_owner = |sent| now.since(sent) < limits::REGISTRATION_RESPONSE_TIMEOUT;
        if let Some((above, epoch)) = newest[one.service]
            && !one.is_repeated
            && one.sent_at.is_some_and(is_by_owner)
        {
            one.confirmed = Some(ConfirmedChange {
                above,
                epoch,
                entry: one.is_registered.then_some((version, connection)),
            });
        }
    }

    /// The status of a registration, if it belongs to this client.
    pub(super) fn registration(
        &self,
        id: &str,
        may_be_resynced: bool,
    ) -> Option<RegistrationStatus> {
        let (client, _) = id.split_once('-')?;
        if client != format!("p{}", self.number) {
            return None;
        }
        // The client may have replaced the publisher with another.
        let is_wanted = |one: &ClusterPublisher| one.id == id && one.is_registered;
        Some(RegistrationStatus {
            is_registered: self.is_alive && self.publishers.iter().any(is_wanted),
            closed_through: self.closed_through,
            may_be_resynced,
        })
    }

    /// The confirmed registrations and removals that lists of this service must reflect.
    pub(super) fn confirmed(
        &self,
        service: usize,
    ) -> impl Iterator<Item = (&str, ConfirmedChange)> {
        let publishers = self
            .publishers
            .iter()
            .filter(move |one| one.service == service);
        let confirmed = publishers.filter_map(|one| Some((one, one.confirmed?)));
        // Skip what the client has changed since, and what belonged to a closed connection.
        confirmed
            .filter(|(one, it)| one.is_registered == it.entry.is_some())
            .filter(|(_, it)| {
                it.entry
                    .is_none_or(|(_, connection)| connection > self.closed_through)
            })
            .map(|(one, it)| (one.id.as_str(), it))
    }

    /// The client's entries in the final list of a service.
    pub(super) fn published(&self, service: usize) -> PushedList {
        let Some(wire) = self.connection.filter(|_| self.is_alive) else {
            return PushedList::new();
        };
        let publishers = self.publishers.iter();
        publishers
            .filter(|one| one.is_registered && one.service == service)
            .map(|one| (one.id.clone(), (one.version, wire.number)))
            .collect()
    }
}

/// The subscription request for a service. Its registration id names the service.
pub(super) fn subscription(service: usize, ids: &[DataInfoId]) -> ClientRequest {
    ClientRequest::Subscriber {
        info: declared(&ids[service], &format!("s{service}"), 1, 0),
        scope: Scope::Global,
        accepts_compressed: false,
        registers: true,
    }
}

/// Parses a published text into registration id, client version and connection number.
pub(super) fn parse_entry(text: &str) -> (String, (i64, u64)) {
    let mut parts = text.split(' ');
    let mut part = || parts.next().expect("three parts");
    let id = part().to_owned();
    let version = part().parse().expect("a version");
    let number = part().parse().expect("a number");
    (id, (version, number))
}

fn declared(id: &DataInfoId, register_id: &str, version: i64, timestamp: u64) -> RegistrationInfo {
    RegistrationInfo {
        data_info_id: id.clone(),
        register_id: RegisterId::new(register_id),
        version,
        timestamp: timestamp.cast_signed(),
        zone: "zone".into(),
        app: "app".into(),
    }
}
