//! Kills a node or cuts its power at random moments and restarts it from its journal. Subscribers
//! must not lose live publishers or see versions go back.

use std::collections::BTreeSet;
use std::time::Duration;

use rollcall_core::data::Data;
use rollcall_core::data::journal::{Durability, Journal, JournalOptions};
use rollcall_core::limits;
use rollcall_core::model::version::DatumVersion;
use rollcall_core::session::ClosedBy;
use rollcall_core::support::tables::Seed;

use crate::cores::SimCore;
use crate::disk::Survival;
use crate::planted::PlantedBug;
use crate::random::Random;
use crate::script;
use crate::sockets::ReceivedPush;
use crate::workload::{self, TICK};
use crate::world::{ConnectionKey, SimWorld, WorldSize};

pub(crate) const SYNC_EVERY: Duration = Duration::from_secs(1);
pub(crate) const INTERVAL: Durability = Durability::Interval(SYNC_EVERY);
/// The shard count given to the journals. It is so large that a log is compacted once it exceeds
/// twice the live data by 640 bytes.
const SHARDS: u16 = u16::MAX;
/// The time within which all clients reconnect.
const RECONNECT_WITHIN: Duration = Duration::from_secs(15);
/// For this long after a disk error, something may have been pushed that is not written.
const DEGRADED_WINDOW: Duration = Duration::from_millis(500);

/// The latest version of each service.
pub(crate) type ServiceVersions = Vec<Option<i64>>;

/// The kind of crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashKind {
    Process,
    Power,
}

/// Crashes the node repeatedly while well-behaved clients work, then checks that the state
/// converges.
pub(crate) fn run(seed: u64, size: WorldSize, planted: Option<PlantedBug>) -> Result<u64, String> {
    run_with(seed, size, planted, Seed(seed), INTERVAL)
}

/// Like `run`, with this durability and this hash seed. The hash seed must not affect the result.
pub(crate) fn run_with(
    seed: u64,
    size: WorldSize,
    planted: Option<PlantedBug>,
    tables: Seed,
    durability: Durability,
) -> Result<u64, String> {
    let mut world = SimWorld::with_disks(seed, size, planted, tables, durability);
    world.populate();
    world.calm = true;
    for round in 0..8 {
        let busy = 20 + world.random.below(300);
        for _ in 0..busy {
            world.act_without_client_faults();
            workload::step(&mut world, TICK)?;
        }
        world.crash(match round % 3 {
            2 => CrashKind::Power,
            _ => CrashKind::Process,
        });
        // Versions issued while the disk failed have no version limit on disk, so only the clock
        // keeps later versions above them.
        if world.random.chance(500) && !world.relies_on_clock {
            let hour = world.random.below(3_600_000);
            world.now.wall_ms -= hour;
        }
    }
    // Most awaited publishers may be dead, in which case the grace period is extended to its
    // maximum.
    let back = world.now.monotonic + RECONNECT_WITHIN;
    let end = back + limits::RESTART_GRACE_MAX;
    while world.now.monotonic < end {
        world.reconnect();
        if world.now.monotonic > back {
            world.lost.clear();
        }
        let is_over = world.now.monotonic > back
            && world.cores.iter().all(|core| core.data().awaited_count() == 0);
        let step = if world.now.monotonic < back { TICK * 2 } else { TICK * 20 };
        workload::step(&mut world, step)?;
        if is_over {
            break;
        }
    }
    for _ in 0..500 {
        workload::step(&mut world, TICK)?;
    }
    if let Err(what) = crate::invariants::check_quiet(&world) {
        world.report_violation(what);
    }
    world.violation.map_or(Ok(world.trace), Err)
}

impl SimWorld {
    fn act_without_client_faults(&mut self) {
        self.reconnect();
        for client in 0..self.clients.len() {
            if self.clients[client].is_alive && self.random.chance(20) {
                self.work_as(client);
            }
        }
        if self.random.chance(4) {
            let until = self.now.monotonic + Duration::from_millis(self.random.below(4_000));
            let core = self.random.index(self.cores.len());
            self.cores[core].disk_mut().fail_until(until);
        }
    }

