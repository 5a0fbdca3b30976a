//! The workload of a world: a busy phase with client and socket faults, then a calm phase in which
//! the state must converge.

use std::net::SocketAddr;
use std::time::Duration;

use rollcall_core::data::journal::Durability;
use rollcall_core::session::ClosedBy;
use rollcall_core::worker::ToCore;
use rollcall_protocol::model::names::Scope;
use rollcall_protocol::support::tables::Seed;

use super::client::{ClientPublisher, ClientSubscriber, SendState, SimClient};
use super::planted::PlantedBug;
use super::thieves::HONEST;
use super::{WorldSize, invariants};
use crate::world::TICK;
use crate::world::nodes::{SERVICES, SimWorld};

const BUSY_TICKS: u32 = 1500;
const SETTLING_TICKS: u32 = 200;
/// Longer than the longest delay between two attempts of a push, plus what may precede it.
const CALM: Duration = Duration::from_secs(75);
/// So short that the node closes some connections before they end in other ways.
const DRAIN: Duration = Duration::from_millis(200);
pub(super) type ZoneName = &'static str;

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
    world.churn.has_thieves = true;
    world.set_key(HONEST, Some("*"));
    run_phases(world)
}

fn run_phases(mut world: SimWorld) -> Result<u64, String> {
    for _ in 0..BUSY_TICKS {
        world.act_with_client_faults();
        world.tick(TICK)?;
    }
    // Faults go on for a while, so that they also hit the last changes.
    for _ in 0..SETTLING_TICKS {
        world.reconnect();
        world.tick(TICK)?;
    }
    world.calm = true;
    let end = world.now.monotonic + CALM;
    while world.now.monotonic < end {
        world.reconnect();
        world.tick(TICK * 4)?;
    }
    if let Err(what) = invariants::check_quiet(&world) {
        world.report(what);
    }
    world.verdict().map(|()| world.trace)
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
        world.tick(TICK)?;
    }
    if !world.is_planted(PlantedBug::DrainRemoves) {
        world.broadcast(0, || ToCore::Drain(DRAIN));
    }
    world.tick(TICK)?;
    let before = world.owner_versions();
    let keys: Vec<_> = world.churn.connections.keys().copied().collect();
    for key in keys {
        let by = [ClosedBy::Client, ClosedBy::IdleTimeout, ClosedBy::Server][world.random.index(3)];
        world.end_connection(key, by);
        world.tick(TICK)?;
    }
    for _ in 0..400 {
        world.tick(TICK * 5)?;
    }
    if world.owner_versions() != before {
        world.report("a node that drains removed something".to_owned());
    }
    world.verdict().map(|()| world.trace)
}

fn populated(seed: u64, size: WorldSize, planted: Option<PlantedBug>, tables: Seed) -> SimWorld {
    let mut world = SimWorld::churning(seed, size, Durability::Off, tables);
    world.planted = planted;
    world.start_nodes();
    world.calm = false;
    world.add_churning_clients();
    world
}

impl SimWorld {
    /// The latest version of each service at its owner.
    pub(super) fn owner_versions(&self) -> Vec<Option<i64>> {
        (0..SERVICES).map(|it| Some(self.owned_datum(it)?.version().wire())).collect()
    }

    pub(super) fn add_churning_clients(&mut self) {
        (0..7).for_each(|_| self.add_busy_client());
    }

    fn add_busy_client(&mut self) {
        let one_at_a_time = self.random.chance(500);
        let client = self.add_idle_client(one_at_a_time);
        for _ in 0..=self.random.below(2) {
            self.add_publisher(client);
            self.add_subscriber(client);
        }
    }

