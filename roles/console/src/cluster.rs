//! The cluster section of the overview: nodes, slots and Raft state, as this node sees them.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Html, html};
use rollcall_admin::faults::{self, NodeLine};
use rollcall_admin::node::{ClusterFacts, SlotFacts};
use rollcall_core::query::CoreCounts;
use rollcall_protocol::model::names::NodeId;

use super::texts::{sentence, text};
use super::{PageContext, figures, plot};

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
) -> Html {
    let mut lines = faults::node_lines(&context.node.facts(), cluster, silent);
    lines.sort_by(|one, other| one.node.name.cmp(&other.node.name));
    // Only a leader takes the slots from a dead node, so the table may still name it.
    let is_known = cluster.leader.is_some()
        && !lines.iter().any(|it| {
            silent.contains(&it.node.id)
                && cluster.slots.as_ref().is_some_and(|slots| slots.held.contains_key(&it.node.id))
        });
    html! {
        h2 { (text("nodes.title")) " " span.soft { (lines.len()) } }
        div.wide { table #nodes.dense {
            thead { tr {
                th scope="col" { (text("common.node")) } th scope="col" { (text("common.address")) } th scope="col" { (text("common.roles")) } th scope="col" { (text("common.zone")) }
                th.number scope="col" { (text("common.clients")) } th.number scope="col" { (text("common.publishers")) } th.number scope="col" { (text("common.subscribers")) }
                th.number scope="col" { (text("nodes.slots")) } th.number scope="col" { (text("nodes.replicas")) } th scope="col" { (text("common.version")) }
            } }
            tbody { @for line in &lines { (row(context, cluster, line, counts.get(&line.node.id))) } }
        } }
        @if let Some(slots) = &cluster.slots { (show_slots(context, slots, is_known)) }
        (meta(cluster))
    }
}

fn row(
    context: &PageContext<'_>,
    cluster: &ClusterFacts,
    line: &NodeLine<'_>,
    counts: Option<&CoreCounts>,
) -> Html {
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
            @if member.id == cluster.node { " " span.badge { (text("nodes.this_node")) } }
            @if cluster.leader == Some(member.id) { " " span.badge { (text("nodes.leader_badge")) } }
            @if is_leaving && line.state != "stopping" { " " span.badge { (text(if owned + replicated == 0 { "nodes.drained" } else { "nodes.draining" })) } }
            @if line.state != "up" { " " span.badge.lacking { (state_name(line.state)) } }
            @if let Some(since_ms) = line.absent_since_ms { " " span.soft { (sentence!("nodes.absent_for", span = figures::span(context.now_ms.saturating_sub(since_ms)))) } }
        }
        td { (member.advertised.links) }
        td { (member.roles.to_string().replace(',', ", ")) }
        td { (member.zone) }
        td.number data-label=(text("nodes.clients_label")) { (count(|it| it.connections)) }
        td.number data-label=(text("common.nodes_publishers_label")) { (count(|it| it.publishers)) }
        td.number data-label=(text("common.nodes_subscribers_label")) { (count(|it| it.subscribers)) }
        td.number data-label=(text("nodes.slots_label")) { (figures::count(owned as u64)) }
        td.number data-label=(text("nodes.replicas_label")) { (figures::count(replicated as u64)) }
        td.soft { (member.release()) }
    } }
}

/// Translates the state of a [`NodeLine`].
fn state_name(state: &'static str) -> &'static str {
    match state {
        "down" => text("nodes.down"),
        "unready" => text("nodes.unready"),
        "degraded" => text("nodes.degraded"),
        "unresponsive" => text("nodes.unresponsive"),
        "stopping" => text("nodes.stopping"),
        "stopped" => text("nodes.stopped"),
        other => other,
    }
}

fn show_slots(context: &PageContext<'_>, slots: &SlotFacts, is_known: bool) -> Html {
    let unsettled = [
        (slots.moving, "nodes.moving"),
        (slots.incomplete, "nodes.loading"),
        (slots.out_of_sync, "nodes.catching_up"),
        (slots.lacking_copies, "nodes.under_replicated"),
    ];
    let some = unsettled.iter().filter(|(count, _)| *count > 0);
    let worst = unsettled.iter().map(|(count, _)| *count).max().unwrap_or_default();
    html! {
        h2 { (text("nodes.slots")) " " span.soft { (figures::count(slots.count as u64)) } }
        @if is_known { (plot::share(slots.count - worst.min(slots.count), slots.count)) } @else { p.notice { (text("nodes.slots_unknown")) } }
        @if worst == 0 && is_known { p { (sentence!("nodes.settled", count = slots.replica_count)) } }
        @if worst > 0 { ul { @for (count, key) in some {
            li { (sentence!(key, count = html! { b { (figures::count(*count as u64)) } })) }
        } } }
        @if context.node.meta().is_rebalancing_paused() { p.notice { (text("nodes.paused")) } }
    }
}

fn meta(cluster: &ClusterFacts) -> Html {
    let name = |id| name(cluster, id);
    let average = |total: Duration, count| {
        let count = u32::try_from(count).ok().filter(|count| *count > 0)?;
        u64::try_from((total / count).as_nanos()).ok()
    };
    let commit = average(cluster.commits.total, cluster.commits.count);
    let health = cluster.health.as_ref();
    let disk = health.and_then(|health| average(health.disk.total, health.disk.count));
    html! {
        h2 { (text("nodes.meta")) }
        dl.pairs {
            div { dt { (text("nodes.leader")) } dd { (cluster.leader.map_or_else(|| text("common.none").to_owned(), name)) } }
            @if let Some(health) = health {
                div { dt { (text("nodes.voters")) } dd { (health.voters.iter().map(|id| name(*id)).collect::<Vec<_>>().join(", ")) } }
                div { dt { (text("nodes.term")) } dd { (figures::count(health.term)) } }
                div { dt { (text("nodes.log_index")) } dd { (figures::count(health.last_index)) ", " (figures::count(health.applied)) } }
            }
            @if let Some(commit) = commit { div { dt { (text("nodes.commit_time")) } dd { (figures::latency(commit)) } } }
            @if let Some(disk) = disk { div { dt { (text("nodes.write_time")) } dd { (figures::latency(disk)) } } }
            div { dt { (text("nodes.epoch")) } dd { (figures::count(cluster.epoch)) } }
        }
    }
}
