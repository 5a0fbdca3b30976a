//! The clients of a cluster world: publishers that move between nodes and unregister, and one
//! subscriber per node that watches every service.

use std::collections::BTreeMap;

use rollcall_core::cluster::slots::Counter;
use rollcall_core::limits;
use rollcall_core::machine::{Instant, Now};
use rollcall_core::model::names::{ConnectId, DataInfoId, RegisterId, Scope};
use rollcall_core::protocol::sofa::Boxes;
use rollcall_core::session::answer::{Answer, ReplyTo};
use rollcall_core::session::request::{Declared, Request};

use super::library::{Library, Said};
use super::rules::{Confirmed, List, Registration, Seen};

/// A client connection: its node, its id there, and its number in the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wire {
    pub(super) node: usize,
    pub(super) connect_id: ConnectId,
    pub(super) number: u64,
}

pub(super) struct Client {
    pub(super) number: usize,
    pub(super) wire: Option<Wire>,
    pub(super) reconnects_at: Instant,
    pub(super) publishers: Vec<Publisher>,
    pub(super) lives: bool,
    /// The number of the last connection that the client closed. All earlier ones are closed too.
    pub(super) void: u64,
    /// A fixed timestamp for all registrations, as the Node.js client uses across connections.
    pub(super) timestamp: Option<u64>,
    /// The Rust client that sends the requests. Without one, the client behaves like the Java
    /// client.
    pub(super) library: Option<Library>,
}

pub(super) struct Publisher {
    pub(super) service: usize,
    pub(super) id: String,
    pub(super) version: i64,
    pub(super) wanted: bool,
    pub(super) sent_at: Option<Instant>,
    /// Whether the request is a resend, which a session may answer without the owner.
    pub(super) is_repeated: bool,
    pub(super) is_answered: bool,
    /// The last registration or removal that the owner confirmed.
    pub(super) confirmed: Option<Confirmed>,
}

/// A subscriber of all services.
pub(super) struct Subscriber {
    pub(super) wire: Option<Wire>,
    pub(super) reconnects_at: Instant,
    pub(super) seen: BTreeMap<usize, Seen>,
    /// The last version of each service that was pushed on the current connection.
    pub(super) pushed: BTreeMap<usize, i64>,
}

impl Publisher {
    fn be_sent(&mut self, now: Instant) {
        self.is_repeated = self.sent_at.replace(now).is_some();
    }
}

impl Client {
    /// Returns the requests that are due, with their request ids.
    pub(super) fn requests(&mut self, now: Now, ids: &[DataInfoId]) -> Vec<(u32, Request)> {
        if self.library.is_some() {
            return self.requests_of_library(now, ids);
        }
        let Some(wire) = self.wire else {
            return Vec::new();
        };
        let timestamp = self.timestamp.unwrap_or(now.wall_ms);
        let now = now.monotonic;
        let publishers = self.publishers.iter_mut().filter(|one| {
            let is_due = |at: Instant| now.since(at).as_millis() >= 1000;
            !one.is_answered && one.sent_at.is_none_or(is_due)
        });
        let requests = publishers.map(|one| {
            one.be_sent(now);
            let text = format!("{} {} {}", one.id, one.version, wire.number);
            let units: Vec<u16> = text.encode_utf16().collect();
            let request = Request::Publisher {
                declared: declared(&ids[one.service], &one.id, one.version, timestamp),
                boxes: one.wanted.then(|| Boxes::from_utf16([units.as_slice()])),
            };
            (1, request)
        });
        requests.collect()
    }

    fn requests_of_library(&mut self, now: Now, ids: &[DataInfoId]) -> Vec<(u32, Request)> {
        let library = self.library.as_mut().expect("it has one");
        if self.wire.is_none() {
            library.disconnected();
        }
        for one in &mut self.publishers {
            one.is_answered |= library.follow(now.monotonic, one, ids);
        }
        let wire = self.wire.iter();
        let said = wire.flat_map(|wire| library.says(now, wire.number));
        let requests = said.map(|said| {
            let Said {
                number,
                id,
                request,
            } = said;
            let mut publishers = self.publishers.iter_mut();
            if let Some(one) = publishers.find(|one| one.id == id) {
                one.be_sent(now.monotonic);
            }
            (number, request)
        });
        requests.collect()
    }