    /// Crashes the only node, with a random outcome for pending disk operations, and restarts it at
    /// once.
    fn crash(&mut self, loss: CrashKind) {
        let mut random = Random::new(self.random.next());
        self.crash_and_replay(loss, &mut Survival::Random(&mut random));
        (0..self.cores.len()).for_each(|core| self.finish_start(core));
    }

    /// Crashes the only node and replays its journals.
    pub(crate) fn crash_and_replay(&mut self, loss: CrashKind, survival: &mut Survival<'_>) {
        let now = self.now.monotonic;
        (0..self.cores.len()).for_each(|core| self.note_degraded(core));
        let is_troubled =
            |core: &SimCore| core.degraded_at.is_some_and(|at| now.since(at) <= DEGRADED_WINDOW);
        let troubled: Vec<bool> = self.cores.iter().map(is_troubled).collect();
        let is_trusted = !troubled.contains(&true);
        let shown = self.pushed_versions();
        self.steps.is_down = false;
        self.restarts += 1;
        if loss == CrashKind::Power {
            self.boot += 1;
        }
        self.disconnect_all();
        for core in 0..self.cores.len() {
            let disk = self.cores[core].disk_mut();
            match loss {
                CrashKind::Process => disk.lose_process(survival),
                CrashKind::Power => disk.lose_power(survival),
            }
            disk.fail_until(now);
            self.restart(core);
        }
        let recovered = self.published_versions();
        let is_safe = loss == CrashKind::Process || self.durability == Durability::Always;
        // A journal that knows it has a gap must recover as cautiously as after a power loss.
        let is_cautious =
            |(core, troubled): (&SimCore, &bool)| core.has_gap && !core.lacks_log || !troubled;
        let is_marked = !is_trusted && self.cores.iter().zip(&troubled).all(is_cautious);
        if !is_safe || is_marked {
            self.forgive_lost();
        }
        self.relies_on_clock |= is_marked;
        if is_trusted && is_safe && !has_reached(&shown, &recovered) {
            self.report_violation(format!("{shown:?} was shown, {recovered:?} is recovered"));
        }
        for service in 0..self.services.len() {
            let id = &self.services[service];
            let owner = self.owner_of(id);
            let datum = self.cores[owner].data().datum(id);
            let loss = if self.cores[owner].has_gap { CrashKind::Power } else { loss };
            self.history.restart(service, datum, loss);
        }
        if !is_trusted && !is_marked {
            // What was pushed without being written may be lost, along with its versions.
            for one in self.clients.iter_mut().flat_map(|client| &mut client.subscribers) {
                one.held = None;
            }
        }
    }

    /// Allows publishers that were lost in a power loss to be missing until their client
    /// reconnects.
    fn forgive_lost(&mut self) {
        let datums = self.services.iter().filter_map(|id| {
            let owner = self.owner_of(id);
            self.cores[owner].data().datum(id)
        });
        let known: BTreeSet<String> =
            datums.flat_map(|datum| crate::invariants::content_of(datum).into_keys()).collect();
        let publishers = self.clients.iter().flat_map(|client| &client.publishers);
        let lost = publishers.filter(|one| !known.contains(&one.register_id));
        self.lost = lost.map(|one| one.register_id.clone()).collect();
    }

    fn disconnect_all(&mut self) {
        let now = self.now.monotonic;
        for client in &mut self.clients {
            client.connection = None;
            let away = Duration::from_millis(20 + self.random.below(8_000));
            client.reconnects_at = now + away;
        }
        for connection in self.connections.values_mut() {
            connection.on_crash(now, ClosedBy::Client);
        }
    }

