//! All who are registered at a full server. The instances of one application publish the same services, and follow the same.

use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use rollcall_core::protocol::sofa::Boxes;

use crate::harness::clients::Clients;
use crate::harness::crowd::Crowd;
use crate::harness::host;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::harness::wire::{self, Registration};

/// The whole of it.
const SERVICES: usize = 200_000;
pub(super) const CONNECTIONS: usize = 2_000_000;
/// Of each service.
const PUBLISHERS: usize = 50;
const SUBSCRIBERS: usize = 200;
/// Published bytes of each publisher.
const TEXT_BYTES: usize = 100;
/// Sockets that stand for those connections: one address has ports for not many more.
const SOCKETS_MAX: usize = 16_000;
/// Descriptors for those who are served meanwhile.
const SPARE_DESCRIPTORS: usize = 2_500;
/// What a socket registers before it waits for the answers.
const AT_ONCE: usize = 20;
/// One of so many sockets and services comes before the others: what a server takes once is none of theirs.
const BY_FIRST: usize = 5;
const PING_EVERY: Duration = Duration::from_secs(30);

/// Who comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The first sockets, and a publisher for each of the first services.
    First,
    Connection,
    /// A publisher for each other service.
    Service,
    Publisher,
    Subscription,
}

impl Step {
    /// In the order in which they come.
    pub(super) const ALL: [Self; 5] = [
        Self::First,
        Self::Connection,
        Self::Service,
        Self::Publisher,
        Self::Subscription,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::First => "first service, with what is taken once",
            Self::Connection => "idle connection",
            Self::Service => "service with a publisher",
            Self::Publisher => "publisher",
            Self::Subscription => "subscription",
        }
    }

    /// What each publishes.
    pub(super) fn text_bytes(self) -> usize {
        match self {
            Self::First | Self::Service | Self::Publisher => TEXT_BYTES,
            Self::Connection | Self::Subscription => 0,
        }
    }
}

/// The clients.
pub(super) struct Population {
    /// Of the whole.
    pub(super) part: usize,
    pub(super) sockets: usize,
    services: usize,
    clients: Clients,
    connected: usize,
    crowd: Crowd,
    pinged: Instant,
}

impl Population {
    /// This part of the whole, of whom nobody has come yet.
    pub(super) fn new(part: usize) -> io::Result<Self> {
        let descriptors = usize::try_from(host::raise_descriptors()).unwrap_or(usize::MAX);
        let most = descriptors
            .saturating_sub(SPARE_DESCRIPTORS)
            .min(SOCKETS_MAX);
        // Whole applications, also among the first.
        let lot = BY_FIRST * SUBSCRIBERS;
        Ok(Self {
            part,
            sockets: ((CONNECTIONS / part).min(most) / lot).max(1) * lot,
            services: SERVICES / part,
            clients: Clients::new()?,
            connected: 0,
            crowd: Crowd::default(),
            pinged: Instant::now(),
        })
    }

    pub(super) fn publishers(&self) -> usize {
        self.services * PUBLISHERS
    }

    /// Has those of a step come, and tells how many they are. `look` is called now and then.
    pub(super) fn take(
        &mut self,
        step: Step,
        target: &Target,
        look: impl FnMut(),
    ) -> io::Result<usize> {
        let (all, first) = (self.services, self.services / BY_FIRST);
        match step {
            Step::First => {
                self.connect(target, self.sockets / BY_FIRST)?;
                self.register(step, 0..first, 0..1, look)
            }
            Step::Connection => self.connect(target, self.sockets - self.connected),
            Step::Service => self.register(step, first..all, 0..1, look),
            Step::Publisher => self.register(step, 0..all, 1..PUBLISHERS, look),
            Step::Subscription => self.register(step, 0..all, 0..SUBSCRIBERS, look),
        }
    }

    fn connect(&mut self, target: &Target, sockets: usize) -> io::Result<usize> {
        self.connected = self.clients.connect(target.address, sockets)?.end;
        self.ping()?;
        Ok(sockets)
    }

    /// Has these instances of each application register its part of these services.
    fn register(
        &mut self,
        step: Step,
        services: Range<usize>,
        instances: Range<usize>,
        mut look: impl FnMut(),
    ) -> io::Result<usize> {
        let listens = step == Step::Subscription;
        let size = if listens { SUBSCRIBERS } else { PUBLISHERS };
        let apps = self.sockets / size;
        let progress = Progress::new(format!("box, 1/{}: {}", self.part, step.name()), apps);
        for app in 0..apps {
            let own = app * self.services / apps..(app + 1) * self.services / apps;
            let own: Vec<_> = own.filter(|it| services.contains(it)).collect();
            for some in own.chunks(AT_ONCE) {
                let sockets = app * size + instances.start..app * size + instances.end;
                let pushes = if listens { some.len() } else { 0 };
                self.crowd
                    .register(&mut self.clients, sockets, pushes, |socket, out| {
                        write(listens, socket, some, out)
                    })?;
                if self.pinged.elapsed() >= PING_EVERY {
                    self.ping()?;
                }
            }
            look();
            progress.step();
        }
        Ok(services.len() * instances.len())
    }

    /// Lets the server do what it does when it is left alone.
    pub(super) fn rest(&mut self, length: Duration) -> io::Result<()> {
        let until = Instant::now() + length;
        self.clients
            .poll_until(length, &mut self.crowd, |_| Instant::now() >= until)?;
        Ok(())
    }

    /// Has all say that they live, an application at a time.
    pub(super) fn ping(&mut self) -> io::Result<()> {
        self.pinged = Instant::now();
        let mut ping = Vec::new();
        wire::heartbeat(0, &mut ping);
        for first in (0..self.connected).step_by(SUBSCRIBERS) {
            let answered = self.crowd.heartbeats + SUBSCRIBERS;
            for socket in first..first + SUBSCRIBERS {
                self.clients.send(socket, &ping)?;
            }
            if !self
                .clients
                .poll_until(PING_EVERY, &mut self.crowd, |it| it.heartbeats >= answered)?
            {
                return Err(io::Error::other("heartbeats were not answered"));
            }
        }
        Ok(())
    }

    /// What the server did wrong, if anything.
    pub(super) fn problem(&self) -> Option<String> {
        self.crowd.problem()
    }
}

/// Appends what a socket registers for these services, and tells how many frames that is.
fn write(listens: bool, socket: usize, services: &[usize], out: &mut Vec<u8>) -> usize {
    let text = wire::text(socket as u64, TEXT_BYTES);
    let boxes: Boxes = [text.as_str()].into_iter().collect();
    for (request_id, service) in (1..).zip(services) {
        let number = socket * SERVICES + service;
        let registration = Registration {
            data_id: format!("com.example.Service{service}:1.0@DEFAULT"),
            register_id: wire::register_id(listens.into(), number),
            version: 1,
        };
        if listens {
            registration.subscribe(request_id, out);
        } else {
            registration.publish(request_id, &boxes, out);
        }
    }
    services.len()
}
