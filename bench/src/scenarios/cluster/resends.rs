//! Faults that change no list: a restart, a link reset, and a kill in a large cluster. Each step
//! compares the bytes that the nodes then send with the bytes that they need.

use std::io;
use std::time::Instant;

use serde_json::json;

use super::nodes::{ALL_ROLES, NodeSpec, Nodes};
use super::population::Population;
use super::sizes::StepContext;
use super::traffic::{TrafficMeter, await_calm};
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
    let mut nodes = Nodes::start_with(&vec![NodeSpec::steady(ALL_ROLES); 3], context.layout)?;
    let mut population = Population::publish(size, &[nodes.address(0)])?;
    population.subscribe(&[nodes.address(0), nodes.address(1)])?;
    population.await_lists()?;
    population.run_until_calm(&nodes, calm)?;

    let (meter, pushes) = (TrafficMeter::start(&nodes)?, population.passive.pushes);
    let stopped = Instant::now();
    nodes.terminate(2);
    population.run_until("the node has stopped", || Nodes::has_exited(2)(&nodes))?;
    nodes.spawn(2)?;
    nodes.all_ready()?;
    population
        .run_until("the slots are balanced", || Ok(nodes.owns_slots(2)? && nodes.is_settled()?))?;
    let settled = stopped.elapsed();
    population.run_until_calm(&nodes, calm)?;

    let traffic = meter.read(&nodes)?;
    report.row(
        RESTART_TITLE,
        json!({
            "subscriptions": population.subscriptions,
            "pushes": population.passive.pushes - pushes,
            "data_bytes": size.data_bytes(),
            "link_bytes": traffic.bytes,
            "link_messages": traffic.messages,
            "by_data": rounded(traffic.bytes / size.data_bytes()),
            "cpu_ms": ms(traffic.cpu),
            "settled_ms": ms(settled),
        }),
    );
    population.check()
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
    let both = [nodes.address(1), nodes.address(2)];
    let mut population = Population::publish(sizes.resident, &both)?;
    population.subscribe(&both)?;
    population.await_lists()?;
    population.run_until_calm(&nodes, sizes.calm)?;
    // Half of the registrations go to the other node's owner. Each list goes to the other node's
    // subscriber, and to its replica if it has one.
    let crossings = if sizes.peer_roles.contains("data") { 2.5 } else { 1.5 };

    for (label, proxies, count) in [(ONE_LINK, &proxies[1..], 1), (ALL_LINKS, &proxies[..], cores)]
    {
        let (meter, pushes) = (TrafficMeter::start(&nodes)?, population.passive.pushes);
        let (links, reconnects) = (proxies.len() * count, nodes.sum(RECONNECTS, &[])?);
        proxies.iter().for_each(|proxy| proxy.reset_busiest(count));
        population
            .run_until("a link is up again", || Ok(nodes.sum(RECONNECTS, &[])? > reconnects))?;
        population.run_until_calm(&nodes, sizes.calm)?;
        population.run_until("the replicas are in sync", || nodes.is_settled())?;
        let traffic = meter.read(&nodes)?;
        let needed = population.record_bytes * crossings * links as f64 / (2 * cores) as f64;
        report.row(
            RESET_TITLE,
            json!({
                "cores": cores,
                "reset": label,
                "links": links,
                "pushes": population.passive.pushes - pushes,
                "needed_bytes": needed.round(),
                "link_bytes": traffic.bytes,
                "link_messages": traffic.messages,
                "by_needed": rounded(traffic.bytes / needed),
                "cpu_ms": ms(traffic.cpu),
            }),
        );
    }
    population.check()
}

/// Kills one of three data nodes. Each session node has publishers and subscribes to everything.
pub(super) fn kill(context: &StepContext<'_>, report: &mut Report) -> io::Result<()> {
    let sizes = context.sizes;
    let mut specs = vec![NodeSpec::steady("meta")];
    specs.extend(vec![NodeSpec::steady("data"); DATA_NODES]);
    specs.extend(vec![NodeSpec::steady("session"); sizes.session_nodes]);
    let mut nodes = Nodes::start_with(&specs, context.layout)?;
    let sessions = nodes.addresses().split_off(1 + DATA_NODES);
    let mut population = Population::publish(sizes.watched, &sessions)?;
    population.subscribe(&sessions)?;
    population.await_lists()?;
    let (victim, owners) = (DATA_NODES, nodes.owners(&population.services)?);
    let moved = owners.values().filter(|owner| **owner == victim).count();
    population.run_until_calm(&nodes, sizes.calm)?;

    let (meter, pushes) = (TrafficMeter::start(&nodes)?, population.passive.pushes);
    let killed = Instant::now();
    nodes.kill(&[victim]);
    population.run_until("every slot has an owner", || nodes.has_recovered())?;
    let recovered = killed.elapsed();
    population.run_until_calm(&nodes, sizes.calm)?;

    let traffic = meter.read(&nodes)?;
    // Each registration of a moved service goes to its new owner, and from there to the remaining
    // replica and to each session node.
    let crossings = 1 + (DATA_NODES - 2) + sizes.session_nodes;
    let needed = population.record_bytes * (moved * crossings) as f64 / owners.len() as f64;
    report.row(
        KILL_TITLE,
        json!({
            "nodes": nodes.count(),
            "subscriptions": population.subscriptions,
            "pushes": population.passive.pushes - pushes,
            "needed_bytes": needed.round(),
            "link_bytes": traffic.bytes,
            "link_messages": traffic.messages,
            "by_needed": rounded(traffic.bytes / needed.max(1.0)),
            "cpu_ms": ms(traffic.cpu),
            "recovered_ms": ms(recovered),
        }),
    );
    population.check()
}
