//! Kills nodes while clients reconnect: either the node with most clients, or all nodes at once.

use std::io;
use std::time::{Duration, Instant};

use serde_json::json;

use super::fleet::Fleet;
use super::nodes::Nodes;
use super::rolling::keep_running;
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
    let others = [(victim + 1) % 3, (victim + 2) % 3].map(|number| nodes.address(number));
    let mut at = vec![nodes.address(victim); 18];
    at.extend(others);
    let mut fleet = Fleet::connect(clients.div_ceil(18) * 20, &at)?;

    nodes.kill(&[victim]);
    fleet.await_disconnects(clients.div_ceil(18) * 18)?;
    let back = fleet.reconnect(&others, RECONNECT_SPREAD, |_| Ok(true))?;
    nodes.spawn(victim)?;
    nodes.settle()?;
    keep_running(nodes, &mut fleet, after)?;

    let faults = fleet.take_faults();
    report.row(
        ONE_TITLE,
        json!({
            "clients": clients.div_ceil(18) * 18,
            "all_served_after_last_reconnect_ms": ms(back.served.saturating_duration_since(back.connected)),
            "shorter": faults.shorter,
            "versions_back": faults.version_regressions,
            "wrong": faults.wrong,
        }),
    );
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
    let addresses = nodes.addresses();
    let mut fleet = Fleet::connect(clients, &addresses)?;
    for time in 0..times {
        let order = START_ORDERS[time % START_ORDERS.len()];
        let gap = START_GAP_MAX * u32::try_from(time * 37 % 100).expect("below a hundred") / 200;
        fleet.remember_versions();
        let killed = Instant::now();
        nodes.kill(&[0, 1, 2]);
        let mut started = 0;
        let back = fleet.reconnect(&addresses, RECONNECT_SPREAD, |fleet| {
            let due = killed + gap * u32::try_from(started).expect("three at most");
            if started < order.len() && Instant::now() >= due {
                nodes.spawn(order[started])?;
                started += 1;
                fleet.add_subscribers(NEW_CLIENTS);
            }
            Ok(started == order.len())
        })?;
        let settled = nodes.settle()?;
        let watched = if time + 1 == times { after } else { QUIET };
        keep_running(nodes, &mut fleet, watched)?;
        let faults = fleet.take_faults();
        report.row(
            ALL_TITLE,
            json!({
                "time": time + 1,
                "started": order.map(|number| (number + 1).to_string()).join(" "),
                "gap_ms": ms(gap),
                "all_served_ms": ms(back.served - killed),
                "settled_ms": ms(settled),
                "shorter": faults.shorter,
                "versions_back": faults.version_regressions,
                "wrong": faults.wrong,
            }),
        );
    }
    Ok(())
}
