//! The workload of a world: a busy phase with client and socket faults, then a calm phase in which
//! the state must converge.

use std::net::SocketAddr;
use std::time::Duration;

use rollcall_core::model::names::Scope;
use rollcall_core::session::{ClosedBy, Event};
use rollcall_core::support::tables::Seed;

use crate::client::{ClientPublisher, ClientSubscriber, SendState, SimClient};
use crate::invariants;
use crate::planted::PlantedBug;
use crate::world::{SimWorld, WorldSize};

pub(crate) const TICK: Duration = Duration::from_millis(10);
const BUSY_TICKS: u32 = 1500;
const SETTLING_TICKS: u32 = 200;
/// Longer than the longest delay between two attempts of a push, plus what may precede it.
const CALM: Duration = Duration::from_secs(75);
/// The name of a zone.
pub(crate) type ZoneName = &'static str;

const ZONES: [ZoneName; 2] = ["zone-a", "zone-b"];
const SCOPES: [Scope; 3] = [Scope::Zone, Scope::DataCenter, Scope::Global];

/// Runs one seed. Returns the digest of its effects, or the first violated invariant.
pub(crate) fn run(seed: u64, size: WorldSize, planted: Option<PlantedBug>) -> Result<u64, String> {
    run_with(seed, size, planted, Seed(seed))
}

/// Like `run`, with this hash seed, which must not affect the result.
pub(crate) fn run_with(
    seed: u64,
    size: WorldSize,
    planted: Option<PlantedBug>,
    tables: Seed,
) -> Result<u64, String> {
    run_phases(populated(seed, size, planted, tables))
}

/// Like `run`, with clients that try to unregister the publishers of others.
pub(crate) fn run_among_thieves(
    seed: u64,
    size: WorldSize,
    planted: Option<PlantedBug>,
) -> Result<u64, String> {
    let mut world = populated(seed, size, planted, Seed(seed));
    world.has_thieves = true;
    run_phases(world)
}

fn run_phases(mut world: SimWorld) -> Result<u64, String> {
    for _ in 0..BUSY_TICKS {
        world.act();
        step(&mut world, TICK)?;
    }
    // Faults go on for a while, so that they also hit the last changes.
    for _ in 0..SETTLING_TICKS {
        world.reconnect();
        step(&mut world, TICK)?;
    }
    world.calm = true;
    let end = world.now.monotonic + CALM;
    while world.now.monotonic < end {
        world.reconnect();
        step(&mut world, TICK * 4)?;
    }
    if let Err(what) = invariants::check_quiet(&world) {
        world.report_violation(what);
    }
    world.violation.map_or(Ok(world.trace), Err)
}

/// Drains a node that has publishers and subscribers, and checks that no list changes.
pub(crate) fn run_drain(
    seed: u64,
    size: WorldSize,
    planted: Option<PlantedBug>,
) -> Result<u64, String> {
    let mut world = populated(seed, size, planted, Seed(seed));
    world.calm = true;
    for _ in 0..300 {
        world.reconnect();
        step(&mut world, TICK)?;
    }
    for core in 0..world.cores.len() {
        world.enqueue(core, Event::Draining);
    }
    let before = world.versions();
    let keys: Vec<_> = world.connections.keys().copied().collect();
    for key in keys {
        let by = [ClosedBy::Client, ClosedBy::IdleTimeout, ClosedBy::Server][world.random.index(3)];
        world.end(key, by);
        step(&mut world, TICK)?;
    }
    for _ in 0..400 {
        step(&mut world, TICK * 5)?;
    }
    if world.versions() != before {
        world.report_violation("a node that drains removed something".to_owned());
    }
    world.violation.map_or(Ok(world.trace), Err)
}

pub(crate) fn step(world: &mut SimWorld, by: Duration) -> Result<(), String> {
    world.tick(by);
    world.violation.take().map_or(Ok(()), Err)
}

fn populated(seed: u64, size: WorldSize, planted: Option<PlantedBug>, tables: Seed) -> SimWorld {
    let mut world = SimWorld::new(seed, size, planted, tables);
    world.populate();
    world
}

impl SimWorld {
    /// The latest version of each service at its owner.
    pub(crate) fn versions(&self) -> Vec<Option<i64>> {
        let versions = self.services.iter().map(|id| {
            let owner = self.owner_of(id);
            let datum = self.cores[owner].data().datum(id);
            datum.map(|datum| datum.version().wire())
        });
        versions.collect()
    }

    pub(crate) fn populate(&mut self) {
        (0..7).for_each(|_| self.add_client());
    }

    fn add_client(&mut self) {
        let one_at_a_time = self.random.chance(500);
        let client = self.add_idle_client(one_at_a_time);
        for _ in 0..=self.random.below(2) {
            self.add_publisher(client);
            self.add_subscriber(client);
        }
    }

    /// Adds a client without registrations.
    pub(crate) fn add_idle_client(&mut self, one_at_a_time: bool) -> usize {
        let client = self.clients.len();
        let port = 10_000 + u16::try_from(client).expect("few clients");
        self.clients.push(SimClient {
            peer: SocketAddr::from(([10, 0, 0, 1], port)),
            clock_offset_ms: 0,
            renews_timestamps: self.random.chance(500),
            is_alive: true,
            connection: None,
            reconnects_at: self.now.monotonic,
            one_at_a_time,
            publishers: Vec::new(),
            subscribers: Vec::new(),
        });
        client
    }

    fn add_publisher(&mut self, client: usize) {
        let service = self.random.index(self.services.len());
        let zone = ZONES[self.random.index(2)];
        self.publish(client, service, zone);
    }

