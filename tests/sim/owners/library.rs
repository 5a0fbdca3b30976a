//! Clients that use the state machine of the Rust client. The world decides what is published, and
//! the state machine sends the requests.
//!
//! Each published text ends with the number of its connection. The state machine sends the same
//! text to every server, so the world appends the number in transit.

use std::collections::BTreeMap;

use rollcall_core::client::{Client, Heard, Identity, Registration};
use rollcall_core::limits;
use rollcall_core::machine::{Instant, Now};
use rollcall_core::model::names::{DataInfoId, Interner, RegisterId};
use rollcall_core::protocol::bolt::{self, Decoded, Kind};
use rollcall_core::protocol::sofa::Boxes;
use rollcall_core::session::answer::{Answer, ReplyTo};
use rollcall_core::session::request::Request;
use rollcall_core::support::tables::Seed;

use super::clients::Publisher;

pub(super) struct Library {
    client: Client,
    names: Interner,
    /// The world's id and the desired version of each registration.
    told: BTreeMap<Registration, (String, i64)>,
    /// The world's id for each registration id on the wire.
    ids: BTreeMap<RegisterId, String>,
}

/// A request from the Rust client.
pub(super) struct Said {
    pub(super) number: u32,
    /// The world's id of the registration.
    pub(super) id: String,
    pub(super) request: Request,
}

impl Library {
    pub(super) fn new(id: u64, tables: Seed) -> Self {
        let who = Identity {
            id,
            app: "app".into(),
            zone: "zone".into(),
            key: None,
        };
        Self {
            client: Client::new(who, limits::CENTER_SILENCE_MAX),
            names: Interner::new(tables),
            told: BTreeMap::new(),
            ids: BTreeMap::new(),
        }
    }

    pub(super) fn connected(&mut self, now: Instant) {
        self.client.connected(now);
    }

    pub(super) fn disconnected(&mut self) {
        self.client.disconnected();
    }

    /// Applies the desired state of a publisher. Returns true if no request is needed to reach it.
    pub(super) fn follow(&mut self, now: Instant, one: &Publisher, ids: &[DataInfoId]) -> bool {
        let (_, number) = one.id.split_once('-').expect("a client and a number");
        let number = number.parse().expect("a number");
        let registration = Registration::Publisher(ids[one.service].clone(), number);
        let told = (one.id.clone(), one.version);
        if self.told.get(&registration) == Some(&told) {
            return false;
        }
        self.told.insert(registration.clone(), told);
        if one.wanted {
            let text = format!("{} {}", one.id, one.version);
            let boxes = [text.as_str()].into_iter().collect();
            self.client.register(now, registration, boxes);
            return false;
        }
        self.client.unregister(now, &registration);
        !self.client.takes_back(&registration)
    }

    /// Returns the requests to send on this connection.
    pub(super) fn says(&mut self, now: Now, connection: u64) -> Vec<Said> {
        let mut bytes = Vec::new();
        let lives = self.client.go_on(now, &mut bytes);
        lives.expect("signs of life are answered at once");
        let (mut bytes, mut said) = (&bytes[..], Vec::new());
        while let Ok(Decoded::Frame { frame, len }) = bolt::decode(bytes) {
            bytes = &bytes[len..];
            if matches!(frame.kind, Kind::Heartbeat { .. }) {
                let mut answer = Vec::new();
                bolt::write_heartbeat_ack(&mut answer, &frame);
                self.hear(now.monotonic, &answer);
                continue;
            }
            let request = Request::of(&frame, &mut self.names, "zone");
            let Ok(Request::Publisher { declared, boxes }) = request else {
                panic!("it has something listed and says {request:?}");
            };
            let boxes = boxes.map(|boxes| -> Boxes {
                let text = boxes.texts().flatten().next().expect("one text");
                let text = text.to_str().expect("plain");
                let (id, _) = text.split_once(' ').expect("two parts");
                self.ids.insert(declared.register_id.clone(), id.to_owned());
                let text = format!("{text} {connection}");
                [text.as_str()].into_iter().collect()
            });
            let id = self.ids.get(&declared.register_id);
            let id = id.expect("it was to be listed before").clone();
            said.push(Said {
                number: frame.request_id,
                id,
                request: Request::Publisher { declared, boxes },
            });
        }
        said
    }

    /// Handles a response. Returns the id and version of the registration that it confirms.
    pub(super) fn take(
        &mut self,
        now: Instant,
        reply_to: ReplyTo,
        answer: &Answer,
    ) -> Option<(String, i64)> {
        let mut bytes = Vec::new();
        answer.encode(reply_to, &mut bytes);
        match self.hear(now, &bytes)? {
            Heard::Taken(registration) => self.told.get(&registration).cloned(),
            _ => None,
        }
    }

    fn hear(&mut self, now: Instant, bytes: &[u8]) -> Option<Heard> {
        let Ok(Decoded::Frame { frame, .. }) = bolt::decode(bytes) else {
            panic!("an answer is a frame");
        };
        let heard = self.client.hear(now, &frame, &mut Vec::new());
        heard.expect("sense")
    }
}
