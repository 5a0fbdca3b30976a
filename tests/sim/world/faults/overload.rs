//! A world of three nodes whose load rises past their capacity and falls again.
//!
//! The usual clients and the fleet run beside the load, so all their invariants apply: the leader removes
//! no healthy node, and no list drops a living provider or lease.

use std::time::Duration;

use rollcall_cluster::slots::SlotCount;
use rollcall_protocol::support::tables::Seed;

use super::omissions::OmittedRule;
use crate::world::clients::load::LoadTally;
use crate::world::nodes::SimWorld;
use crate::world::scenario::Scenario;
use crate::world::{NEVER, TICK};

/// Three such nodes store about 1,000 registrations a second.
const SLOW_WORK_PER_SECOND: u32 = 20_000;
const FAST_WORK_PER_SECOND: u32 = 20 * SLOW_WORK_PER_SECOND;
const LAGGING_WORK_PER_SECOND: u32 = FAST_WORK_PER_SECOND / 50;
/// More than a cluster with such a node can store.
const LAGGING_CHANGES_PER_SECOND: u64 = 600;
/// The lease of a node with its extension, and the time for the removal to commit.
const REMOVAL_SECONDS: u64 = 8;
/// Enough unfinished changes to saturate the nodes, and too few to overload them.
const SATURATING_CHANGES: usize = 600;
const TICKS_PER_SECOND: u64 = (Duration::from_secs(1).as_millis() / TICK.as_millis()) as u64;
/// The overload lasts twice this long, which is longer than a lease lasts without heartbeats.
const HALF_OVERLOAD_SECONDS: u64 = 10;
const RECOVERY_SECONDS: u64 = 10;
const SAMPLE_SECONDS: u64 = 4;

/// The variant of an overload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OverloadPlan {
    /// This many of the first nodes are slow.
    pub(crate) slow_nodes: usize,
    pub(crate) fault: Option<OverloadFault>,
}

/// What happens to the last node in the overload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OverloadFault {
    /// Its port refuses connections, so it is removed at once. It returns after the recovery.
    Killed,
    /// It hangs, and is killed once the cluster has removed it.
    Frozen,
    /// It has a fiftieth of the CPU of a fast node.
    Lagging,
}

#[derive(Clone, Copy, Debug)]
enum OfferedLoad {
    /// A new change for each one that has finished.
    Saturating,
    PerSecond(u64),
}

/// Runs one seed. Returns its figures, or the first failed check.
pub(crate) fn run_overload(
    seed: u64,
    plan: OverloadPlan,
    omitted: Option<OmittedRule>,
) -> Result<String, String> {
    let scenario = Scenario {
        has_fleet: true,
        has_gray_releases: false,
        // Enough for every core to own some.
        slots: SlotCount::new(32),
        ..Scenario::three_nodes()
    };
    let mut run = OverloadRun {
        world: SimWorld::of(scenario, seed, omitted, Seed(seed)),
        plan,
        figures: format!("seed={seed} {plan:?}"),
    };
    match run.run_phases() {
        Ok(()) => Ok(run.figures),
        Err(what) => Err(format!("{what}\n{}\n  then {:?}", run.figures, run.world.load.tally)),
    }
}

struct OverloadRun {
    world: SimWorld,
    plan: OverloadPlan,
    /// One line for each finished phase.
    figures: String,
}

impl OverloadRun {
    fn run_phases(&mut self) -> Result<(), String> {
        self.prepare()?;
        if self.plan.fault == Some(OverloadFault::Lagging) {
            return self.run_with_lagging_node();
        }
        self.offer(OfferedLoad::Saturating, 2)?;
        let saturated = self.offer(OfferedLoad::Saturating, SAMPLE_SECONDS)?;
        let capacity = saturated.in_time / SAMPLE_SECONDS;
        self.offer(OfferedLoad::PerSecond(0), 2)?;

        let normal = self.offer(OfferedLoad::PerSecond(capacity * 7 / 10), 2 * SAMPLE_SECONDS)?;
        self.require(is_flawless(normal), "requests fail at 70 % of the capacity")?;

        let capacity = self.overload(capacity)?;

        self.recover(capacity)
    }

    fn run_with_lagging_node(&mut self) -> Result<(), String> {
        let node = self.world.processes.len() - 1;
        self.world.limit_cpu(node, LAGGING_WORK_PER_SECOND);
        self.world.mark_independent_of(node);
        let offered = OfferedLoad::PerSecond(LAGGING_CHANGES_PER_SECOND);
        self.offer(offered, HALF_OVERLOAD_SECONDS)?;
        let tally = self.offer(offered, 2 * HALF_OVERLOAD_SECONDS)?;
        self.require(tally.shed > 0, "the load does not overload any node")?;
        self.require(
            10 * tally.independent_in_time > 9 * tally.independent,
            "a lagging node holds up changes that do not need it",
        )?;
        self.world.limit_cpu(node, FAST_WORK_PER_SECOND);
        self.recover(LAGGING_CHANGES_PER_SECOND)
    }

