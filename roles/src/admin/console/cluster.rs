//! The cluster section of the overview: nodes, slots and Raft state, as this node sees them.

use std::time::Duration;

use maud::{Markup, html};
use rollcall_core::meta::cluster::NodeRecord as Listed;
use rollcall_core::model::names::NodeId;
use rollcall_core::query::CoreCounts;

use super::{PageContext, figures, plot};
use crate::admin::faults;
use crate::admin::node::{AdminNode, ClusterFacts, SlotFacts};

/// A node with its counts, if it responded.
pub(in crate::admin) type NodeCounts<'a> = (&'a Listed, Option<CoreCounts>);

/// Queries the counts of all nodes concurrently.
pub(in crate::admin) async fn node_counts<'a>(
    node: &dyn AdminNode,
    cluster: &'a ClusterFacts,
) -> Vec<NodeCounts<'a>> {
    let pending = cluster.nodes.iter().map(|it| (it, node.counts_of(it.id)));
    let mut pending: Vec<_> = pending.collect();
    pending.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
    let mut counted = Vec::with_capacity(pending.len());
    for (member, counts) in pending {
        counted.push((member, counts.await));
    }
    counted
}

/// A node's name, or the address of a meta node that has left the node list.
fn name(cluster: &ClusterFacts, id: NodeId) -> String {
    let member = cluster.nodes.iter().find(|it| it.id == id);
    member.map_or_else(
        || faults::voter_address(cluster, id),
        |it| it.name.to_string(),
    )
}

pub(in crate::admin) fn show(
    context: &PageContext<'_>,
    cluster: &ClusterFacts,
    nodes: &[NodeCounts<'_>],
) -> Markup {
    let unhealthy = faults::unhealthy_nodes(&context.node.facts(), cluster);
    let state = |id| unhealthy.iter().find(|it| it.id == id).map(faults::state);
    html! {
        h2 { "Nodes " span.soft { (nodes.len()) } }
        div.wide { table {
            thead { tr {
                th scope="col" { "Node" } th scope="col" { "Address" } th scope="col" { "Roles" } th scope="col" { "Zone" }
                th.number scope="col" { "Clients" } th.number scope="col" { "Publishers" } th.number scope="col" { "Subscribers" }
                th.number scope="col" { "Slots" } th.number scope="col" { "Replicas" } th scope="col" { "Version" }
            } }
            tbody { @for (member, counts) in nodes { (row(cluster, member, counts.as_ref(), state(member.id))) } }
        } }
        @if let Some(slots) = &cluster.slots { (show_slots(context, slots)) }
        (meta(cluster))
    }
}

/// `state` is that of an unhealthy node.
fn row(
    cluster: &ClusterFacts,
    member: &Listed,
    counts: Option<&CoreCounts>,
    state: Option<&str>,
) -> Markup {
    let slots = cluster.slots.as_ref();
    let held = slots.and_then(|slots| slots.held.get(&member.id)).copied();
    let is_leaving = slots.is_some_and(|slots| slots.leaving.contains(&member.id));
    let (owned, replicated) = held.unwrap_or_default();
    let count = |number: fn(&CoreCounts) -> u64| {
        counts.map_or_else(|| "–".into(), |it| figures::count(number(it)))
    };
    html! { tr {
        th scope="row" {
            (member.name)
            @if member.id == cluster.node { " " span.badge { "this node" } }
            @if cluster.leader == Some(member.id) { " " span.badge { "leader" } }
            @if is_leaving { " " span.badge { (if owned + replicated == 0 { "drained" } else { "draining" }) } }
            @if let Some(state) = state { " " span.badge.lacking { (state) } }
            @if counts.is_none() { " " span.badge.lacking { "no response" } }
        }
        td { (member.advertised.links) }
        td { (member.roles.to_string().replace(',', ", ")) }
        td { (member.zone) }
        td.number data-label="clients" { (count(|it| it.connections)) }
        td.number data-label="publishers" { (count(|it| it.publishers)) }
        td.number data-label="subscribers" { (count(|it| it.subscribers)) }
        td.number data-label="slots" { (figures::count(owned as u64)) }
        td.number data-label="replicas" { (figures::count(replicated as u64)) }
        td.soft { (member.version) }
    } }
}

fn show_slots(context: &PageContext<'_>, slots: &SlotFacts) -> Markup {
    let unsettled = [
        (slots.moving, "slots are moving to another node"),
        (
            slots.incomplete,
            "slots have a new owner that is still loading; their pushes are delayed",
        ),
        (slots.out_of_sync, "slots have a replica catching up"),
        (slots.under_replicated, "slots are under-replicated"),
    ];
    let some = unsettled.iter().filter(|(count, _)| *count > 0);
    let worst = unsettled
        .iter()
        .map(|(count, _)| *count)
        .max()
        .unwrap_or_default();
    html! {
        h2 { "Slots " span.soft { (figures::count(slots.count as u64)) } }
        (plot::share(slots.count - worst.min(slots.count), slots.count))
        @if worst == 0 { p { "All slots are balanced and in sync. Replication factor: " (slots.replica_count) "." } }
        @else { ul { @for (count, what) in some { li { b { (figures::count(*count as u64)) } " " (what) } } } }
        @if context.node.meta().is_rebalancing_paused() { p.notice { "Rebalancing is paused by an operator." } }
    }
}

fn meta(cluster: &ClusterFacts) -> Markup {
    let name = |id| name(cluster, id);
    let average = |total: Duration, count| {
        let count = u32::try_from(count).ok().filter(|count| *count > 0)?;
        u64::try_from((total / count).as_nanos()).ok()
    };
    let commit = average(cluster.commits.total, cluster.commits.count);
    let health = cluster.health.as_ref();
    let disk = health.and_then(|health| average(health.disk.total, health.disk.count));
    html! {
        h2 { "Meta nodes (Raft)" }
        dl.pairs {
            div { dt { "Leader" } dd { (cluster.leader.map_or_else(|| "none".to_owned(), name)) } }
            @if let Some(health) = health {
                div { dt { "Voters" } dd { (health.voters.iter().map(|id| name(*id)).collect::<Vec<_>>().join(", ")) } }
                div { dt { "Term" } dd { (figures::count(health.term)) } }
                div { dt { "Log index (last, applied)" } dd { (figures::count(health.last_index)) ", " (figures::count(health.applied)) } }
            }
            @if let Some(commit) = commit { div { dt { "Mean commit time" } dd { (figures::latency(commit)) } } }
            @if let Some(disk) = disk { div { dt { "Mean log write time" } dd { (figures::latency(disk)) } } }
            div { dt { "Cluster epoch" } dd { (figures::count(cluster.epoch)) } }
        }
    }
}
