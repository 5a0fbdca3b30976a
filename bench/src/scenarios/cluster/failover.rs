//! The fault of `run --failover`: one local node is killed and started again.

use std::io;
use std::time::{Duration, Instant};

use super::nodes::Nodes;
use crate::harness::interrupt::sleep_until;

/// Kills the Raft leader after a quarter of `duration`, and starts it after half. Returns when it has its slots again.
pub(in crate::scenarios) fn kill_and_restart(
    nodes: &mut Nodes,
    duration: Duration,
) -> io::Result<()> {
    let start = Instant::now();
    sleep_until(start + duration / 4)?;
    let victim = nodes.leader()?;
    let report = |event: &str| {
        eprintln!("{:.1} s: node{} {event}", start.elapsed().as_secs_f64(), victim + 1)
    };
    nodes.kill(&[victim]);
    report("is killed");
    // An overloaded node may fail to return its status.
    nodes.wait_until("the others have taken over", |it| Ok(it.has_recovered().unwrap_or(false)))?;
    report("is replaced as an owner");

    sleep_until(start + duration / 2)?;
    nodes.spawn(victim)?;
    report("is starting");
    nodes.wait_until("the restarted node is ready", |it| Ok(it.is_ready(victim)))?;
    nodes.all_ready()?;
    report("is ready");
    nodes.wait_until("the slots are balanced", |it| Ok(it.is_settled().unwrap_or(false)))?;
    report("has its slots again");
    Ok(())
}
