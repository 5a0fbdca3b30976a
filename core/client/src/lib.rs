//! The Bolt client state machine: it publishes, subscribes and receives provider lists.
//!
//! It takes frames and produces bytes; the driver owns the socket, clock and randomness.
//! Registrations outlive a connection, and are all resent to the next server.
//!
//! ```text
//! register, unregister ──► desired state                        registration.rs
//! poll_transmit ──► frames that this server has not seen        connection.rs
//! on_frame ◀── responses: accepted, or retried later; lists     list.rs
//! ```
//!
//! [`ConnectionPool`] spreads a client over several of these machines, and tracks its calls.
//!
//! This crate may use only `rollcall-protocol`, without the feature `server`: every application
//! that uses `rollcall-client` compiles it.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod balance;
mod calls;
mod connection;
pub mod limits;
mod list;
mod placement;
mod pool;
mod registration;
mod request;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use rollcall_protocol::bolt::{Frame, Head, Kind, Protocol, Status, write_heartbeat_ack};
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{DataInfoId, Name, Scope};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::sofa::Signer;
use rollcall_protocol::sofa::packed::Compression;
use rollcall_protocol::sofa::{
    Boxes, MessageError, PushResult, ReceivedConfigData, ReceivedData, RegisterResponse,
    received_config_data, received_data, register_response, result,
};

pub use balance::Balancer;
pub use calls::{CallEvent, CallFailure, CallId};
pub use connection::HeartbeatTimeout;
pub use list::{Change, List, Provider, ProviderLists};
pub use pool::{ConnectionPool, PoolOptions};
pub use registration::RegistrationKey;
pub use request::{Delivery, Request, RequestRefusal, Response};

use connection::{PendingRegistration, ServerConnection};
use registration::{RegistrationPhase, RegistrationState};

/// The maximum size of a frame from a server: the largest list plus its prefix.
pub const PUSH_BYTES_MAX: usize = limits::LIST_BYTES_CONFIGURABLE_MAX + limits::FRAME_BYTES_MAX;

/// The protocol state of one client.
#[derive(Debug)]
pub struct ClientMachine {
    identity: ClientIdentity,
    /// How long a server may be silent before it is sent a heartbeat.
    heartbeat_interval: Duration,
    /// The desired registrations, and those being unregistered.
    registrations: BTreeMap<RegistrationKey, RegistrationState>,
    /// The number of registrations that are not being unregistered.
    active_count: usize,
    /// The current connection, if any.
    connection: Option<ServerConnection>,
    /// The last registration number, connection number and request id issued.
    last_registration: u64,
    last_connection: u32,
    last_request: u32,
    /// The format that subscribers ask for.
    compression: Compression,
    /// What has happened to requests, if a pool collects that.
    steps: Option<Vec<RequestStep>>,
}

/// What happened to the request of a registration.
#[derive(Debug)]
enum RequestStep {
    Sent { request_id: u32, registration: RegistrationKey, is_removal: bool, delivery: Delivery },
    Answered { request_id: u32, status: Status, outcome: RegistrationOutcome },
    TimedOut { request_id: u32 },
}

/// How a client identifies itself to servers.
#[derive(Clone, Debug)]
pub struct ClientIdentity {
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
pub enum ServerEvent {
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
    Accepted(RegistrationKey),
    /// The server rejected a registration.
    Refused {
        /// The rejected registration.
        registration: RegistrationKey,
        /// The server's message.
        reason: String,
        /// Whether the registration can never succeed unchanged. It is then not retried.
        is_permanent: bool,
    },
}

/// An invalid message from a server.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidServerMessage {
    /// The message cannot be decoded.
    #[error(transparent)]
    Message(#[from] MessageError),
    /// A pushed list has no version.
    #[error("the server pushed a provider list without a version")]
    NoVersion,
}

impl ClientMachine {
    /// Creates a client without registrations. It sends a heartbeat when its server has been silent
    /// for the given time.
    pub fn new(identity: ClientIdentity, heartbeat_interval: Duration) -> Self {
        Self {
            identity,
            heartbeat_interval,
            registrations: BTreeMap::new(),
            active_count: 0,
            connection: None,
            last_registration: 0,
            last_connection: 0,
            last_request: 0,
            compression: Compression::Zstd,
            steps: None,
        }
    }

