//! Clients that publish, move from node to node, and unregister; and one subscriber on each node that sees every list.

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

/// Where a connection is, and its number in the world.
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
    /// It closed this connection and all before it.
    pub(super) void: u64,
    /// It gives all its registrations this timestamp, as the Node client does on each connection.
    pub(super) timestamp: Option<u64>,
    /// What speaks for it, unless it does so itself as the Java client does.
    pub(super) library: Option<Library>,
}

pub(super) struct Publisher {
    pub(super) service: usize,
    pub(super) id: String,
    pub(super) version: i64,
    pub(super) wanted: bool,
    pub(super) sent_at: Option<Instant>,
    /// The same was said before: a session may answer this without the owner.
    pub(super) is_repeated: bool,
    pub(super) is_answered: bool,
    /// What it was told that its owner has, or has no more.
    pub(super) confirmed: Option<Confirmed>,
}

/// A subscriber of all services.
pub(super) struct Subscriber {
    pub(super) wire: Option<Wire>,
    pub(super) reconnects_at: Instant,
    pub(super) seen: BTreeMap<usize, Seen>,
    /// The last version of each service that came over this connection.
    pub(super) pushed: BTreeMap<usize, i64>,
}

impl Publisher {
    fn be_sent(&mut self, now: Instant) {
        self.is_repeated = self.sent_at.replace(now).is_some();
    }
}

impl Client {
    /// What it has to say now, each with a number.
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

    /// With the newest version that there is of each service, and who gave it.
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
            // Who is refused asks again.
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
        // After that a session answers without its owner.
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

    /// What there is to know of a registration of this client.
    pub(super) fn registration(
        &self,
        id: &str,
        may_be_declared_anew: bool,
    ) -> Option<Registration> {
        let (client, _) = id.split_once('-')?;
        if client != format!("p{}", self.number) {
            return None;
        }
        // It may have another in its place by now.
        let is_wanted = |one: &Publisher| one.id == id && one.wanted;
        Some(Registration {
            wanted: self.lives && self.publishers.iter().any(is_wanted),
            void: self.void,
            may_be_declared_anew,
        })
    }

    /// What lists of this service must show of it, or must not.
    pub(super) fn confirmed(&self, service: usize) -> impl Iterator<Item = (&str, Confirmed)> {
        let publishers = self
            .publishers
            .iter()
            .filter(move |one| one.service == service);
        let confirmed = publishers.filter_map(|one| Some((one, one.confirmed?)));
        // What it says since may count already, and what it closed is gone.
        confirmed
            .filter(|(one, it)| one.wanted == it.word.is_some())
            .filter(|(_, it)| it.word.is_none_or(|(_, connection)| connection > self.void))
            .map(|(one, it)| (one.id.as_str(), it))
    }

    /// What should be shown of it in the end.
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

/// The subscription of a service; the id says which.
pub(super) fn subscription(service: usize, ids: &[DataInfoId]) -> Request {
    Request::Subscriber {
        declared: declared(&ids[service], &format!("s{service}"), 1, 0),
        scope: Scope::Global,
        takes_packed: false,
        registers: true,
    }
}

/// What a published text says.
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
