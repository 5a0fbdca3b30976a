//! The simulated world: a standalone node, or a cluster of up to twelve. Every core runs the production
//! worker machine, and every cluster node the production membership. A model log stands in for Raft,
//! and the clients know what they have published.
//!
//! Peer messages arrive in order, late or not at all, and a link may be slow or fail in one direction.
//! Clocks are skewed and get reset. Nodes crash, freeze, stop, are declared dead while alive, and
//! return with or without their disks. Operators change the membership. Some worlds also have one
//! lasting outage. The invariants are checked at every push and every second, and in the end the
//! state must converge.

mod admission;
mod balancing;
mod bolt;
mod channels;
mod checks;
mod clients;
mod control;
mod cores;
mod faults;
mod followers;
mod founding;
mod host;
mod journals;
mod links;
mod meta;
mod network;
mod nodes;
mod processes;
mod remote_center;
mod scenario;
mod shape;
mod sites;
mod sockets;

use std::collections::BTreeSet;
use std::time::Duration;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::tables::Seed;

use nodes::SimWorld;

pub(crate) use checks::exemption_tally::Exemption;
pub(crate) use clients::churn;
pub(crate) use clients::fleet::{
    LeaseStep, run_batch_faults, run_drills, run_full_budget, run_last_node, run_lease_faults,
    run_lease_schedule, run_override_ends, run_partial_refusals, run_refusals, run_skewed_move,
};
pub(crate) use faults::graces::{run_moves_in_grace, run_silent_loss};
pub(crate) use faults::group_outages::run_group_outage;
pub(crate) use faults::late_moves::run_late_moves;
pub(crate) use faults::lost_removals::run_lost_removal;
pub(crate) use faults::omissions::OmittedRule;
pub(crate) use faults::overload::{OverloadFault, OverloadPlan, run_overload};
pub(crate) use faults::power_losses::{is_fit_for_power_losses, run_power_losses};
pub(crate) use faults::restarts::{is_fit_for_restarts, run_overloaded_restart, run_restarts};
pub(crate) use faults::second_faults::SecondFault;
pub(crate) use scenario::{INTERVAL, OutageKind, Scenario};
pub(crate) use sites::{SiteFault, run_sites};

const TICK: Duration = Duration::from_millis(10);
/// The ticks with short faults. A world with an outage has half as many.
const BUSY_TICKS: u32 = 2_000;
/// Longer than the grace period for the publishers of a dead session, and than the retries of a
/// push.
const CALM: Duration = Duration::from_secs(60);
/// The part of the calm phase that keeps short ticks even if all nodes are ready.
const SETTLING: Duration = Duration::from_secs(3);
const NODES_MAX: usize = 12;
const NEVER: Instant = Instant(u64::MAX);

/// What a run has exercised. A check proves nothing in worlds that never reach it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Coverage {
    /// Checks that found the registrations of a removed key gone.
    pub(crate) revocations: u32,
    /// Requests that a connection limit has refused.
    pub(crate) limited_requests: u32,
    /// Requests that admission control has held back.
    pub(crate) delayed_requests: u32,
    /// Probes of persistent instances.
    pub(crate) probes: u32,
    /// gRPC clients that were sent to a named node.
    pub(crate) redirects: u32,
    /// Whether a round of balancing has moved a client.
    pub(crate) has_balanced: bool,
    /// Contents that listeners have received from the gray version for a percentage.
    pub(crate) reads_by_percentage: u32,
    /// Copies on other nodes that an owner has found current, and outdated.
    pub(crate) checked_copies: [u32; 2],
}

/// The result of a run in which every invariant has held.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RunSummary {
    /// A digest of what was pushed.
    digest: u64,
    pub(crate) coverage: Coverage,
    pub(crate) exemptions: BTreeSet<Exemption>,
}

/// Runs the world of a seed. Returns the first violated invariant.
pub(crate) fn run(seed: u64, omitted: Option<OmittedRule>) -> Result<RunSummary, String> {
    run_with(Scenario::of(seed), seed, omitted, Seed(seed))
}

/// Like `run`, in the seed's [basic](Scenario::basic) world.
pub(crate) fn run_basic(seed: u64, omitted: Option<OmittedRule>) -> Result<RunSummary, String> {
    run_with(Scenario::basic(seed), seed, omitted, Seed(seed))
}

/// Like `run`, in this world. The hash seed `tables` must not affect the result.
pub(crate) fn run_with(
    scenario: Scenario,
    seed: u64,
    omitted: Option<OmittedRule>,
    tables: Seed,
) -> Result<RunSummary, String> {
    let mut world = SimWorld::of(scenario, seed, omitted, tables);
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
    converge(world)
}

/// Ends all faults, and checks that the world recovers.
fn converge(mut world: SimWorld) -> Result<RunSummary, String> {
    world.calm_down();
    world.free_budgets();
    let longest_step = TICK * if world.scenario.has_fleet { 10 } else { 20 };
    let calm_since = world.now.monotonic;
    while world.now.monotonic < calm_since + CALM {
        let is_settled = world.now.monotonic > calm_since + SETTLING && world.is_everyone_ready();
        world.tick(if is_settled { world.quiet_step(longest_step) } else { TICK * 2 })?;
    }
    world.run_until_fleet_is_checked()?;
    world.check_quiet()?;
    world.check_replicas()?;
    for node in 0..world.processes.len() {
        world.kill(node);
    }
    world.verdict()?;
    let exemptions = world.exemptions.applied.take();
    Ok(RunSummary { digest: world.trace, coverage: world.coverage, exemptions })
}
