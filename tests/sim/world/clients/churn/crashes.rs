//! Kills a node or cuts its power at random moments and restarts it from its journal. Subscribers
//! must not lose live publishers or see versions go back.

use std::time::Duration;

use rollcall_core::data::journal::Durability;
use rollcall_core::limits;
use rollcall_protocol::support::tables::Seed;

use super::connections::ReceivedPush;
use super::planted::PlantedBug;
use super::{ConnectionKey, WorldSize, invariants, script};
use crate::disk::{SimDisk, Survival};
use crate::random::Random;
use crate::world::TICK;
use crate::world::cores::SimCore;
use crate::world::journals::{JournalDisk, SavedJournals};
use crate::world::nodes::{SERVICES, SimWorld};
use crate::world::scenario::INTERVAL;

/// The time within which all clients reconnect.
const RECONNECT_WITHIN: Duration = Duration::from_secs(15);
/// For this long after a disk error, something may have been pushed that is not written.
const DEGRADED_WINDOW: Duration = Duration::from_millis(500);

/// The latest version of each service.
pub(super) type ServiceVersions = Vec<Option<i64>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CrashKind {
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
    let mut world = SimWorld::churning(seed, size, durability, tables);
    world.planted = planted;
    world.launch_on_empty_disks();
    world.start_cores(0);
    world.add_churning_clients();

    for round in 0..8 {
        let busy = 20 + world.random.below(300);
        for _ in 0..busy {
            world.act_without_client_faults();
            world.tick(TICK)?;
        }
        world.crash_at_random(match round % 3 {
            2 => CrashKind::Power,
            _ => CrashKind::Process,
        });
        // Versions issued while the disk failed have no version limit on disk, so only the clock
        // keeps later versions above them.
        if world.random.chance(500) && !world.churn.relies_on_clock {
            let hour = world.random.below(3_600_000);
            world.now.wall_ms -= hour;
        }
    }
    // Most awaited publishers may be dead, in which case the grace period is extended to its
    // maximum.
    let back = world.now.monotonic + RECONNECT_WITHIN;
    let end = back + limits::RESTART_GRACE + limits::ClientTimes::AFTER_OUTAGE.cap;
    while world.now.monotonic < end {
        world.reconnect();
        if world.now.monotonic > back {
            world.churn.lost.clear();
        }
        let is_over = world.now.monotonic > back
            && world.process(0).workers.iter().all(|core| core.engine.data().awaited_count() == 0);
        let step = if world.now.monotonic < back { TICK * 2 } else { TICK * 20 };
        world.tick(step)?;
        if is_over {
            break;
        }
    }
    for _ in 0..500 {
        world.tick(TICK)?;
    }
    if let Err(what) = invariants::check_quiet(&world) {
        world.report(what);
    }
    world.verdict().map(|()| world.trace)
}

impl SimWorld {
    fn act_without_client_faults(&mut self) {
        self.reconnect();
        for client in 0..self.churn.clients.len() {
            if self.churn.clients[client].is_alive && self.random.chance(20) {
                self.work_as(client);
            }
        }
        if self.random.chance(4) {
            let until = self.now.monotonic + Duration::from_millis(self.random.below(4_000));
            let core = self.random.index(self.process(0).workers.len());
            self.process_mut(0).workers[core].disk.disk.fail_until(until);
        }
    }

    /// Crashes the only node, with a random outcome for pending disk operations, and restarts it at
    /// once.
    fn crash_at_random(&mut self, loss: CrashKind) {
        let mut random = Random::new(self.random.next());
        self.crash_and_replay(loss, &mut Survival::Random(&mut random));
        self.start_cores(0);
    }

