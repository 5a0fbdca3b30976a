//! The clients that fill the server. All instances of an application publish and subscribe to the
//! same services.

use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use rollcall_protocol::sofa::Boxes;

use crate::harness::clients::Clients;
use crate::harness::host;
use crate::harness::passive_clients::PassiveClients;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::harness::wire::{self, Registration};

/// The full size.
const SERVICES: usize = 200_000;
pub(super) const CONNECTIONS: usize = 2_000_000;
/// Publishers and subscribers per service.
const PUBLISHERS: usize = 50;
const SUBSCRIBERS: usize = 200;
/// The size of each published value.
const TEXT_BYTES: usize = 100;
/// The maximum number of real sockets. One address does not have ports for many more.
const SOCKETS_MAX: usize = 16_000;
/// File descriptors reserved for the clients that measure the loaded server.
const SPARE_DESCRIPTORS: usize = 2_500;
/// Registrations that a socket sends before it waits for the responses.
const BATCH: usize = 20;
/// One in this many sockets and services is registered first, so that one-time allocations are not
/// attributed to the others.
const FIRST_STEP_DIVISOR: usize = 5;
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// A step of filling the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The first sockets, and a publisher for each of the first services.
    First,
    Connection,
    /// One publisher for each remaining service.
    Service,
    Publisher,
    Subscription,
}

impl Step {
    /// All steps in order.
    pub(super) const ALL: [Self; 5] =
        [Self::First, Self::Connection, Self::Service, Self::Publisher, Self::Subscription];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::First => "first service, with what is taken once",
            Self::Connection => "idle connection",
            Self::Service => "service with a publisher",
            Self::Publisher => "publisher",
            Self::Subscription => "subscription",
        }
    }

    /// The size of the published value per item.
    pub(super) fn text_bytes(self) -> usize {
        match self {
            Self::First | Self::Service | Self::Publisher => TEXT_BYTES,
            Self::Connection | Self::Subscription => 0,
        }
    }
}

/// The clients.
pub(super) struct Population {
    /// The divisor of the full size.
    pub(super) part: usize,
    pub(super) sockets: usize,
    services: usize,
    clients: Clients,
    connected: usize,
    passive: PassiveClients,
    pinged: Instant,
}

impl Population {
    /// Creates `1/part` of the full population, not yet connected.
    pub(super) fn new(part: usize) -> io::Result<Self> {
        let descriptors = usize::try_from(host::raise_descriptors()).unwrap_or(usize::MAX);
        let most = descriptors.saturating_sub(SPARE_DESCRIPTORS).min(SOCKETS_MAX);
        // Round to whole applications, in the first step too.
        let lot = FIRST_STEP_DIVISOR * SUBSCRIBERS;
        Ok(Self {
            part,
            sockets: ((CONNECTIONS / part).min(most) / lot).max(1) * lot,
            services: SERVICES / part,
            clients: Clients::new()?,
            connected: 0,
            passive: PassiveClients::default(),
            pinged: Instant::now(),
        })
    }

    pub(super) fn publishers(&self) -> usize {
        self.services * PUBLISHERS
    }

    /// Runs a step and returns the number of items added. Calls `sample` periodically.
    pub(super) fn run_step(
        &mut self,
        step: Step,
        target: &Target,
        sample: impl FnMut(),
    ) -> io::Result<usize> {
        let (all, first) = (self.services, self.services / FIRST_STEP_DIVISOR);
        match step {
            Step::First => {
                self.connect(target, self.sockets / FIRST_STEP_DIVISOR)?;
                self.register(step, 0..first, 0..1, sample)
            }
            Step::Connection => self.connect(target, self.sockets - self.connected),
            Step::Service => self.register(step, first..all, 0..1, sample),
            Step::Publisher => self.register(step, 0..all, 1..PUBLISHERS, sample),
            Step::Subscription => self.register(step, 0..all, 0..SUBSCRIBERS, sample),
        }
    }

    fn connect(&mut self, target: &Target, sockets: usize) -> io::Result<usize> {
        self.connected = self.clients.connect(target.address, sockets)?.end;
        self.ping()?;
        Ok(sockets)
    }

    /// Makes the given instances of each application register that application's share of
    /// `services`.
    fn register(
        &mut self,
        step: Step,
        services: Range<usize>,
        instances: Range<usize>,
        mut sample: impl FnMut(),
    ) -> io::Result<usize> {
        let subscribes = step == Step::Subscription;
        let size = if subscribes { SUBSCRIBERS } else { PUBLISHERS };
        let apps = self.sockets / size;
        let progress = Progress::new(format!("box, 1/{}: {}", self.part, step.name()), apps);
        for app in 0..apps {
            let own = app * self.services / apps..(app + 1) * self.services / apps;
            let own: Vec<_> = own.filter(|it| services.contains(it)).collect();
            for some in own.chunks(BATCH) {
                let sockets = app * size + instances.start..app * size + instances.end;
                let pushes = if subscribes { some.len() } else { 0 };
                self.passive.register(&mut self.clients, sockets, pushes, |socket, out| {
                    write(subscribes, socket, some, out)
                })?;
                if self.pinged.elapsed() >= PING_INTERVAL {
                    self.ping()?;
                }
            }
            sample();
            progress.step();
        }
        Ok(services.len() * instances.len())
    }

    /// Leaves the server idle for `length`, so that it can do background work.
    pub(super) fn idle(&mut self, length: Duration) -> io::Result<()> {
        let until = Instant::now() + length;
        self.clients.poll_until(length, &mut self.passive, |_| Instant::now() >= until)?;
        Ok(())
    }

    /// Sends a heartbeat on every connection, one application at a time.
    pub(super) fn ping(&mut self) -> io::Result<()> {
        self.pinged = Instant::now();
        let mut ping = Vec::new();
        wire::heartbeat(0, &mut ping);
        for first in (0..self.connected).step_by(SUBSCRIBERS) {
            let answered = self.passive.heartbeats + SUBSCRIBERS;
            for socket in first..first + SUBSCRIBERS {
                self.clients.send(socket, &ping)?;
            }
            if !self
                .clients
                .poll_until(PING_INTERVAL, &mut self.passive, |it| it.heartbeats >= answered)?
            {
                return Err(io::Error::other("heartbeats were not answered"));
            }
        }
        Ok(())
    }

    /// Describes the server's misbehavior, if any.
    pub(super) fn problem(&self) -> Option<String> {
        self.passive.problem()
    }
}

/// Appends a socket's registrations for `services` and returns the number of frames.
fn write(subscribes: bool, socket: usize, services: &[usize], out: &mut Vec<u8>) -> usize {
    let text = wire::text(socket as u64, TEXT_BYTES);
    let boxes: Boxes = [text.as_str()].into_iter().collect();
    for (request_id, service) in (1..).zip(services) {
        let number = socket * SERVICES + service;
        let registration = Registration {
            data_id: format!("com.example.Service{service}:1.0@DEFAULT"),
            register_id: wire::register_id(subscribes.into(), number),
            version: 1,
        };
        if subscribes {
            registration.subscribe(request_id, out);
        } else {
            registration.publish(request_id, &boxes, out);
        }
    }
    services.len()
}
