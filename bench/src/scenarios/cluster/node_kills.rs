//! Kills nodes while clients reconnect: either the node with most clients, or all nodes at once.

use std::io;
use std::time::{Duration, Instant};

use serde_json::json;

use super::discovery::Discovery;
use super::nodes::Nodes;
use super::workloads::{applications, with_faults};
use crate::harness::interrupt::sleep_until;
use crate::report::{Report, ms};

/// The table title for killing one node.
pub(super) const ONE_TITLE: &str = "cluster: a node is killed with its clients";
/// The table title for killing all nodes.
pub(super) const ALL_TITLE: &str = "cluster: all nodes are killed at once";
/// The period over which clients reconnect. It is longer than an owner holds back the removals of a
/// mass disconnect.
const RECONNECT_SPREAD: Duration = Duration::from_secs(2);
/// The maximum delay between starting the first node and the last.
const START_GAP_MAX: Duration = Duration::from_secs(2);
/// The observation time between two kills.
const QUIET: Duration = Duration::from_millis(500);
/// New clients that connect for the first time after all nodes were killed.
const NEW_CLIENTS: usize = 10;
/// All start orders of three nodes.
const START_ORDERS: [[usize; 3]; 6] =
    [[0, 1, 2], [2, 1, 0], [1, 0, 2], [2, 0, 1], [1, 2, 0], [0, 2, 1]];

/// Kills the node that has 90 % of the clients. The rest observe from the other nodes, and all keep
/// observing for `after`.
pub(super) fn kill_one(
    nodes: &mut Nodes,
    clients: usize,
    after: Duration,
    report: &mut Report,
) -> io::Result<()> {
    let victim = (nodes.leader()? + 1) % 3;
    let mut at = vec![victim; 18];
    at.extend([(victim + 1) % 3, (victim + 2) % 3]);
    let fleet = applications(nodes.cluster(), &at, clients.div_ceil(18) * 20, 0)?;
    fleet.set_reconnect_spread(RECONNECT_SPREAD);

    let killed = Instant::now();
    nodes.kill(&[victim]);
    let moved = fleet.await_all("another node", |client| {
        client.attachment.is_some_and(|it| it.node != victim)
    })?;
    let connected =
        moved.iter().filter_map(|it| Some(it.attachment?.since)).fold(killed, Instant::max);
    let served = fleet.await_served()?;
    nodes.spawn(victim)?;
    nodes.settle()?;
    Discovery::start(nodes, &fleet).wait_for(nodes, after)?;

    let row = json!({
        "clients": clients.div_ceil(18) * 18,
        "all_served_after_last_reconnect_ms": ms(served - connected),
    });
    report.row(ONE_TITLE, with_faults(row, &fleet));
    Ok(())
}

/// Kills all nodes repeatedly and restarts them in a different order each time. Clients keep
/// observing for `after` following the last restart.
pub(super) fn kill_all(
    nodes: &mut Nodes,
    clients: usize,
    times: usize,
    after: Duration,
    report: &mut Report,
) -> io::Result<()> {
    let newcomers = times * nodes.count() * NEW_CLIENTS;
    let mut fleet = applications(nodes.cluster(), &[0, 1, 2], clients, newcomers)?;
    for time in 0..times {
        let order = START_ORDERS[time % START_ORDERS.len()];
        let gap = START_GAP_MAX * u32::try_from(time * 37 % 100).expect("below a hundred") / 200;
        fleet.set_reconnect_spread(RECONNECT_SPREAD);
        fleet.remember_versions();
        let killed = Instant::now();
        nodes.kill(&[0, 1, 2]);
        for (turn, number) in (0..).zip(order) {
            sleep_until(killed + gap * turn)?;
            nodes.spawn(number)?;
            fleet.join(NEW_CLIENTS);
        }
        fleet.await_all("a new connection", |client| {
            client.attachment.is_some_and(|it| it.since > killed)
        })?;
        let served = fleet.await_served()?;
        let settled = nodes.settle()?;
        let watched = if time + 1 == times { after } else { QUIET };
        Discovery::start(nodes, &fleet).wait_for(nodes, watched)?;
        let row = json!({
            "time": time + 1,
            "started": order.map(|number| (number + 1).to_string()).join(" "),
            "gap_ms": ms(gap),
            "all_served_ms": ms(served - killed),
            "settled_ms": ms(settled),
        });
        report.row(ALL_TITLE, with_faults(row, &fleet));
    }
    Ok(())
}