    /// Returns the number of registrations that are not being unregistered.
    pub fn registration_count(&self) -> usize {
        self.active_count
    }

    /// Returns whether the removal of this registration still has to reach a server.
    pub fn is_unregistering(&self, registration: &RegistrationKey) -> bool {
        let state = self.registrations.get(registration);
        state.is_some_and(|state| state.boxes.is_none())
    }

    /// Returns whether any removal still has to reach a server.
    pub fn has_pending_removals(&self) -> bool {
        self.registrations.len() > self.active_count
    }

    /// Adds a registration, or updates a publisher's strings. Returns whether anything changed.
    pub fn register(&mut self, now: Instant, registration: RegistrationKey, boxes: Boxes) -> bool {
        self.register_as(now, registration, boxes, Delivery::Acknowledged)
    }

    fn register_as(
        &mut self,
        now: Instant,
        registration: RegistrationKey,
        boxes: Boxes,
        delivery: Delivery,
    ) -> bool {
        let state = match self.registrations.entry(registration.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                self.last_registration += 1;
                entry.insert(RegistrationState::new(self.last_registration))
            }
        };
        // Repeating a oneway registration is a change if it asks for the missing response.
        let confirms = delivery == Delivery::Acknowledged && state.is_oneway();
        if (state.boxes.as_ref() == Some(&boxes) && !confirms) || state.reregister {
            return false;
        }
        self.active_count += usize::from(state.boxes.is_none());
        if state.is_unregistering() && registration.is_subscription() {
            state.reregister = true;
            return true;
        }
        state.change(Some(boxes), delivery);
        if let Some(connection) = &mut self.connection {
            connection.on_change(now, registration, state);
        }
        true
    }

    /// Removes a registration.
    pub fn unregister(&mut self, now: Instant, registration: &RegistrationKey) {
        self.unregister_as(now, registration, Delivery::Acknowledged);
    }

    fn unregister_as(&mut self, now: Instant, registration: &RegistrationKey, delivery: Delivery) {
        let Some(state) = self.registrations.get_mut(registration) else {
            return;
        };
        if state.boxes.is_none() && !state.reregister {
            return;
        }
        self.active_count -= 1;
        if std::mem::take(&mut state.reregister) {
            return;
        }
        state.change(None, delivery);
        if state.is_unsent() {
            self.registrations.remove(registration);
        } else if let Some(connection) = &mut self.connection {
            connection.on_change(now, registration.clone(), state);
        }
    }

    /// Starts a new connection, on which all registrations will be sent.
    pub fn on_connected(&mut self, now: Instant) {
        self.last_connection += 1;
        self.connection =
            Some(ServerConnection::new(self.last_connection, now + self.heartbeat_interval));
    }

    /// Ends the current connection.
    pub fn on_disconnected(&mut self) {
        self.connection = None;
    }

    /// Returns when to call [`Self::poll_transmit`] if nothing else happens first.
    pub fn next_timeout(&self) -> Option<Instant> {
        self.connection.as_ref().map(ServerConnection::next_timeout)
    }

