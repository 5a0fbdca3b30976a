//! A client of session nodes, as any application is one: it publishes, subscribes, and is told who publishes.
//!
//! Frames in, bytes out; socket, clock and randomness belong to whoever drives it. What is registered outlives a connection: the next server is
//! told all of it anew.
//!
//! ```text
//! register, unregister ──► what is to be so              client/registration.rs
//! go_on ──► frames: what this server does not know yet    client/line.rs
//! hear ◀── answers: taken, or said again later; lists     client/list.rs
//! ```

mod line;
mod list;
mod registration;
mod servers;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use crate::auth::Signer;
use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::names::{DataInfoId, Name, Scope};
use crate::model::version::DatumVersion;
use crate::protocol::bolt::{Frame, Head, Kind, Protocol, Status, write_heartbeat_ack};
use crate::protocol::sofa::{
    Boxes, MessageError, PushResult, ReceivedConfigData, ReceivedData, RegisterResponse,
    received_config_data, received_data, register_response, result,
};

pub use line::Silent;
pub use list::{Change, List, Lists, Provider};
pub use registration::Registration;
pub use servers::Servers;

use line::{Asked, Line};
use registration::{Phase, Standing};

/// The longest frame that a server may send: the longest list, and what stands in front of it.
pub const PUSH_BYTES_MAX: usize = limits::LIST_BYTES_MOST + limits::FRAME_BYTES_MAX;

/// One client.
#[derive(Debug)]
pub struct Client {
    who: Identity,
    /// How long a server may say nothing before it is asked for a sign of life.
    silence: Duration,
    /// What is registered wherever it is connected, and what is being taken back.
    registrations: BTreeMap<Registration, Standing>,
    /// How many of them are not being taken back.
    wanted: usize,
    /// The connection to a server, if there is one.
    line: Option<Line>,
    /// Numbers of what was given last: a registration, a connection, a request.
    registered: u64,
    connections: u32,
    requests: u32,
}

/// What a client is to servers.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Random: no two clients have registrations of one id.
    pub id: u64,
    /// What operators take it for.
    pub app: Name,
    /// Where it is.
    pub zone: Name,
    /// What proves that it may do what it asks, where that matters.
    pub key: Option<Signer>,
}

/// What a server tells.
#[derive(Debug, PartialEq, Eq)]
pub enum Heard {
    /// Who publishes a service in one data center.
    List {
        /// Which service.
        data_info_id: DataInfoId,
        /// As far as subscribers of this scope see.
        scope: Scope,
        /// Which center.
        data_center: String,
        /// Only one above all before is news.
        version: DatumVersion,
        /// The texts of its publishers, by zone.
        zones: Vec<(String, Boxes)>,
    },
    /// A value that operators have set; none if they have not, or no more.
    Value {
        /// Under which name.
        data_info_id: DataInfoId,
        /// Only one above all before is news.
        version: i64,
        /// What it is.
        value: Option<String>,
    },
    /// A registration is as it should be.
    Taken(Registration),
    /// It is not.
    Refused {
        /// Which one.
        registration: Registration,
        /// In the words of the server.
        why: String,
        /// It can never be taken as it is, and is not said again.
        is_for_good: bool,
    },
}

/// What a server says that makes no sense.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Nonsense {
    /// A message that is none.
    #[error(transparent)]
    Message(#[from] MessageError),
    /// A list without a version.
    #[error("the server pushed a provider list without a version")]
    NoVersion,
}

impl Client {
    /// One that has nothing registered yet. A server that says nothing for so long is asked for a sign of life.
    pub fn new(who: Identity, silence: Duration) -> Self {
        Self {
            who,
            silence,
            registrations: BTreeMap::new(),
            wanted: 0,
            line: None,
            registered: 0,
            connections: 0,
            requests: 0,
        }
    }

    /// How many registrations it wants.
    pub fn wants(&self) -> usize {
        self.wanted
    }

    /// Whether a server is still to be told of this, though it is taken back.
    pub fn takes_back(&self, registration: &Registration) -> bool {
        let standing = self.registrations.get(registration);
        standing.is_some_and(|standing| standing.boxes.is_none())
    }