    pub(crate) fn publish(&mut self, client: usize, service: usize, zone: ZoneName) {
        let register_id = self.register_id("p", client, service);
        let timestamp = self.clients[client].timestamp(self.now.wall_ms);
        self.clients[client].publishers.push(ClientPublisher {
            service,
            timestamp,
            text: format!("{register_id} 1"),
            register_id,
            zone,
            version: 1,
            is_registered: true,
            state: SendState::Due,
            acknowledged: None,
        });
    }

    fn add_subscriber(&mut self, client: usize) {
        let service = self.random.index(self.services.len());
        let zone = ZONES[self.random.index(2)];
        let scope = SCOPES[self.random.index(3)];
        self.subscribe(client, service, zone, scope);
    }

    pub(crate) fn subscribe(
        &mut self,
        client: usize,
        service: usize,
        zone: ZoneName,
        scope: Scope,
    ) {
        let register_id = self.register_id("s", client, service);
        self.clients[client].subscribers.push(ClientSubscriber {
            service,
            register_id,
            zone,
            scope,
            is_registered: true,
            state: SendState::Due,
            held: None,
        });
    }

    fn register_id(&mut self, kind: &str, client: usize, service: usize) -> String {
        self.registered += 1;
        format!("{kind}{}@{service}.c{client}", self.registered)
    }

    /// Connects every live client whose reconnect delay is over.
    pub(crate) fn reconnect(&mut self) {
        for client in 0..self.clients.len() {
            let one = &self.clients[client];
            if one.is_alive && one.connection.is_none() && one.reconnects_at <= self.now.monotonic {
                let node = self.random.index(self.size.nodes);
                let core = self.random.below(u64::from(self.size.cores));
                self.connect(client, node, u16::try_from(core).expect("few cores"));
            }
        }
    }

    fn act(&mut self) {
        self.reconnect();
        self.steal();
        for client in 0..self.clients.len() {
            if self.clients[client].is_alive && self.random.chance(20) {
                self.act_as(client);
            }
        }
        if self.is_lossless() && self.random.chance(3) {
            let hour = self.random.below(3_600_000);
            if self.random.chance(500) {
                self.now.wall_ms += hour;
            } else {
                self.now.wall_ms -= hour;
            }
        }
    }

    fn act_as(&mut self, client: usize) {
        match self.random.below(100) {
            work @ 0..60 => self.work_on(client, work),
            60..80 => {
                let noticed = Duration::from_millis(self.random.below(2500));
                self.leave(client, noticed, ClosedBy::Client);
                self.pause(client, 120);
            }
            80..88 => {
                let noticed = Duration::from_millis(3000 + self.random.below(5000));
                self.leave(client, noticed, ClosedBy::IdleTimeout);
                self.pause(client, 1000);
            }
            88..90 => {
                let step = self.random.below(10_000).cast_signed() - 8_000;
                self.clients[client].clock_offset_ms += step;
            }
            90..96 => {
                if let Some(key) = self.clients[client].connection {
                    self.end(key, ClosedBy::Server);
                }
            }
            _ => self.kill(client),
        }
    }

    /// Takes one action of a client that has no network faults but may exit.
    pub(crate) fn work_as(&mut self, client: usize) {
        match self.random.below(63) {
            work @ 0..60 => self.work_on(client, work),
            _ => self.kill(client),
        }
    }

    fn work_on(&mut self, client: usize, work: u64) {
        match work {
            0..30 => self.republish(client),
            30..38 => self.unpublish(client),
            38..48 => self.add_publisher(client),
            48..54 => self.add_subscriber(client),
            _ => self.unsubscribe(client),
        }
    }

    fn pause(&mut self, client: usize, up_to_ms: u64) {
        let pause = Duration::from_millis(self.random.below(up_to_ms));
        self.clients[client].reconnects_at = self.now.monotonic + pause;
    }

    fn republish(&mut self, client: usize) {
        let index = self.random.index(self.clients[client].publishers.len());
        self.republish_one(client, index);
    }

    pub(crate) fn republish_one(&mut self, client: usize, index: usize) {
        let timestamp = self.clients[client].timestamp(self.now.wall_ms);
        if let Some(one) = self.clients[client].publishers.get_mut(index)
            && one.is_registered
        {
            one.version += 1;
            one.timestamp = timestamp;
            one.text = format!("{} {}", one.register_id, one.version);
            one.state = SendState::Due;
        }
    }

    fn unpublish(&mut self, client: usize) {
        let index = self.random.index(self.clients[client].publishers.len());
        self.unpublish_one(client, index);
    }

    pub(crate) fn unpublish_one(&mut self, client: usize, index: usize) {
        if let Some(one) = self.clients[client].publishers.get_mut(index)
            && one.is_registered
        {
            one.version += 1;
            one.is_registered = false;
            one.state = SendState::Due;
        }
    }

    fn unsubscribe(&mut self, client: usize) {
        let index = self.random.index(self.clients[client].subscribers.len());
        if let Some(one) = self.clients[client].subscribers.get_mut(index)
            && one.is_registered
        {
            one.is_registered = false;
            one.state = SendState::Due;
        }
    }

    /// Ends the client's process right after it sent one more registration, and starts a new
    /// client. The server sees either a close or, if the host died, silence.
    fn kill(&mut self, client: usize) {
        self.add_publisher(client);
        self.send_requests();
        let (noticed, ended_by) = if self.random.chance(700) {
            (Duration::from_millis(self.random.below(300)), ClosedBy::Client)
        } else {
            (Duration::from_secs(5), ClosedBy::IdleTimeout)
        };
        self.leave(client, noticed, ended_by);
        self.clients[client].is_alive = false;
        self.add_client();
    }
}