    /// Appends the next registrations that this server has not seen, and a heartbeat if it has been
    /// silent. Appends nothing if nothing is due.
    pub fn poll_transmit(&mut self, now: Now, out: &mut Vec<u8>) -> Result<(), HeartbeatTimeout> {
        let Some(connection) = &mut self.connection else {
            return Ok(());
        };
        if connection.poll_heartbeat(now.monotonic, self.heartbeat_interval)? {
            Head::heartbeat(Protocol::V1, next_id(&mut self.last_request)).write(out, |_| {});
        }
        while let Some(request_id) =
            connection.retry_timed_out(now.monotonic, &mut self.registrations)
        {
            if let Some(steps) = &mut self.steps {
                steps.push(RequestStep::TimedOut { request_id });
            }
        }
        while let Some(registration) = connection.next(now.monotonic, &mut self.registrations) {
            let Some(state) = self.registrations.get_mut(&registration) else {
                continue;
            };
            let request_id = next_id(&mut self.last_request);
            let (delivery, is_removal) = (state.delivery, state.boxes.is_none());
            state.write(
                &self.identity,
                self.compression,
                &registration,
                now.wall_ms,
                request_id,
                out,
            );
            let awaited = match delivery {
                Delivery::Acknowledged => Some(request_id),
                // A removal that is lost with its connection must be repeated, so it is remembered
                // until the server has read past it.
                Delivery::Oneway if is_removal => {
                    let heartbeat = next_id(&mut self.last_request);
                    Head::heartbeat(Protocol::V1, heartbeat).write(out, |_| {});
                    Some(heartbeat)
                }
                Delivery::Oneway => None,
            };
            if let Some(steps) = &mut self.steps {
                let registration = registration.clone();
                steps.push(RequestStep::Sent { request_id, registration, is_removal, delivery });
            }
            connection.on_sent(now.monotonic, awaited, registration, state);
        }
        Ok(())
    }

    /// Handles a frame from the server, and appends a response if the frame needs one.
    pub fn on_frame(
        &mut self,
        now: Instant,
        frame: &Frame<'_>,
        out: &mut Vec<u8>,
    ) -> Result<Option<ServerEvent>, InvalidServerMessage> {
        if let Some(connection) = &mut self.connection {
            connection.on_received(now + self.heartbeat_interval);
        }
        match frame.kind {
            Kind::Heartbeat { .. } => {
                write_heartbeat_ack(out, frame);
                Ok(None)
            }
            Kind::Response { status } => Ok(self.on_response(now, status, frame)?),
            Kind::Request { .. } | Kind::OneWay { .. } => {
                let event = if frame.class == received_data::CLASS.as_bytes() {
                    self.on_list(ReceivedData::decode(frame.content)?)?
                } else if frame.class == received_config_data::CLASS.as_bytes() {
                    self.on_value(ReceivedConfigData::decode(frame.content)?)
                } else {
                    return Ok(None);
                };
                if matches!(frame.kind, Kind::Request { .. }) {
                    write_push_ack(frame, out);
                }
                Ok(event)
            }
            Kind::HeartbeatAck { .. } => {
                let connection = self.connection.as_mut();
                let removal = connection.and_then(|it| it.take_pending(frame.request_id, true));
                let outcome = RegistrationOutcome::Accepted;
                Ok(removal.and_then(|it| self.on_outcome(now, frame.request_id, it, outcome)))
            }
        }
    }

    /// Handles the response to a registration.
    fn on_response(
        &mut self,
        now: Instant,
        status: Status,
        frame: &Frame<'_>,
    ) -> Result<Option<ServerEvent>, MessageError> {
        let (connection, request_id) = (self.connection.as_mut(), frame.request_id);
        let Some(pending) = connection.and_then(|it| it.take_pending(request_id, false)) else {
            return Ok(None);
        };
        let outcome = RegistrationOutcome::read(status, frame, pending.version)?;
        if let Some(steps) = &mut self.steps {
            let outcome = outcome.clone();
            steps.push(RequestStep::Answered { request_id, status, outcome });
        }
        Ok(self.on_outcome(now, request_id, pending, outcome))
    }

