//! The Bolt client state machine: it publishes, subscribes and receives provider lists.
//!
//! It takes frames and produces bytes; the driver owns the socket, clock and randomness.
//! Registrations outlive a connection, and are all resent to the next server.
//!
//! ```text
//! register, unregister ──► desired state                        client/registration.rs
//! poll_transmit ──► frames that this server has not seen        client/connection.rs
//! on_frame ◀── responses: accepted, or retried later; lists     client/list.rs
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

/// The maximum size of a frame from a server: the largest list plus its prefix.
pub const PUSH_BYTES_MAX: usize = limits::LIST_BYTES_MOST + limits::FRAME_BYTES_MAX;

/// The protocol state of one client.
#[derive(Debug)]
pub struct Client {
    who: Identity,
    /// How long a server may be silent before it is sent a heartbeat.
    silence: Duration,
    /// The desired registrations, and those being unregistered.
    registrations: BTreeMap<Registration, Standing>,
    /// The number of registrations that are not being unregistered.
    wanted: usize,
    /// The current connection, if any.
    line: Option<Line>,
    /// The last registration number, connection number and request id issued.
    registered: u64,
    connections: u32,
    requests: u32,
}

/// How a client identifies itself to servers.
#[derive(Clone, Debug)]
pub struct Identity {
    /// A random number that keeps the registration ids of different clients apart.
    pub id: u64,
    /// The application name shown to operators.
    pub app: Name,
    /// The client's zone.
    pub zone: Name,
    /// The access key, for servers that require one.
    pub key: Option<Signer>,
}

/// A push or registration result received from a server.
#[derive(Debug, PartialEq, Eq)]
pub enum Heard {
    /// The publishers of a service in one data center.
    List {
        /// The service.
        data_info_id: DataInfoId,
        /// The scope of the subscription.
        scope: Scope,
        /// The data center.
        data_center: String,
        /// The list's version. The list is new only if this exceeds all earlier versions.
        version: DatumVersion,
        /// The published strings, by zone.
        zones: Vec<(String, Boxes)>,
    },
    /// A configuration value set by operators, or its absence.
    Value {
        /// The value's id.
        data_info_id: DataInfoId,
        /// The value's version. The value is new only if this exceeds all earlier versions.
        version: i64,
        /// The value, or `None` if it is unset or removed.
        value: Option<String>,
    },
    /// The server accepted a registration or its removal.
    Taken(Registration),
    /// The server rejected a registration.
    Refused {
        /// The rejected registration.
        registration: Registration,
        /// The server's message.
        why: String,
        /// Whether the registration can never succeed unchanged. It is then not retried.
        is_for_good: bool,
    },
}

/// An invalid message from a server.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Nonsense {
    /// The message cannot be decoded.
    #[error(transparent)]
    Message(#[from] MessageError),
    /// A pushed list has no version.
    #[error("the server pushed a provider list without a version")]
    NoVersion,
}

impl Client {
    /// Creates a client without registrations. It sends a heartbeat when its server has been silent
    /// for the given time.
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

    /// Returns the number of registrations that are not being unregistered.
    pub fn wants(&self) -> usize {
        self.wanted
    }

    /// Returns whether the removal of this registration still has to reach a server.
    pub fn takes_back(&self, registration: &Registration) -> bool {
        let standing = self.registrations.get(registration);
        standing.is_some_and(|standing| standing.boxes.is_none())
    }

    /// Returns whether any removal still has to reach a server.
    pub fn takes_anything_back(&self) -> bool {
        self.registrations.len() > self.wanted
    }

    /// Adds a registration, or updates a publisher's strings. Returns whether anything changed.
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

    /// Removes a registration.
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

    /// Starts a new connection, on which all registrations will be sent.
    pub fn connected(&mut self, now: Instant) {
        self.connections += 1;
        self.line = Some(Line::new(self.connections, now + self.silence));
    }

    /// Ends the current connection.
    pub fn disconnected(&mut self) {
        self.line = None;
    }

    /// Returns when to call [`Self::poll_transmit`] if nothing else happens first.
    pub fn next_timeout(&self) -> Option<Instant> {
        self.line.as_ref().map(Line::next_timeout)
    }

    /// Appends the next registrations that this server has not seen, and a heartbeat if it has been
    /// silent. Appends nothing if nothing is due.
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

    /// Handles a frame from the server, and appends a response if the frame needs one.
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

    /// Handles the response to a registration. A registration that has changed since is resent at
    /// once, and a rejected one after a backoff.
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
            // The removal is complete, whether the server accepted or permanently refused it.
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

    /// Converts a pushed list to an event, unless the subscription has ended.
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
            // Some servers send no version when there is no value.
            version: push.version.unwrap_or_default(),
            value: push.value,
        })
    }

    /// Returns the stored key of an active registration. It shares its allocation with the caller's
    /// key, which makes the caller's lookup fast.
    fn as_made(&self, registration: &Registration) -> Option<&Registration> {
        let (made, standing) = self.registrations.get_key_value(registration)?;
        standing.boxes.as_ref().map(|_| made)
    }
}

/// The server's decision on a registration.
enum Answer {
    Taken,
    /// Rejected temporarily, with the reason.
    NotTaken(String),
    /// Rejected permanently, with the reason.
    Refused(String),
}

impl Answer {
    /// Decodes the response to a registration with this version.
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

/// Acknowledges a push, whether or not it is new.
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
