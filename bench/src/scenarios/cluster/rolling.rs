//! Rolling restarts and upgrades, with Bolt and Nacos clients that move between the nodes.

use std::io;
use std::time::{Duration, Instant};

use serde_json::json;

use super::discovery::Discovery;
use super::nodes::Nodes;
use super::workloads::{applications, draw_lists, with_faults};
use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::target;
use crate::report::{Report, ms, rounded};

/// The table title for the rolling restart.
pub(super) const TITLE: &str = "cluster: nodes are restarted one after the other";
/// The table title for the rolling upgrade.
pub(super) const UPGRADE_TITLE: &str = "cluster: nodes are upgraded one after the other, and back";
/// The largest relative deviation of a node's client count from the average that counts as even.
const EVEN_SPREAD_MAX: f64 = 0.1;

/// Gracefully restarts each node, then waits up to `even_within` for the clients to spread evenly.
pub(super) fn run(
    nodes: &mut Nodes,
    clients: usize,
    even_within: Duration,
    report: &mut Report,
) -> io::Result<()> {
    let fleet = applications(nodes.cluster(), &[0, 1, 2], clients, 0)?;
    let mut discovery = Discovery::start(nodes, &fleet);
    let mut events = Vec::new();
    restart_each(nodes, &mut discovery, &mut events)?;
    let restarted = Instant::now();
    discovery.wait_until(nodes, "the clients are spread evenly", |nodes| {
        Ok(restarted.elapsed() >= even_within || spread(nodes)? <= EVEN_SPREAD_MAX)
    })?;
    let even = restarted.elapsed();
    draw_lists(&fleet, TITLE, &events, report);
    let disconnects = Vec::from_iter(fleet.clients().iter().map(|it| it.disconnects));
    let row = json!({
        "clients": clients,
        "even_after_ms": ms(even),
        "spread_percent": (spread(nodes)? * 100.0).round(),
        "most_reconnects_of_a_client": disconnects.iter().max(),
        "reconnects_each": disconnects.iter().sum::<usize>() as f64 / clients as f64,
    });
    report.row(TITLE, with_faults(row, &fleet));
    Ok(())
}

/// Upgrades a cluster node by node from the `ROLLCALL_OTHER` build to this one and back, with
/// clients connected.
pub(super) fn upgrade(layout: CpuLayout, clients: usize, report: &mut Report) -> io::Result<()> {
    // Build first, so that no node is down for the length of a build.
    target::binary()?;
    let mut nodes = Nodes::start_default(Kind::Other, 3, 1, layout)?;
    let fleet = applications(nodes.cluster(), &[0, 1, 2], clients, 0)?;
    let mut discovery = Discovery::start(&nodes, &fleet);
    let mut events = Vec::new();
    for kind in [Kind::Rollcall, Kind::Other] {
        nodes.kind = kind;
        let started = Instant::now();
        restart_each(&mut nodes, &mut discovery, &mut events)?;
        let row = json!({
            "to": kind.name(),
            "clients": clients,
            "seconds": rounded(started.elapsed().as_secs_f64()),
        });
        report.row(UPGRADE_TITLE, with_faults(row, &fleet));
    }
    draw_lists(&fleet, UPGRADE_TITLE, &events, report);
    Ok(())
}

/// Gracefully stops one node after the other, restarts it with the selected build, and waits until all
/// slots are balanced.
fn restart_each(
    nodes: &mut Nodes,
    discovery: &mut Discovery<'_>,
    events: &mut Vec<(Instant, String)>,
) -> io::Result<()> {
    for number in 0..nodes.count() {
        let mut note =
            |what: &str| events.push((Instant::now(), format!("node{} {what}", number + 1)));
        note("is to end");
        nodes.terminate(number);
        discovery.wait_until(nodes, "the node has stopped", Nodes::has_exited(number))?;
        nodes.spawn(number)?;
        nodes.all_ready()?;
        note("serves");
        discovery.wait_until(nodes, "the slots are balanced", Nodes::is_settled)?;
    }
    Ok(())
}

/// Returns the largest relative deviation of a node's client count from the average.
fn spread(nodes: &Nodes) -> io::Result<f64> {
    let counts = nodes
        .running()
        .map(|(_, node)| node.metric("rollcall_connections"))
        .collect::<io::Result<Vec<_>>>()?;
    let average = counts.iter().sum::<u64>() as f64 / counts.len() as f64;
    let deviations = counts.iter().map(|it| (*it as f64 - average).abs());
    Ok(deviations.fold(0.0, f64::max) / average.max(1.0))
}