    pub(super) fn on_connected(&mut self, now: Instant, wire: Wire) {
        self.wire = Some(wire);
        if let Some(library) = &mut self.library {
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
        answer: &Answer,
        newest: &[Option<(i64, Counter)>],
    ) {
        let answered = match (&mut self.library, answer) {
            (Some(library), answer) => library.take(now, reply_to, answer),
            (
                None,
                Answer::Registered {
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
        let connection = self.wire.map_or(0, |wire| wire.number);
        let mut publishers = self.publishers.iter_mut();
        let Some(one) = publishers.find(|one| one.id == id && one.version == version) else {
            return;
        };
        one.is_answered = true;
        // After this timeout a session responds without waiting for the owner.
        let is_by_owner = |sent| now.since(sent) < limits::ANSWER_WITHIN;
        if let Some((above, counter)) = newest[one.service]
            && !one.is_repeated
            && one.sent_at.is_some_and(is_by_owner)
        {
            one.confirmed = Some(Confirmed {
                above,
                counter,
                word: one.wanted.then_some((version, connection)),
            });
        }
    }

    /// The status of a registration, if it belongs to this client.
    pub(super) fn registration(
        &self,
        id: &str,
        may_be_declared_anew: bool,
    ) -> Option<Registration> {
        let (client, _) = id.split_once('-')?;
        if client != format!("p{}", self.number) {
            return None;
        }
        // The client may have replaced the publisher with another.
        let is_wanted = |one: &Publisher| one.id == id && one.wanted;
        Some(Registration {
            wanted: self.lives && self.publishers.iter().any(is_wanted),
            void: self.void,
            may_be_declared_anew,
        })
    }

    /// The confirmed registrations and removals that lists of this service must reflect.
    pub(super) fn confirmed(&self, service: usize) -> impl Iterator<Item = (&str, Confirmed)> {
        let publishers = self
            .publishers
            .iter()
            .filter(move |one| one.service == service);
        let confirmed = publishers.filter_map(|one| Some((one, one.confirmed?)));
        // Skip what the client has changed since, and what belonged to a closed connection.
        confirmed
            .filter(|(one, it)| one.wanted == it.word.is_some())
            .filter(|(_, it)| it.word.is_none_or(|(_, connection)| connection > self.void))
            .map(|(one, it)| (one.id.as_str(), it))
    }

    /// The client's entries in the final list of a service.
    pub(super) fn published(&self, service: usize) -> List {
        let Some(wire) = self.wire.filter(|_| self.lives) else {
            return List::new();
        };
        let publishers = self.publishers.iter();
        publishers
            .filter(|one| one.wanted && one.service == service)
            .map(|one| (one.id.clone(), (one.version, wire.number)))
            .collect()
    }
}

/// The subscription request for a service. Its registration id names the service.
pub(super) fn subscription(service: usize, ids: &[DataInfoId]) -> Request {
    Request::Subscriber {
        declared: declared(&ids[service], &format!("s{service}"), 1, 0),
        scope: Scope::Global,
        takes_packed: false,
        registers: true,
    }
}

/// Parses a published text into registration id, client version and connection number.
pub(super) fn word_of(text: &str) -> (String, (i64, u64)) {
    let mut parts = text.split(' ');
    let mut part = || parts.next().expect("three parts");
    let id = part().to_owned();
    let version = part().parse().expect("a version");
    let number = part().parse().expect("a number");
    (id, (version, number))
}

fn declared(id: &DataInfoId, register_id: &str, version: i64, timestamp: u64) -> Declared {
    Declared {
        data_info_id: id.clone(),
        register_id: RegisterId::new(register_id),
        version,
        timestamp: timestamp.cast_signed(),
        zone: "zone".into(),
        app: "app".into(),
    }
}
