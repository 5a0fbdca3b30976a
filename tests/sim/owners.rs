//! Simulates clusters of up to seven nodes with up to three cores each: the real state machines of
//! all roles, a model log in place of Raft, and clients that know what they published.
//!
//! Peer messages arrive in order, late or not at all, and a link may fail in one direction only.
//! Clocks are skewed and get reset. Nodes crash, freeze, are declared dead while alive, and return
//! with or without their disks. Operators change the membership. The invariants are checked at
//! every push, and in the end the state must converge.

mod clients;
mod faults;
mod invariants;
mod journals;
mod links;
mod members;
mod meta;
mod nodes;
mod omissions;
mod operators;
mod processes;
mod remote_center;
mod rust_client;
mod sockets;

use std::time::Duration;

use rollcall_core::support::tables::Seed;

use nodes::ClusterWorld;

pub(crate) use omissions::OmittedRule;

const TICK: Duration = Duration::from_millis(10);
const BUSY_TICKS: u32 = 2_000;
/// Longer than the grace period for the publishers of a dead session, and than the retries of a
/// push.
const CALM: Duration = Duration::from_secs(60);
const NODES_MAX: u64 = 7;
/// The simulated duration of a run.
pub(crate) const RUN_DURATION: Duration = TICK.saturating_mul(BUSY_TICKS).saturating_add(CALM);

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
    let nodes = 1 + seed % NODES_MAX;
    let mut world = ClusterWorld::new(seed, nodes as usize, omitted, tables);
    world.log(|| format!("{nodes} nodes, seed={seed}"));
    for _ in 0..BUSY_TICKS {
        world.act();
        world.tick(TICK)?;
    }
    world.calm_down();
    let end = world.now.monotonic + CALM;
    while world.now.monotonic < end {
        world.tick(TICK * 2)?;
    }
    world.check_quiet()?;
    for node in 0..world.processes.len() {
        world.kill(node);
    }
    world.verdict()?;
    Ok(world.trace)
}