    /// Completes a request. A registration that has changed since is resent at once, and a rejected
    /// one after a backoff.
    fn on_outcome(
        &mut self,
        now: Instant,
        request_id: u32,
        pending: PendingRegistration,
        outcome: RegistrationOutcome,
    ) -> Option<ServerEvent> {
        let (connection, registration) = (self.connection.as_mut()?, pending.registration);
        let state = self.registrations.get_mut(&registration)?;
        if state.version != pending.version {
            connection.schedule(now, registration, state);
            return None;
        }
        Some(match outcome {
            RegistrationOutcome::Retry(reason) => {
                let delay = state.retry_delay(self.identity.id ^ u64::from(request_id));
                connection.schedule(now + delay, registration.clone(), state);
                ServerEvent::Refused { registration, reason, is_permanent: false }
            }
            // The removal is complete, whether the server accepted or permanently refused it.
            _ if state.reregister => {
                state.register_again();
                connection.schedule(now, registration, state);
                return None;
            }
            _ if state.boxes.is_none() => {
                self.registrations.remove(&registration);
                ServerEvent::Accepted(registration)
            }
            RegistrationOutcome::Accepted => {
                state.mark_accepted();
                ServerEvent::Accepted(registration)
            }
            RegistrationOutcome::Refused(reason) => {
                state.phase = RegistrationPhase::Refused;
                ServerEvent::Refused { registration, reason, is_permanent: true }
            }
        })
    }

    /// Converts a pushed list to an event, unless the subscription has ended.
    fn on_list(&self, push: ReceivedData<'_>) -> Result<Option<ServerEvent>, InvalidServerMessage> {
        let version = push.version.ok_or(InvalidServerMessage::NoVersion)?;
        let data_info_id = DataInfoId::new(&push.data_id, &push.instance_id, &push.group);
        let scope = Scope::from_wire(Some(&push.scope));
        let subscriber = self.find_active(&RegistrationKey::Subscriber(data_info_id, scope));
        Ok(subscriber.map(|subscriber| ServerEvent::List {
            data_info_id: subscriber.service().clone(),
            scope,
            data_center: push.segment.into_owned(),
            version: DatumVersion::new(u64::try_from(version).unwrap_or_default()),
            zones: push.data,
        }))
    }

    fn on_value(&self, push: ReceivedConfigData) -> Option<ServerEvent> {
        let data_info_id = DataInfoId::new(&push.data_id, &push.instance_id, &push.group);
        let configurator = self.find_active(&RegistrationKey::Configurator(data_info_id))?;
        Some(ServerEvent::Value {
            data_info_id: configurator.service().clone(),
            // Some servers send no version when there is no value.
            version: push.version.unwrap_or_default(),
            value: push.value,
        })
    }

    /// Returns the stored key of an active registration. It shares its allocation with the caller's
    /// key, which makes the caller's lookup fast.
    fn find_active(&self, registration: &RegistrationKey) -> Option<&RegistrationKey> {
        let (key, state) = self.registrations.get_key_value(registration)?;
        state.boxes.as_ref().map(|_| key)
    }
}

/// The server's decision on a registration.
#[derive(Clone, Debug)]
enum RegistrationOutcome {
    Accepted,
    /// Rejected temporarily, with the reason.
    Retry(String),
    /// Rejected permanently, with the reason.
    Refused(String),
}

impl RegistrationOutcome {
    /// Decodes the response to a registration with this version.
    fn read(status: Status, frame: &Frame<'_>, version: i64) -> Result<Self, MessageError> {
        if frame.class != register_response::CLASS.as_bytes() {
            return Ok(Self::Retry(status.name().to_owned()));
        }
        let response = RegisterResponse::decode(frame.content)?;
        let reason = response.message.unwrap_or_default().into_owned();
        Ok(if response.success && response.refused {
            Self::Refused(reason)
        } else if response.success && response.version == version {
            Self::Accepted
        } else {
            Self::Retry(reason)
        })
    }
}

/// Issues the request id after `last`.
fn next_id(last: &mut u32) -> u32 {
    *last = last.wrapping_add(1);
    *last
}

/// Acknowledges a push, whether or not it is new.
fn write_push_ack(push: &Frame<'_>, out: &mut Vec<u8>) {
    let ack = PushResult { success: true, message: None };
    let head = Head::answer(push, Status::Success, result::CLASS);
    head.write(out, |out| ack.encode(out));
}

#[cfg(test)]
mod tests;
