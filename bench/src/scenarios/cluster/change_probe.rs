//! One publisher of several services, and subscribers of all of them on several nodes. Records when
//! each subscriber receives a change.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use rollcall_core::model::names::Scope;
use rollcall_core::model::version::DatumVersion;
use rollcall_core::protocol::bolt::{Frame, Kind as FrameKind};
use rollcall_core::protocol::sofa::{ReceivedData, received_data};

use crate::harness::clients::{Address, Clients, FrameHandler};
use crate::harness::passive_clients::is_accepted;
use crate::harness::wire::{self, Registration};

/// The time limit for a change, even right after a node was killed.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The index of the publisher's connection. Subscribers follow.
const PUBLISHER: usize = 0;
const TEXT_BYTES: usize = 200;

/// The publisher and the subscribers.
pub(super) struct ChangeProbe {
    clients: Clients,
    state: ProbeState,
    /// The number of changes so far.
    version: i64,
}

/// What the clients have received.
struct ProbeState {
    /// The index of each service.
    services: BTreeMap<String, usize>,
    /// The value of the latest change.
    text: String,
    /// When the latest change of each service was acknowledged.
    answered: Vec<Option<Instant>>,
    /// What each subscriber has received for each service.
    subscribers: Vec<Vec<Delivery>>,
    acknowledgement: Vec<u8>,
    /// Descriptions of server misbehavior.
    faults: Vec<String>,
}

#[derive(Clone, Copy, Default)]
struct Delivery {
    version: i64,
    /// When the latest change arrived, if it has.
    changed: Option<Instant>,
}

impl ChangeProbe {
    /// Publishes the services at `publisher`, then subscribes to them at each of `subscribers`.
    pub(super) fn open(
        services: Vec<String>,
        publisher: Address,
        subscribers: &[Address],
    ) -> io::Result<Self> {
        let mut clients = Clients::new()?;
        clients.connect(publisher, 1)?;
        let count = services.len();
        let mut probe = Self {
            clients,
            state: ProbeState {
                services: services.into_iter().zip(0..).collect(),
                text: String::new(),
                answered: vec![None; count],
                subscribers: vec![vec![Delivery::default(); count]; subscribers.len()],
                acknowledgement: wire::acknowledgement(),
                faults: Vec::new(),
            },
            version: 0,
        };
        probe.change(|_| true)?;
        probe.wait(ProbeState::is_answered)?;
        for (number, &subscriber) in subscribers.iter().enumerate() {
            let connection = probe.clients.connect(subscriber, 1)?.start;
            let mut frames = Vec::new();
            for (data_id, service) in &probe.state.services {
                let kind = u16::try_from(2 + number).expect("a few subscribers");
                let registration = registration(data_id, kind, *service, 1);
                registration.subscribe_in(Scope::Global, request_id(*service), &mut frames);
            }
            probe.clients.register(connection, &frames)?;
        }
        probe.wait(ProbeState::is_delivered)?;
        Ok(probe)
    }

    /// Publishes a new value for the services selected by `of`, without waiting.
    pub(super) fn change(&mut self, of: impl Fn(&str) -> bool) -> io::Result<()> {
        self.version += 1;
        let state = &mut self.state;
        state.text = wire::text(self.version.cast_unsigned(), TEXT_BYTES);
        let boxes = [state.text.as_str()].into_iter().collect();
        let mut frames = Vec::new();
        for (data_id, &service) in state.services.iter().filter(|(data_id, _)| of(data_id)) {
            state.answered[service] = None;
            let subscribers = state.subscribers.iter_mut();
            subscribers.for_each(|delivery| delivery[service].changed = None);
            let registration = registration(data_id, 1, service, self.version);
            registration.publish(request_id(service), &boxes, &mut frames);
        }
        self.clients.register(PUBLISHER, &frames)
    }