    /// Crashes the only node and replays its journals.
    pub(super) fn crash_and_replay(&mut self, loss: CrashKind, survival: &mut Survival<'_>) {
        let now = self.now.monotonic;
        self.note_bypassed_journals();
        let is_troubled = |core: &SimCore| {
            core.disk.bypassed_at.is_some_and(|at| now.since(at) <= DEGRADED_WINDOW)
        };
        let troubled: Vec<bool> = self.process(0).workers.iter().map(is_troubled).collect();

        let shown = self.pushed_versions();
        self.crash_trigger.is_down = false;
        self.churn.has_restarted = true;
        self.disconnect_churning_clients();
        let saved = self.kill_with_survival(0, loss == CrashKind::Power, survival);
        self.launch(0, saved);
        self.observe_shards();
        let recovered = self.published_versions();
        let is_safe = loss == CrashKind::Process || self.scenario.durability == Durability::Always;

        for service in 0..SERVICES {
            let (_, owner) = self.owner_of(&self.ids[service]).expect("the node runs");
            let JournalDisk { has_gap, lacks_log, .. } = self.core(0, owner).disk;
            let version = recovered[service].unwrap_or(1);
            self.churn.history.restart(
                service,
                version,
                if has_gap { CrashKind::Power } else { loss },
            );
            if !troubled[owner.index()] && is_safe {
                if recovered[service] < shown[service] {
                    self.report(format!("{shown:?} was shown, {recovered:?} is recovered"));
                }
            } else if !troubled[owner.index()] || has_gap && !lacks_log {
                // A journal that knows it has a gap must recover as cautiously as after a power loss.
                self.churn.relies_on_clock |= troubled[owner.index()];
                self.forgive_lost(service, version);
            } else {
                // What was pushed without being written may be lost, along with its versions.
                let subscribers = self.churn.clients.iter_mut().flat_map(|it| &mut it.subscribers);
                subscribers.filter(|it| it.service == service).for_each(|it| it.held = None);
            }
        }
    }

    /// Allows the publishers of a service that its journal has lost to be missing until their client reconnects.
    fn forgive_lost(&mut self, service: usize, recovered: i64) {
        let known = self.owned_datum(service).map(invariants::content_of).unwrap_or_default();
        let publishers = self.churn.clients.iter().flat_map(|client| &client.publishers);
        let lost = publishers
            .filter(|one| one.service == service && !known.contains_key(&one.register_id));
        self.churn.lost.extend(lost.map(|one| (one.register_id.clone(), recovered)));
    }

    fn disconnect_churning_clients(&mut self) {
        let now = self.now.monotonic;
        for client in &mut self.churn.clients {
            client.connection = None;
            let away = Duration::from_millis(20 + self.random.below(8_000));
            client.reconnects_at = now + away;
        }
        self.churn.connections.clear();
    }

    /// Creates the process of the only node. A failure of its first disk only means that it is full.
    pub(super) fn launch_on_empty_disks(&mut self) {
        let mut saved = SavedJournals::default();
        for shard in 0..self.scenario.cores.expect("a fixed size") {
            self.replay(0, shard, SimDisk::new(shard == 0), &mut saved);
        }
        self.launch(0, saved);
        self.observe_shards();
    }

    /// Records the time for each degraded journal, since pushes may then get ahead of the disk.
    pub(super) fn note_bypassed_journals(&mut self) {
        let now = self.now.monotonic;
        for core in &mut self.process_mut(0).workers {
            if core.engine.data().journal().is_bypassed() {
                core.disk.bypassed_at = Some(now);
            }
        }
    }
}

/// Whether every service in `has` has reached its version in `had`.
pub(super) fn has_reached(had: &ServiceVersions, has: &ServiceVersions) -> bool {
    had.iter().zip(has).all(|(had, has)| had <= has)
}

/// Checks that, across restarts, a push is not older than the subscriber's list and drops no live
/// publisher from it.
pub(super) fn check_push(
    world: &SimWorld,
    key: ConnectionKey,
    push: &ReceivedPush,
) -> Result<(), String> {
    let Some(connection) = world.churn.connections.get(&key) else {
        return Ok(());
    };
    let subscribers = &world.churn.clients[connection.client].subscribers;
    let is_lost = |id: &str| {
        world.churn.lost.get(id).is_some_and(|&recovered| {
            !world.churn.history.has_had(push.service, id, recovered + 1..push.version)
        })
    };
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
        let missing = zones
            .values()
            .flatten()
            .map(|text| id_of(text))
            .find(|id| !shown.contains(id) && world.is_published(id) && !is_lost(id));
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
        let mut shown = vec![None; self.ids.len()];
        let open = self.churn.connections.values().filter(|it| it.ended.is_none());
        for (register_id, &version) in open.flat_map(|connection| &connection.pushed) {
            let shown: &mut Option<i64> = &mut shown[script::service(register_id)];
            *shown = (*shown).max((version > 1).then_some(version));
        }
        shown
    }

    /// The latest version of each service that ever had a publisher. The initial version needs no
    /// journal record.
    pub(super) fn published_versions(&self) -> ServiceVersions {
        let versions = self.owner_versions().into_iter();
        versions.map(|version| version.filter(|&version| version > 1)).collect()
    }

    fn is_published(&self, register_id: &str) -> bool {
        let living = self.churn.clients.iter().filter(|client| client.is_alive);
        let mut publishers = living.flat_map(|client| &client.publishers);
        publishers.any(|one| one.register_id == register_id && one.is_registered)
    }
}
