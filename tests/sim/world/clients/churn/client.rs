//! A simulated client that behaves like the Java client: it registers again on every connection,
//! resends unanswered requests, and accepts a push only if its version is newer than the one it
//! holds.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use rollcall_core::session::request::{ClientRequest, RegistrationInfo};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::lifetime::Lifetime;
use rollcall_protocol::model::names::{DataInfoId, RegisterId, Scope};
use rollcall_protocol::sofa::Boxes;

use super::ConnectionKey;

/// The content of a push: the published texts by zone.
pub(super) type TextsByZone = BTreeMap<String, Vec<String>>;

pub(super) struct SimClient {
    /// The offset of the client's clock from the world's.
    pub(super) clock_offset_ms: i64,
    /// Whether registrations get a new timestamp on each connection. The Java client does this; the
    /// Node.js client does not.
    pub(super) renews_timestamps: bool,
    pub(super) peer: SocketAddr,
    /// Whether the client's process is running.
    pub(super) is_alive: bool,
    pub(super) connection: Option<ConnectionKey>,
    pub(super) reconnects_at: Instant,
    /// Whether the client waits for each response before it sends the next request.
    pub(super) one_at_a_time: bool,
    pub(super) publishers: Vec<ClientPublisher>,
    pub(super) subscribers: Vec<ClientSubscriber>,
}

pub(super) struct ClientPublisher {
    pub(super) service: usize,
    pub(super) register_id: String,
    pub(super) zone: &'static str,
    pub(super) version: i64,
    pub(super) timestamp: i64,
    pub(super) text: String,
    /// False while the publisher is being unregistered.
    pub(super) is_registered: bool,
    pub(super) state: SendState,
    /// The last acknowledged version and the connection it was acknowledged on.
    pub(super) acknowledged: Option<(i64, ConnectionKey)>,
}

pub(super) struct ClientSubscriber {
    pub(super) service: usize,
    pub(super) register_id: String,
    pub(super) zone: &'static str,
    pub(super) scope: Scope,
    pub(super) is_registered: bool,
    pub(super) state: SendState,
    pub(super) held: Option<(i64, TextsByZone)>,
}

/// The progress of a registration request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SendState {
    Due,
    SentAt(Instant),
    Answered,
}

impl SendState {
    /// Whether the request has to be sent: for the first time, or again after one second.
    fn is_due(self, now: Instant) -> bool {
        match self {
            Self::Due => true,
            Self::SentAt(at) => now.since(at).as_millis() >= 1000,
            Self::Answered => false,
        }
    }
}

impl SimClient {
    /// Marks every registration to be sent on the new connection.
    pub(super) fn on_connected(&mut self, wall_ms: u64, key: ConnectionKey) {
        self.connection = Some(key);
        let timestamp = self.timestamp(wall_ms);
        for publishing in &mut self.publishers {
            publishing.state = SendState::Due;
            if self.renews_timestamps {
                publishing.timestamp = timestamp;
            }
        }
        for subscribing in &mut self.subscribers {
            subscribing.state = SendState::Due;
        }
    }

    /// The time on the client's clock.
    pub(super) fn timestamp(&self, wall_ms: u64) -> i64 {
        wall_ms.cast_signed() + self.clock_offset_ms
    }

    /// Returns the requests that are due.
    pub(super) fn requests(&mut self, now: Instant, services: &[DataInfoId]) -> Vec<ClientRequest> {
        let waits =
            |sending: SendState| matches!(sending, SendState::SentAt(_)) && !sending.is_due(now);
        let is_waiting = self.publishers.iter().any(|one| waits(one.state))
            || self.subscribers.iter().any(|one| waits(one.state));
        if self.one_at_a_time && is_waiting {
            return Vec::new();
        }
        let limit = if self.one_at_a_time { 1 } else { usize::MAX };
        let publishers = self.publishers.iter_mut();
        let publishers =
            publishers.filter(|one| one.state.is_due(now)).map(|one| one.request(now, services));
        let subscribers = self.subscribers.iter_mut();
        let subscribers =
            subscribers.filter(|one| one.state.is_due(now)).map(|one| one.request(now, services));
        publishers.chain(subscribers).take(limit).collect()
    }

    /// Handles a response. Responses to an older version are ignored.
    pub(super) fn on_answer(&mut self, key: ConnectionKey, register_id: &str, version: i64) {
        let mut publishers = self.publishers.iter_mut();
        if let Some(one) = publishers.find(|one| one.register_id == register_id)
            && one.version == version
        {
            one.state = SendState::Answered;
            one.acknowledged = Some((version, key));
        }
        let mut subscribers = self.subscribers.iter_mut();
        if let Some(one) = subscribers.find(|one| one.register_id == register_id)
            && one.wire_version() == version
        {
            one.state = SendState::Answered;
        }
        self.publishers.retain(|one| one.is_registered || one.state != SendState::Answered);
        self.subscribers.retain(|one| one.is_registered || one.state != SendState::Answered);
    }

    /// Handles a push.
    pub(super) fn on_push(&mut self, register_ids: &[String], version: i64, zones: &TextsByZone) {
        for one in &mut self.subscribers {
            let is_newer = one.held.as_ref().is_none_or(|(held, _)| *held < version);
            if register_ids.contains(&one.register_id) && is_newer {
                one.held = Some((version, zones.clone()));
            }
        }
    }
}

impl ClientPublisher {
    fn request(&mut self, now: Instant, services: &[DataInfoId]) -> ClientRequest {
        self.state = SendState::SentAt(now);
        let units: Vec<u16> = self.text.encode_utf16().collect();
        ClientRequest::Publisher {
            info: declared(
                &services[self.service],
                &self.register_id,
                self.version,
                self.timestamp,
                self.zone,
            ),
            boxes: self.is_registered.then(|| Boxes::from_utf16([units.as_slice()])),
        }
    }
}

impl ClientSubscriber {
    fn wire_version(&self) -> i64 {
        if self.is_registered { 1 } else { 2 }
    }

    fn request(&mut self, now: Instant, services: &[DataInfoId]) -> ClientRequest {
        self.state = SendState::SentAt(now);
        let id = &services[self.service];
        ClientRequest::Subscriber {
            info: declared(id, &self.register_id, self.wire_version(), 0, self.zone),
            scope: self.scope,
            compression: None,
            registers: self.is_registered,
        }
    }
}

pub(super) fn declared(
    id: &DataInfoId,
    register_id: &str,
    version: i64,
    timestamp: i64,
    zone: &str,
) -> RegistrationInfo {
    RegistrationInfo {
        data_info_id: id.clone(),
        register_id: RegisterId::new(register_id),
        version,
        timestamp,
        zone: zone.into(),
        app: "app".into(),
        lifetime: Lifetime::Default,
    }
}