    /// The same of anything.
    pub fn takes_anything_back(&self) -> bool {
        self.registrations.len() > self.wanted
    }

    /// Has this registered from here on; a publisher with these texts, which may be others than before. Tells whether that is anything new.
    pub fn register(&mut self, now: Instant, registration: Registration, boxes: Boxes) -> bool {
        let standing = match self.registrations.entry(registration.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                self.registered += 1;
                entry.insert(Standing::new(self.registered))
            }
        };
        if standing.boxes.as_ref() == Some(&boxes) || standing.returns {
            return false;
        }
        self.wanted += usize::from(standing.boxes.is_none());
        if standing.is_being_taken_back() && registration.listens() {
            standing.returns = true;
            return true;
        }
        standing.change(Some(boxes));
        if let Some(line) = &mut self.line {
            line.change(now, registration, standing);
        }
        true
    }

    /// Takes it back.
    pub fn unregister(&mut self, now: Instant, registration: &Registration) {
        let Some(standing) = self.registrations.get_mut(registration) else {
            return;
        };
        if standing.boxes.is_none() && !standing.returns {
            return;
        }
        self.wanted -= 1;
        if std::mem::take(&mut standing.returns) {
            return;
        }
        standing.change(None);
        if standing.is_unheard_of() {
            self.registrations.remove(registration);
        } else if let Some(line) = &mut self.line {
            line.change(now, registration.clone(), standing);
        }
    }

    /// A server takes it, and is to be told all.
    pub fn connected(&mut self, now: Instant) {
        self.connections += 1;
        self.line = Some(Line::new(self.connections, now + self.silence));
    }

    /// The connection has ended.
    pub fn disconnected(&mut self) {
        self.line = None;
    }

    /// When to call [`Self::go_on`], if nothing else happens first.
    pub fn next_timeout(&self) -> Option<Instant> {
        self.line.as_ref().map(Line::next_timeout)
    }

    /// Says some of what this server was not told yet, and asks whether it lives if it was silent for long; nothing if there is nothing to say at the time.
    pub fn go_on(&mut self, now: Now, out: &mut Vec<u8>) -> Result<(), Silent> {
        let Some(line) = &mut self.line else {
            return Ok(());
        };
        if line.is_to_be_asked(now.monotonic, self.silence)? {
            self.requests = self.requests.wrapping_add(1);
            Head::heartbeat(Protocol::V1, self.requests).write(out, |_| {});
        }
        line.give_up_waiting(now.monotonic, &mut self.registrations);
        while let Some(registration) = line.next(now.monotonic, &mut self.registrations) {
            let Some(standing) = self.registrations.get_mut(&registration) else {
                continue;
            };
            self.requests = self.requests.wrapping_add(1);
            standing.write(&self.who, &registration, now.wall_ms, self.requests, out);
            line.has_asked(now.monotonic, self.requests, registration, standing);
        }
        Ok(())
    }

    /// Takes a frame of the server, and appends the answer to it if it wants one.
    pub fn hear(
        &mut self,
        now: Instant,
        frame: &Frame<'_>,
        out: &mut Vec<u8>,
    ) -> Result<Option<Heard>, Nonsense> {
        if let Some(line) = &mut self.line {
            line.is_heard(now + self.silence);
        }
        match frame.kind {
            Kind::Heartbeat { .. } => {
                write_heartbeat_ack(out, frame);
                Ok(None)
            }
            Kind::Response { status } => Ok(self.on_answer(now, status, frame)?),
            Kind::Request { .. } | Kind::OneWay { .. } => {
                let heard = if frame.class == received_data::CLASS.as_bytes() {
                    self.list(ReceivedData::decode(frame.content)?)?
                } else if frame.class == received_config_data::CLASS.as_bytes() {
                    self.value(ReceivedConfigData::decode(frame.content)?)
                } else {
                    return Ok(None);
                };
                if matches!(frame.kind, Kind::Request { .. }) {
                    write_taken(frame, out);
                }
                Ok(heard)
            }
            Kind::HeartbeatAck { .. } => Ok(None),
        }
    }

    /// How a registration went. One that has changed since is said again at once, one that the server does not take after a while.
    fn on_answer(
        &mut self,
        now: Instant,
        status: Status,
        frame: &Frame<'_>,
    ) -> Result<Option<Heard>, MessageError> {
        let Some(line) = &mut self.line else {
            return Ok(None);
        };
        let Some(asked) = line.answered(frame.request_id) else {
            return Ok(None);
        };
        let Asked {
            registration,
            version,
            ..
        } = asked;
        let answer = Answer::read(status, frame, version)?;
        let Some(standing) = self.registrations.get_mut(&registration) else {
            return Ok(None);
        };
        if standing.version != version {
            line.say_at(now, registration, standing);
            return Ok(None);
        }
        Ok(Some(match answer {
            Answer::NotTaken(why) => {
                let pause = standing.pause(self.who.id ^ u64::from(frame.request_id));
                line.say_at(now + pause, registration.clone(), standing);
                Heard::Refused {
                    registration,
                    why,
                    is_for_good: false,
                }
            }
            // Taken back, in either case.
            _ if standing.returns => {
                standing.come_back();
                line.say_at(now, registration, standing);
                return Ok(None);
            }
            _ if standing.boxes.is_none() => {
                self.registrations.remove(&registration);
                Heard::Taken(registration)
            }
            Answer::Taken => {
                standing.be_taken();
                Heard::Taken(registration)
            }
            Answer::Refused(why) => {
                standing.phase = Phase::Refused;
                Heard::Refused {
                    registration,
                    why,
                    is_for_good: true,
                }
            }
        }))
    }

    /// Who publishes a service, unless that was subscribed to once and is no more.
    fn list(&self, push: ReceivedData<'_>) -> Result<Option<Heard>, Nonsense> {
        let version = push.version.ok_or(Nonsense::NoVersion)?;
        let data_info_id = DataInfoId::new(&push.data_id, &push.instance_id, &push.group);
        let scope = Scope::from_wire(Some(&push.scope));
        let subscriber = self.as_made(&Registration::Subscriber(data_info_id, scope));
        Ok(subscriber.map(|subscriber| Heard::List {
            data_info_id: subscriber.service().clone(),
            scope,
            data_center: push.segment.into_owned(),
            version: DatumVersion::new(u64::try_from(version).unwrap_or_default()),
            zones: push.data,
        }))
    }

    fn value(&self, push: ReceivedConfigData) -> Option<Heard> {
        let data_info_id = DataInfoId::new(&push.data_id, &push.instance_id, &push.group);
        let configurator = self.as_made(&Registration::Configurator(data_info_id))?;
        Some(Heard::Value {
            data_info_id: configurator.service().clone(),
            // Some servers give none where there is no value.
            version: push.version.unwrap_or_default(),
            value: push.value,
        })
    }

    /// A registration that is not being taken back, in the copy by which whoever made it finds it at once.
    fn as_made(&self, registration: &Registration) -> Option<&Registration> {
        let (made, standing) = self.registrations.get_key_value(registration)?;
        standing.boxes.as_ref().map(|_| made)
    }
}

/// How a registration went.
enum Answer {
    Taken,
    /// For the time being, and why.
    NotTaken(String),
    /// For good.
    Refused(String),
}

impl Answer {
    /// What a server says to a registration of this version.
    fn read(status: Status, frame: &Frame<'_>, version: i64) -> Result<Self, MessageError> {
        if frame.class != register_response::CLASS.as_bytes() {
            return Ok(Self::NotTaken(status.name().to_owned()));
        }
        let response = RegisterResponse::decode(frame.content)?;
        let why = response.message.unwrap_or_default().into_owned();
        Ok(if response.success && response.refused {
            Self::Refused(why)
        } else if response.success && response.version == version {
            Self::Taken
        } else {
            Self::NotTaken(why)
        })
    }
}

/// Tells the server that a push has arrived, whether or not it is news.
fn write_taken(push: &Frame<'_>, out: &mut Vec<u8>) {
    let taken = PushResult {
        success: true,
        message: None,
    };
    let head = Head::answer(push, Status::Success, result::CLASS);
    head.write(out, |out| taken.encode(out));
}

#[cfg(test)]
mod tests;
