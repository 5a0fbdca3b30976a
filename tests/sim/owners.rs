//! Up to seven nodes of up to three cores: the real machines of all roles, the seam of Raft with a model log behind it, and clients that know
//! what they published.
//!
//! What a core says to another node arrives in order, late, or not at all, also in one direction alone; clocks are apart and are set anew; nodes
//! crash, freeze, are declared gone though they live, and come back with their disks or without; operators change who takes part. Each rule of `rules.rs` is checked at every
//! push; at the end everything must come right.

mod clients;
mod elsewhere;
mod faults;
mod journals;
mod library;
mod links;
mod members;
mod meta;
mod nodes;
mod omissions;
mod operators;
mod processes;
mod rules;
mod sockets;

use std::time::Duration;

use rollcall_core::support::tables::Seed;

use nodes::World;

pub(crate) use omissions::Omitted;

const TICK: Duration = Duration::from_millis(10);
const BUSY_TICKS: u32 = 2_000;
/// Longer than the grace of what a dead session had, and than a push is retried.
const CALM: Duration = Duration::from_secs(60);
const NODES_MAX: u64 = 7;
/// How long a run is for those in it.
pub(crate) const LASTS: Duration = TICK.saturating_mul(BUSY_TICKS).saturating_add(CALM);

/// A whole run; gives the digest of what was pushed, or the first rule that was broken.
pub(crate) fn run(seed: u64, omitted: Option<Omitted>) -> Result<u64, String> {
    run_with(seed, omitted, Seed(seed))
}

/// The same with tables of another seed, which must make no difference.
pub(crate) fn run_with(seed: u64, omitted: Option<Omitted>, tables: Seed) -> Result<u64, String> {
    let nodes = 1 + seed % NODES_MAX;
    let mut world = World::new(seed, nodes as usize, omitted, tables);
    world.tell(|| format!("{nodes} nodes, seed={seed}"));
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
