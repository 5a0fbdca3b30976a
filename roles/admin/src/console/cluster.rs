//! The cluster section of the overview: nodes, slots and Raft state, as this node sees them.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Markup, html};
use rollcall_core::query::CoreCounts;
use rollcall_protocol::model::names::NodeId;

use super::{PageContext, figures, plot};
use crate::faults::{self, NodeLine};
use crate::node::{ClusterFacts, SlotFacts};

/// A node's name, or the address of a meta node whose name is not known.
fn name(cluster: &ClusterFacts, id: NodeId) -> String {
    let name = cluster.name_of(id);
    name.map_or_else(|| faults::voter_address(cluster, id), ToString::to_string)
}

/// `counts` are those of the members that responded, and `silent` are the others.
pub(crate) fn show(
    context: &PageContext<'_>,
    cluster: &ClusterFacts,
    counts: &BTreeMap<NodeId, CoreCounts>,
    silent: &[NodeId],
) -> Markup {
    let mut lines = faults::node_lines(&context.node.facts(), cluster, silent);
    lines.sort_by(|one, other| one.node.name.cmp(&other.node.name));
    html! {
        h2 { "Nodes " span.soft { (lines.len()) } }
        div.wide { table #nodes {
            thead { tr {
                th scope="col" { "Node" } th scope="col" { "Address" } th scope="col" { "Roles" } th scope="col" { "Zone" }
                th.number scope="col" { "Clients" } th.number scope="col" { "Publishers" } th.number scope="col" { "Subscribers" }
                th.number scope="col" { "Slots" } th.number scope="col" { "Replicas" } th scope="col" { "Version" }
            } }
            tbody { @for line in &lines { (row(context, cluster, line, counts.get(&line.node.id))) } }
        } }
        @if let Some(slots) = &cluster.slots { (show_slots(context, slots)) }
        (meta(cluster))
    }
}

fn row(
    context: &PageContext<'_>,
    cluster: &ClusterFacts,
    line: &NodeLine<'_>,
    counts: Option<&CoreCounts>,
) -> Markup {
    let (member, slots) = (line.node, cluster.slots.as_ref());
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
            @if is_leaving && line.state != "stopping" { " " span.badge { (if owned + replicated == 0 { "drained" } else { "draining" }) } }
            @if line.state != "up" { " " span.badge.lacking { (line.state) } }
            @if let Some(since_ms) = line.absent_since_ms { " " span.soft { "for " (figures::span(context.now_ms.saturating_sub(since_ms))) } }
        }
        td { (member.advertised.links) }
        td { (member.roles.to_string().replace(',', ", ")) }
        td { (member.zone) }
        td.number data-label="clients" { (count(|it| it.connections)) }
        td.number data-label="publishers" { (count(|it| it.publishers)) }
        td.number data-label="subscribers" { (count(|it| it.subscribers)) }
        td.number data-label="slots" { (figures::count(owned as u64)) }
        td.number data-label="replicas" { (figures::count(replicated as u64)) }
        td.soft { (member.release()) }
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
        (slots.lacking_copies, "slots are under-replicated"),
    ];
    let some = unsettled.iter().filter(|(count, _)| *count > 0);
    let worst = unsettled.iter().map(|(count, _)| *count).max().unwrap_or_default();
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
