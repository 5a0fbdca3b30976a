//! Kills the owner of a third of the slots. Measures the time until its services are pushed again
//! and, if it was the Raft leader, the election time.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use super::nodes::{self, Nodes};
use super::workloads::Probe;
use crate::harness::target::Target;
use crate::load::observer::{Delivery, Receipt};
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
    let probe = Probe {
        services: SERVICES,
        publisher: others[0],
        nacos_subscribers: &others,
        bolt_subscribers: &others,
    };
    let fleet = probe.start(nodes.cluster())?;
    let owners = nodes.owners_of(&fleet)?;
    let owned = Vec::from_iter((0..SERVICES).filter(|&service| owners[service] == victim));

    let killed = Instant::now();
    nodes.kill(&[victim]);
    let left = others.map(|number| nodes.up(number).expect("it was not killed"));
    let (delivered, elected) = thread::scope(|scope| {
        let elected = scope.spawn(|| kills_leader.then(|| await_election(&left)).transpose());
        let delivered = fleet.change(&owned, Receipt::Content);
        (delivered, elected.join().expect("it only asks"))
    });
    let elected = elected?;
    let first_push = |it: &Delivery| Some(it.sent_at + *it.received.values().min()?);
    let mut took: Vec<_> =
        delivered?.iter().filter_map(first_push).map(|at| ms(at - killed)).collect();
    took.sort_by(f64::total_cmp);
    fleet.check()?;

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
