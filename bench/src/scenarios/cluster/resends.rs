//! Faults that change no list: a restart, a link reset, and a kill in a large cluster. Each step
//! compares the bytes that the nodes then send with the bytes that they need.

use std::io;
use std::time::Instant;

use serde_json::json;

use super::nodes::{ALL_ROLES, NodeSpec, Nodes};
use super::sizes::StepContext;
use super::traffic::{TrafficMeter, await_calm, require_calm};
use crate::load::tally::Counter;
use crate::report::{Report, ms, rounded};

/// The table titles.
pub(super) const RESTART_TITLE: &str = "cluster: restart of a node without clients";
pub(super) const RESET_TITLE: &str = "cluster: link reset between two nodes";
pub(super) const KILL_TITLE: &str = "cluster: kill of a data node among separate roles";
/// Labels for the links that are reset.
pub(super) const ONE_LINK: &str = "one";
pub(super) const ALL_LINKS: &str = "all";
/// The data nodes of the large cluster.
const DATA_NODES: usize = 3;
const RECONNECTS: &str = "rollcall_link_reconnects_total";

/// Stops one of three nodes in order and starts it again. All clients are at the other two.
pub(super) fn restart(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let (size, calm) = (context.sizes.resident, context.sizes.calm);
    let mut nodes = context.start_stable(&vec![NodeSpec::steady(ALL_ROLES); 3])?;
    let subscribing = [0, 1];
    let fleet = size.start(nodes.cluster(), &[0], &subscribing)?;
    require_calm(&nodes, calm)?;

    let meter = TrafficMeter::start(&nodes)?;
    let pushes = fleet.count(Counter::Lists);
    let stopped = Instant::now();
    nodes.terminate(2);
    nodes.wait_until("the node has stopped", Nodes::has_exited(2))?;
    nodes.spawn(2)?;
    nodes.all_ready()?;
    nodes.wait_until("the slots are balanced", |nodes| {
        Ok(nodes.owns_slots(2)? && nodes.is_settled()?)
    })?;
    let settled = stopped.elapsed();
    require_calm(&nodes, calm)?;

    let traffic = meter.read(&nodes)?;
    report.row(
        RESTART_TITLE,
        json!({
            "subscriptions": subscribing.len() * size.services,
            "pushes": fleet.count(Counter::Lists) - pushes,
            "data_bytes": size.data_bytes(),
            "link_bytes": traffic.bytes,
            "link_messages": traffic.messages,
            "by_data": rounded(traffic.bytes / size.data_bytes()),
            "cpu_ms": ms(traffic.cpu),
            "settled_ms": ms(settled),
        }),
    );
    fleet.check()
}

/// For each core count, resets one data link between two nodes, and then all of them.
pub(super) fn reset_links(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let mut counts = context.sizes.reset_cores.iter();
    counts.try_for_each(|&cores| reset_links_of(cores, context, report))
}

fn reset_links_of(cores: usize, context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let sizes = context.sizes;
    let proxied = |roles| NodeSpec::steady(roles).cores(cores).proxied();
    let specs = [NodeSpec::steady("meta"), proxied("session,data"), proxied(sizes.peer_roles)];
    let nodes = Nodes::start_with(&specs, context.layout)?;
    let proxies = [nodes.proxy(1), nodes.proxy(2)];
    await_calm(&nodes, sizes.calm, sizes.observe_for)?;
    // From here on, the data links carry the most.
    proxies.iter().for_each(|proxy| proxy.clear_counts());
    let fleet = sizes.resident.start(nodes.cluster(), &[1, 2], &[1, 2])?;
    require_calm(&nodes, sizes.calm)?;
    // Half of the registrations go to the other node's owner. Each list goes to the other node's
    // subscriber, and to its replica if it has one.
    let crossings = if sizes.peer_roles.contains("data") { 2.5 } else { 1.5 };

    for (label, proxies, count) in [(ONE_LINK, &proxies[1..], 1), (ALL_LINKS, &proxies[..], cores)]
    {
        let meter = TrafficMeter::start(&nodes)?;
        let pushes = fleet.count(Counter::Lists);
        let (links, reconnects) = (proxies.len() * count, nodes.sum(RECONNECTS, &[])?);
        proxies.iter().for_each(|proxy| proxy.reset_busiest(count));
        nodes.wait_until("a link is up again", |nodes| {
            Ok(nodes.sum(RECONNECTS, &[])? > reconnects)
        })?;
        require_calm(&nodes, sizes.calm)?;
        nodes.wait_until("the replicas are in sync", Nodes::is_settled)?;
        let traffic = meter.read(&nodes)?;
        let needed = fleet.record_bytes() as f64 * crossings * links as f64 / (2 * cores) as f64;
        report.row(
            RESET_TITLE,
            json!({
                "cores": cores,
                "reset": label,
                "links": links,
                "pushes": fleet.count(Counter::Lists) - pushes,
                "needed_bytes": needed.round(),
                "link_bytes": traffic.bytes,
                "link_messages": traffic.messages,
                "by_needed": rounded(traffic.bytes / needed),
                "cpu_ms": ms(traffic.cpu),
            }),
        );
    }
    fleet.check()
}

/// Kills one of three data nodes. Each session node has publishers and subscribes to everything.
pub(super) fn kill(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let sizes = context.sizes;
    let mut specs = vec![NodeSpec::steady("meta")];
    specs.extend(vec![NodeSpec::steady("data"); DATA_NODES]);
    specs.extend(vec![NodeSpec::steady("session"); sizes.session_nodes]);
    let mut nodes = context.start_stable(&specs)?;
    let sessions = Vec::from_iter(1 + DATA_NODES..nodes.count());
    let fleet = sizes.watched.start(nodes.cluster(), &sessions, &sessions)?;
    let victim = DATA_NODES;
    let owners = nodes.owners_of(&fleet)?;
    let moved = owners.iter().filter(|owner| **owner == victim).count();
    require_calm(&nodes, sizes.calm)?;

    let meter = TrafficMeter::start(&nodes)?;
    let pushes = fleet.count(Counter::Lists);
    let killed = Instant::now();
    nodes.kill(&[victim]);
    nodes.wait_until("every slot has an owner", Nodes::has_recovered)?;
    let recovered = killed.elapsed();
    require_calm(&nodes, sizes.calm)?;

    let traffic = meter.read(&nodes)?;
    // Each registration of a moved service goes to its new owner, and from there to the remaining
    // replica and to each session node.
    let crossings = 1 + (DATA_NODES - 2) + sizes.session_nodes;
    let needed = fleet.record_bytes() as f64 * (moved * crossings) as f64 / owners.len() as f64;
    report.row(
        KILL_TITLE,
        json!({
            "nodes": nodes.count(),
            "subscriptions": sessions.len() * owners.len(),
            "pushes": fleet.count(Counter::Lists) - pushes,
            "needed_bytes": needed.round(),
            "link_bytes": traffic.bytes,
            "link_messages": traffic.messages,
            "by_needed": rounded(traffic.bytes / needed.max(1.0)),
            "cpu_ms": ms(traffic.cpu),
            "recovered_ms": ms(recovered),
        }),
    );
    fleet.check()
}
