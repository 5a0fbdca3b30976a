//! Simulates clusters of up to seven nodes with up to three cores each: the real state machines of
//! all roles and of the membership, a model log in place of Raft, and clients that know what they
//! published. A quarter of the worlds have a fleet of Nacos and HTTP clients beside those of Bolt.
//!
//! Peer messages arrive in order, late or not at all, and a link may be slow or fail in one direction.
//! Clocks are skewed and get reset. Nodes crash, freeze, stop, are declared dead while alive, and
//! return with or without their disks. Operators change the membership. Some worlds also have one
//! lasting outage. The invariants are checked at every push and every second, and in the end the
//! state must converge.

mod clients;
mod control;
mod faults;
mod fleet;
mod followers;
mod founding;
mod graces;
mod invariants;
mod journals;
mod links;
mod load;
mod memory;
mod meta;
mod network;
mod nodes;
mod omissions;
mod operators;
mod outages;
mod overload;
mod power_losses;
mod processes;
mod pushes;
mod remote_center;
mod resends;
mod restarts;
mod rust_client;
mod scenario;
mod second_faults;
mod serving;
mod slow_cores;
mod slow_links;
mod sockets;
mod workers;
mod zones;

use std::time::Duration;

use rollcall_core::machine::Instant;
use rollcall_core::support::tables::Seed;

use nodes::ClusterWorld;

pub(crate) use fleet::run_drills;
pub(crate) use graces::{run_moves_in_grace, run_silent_loss};
pub(crate) use omissions::OmittedRule;
pub(crate) use overload::{OverloadFault, OverloadPlan, run_overload};
pub(crate) use power_losses::{is_fit_for_power_losses, run_power_losses};
pub(crate) use restarts::{is_fit_for_restarts, run_overloaded_restart, run_restarts};
pub(crate) use scenario::{OutageKind, Scenario};
pub(crate) use second_faults::SecondFault;

const TICK: Duration = Duration::from_millis(10);
/// The ticks with short faults. A world with an outage has half as many.
const BUSY_TICKS: u32 = 2_000;
/// Longer than the grace period for the publishers of a dead session, and than the retries of a
/// push.
const CALM: Duration = Duration::from_secs(60);
/// The part of the calm phase that keeps short ticks even if all nodes are ready.
const SETTLING: Duration = Duration::from_secs(3);
const NODES_MAX: usize = 7;
const NEVER: Instant = Instant(u64::MAX);

/// Runs one seed. Returns the digest of what was pushed, or the first violated invariant.
pub(crate) fn run(seed: u64, omitted: Option<OmittedRule>) -> Result<u64, String> {
    run_with(seed, omitted, Seed(seed))
}

/// Like `run`, with this hash seed, which must not affect the result.
pub(crate) fn run_with(
    seed: u64,
    omitted: Option<OmittedRule>,
    tables: Seed,
) -> Result<u64, String> {
    run_world(ClusterWorld::new(seed, omitted, tables))
}

/// Runs a seed with paced pushes.
pub(crate) fn run_paced(seed: u64) -> Result<(), String> {
    let scenario = Scenario { is_paced: true, ..Scenario::of(seed) };
    run_world(ClusterWorld::of(scenario, seed, None, Seed(seed))).map(drop)
}

/// Runs a world that has a second fault without it. A regression seed may need that run.
pub(crate) fn run_without_second_fault(seed: u64) -> Result<(), String> {
    let mut scenario = Scenario::of(seed);
    if scenario.outage.and(scenario.second_fault.take()).is_some() {
        run_world(ClusterWorld::of(scenario, seed, None, Seed(seed)))?;
    }
    Ok(())
}

fn run_world(mut world: ClusterWorld) -> Result<u64, String> {
    let seed = world.seed;
    world.log(|| format!("seed={seed} {:?}", world.scenario));
    let mut ticks = world.scenario.outage.map_or(BUSY_TICKS, |_| BUSY_TICKS / 2);
    while ticks > 0 {
        ticks -= u32::from(!world.outage.is_underway());
        world.act();
        world.note_fault();
        world.act_in_fleet(40);
        world.fill_budgets();
        world.lose_a_zone();
        world.tick(if world.outage.is_active() { TICK * 2 } else { TICK })?;
    }
    world.calm_down();
    world.free_budgets();
    let calm_since = world.now.monotonic;
    while world.now.monotonic < calm_since + CALM {
        let is_settled = world.now.monotonic > calm_since + SETTLING && world.is_everyone_ready();
        world.tick(if is_settled { world.quiet_step(TICK * 10) } else { TICK * 2 })?;
    }
    world.run_until_fleet_is_checked()?;
    world.check_quiet()?;
    world.check_replicas()?;
    for node in 0..world.processes.len() {
        world.kill(node);
    }
    world.verdict()?;
    Ok(world.trace)
}