    /// Adds a client without registrations.
    pub(super) fn add_idle_client(&mut self, one_at_a_time: bool) -> usize {
        let client = self.churn.clients.len();
        let port = 10_000 + u16::try_from(client).expect("few clients");
        self.churn.clients.push(SimClient {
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
        let service = self.random.index(self.ids.len());
        let zone = ZONES[self.random.index(2)];
        self.publish(client, service, zone);
    }

    pub(super) fn publish(&mut self, client: usize, service: usize, zone: ZoneName) {
        let register_id = self.register_id("p", client, service);
        let timestamp = self.churn.clients[client].timestamp(self.now.wall_ms);
        self.churn.clients[client].publishers.push(ClientPublisher {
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
        let service = self.random.index(self.ids.len());
        let zone = ZONES[self.random.index(2)];
        let scope = SCOPES[self.random.index(3)];
        self.subscribe(client, service, zone, scope);
    }

    pub(super) fn subscribe(
        &mut self,
        client: usize,
        service: usize,
        zone: ZoneName,
        scope: Scope,
    ) {
        let register_id = self.register_id("s", client, service);
        self.churn.clients[client].subscribers.push(ClientSubscriber {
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
        self.churn.registered += 1;
        format!("{kind}{}@{service}.c{client}", self.churn.registered)
    }

    /// Connects every live client whose reconnect delay is over.
    pub(super) fn reconnect(&mut self) {
        for client in 0..self.churn.clients.len() {
            let one = &self.churn.clients[client];
            if one.is_alive && one.connection.is_none() && one.reconnects_at <= self.now.monotonic {
                let node = self.random.index(self.scenario.nodes);
                let core = self.random.below(u64::from(self.process(node).cores()));
                self.connect_client(client, node, u16::try_from(core).expect("few cores"));
            }
        }
    }

    fn act_with_client_faults(&mut self) {
        self.reconnect();
        self.steal();
        for client in 0..self.churn.clients.len() {
            if self.churn.clients[client].is_alive && self.random.chance(20) {
                self.churn_as(client);
            }
        }
        if self.scenario.is_standalone && self.random.chance(3) {
            let hour = self.random.below(3_600_000);
            if self.random.chance(500) {
                self.now.wall_ms += hour;
            } else {
                self.now.wall_ms -= hour;
            }
        }
    }

    fn churn_as(&mut self, client: usize) {
        match self.random.below(100) {
            work @ 0..60 => self.work_on(client, work),
            60..80 => {
                let noticed = Duration::from_millis(self.random.below(2500));
                self.abandon_connection(client, noticed, ClosedBy::Client);
                self.pause(client, 120);
            }
            80..88 => {
                let noticed = Duration::from_millis(3000 + self.random.below(5000));
                self.abandon_connection(client, noticed, ClosedBy::IdleTimeout);
                self.pause(client, 1000);
            }
            88..90 => {
                let step = self.random.below(10_000).cast_signed() - 8_000;
                self.churn.clients[client].clock_offset_ms += step;
            }
            90..96 => {
                if let Some(key) = self.churn.clients[client].connection {
                    self.end_connection(key, ClosedBy::Server);
                }
            }
            _ => self.kill_client(client),
        }
    }

    /// Takes one action of a client that has no network faults but may exit.
    pub(super) fn work_as(&mut self, client: usize) {
        match self.random.below(63) {
            work @ 0..60 => self.work_on(client, work),
            _ => self.kill_client(client),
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
        self.churn.clients[client].reconnects_at = self.now.monotonic + pause;
    }

    fn republish(&mut self, client: usize) {
        let index = self.random.index(self.churn.clients[client].publishers.len());
        self.republish_one(client, index);
    }

    pub(super) fn republish_one(&mut self, client: usize, index: usize) {
        let timestamp = self.churn.clients[client].timestamp(self.now.wall_ms);
        if let Some(one) = self.churn.clients[client].publishers.get_mut(index)
            && one.is_registered
        {
            one.version += 1;
            one.timestamp = timestamp;
            one.text = format!("{} {}", one.register_id, one.version);
            one.state = SendState::Due;
        }
    }

    fn unpublish(&mut self, client: usize) {
        let index = self.random.index(self.churn.clients[client].publishers.len());
        self.unpublish_one(client, index);
    }

    pub(super) fn unpublish_one(&mut self, client: usize, index: usize) {
        if let Some(one) = self.churn.clients[client].publishers.get_mut(index)
            && one.is_registered
        {
            one.version += 1;
            one.is_registered = false;
            one.state = SendState::Due;
        }
    }

    fn unsubscribe(&mut self, client: usize) {
        let index = self.random.index(self.churn.clients[client].subscribers.len());
        if let Some(one) = self.churn.clients[client].subscribers.get_mut(index)
            && one.is_registered
        {
            one.is_registered = false;
            one.state = SendState::Due;
        }
    }

    /// Ends the client's process right after it sent one more registration, and starts a new
    /// client. The server sees either a close or, if the host died, silence.
    fn kill_client(&mut self, client: usize) {
        self.add_publisher(client);
        self.send_churning_requests();
        let (noticed, ended_by) = if self.random.chance(700) {
            (Duration::from_millis(self.random.below(300)), ClosedBy::Client)
        } else {
            (Duration::from_secs(5), ClosedBy::IdleTimeout)
        };
        self.abandon_connection(client, noticed, ended_by);
        self.churn.clients[client].is_alive = false;
        self.add_busy_client();
    }
}
