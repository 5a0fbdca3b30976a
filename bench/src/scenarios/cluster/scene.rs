//! A publisher of a few services at one node, and a subscriber of all of them at each of some: when everybody was shown a change.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use rollcall_core::model::names::Scope;
use rollcall_core::model::version::DatumVersion;
use rollcall_core::protocol::bolt::{Frame, Kind as FrameKind};
use rollcall_core::protocol::sofa::{ReceivedData, received_data};

use crate::harness::clients::{Address, Clients, Hears};
use crate::harness::crowd::is_taken;
use crate::harness::wire::{self, Registration};

/// How long a change may take, whatever has just been killed.
const PATIENCE: Duration = Duration::from_secs(60);
/// The connection that publishes; those of subscribers follow.
const PUBLISHER: usize = 0;
const TEXT_BYTES: usize = 200;

/// Everybody, and what they hear.
pub(super) struct Scene {
    clients: Clients,
    watch: Watch,
    /// Counts what was changed.
    version: i64,
}

/// What is heard.
struct Watch {
    /// The number of each service.
    services: BTreeMap<String, usize>,
    /// What is published from the last change on.
    text: String,
    /// When the last change of each service was answered.
    answered: Vec<Option<Instant>>,
    /// What each subscriber was shown of each service.
    subscribers: Vec<Vec<Shown>>,
    acknowledgement: Vec<u8>,
    /// What no server may do, in words.
    faults: Vec<String>,
}

#[derive(Clone, Copy, Default)]
struct Shown {
    version: i64,
    /// When it was the last change.
    changed: Option<Instant>,
}

impl Scene {
    /// Publishes these services at the first address, then subscribes to them at each of the others.
    pub(super) fn open(
        services: Vec<String>,
        publisher: Address,
        subscribers: &[Address],
    ) -> io::Result<Self> {
        let mut clients = Clients::new()?;
        clients.connect(publisher, 1)?;
        let count = services.len();
        let mut scene = Self {
            clients,
            watch: Watch {
                services: services.into_iter().zip(0..).collect(),
                text: String::new(),
                answered: vec![None; count],
                subscribers: vec![vec![Shown::default(); count]; subscribers.len()],
                acknowledgement: wire::acknowledgement(),
                faults: Vec::new(),
            },
            version: 0,
        };
        scene.change(|_| true)?;
        scene.wait(Watch::is_answered)?;
        for (number, &subscriber) in subscribers.iter().enumerate() {
            let connection = scene.clients.connect(subscriber, 1)?.start;
            let mut frames = Vec::new();
            for (data_id, service) in &scene.watch.services {
                let kind = u16::try_from(2 + number).expect("a few subscribers");
                let registration = registration(data_id, kind, *service, 1);
                registration.subscribe_in(Scope::Global, request_id(*service), &mut frames);
            }
            scene.clients.send(connection, &frames)?;
        }
        scene.wait(Watch::is_shown)?;
        Ok(scene)
    }

    /// Publishes another text for the services of these data ids, and does not wait.
    pub(super) fn change(&mut self, of: impl Fn(&str) -> bool) -> io::Result<()> {
        self.version += 1;
        let watch = &mut self.watch;
        watch.text = wire::text(self.version.cast_unsigned(), TEXT_BYTES);
        let boxes = [watch.text.as_str()].into_iter().collect();
        let mut frames = Vec::new();
        for (data_id, &service) in watch.services.iter().filter(|(data_id, _)| of(data_id)) {
            watch.answered[service] = None;
            let subscribers = watch.subscribers.iter_mut();
            subscribers.for_each(|shown| shown[service].changed = None);
            let registration = registration(data_id, 1, service, self.version);
            registration.publish(request_id(service), &boxes, &mut frames);
        }
        self.clients.send(PUBLISHER, &frames)
    }

    /// Waits until the last change is answered and everybody was shown it.
    pub(super) fn watch(&mut self) -> io::Result<()> {
        self.wait(|watch| watch.is_answered() && watch.is_shown())
    }

    fn wait(&mut self, done: impl Fn(&Watch) -> bool) -> io::Result<()> {
        let is_done = self
            .clients
            .poll_until(PATIENCE, &mut self.watch, |watch| {
                !watch.faults.is_empty() || done(watch)
            })?;
        if let Some(fault) = self.watch.faults.pop() {
            return Err(io::Error::other(fault));
        }
        if is_done {
            return Ok(());
        }
        let missing = self.watch.answered.iter().filter(|at| at.is_none()).count();
        Err(io::Error::other(format!(
            "a change was not shown to everybody within {PATIENCE:?}; {missing} registrations are not answered"
        )))
    }

    /// When the last change of a service was answered.
    pub(super) fn answered(&self, data_id: &str) -> Option<Instant> {
        self.watch.answered[self.watch.services[data_id]]
    }

    /// When each subscriber was shown it.
    pub(super) fn shown(&self, data_id: &str) -> Vec<Option<Instant>> {
        let service = self.watch.services[data_id];
        let subscribers = self.watch.subscribers.iter();
        subscribers.map(|shown| shown[service].changed).collect()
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

impl Watch {
    fn is_answered(&self) -> bool {
        self.answered.iter().all(Option::is_some)
    }

    fn is_shown(&self) -> bool {
        let mut all = self.subscribers.iter().flatten();
        all.all(|shown| shown.changed.is_some())
    }

    fn on_push(&mut self, subscriber: usize, push: &ReceivedData<'_>) {
        let now = Instant::now();
        let Some(&service) = self.services.get(&*push.data_id) else {
            return self.faults.push(format!("a push of {}", push.data_id));
        };
        let shown = &mut self.subscribers[subscriber][service];
        let version = push.version.unwrap_or(0);
        let mut texts = push
            .data
            .iter()
            .flat_map(|(_, boxes)| boxes.texts())
            .flatten();
        match texts.next() {
            // Published in another data center only.
            None if version == DatumVersion::NOTHING_KNOWN.wire() => {}
            None => self
                .faults
                .push(format!("{} was shown empty", push.data_id)),
            Some(_) if version < shown.version => {
                let (from, data_id) = (shown.version, &push.data_id);
                let fault = format!("{data_id} went back from version {from} to {version}");
                self.faults.push(fault);
            }
            Some(text) => {
                shown.version = version;
                if text.to_string_lossy() == self.text {
                    shown.changed.get_or_insert(now);
                }
            }
        }
    }
}

impl Hears for Watch {
    fn frame(&mut self, connection: usize, frame: &Frame<'_>, out: &mut Vec<u8>) {
        match frame.kind {
            FrameKind::Request { .. } if frame.class == received_data::CLASS.as_bytes() => {
                wire::append_as(out, &self.acknowledgement, frame.request_id);
                match ReceivedData::decode(frame.content) {
                    Ok(push) => self.on_push(connection - 1, &push),
                    Err(error) => self.faults.push(error.to_string()),
                }
            }
            FrameKind::Response { .. } if is_taken(frame) => {
                if connection == PUBLISHER {
                    self.answered[frame.request_id as usize] = Some(Instant::now());
                }
            }
            _ => self.faults.push("a registration was refused".to_owned()),
        }
    }

    fn closed(&mut self, connection: usize) {
        self.faults
            .push(format!("connection {connection} was ended"));
    }
}