    pub(crate) fn restart(&mut self, core: usize) {
        let key = self.random.next();
        let tables = self.hash_seed;
        let forgets_version_limit = self.is_planted(PlantedBug::VersionLimitForgotten);
        let forgets_grace = self.is_planted(PlantedBug::GraceForgotten);
        let boot_id = self.boot_id();
        let durability = self.durability;
        let one = &mut self.cores[core];
        let shard = one.member.core.0;
        let found = one.disk_mut().replay(shard, tables, key);
        let is_cautious = found.former.has_gap;
        let lacks_log = found.lacks_log;
        let floor =
            if forgets_version_limit { DatumVersion::UNKNOWN } else { found.replayed.highest };
        let journal = Journal::new(
            JournalOptions { durability, cluster: 0, shard, shards: SHARDS, boot_id },
            found.former,
            floor,
        );
        let grace = if forgets_grace { Duration::ZERO } else { limits::RESTART_GRACE };
        let mut data =
            Data::new(tables, floor, journal).with_protection(limits::LIST_PROTECTION_PERIOD);
        // As with and without a Nacos port.
        if core.is_multiple_of(2) {
            data.keep_versions_punctual();
        }
        let services = found.replayed.services;
        data.recover(self.now.monotonic, grace, services);
        data.serve(self.now.monotonic);
        let member = one.member;
        let engine = self.start_engine(member, data);
        let one = &mut self.cores[core];
        one.restart(engine);
        one.has_gap = is_cautious;
        one.lacks_log = lacks_log;
    }

    /// Runs the journal until the shard may serve, as the production worker does at startup.
    pub(crate) fn finish_start(&mut self, core: usize) {
        while !self.steps.is_down && !self.cores[core].data().journal().is_ready() {
            let far = self.now.monotonic + Duration::from_secs(1);
            let completed = self.receive_from_disk(core, far);
            self.engine(core).handle_timeouts();
            self.end_turn(core, completed);
        }
    }
}

/// Whether every service in `has` has reached its version in `had`.
pub(crate) fn has_reached(had: &ServiceVersions, has: &ServiceVersions) -> bool {
    had.iter().zip(has).all(|(had, has)| had <= has)
}

/// Checks that, across restarts, a push is not older than the subscriber's list and drops no live
/// publisher from it.
pub(crate) fn check_push(
    world: &SimWorld,
    key: ConnectionKey,
    push: &ReceivedPush,
) -> Result<(), String> {
    let Some(connection) = world.connections.get(&key) else {
        return Ok(());
    };
    let subscribers = &world.clients[connection.client].subscribers;
    for one in subscribers {
        let Some((version, zones)) = &one.held else {
            continue;
        };
        if !push.register_ids.contains(&one.register_id) {
            continue;
        }
        if push.version < *version {
            return Err(format!(
                "{} holds version {version} and is pushed {}",
                one.register_id, push.version
            ));
        }
        let shown: Vec<&str> = push.zones.values().flatten().map(|it| id_of(it)).collect();
        let missing =
            zones.values().flatten().map(|text| id_of(text)).find(|id| {
                !shown.contains(id) && world.is_published(id) && !world.lost.contains(*id)
            });
        if let Some(missing) = missing {
            return Err(format!(
                "{} is pushed a list without {missing}, which lives",
                one.register_id
            ));
        }
    }
    Ok(())
}

/// The registration id in a published text.
fn id_of(text: &str) -> &str {
    text.split(' ').next().unwrap_or(text)
}

impl SimWorld {
    /// The latest version of each service that was pushed on a connection that is still open.
    fn pushed_versions(&self) -> ServiceVersions {
        let mut shown = vec![None; self.services.len()];
        let open = self.connections.values().filter(|it| it.ended.is_none());
        for (register_id, &version) in open.flat_map(|connection| &connection.pushed) {
            let shown: &mut Option<i64> = &mut shown[script::service(register_id)];
            *shown = (*shown).max((version > 1).then_some(version));
        }
        shown
    }

    /// The latest version of each service that ever had a publisher. The initial version needs no
    /// journal record.
    pub(crate) fn published_versions(&self) -> ServiceVersions {
        let versions = self.versions().into_iter();
        versions.map(|version| version.filter(|&version| version > 1)).collect()
    }

    fn is_published(&self, register_id: &str) -> bool {
        let living = self.clients.iter().filter(|client| client.is_alive);
        let mut publishers = living.flat_map(|client| &client.publishers);
        publishers.any(|one| one.register_id == register_id && one.is_registered)
    }

    fn boot_id(&self) -> [u8; 16] {
        (u128::from(self.boot) + 1).to_be_bytes()
    }
}