    /// Waits until the latest change is acknowledged and has reached all subscribers.
    pub(super) fn await_delivery(&mut self) -> io::Result<()> {
        self.wait(|state| state.is_answered() && state.is_delivered())
    }

    fn wait(&mut self, done: impl Fn(&ProbeState) -> bool) -> io::Result<()> {
        let is_done = self.clients.poll_until(TIMEOUT, &mut self.state, |state| {
            !state.faults.is_empty() || done(state)
        })?;
        if let Some(fault) = self.state.faults.pop() {
            return Err(io::Error::other(fault));
        }
        if is_done {
            return Ok(());
        }
        let missing = self.state.answered.iter().filter(|at| at.is_none()).count();
        Err(io::Error::other(format!(
            "a change was not shown to everybody within {TIMEOUT:?}; {missing} registrations are not answered"
        )))
    }

    /// Returns when the latest change of a service was acknowledged.
    pub(super) fn acknowledged_at(&self, data_id: &str) -> Option<Instant> {
        self.state.answered[self.state.services[data_id]]
    }

    /// Returns when each subscriber received the latest change of a service.
    pub(super) fn delivered_at(&self, data_id: &str) -> Vec<Option<Instant>> {
        let service = self.state.services[data_id];
        let subscribers = self.state.subscribers.iter();
        subscribers.map(|delivery| delivery[service].changed).collect()
    }
}

fn registration(data_id: &str, kind: u16, service: usize, version: i64) -> Registration {
    Registration {
        data_id: data_id.to_owned(),
        register_id: wire::register_id(kind, service),
        version,
    }
}

fn request_id(service: usize) -> u32 {
    u32::try_from(service).expect("fewer than request ids")
}

impl ProbeState {
    fn is_answered(&self) -> bool {
        self.answered.iter().all(Option::is_some)
    }

    fn is_delivered(&self) -> bool {
        let mut all = self.subscribers.iter().flatten();
        all.all(|delivery| delivery.changed.is_some())
    }

    fn on_push(&mut self, subscriber: usize, push: &ReceivedData<'_>) {
        let now = Instant::now();
        let Some(&service) = self.services.get(&*push.data_id) else {
            return self.faults.push(format!("a push of {}", push.data_id));
        };
        let delivery = &mut self.subscribers[subscriber][service];
        let version = push.version.unwrap_or(0);
        let mut texts = push.data.iter().flat_map(|(_, boxes)| boxes.texts()).flatten();
        match texts.next() {
            // The service is published only in another data center.
            None if version == DatumVersion::UNKNOWN.wire() => {}
            None => self.faults.push(format!("{} was shown empty", push.data_id)),
            Some(_) if version < delivery.version => {
                let (from, data_id) = (delivery.version, &push.data_id);
                let fault = format!("{data_id} went back from version {from} to {version}");
                self.faults.push(fault);
            }
            Some(text) => {
                delivery.version = version;
                if text.to_string_lossy() == self.text {
                    delivery.changed.get_or_insert(now);
                }
            }
        }
    }
}

impl FrameHandler for ProbeState {
    fn on_frame(&mut self, connection: usize, frame: &Frame<'_>, out: &mut Vec<u8>) {
        match frame.kind {
            FrameKind::Request { .. } if frame.class == received_data::CLASS.as_bytes() => {
                wire::append_as(out, &self.acknowledgement, frame.request_id);
                match ReceivedData::decode(frame.content) {
                    Ok(push) => self.on_push(connection - 1, &push),
                    Err(error) => self.faults.push(error.to_string()),
                }
            }
            FrameKind::Response { .. } if is_accepted(frame) => {
                if connection == PUBLISHER {
                    self.answered[frame.request_id as usize] = Some(Instant::now());
                }
            }
            _ => self.faults.push("a registration was refused".to_owned()),
        }
    }

    fn on_close(&mut self, connection: usize) {
        self.faults.push(format!("connection {connection} was ended"));
    }
}
