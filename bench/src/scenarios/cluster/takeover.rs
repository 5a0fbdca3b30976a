//! Kills the owner of a third of the slots. Measures the time until its services are pushed again
//! and, if it was the Raft leader, the election time.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use super::change_probe::ChangeProbe;
use super::latency::data_ids;
use super::nodes::{self, Nodes};
use crate::harness::target::Target;
use crate::report::{Report, median, ms};

/// The title of this step's table.
pub(super) const TITLE: &str = "cluster: the owner of a third of the slots is killed";
/// Enough services that every node owns some.
const SERVICES: usize = 96;
/// The interval between leader checks on the surviving nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The time limit for the election.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Kills the Raft leader or a follower, measures the failover and restarts the node.
pub(super) fn run(
    nodes: &mut Nodes,
    round: usize,
    kills_leader: bool,
    report: &mut Report,
) -> io::Result<()> {
    let leader = nodes.leader()?;
    let victim = if kills_leader { leader } else { (leader + 1) % 3 };
    let others = [(victim + 1) % 3, (victim + 2) % 3];
    let addresses = others.map(|number| nodes.address(number));
    let data_ids = data_ids(&format!("Takeover{round}{kills_leader}"), SERVICES);
    let mut probe = ChangeProbe::open(data_ids.clone(), addresses[0], &addresses)?;
    let owners = nodes.owners(&data_ids)?;
    let is_owned = |data_id: &str| owners.get(data_id) == Some(&victim);

    let killed = Instant::now();
    nodes.kill(&[victim]);
    let left = others.map(|number| nodes.up(number).expect("it was not killed"));
    let (delivered, elected) = thread::scope(|scope| {
        let elected = scope.spawn(|| kills_leader.then(|| await_election(&left)).transpose());
        let delivered = probe.change(is_owned).and_then(|()| probe.await_delivery());
        (delivered, elected.join().expect("it only asks"))
    });
    delivered?;
    let elected = elected?;
    let first = |data_id: &String| probe.delivered_at(data_id).into_iter().flatten().min();
    let owned = data_ids.iter().filter(|data_id| is_owned(data_id));
    let mut took: Vec<_> = owned.filter_map(first).map(|at| ms(at - killed)).collect();
    took.sort_by(f64::total_cmp);

    nodes.spawn(victim)?;
    let settled = nodes.settle()?;
    report.row(
        TITLE,
        json!({
            "led": kills_leader,
            "round": round + 1,
            "services": took.len(),
            "first_ms": took.first(),
            "p50_ms": median(took.iter().copied()),
            "last_ms": took.last(),
            "new_leader_ms": elected.map(|at| ms(at - killed)),
            "settled_again_ms": ms(settled),
        }),
    );
    Ok(())
}

/// Waits until one of the nodes is the leader and returns that time.
fn await_election(left: &[&Target]) -> io::Result<Instant> {
    let end = Instant::now() + TIMEOUT;
    while Instant::now() < end {
        if left.iter().any(|node| nodes::is_leader(node)) {
            return Ok(Instant::now());
        }
        thread::sleep(POLL_INTERVAL);
    }
    Err(io::Error::other(format!("nobody leads after {TIMEOUT:?}")))
}