    /// Freezes a node, and waits for its removal.
    fn freeze(&mut self, node: usize, offered: OfferedLoad) -> Result<(), String> {
        let now = self.world.now.monotonic;
        let removed_by = now + Duration::from_secs(REMOVAL_SECONDS);
        self.world.mark_unstable(removed_by);
        self.world.mark_faulty(node, removed_by);
        self.world.process_mut(node).frozen = now..NEVER;
        self.offer(offered, REMOVAL_SECONDS)?;
        let is_removed = self.world.meta.state().node(self.world.node_ids[node]).is_none();
        self.require(is_removed, "a frozen node stays in the cluster")
    }

    fn recover(&mut self, capacity: u64) -> Result<(), String> {
        // Retries that the SDK would not send are part of the offered load, and end with the overload.
        self.world.load.retries_superseded = false;
        let half = OfferedLoad::PerSecond(capacity / 2);
        self.offer(half, RECOVERY_SECONDS)?;
        let recovered = self.offer(half, SAMPLE_SECONDS)?;
        self.require(is_flawless(recovered), "requests still fail at half of the capacity")?;
        self.settle()
    }

    fn prepare(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        world.calm_down();
        world.clients.iter_mut().for_each(|it| it.is_steady = true);
        world.run_until_quiet()?;
        world.start_load();
        self.offer(OfferedLoad::PerSecond(0), 1)?;
        for node in 0..self.world.processes.len() {
            let is_slow = node < self.plan.slow_nodes;
            self.world
                .limit_cpu(node, if is_slow { SLOW_WORK_PER_SECOND } else { FAST_WORK_PER_SECOND });
        }
        Ok(())
    }

    /// Offers 2.5 times the capacity. Returns the capacity of the nodes that are left.
    fn overload(&mut self, mut capacity: u64) -> Result<u64, String> {
        let offered = OfferedLoad::PerSecond(capacity * 5 / 2);
        self.offer(offered, SAMPLE_SECONDS)?;
        if let Some(fault) = self.plan.fault {
            let node = self.world.processes.len() - 1;
            if fault == OverloadFault::Frozen {
                self.freeze(node, offered)?;
            }
            let down = self.world.crash(node);
            down.restarts_at = NEVER;
            down.is_host_up = true;
            self.world.move_load(|wire| wire.node == node);
            // Each survivor gets a half of the load instead of a third.
            capacity = capacity * 2 / 3;
        }
        let early_seconds = HALF_OVERLOAD_SECONDS - SAMPLE_SECONDS;
        let early = self.offer(offered, early_seconds)?;
        // A failover may take all of that time.
        if self.plan.fault.is_none() {
            self.require_half(early.in_time / early_seconds, capacity)?;
        }
        let late = self.offer(offered, HALF_OVERLOAD_SECONDS)?;
        self.require_half(late.in_time / HALF_OVERLOAD_SECONDS, capacity)?;
        self.require(late.shed > 0, "the load does not overload any node")?;
        Ok(capacity)
    }

    fn require_half(&mut self, rate: u64, capacity: u64) -> Result<(), String> {
        let failure = format!("only {rate}/s are answered in time, of a capacity of {capacity}/s");
        self.require(2 * rate >= capacity, &failure)
    }

    /// Ends the load, brings a killed node back, and checks that everything converges.
    fn settle(&mut self) -> Result<(), String> {
        self.offer(OfferedLoad::PerSecond(0), 1)?;
        self.require(self.world.load.unfinished() == 0, "requests are left after the load")?;
        let world = &mut self.world;
        for down in world.down.iter_mut().flatten() {
            down.restarts_at = world.now.monotonic;
        }
        world.run_until_fleet_is_checked()?;
        world.check_quiet()?;
        world.check_replicas()?;
        world.check_acknowledged()?;
        self.require(!self.world.exemptions.has_rejoined, "a living node was removed")
    }

    /// Runs one phase, and returns what has happened to requests during it.
    fn offer(&mut self, offered: OfferedLoad, seconds: u64) -> Result<LoadTally, String> {
        let world = &mut self.world;
        for tick in 0..seconds * TICKS_PER_SECOND {
            world.send_load(match offered {
                OfferedLoad::Saturating => {
                    SATURATING_CHANGES.saturating_sub(world.load.unfinished()) as u64
                }
                OfferedLoad::PerSecond(rate) => {
                    rate * (tick + 1) / TICKS_PER_SECOND - rate * tick / TICKS_PER_SECOND
                }
            });
            // A change of the fleet may be refused, so its caches have no deadline under load.
            world.note_fault();
            world.act_in_fleet(10);
            if tick.is_multiple_of(TICKS_PER_SECOND) {
                let client = world.random.index(world.clients.len());
                world.act_as(client);
                world.check_acknowledged()?;
            }
            world.tick(TICK)?;
        }
        let tally = std::mem::take(&mut world.load.tally);
        self.figures += &format!("\n  {seconds} s of {offered:?}: {tally:?}");
        Ok(tally)
    }

    fn require(&mut self, holds: bool, failure: &str) -> Result<(), String> {
        if !holds {
            self.world.report(failure.to_owned());
        }
        self.world.verdict()
    }
}

fn is_flawless(tally: LoadTally) -> bool {
    tally.in_time > 0 && tally.refused + tally.timed_out + tally.shed == 0
}
