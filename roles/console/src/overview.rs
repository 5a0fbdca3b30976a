//! The overview page: health, cluster nodes and this node's load. Apart from the number of
//! services, it reads only counters.

use std::collections::BTreeMap;

use maud::{Html, html};
use rollcall_admin::faults::{self, HealthInputs};
use rollcall_admin::node::{ClusterFacts, NodeFacts, NodePhase};
use rollcall_admin::queries::gather::{member_counts, stats};
use rollcall_admin::queries::survey::centers;
use rollcall_admin::queries::survey::pressure::ClusterPressure;
use rollcall_base::admin_api::services::ServiceTotals;
use rollcall_cluster::stats::{Histogram, Stats};
use rollcall_core::query::CoreCounts;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::NodeId;

use super::history::{LoadSample, sum};
use super::texts::{sentence, text, translated};
use super::{PageContext, cluster, figures, parts, paths, plot, services};

/// Selects the latency histogram of one stage.
pub(crate) type StageHistogram = fn(&Stats) -> &Histogram;

/// The stages from a change to its acknowledged push, each timed from the previous one, and their
/// total.
pub const STAGES: [(&str, StageHistogram); 5] = [
    ("notification", |stats| &stats.push_change_to_notice),
    ("encoding", |stats| &stats.push_notice_to_body),
    ("sending", |stats| &stats.push_body_to_socket),
    ("client ack", |stats| &stats.push_socket_to_ack),
    ("end to end", |stats| &stats.push_total),
];

/// The keys of the names of [`STAGES`].
const STAGE_KEYS: [&str; STAGES.len()] = [
    "overview.notification",
    "overview.encoding",
    "overview.sending",
    "overview.client_ack",
    "overview.end_to_end",
];

/// `/console`.
pub async fn page(context: &PageContext<'_>) -> Html {
    let facts = context.node.facts();
    let cluster = context.node.cluster();
    let pressure = ClusterPressure::gather(context.node);
    let centers = centers::gather(context.node);
    let (counts, silent) = match &cluster {
        Some(cluster) => member_counts(context.node, cluster).await,
        None => Default::default(),
    };
    let (pressure, centers) = (pressure.await, centers.await);
    // A starting node has no counters yet.
    let stats = stats(context.node).await.ok();
    let stats = stats.map(|cores| sum(&cores));
    let now = stats.as_ref().map(|stats| LoadSample::new(context.node.monotonic(), stats));
    let totals = match stats.is_some() && silent.is_empty() {
        true => services::totals(context).await,
        false => None,
    };
    html! {
        h1.unseen { (text("frame.overview")) }
        (parts::live(3, html! {
            (health(context, &facts, cluster.as_ref(), &silent))
            (warnings(text("overview.overload"), &pressure.notices))
            (warnings(text("overview.centers"), &centers::problem_lines(&centers)))
            (warnings(text("overview.capacity"), cluster.as_ref().and_then(ClusterFacts::failover_warning).as_slice()))
            (warnings(text("overview.setting_warnings"), &facts.warnings))
            @if let Some(stats) = &stats { (tiles(context, stats, &counts, totals, silent.is_empty())) }
            (plot::recent_load(&context.history.borrow(), now.as_ref()))
            @if let Some(cluster) = &cluster { (cluster::show(context, cluster, &counts, &silent)) }
            @if let Some(stats) = &stats { (latency(stats)) }
            (events(context))
        }))
    }
}

/// The health banner at the top of the page.
fn health(
    context: &PageContext<'_>,
    facts: &NodeFacts,
    cluster: Option<&ClusterFacts>,
    silent: &[NodeId],
) -> Html {
    let reasons = faults::all(HealthInputs {
        facts,
        cluster,
        is_push_stopped: context.node.meta().is_push_stopped(),
        silent,
    });
    let (class, summary) = match facts.phase {
        NodePhase::Starting => ("waits", "overview.starting"),
        NodePhase::Draining => ("waits", "overview.stopping"),
        NodePhase::Serving if facts.is_isolated => ("ill", "overview.isolated"),
        NodePhase::Serving if facts.unready_reason.is_some() => ("ill", "overview.unready"),
        NodePhase::Serving if reasons.is_empty() => ("well", "overview.healthy"),
        NodePhase::Serving => ("ill", "overview.degraded"),
    };
    let name = cluster.and_then(|cluster| {
        let mut nodes = cluster.nodes.iter();
        nodes.find(|node| node.id == cluster.node)
    });
    let up = figures::span(context.now_ms.saturating_sub(facts.started_ms));
    html! { section.health.(class) {
        p.verdict { (text(summary)) }
        @if !reasons.is_empty() { ul { @for reason in &reasons { li { (translated(&reason.text)) } } } }
        p.soft {
            @if let Some(node) = name {
                @let cluster = html! { b { (cluster.map_or("", |it| &it.name)) } };
                (sentence!("overview.node_in_cluster", node = html! { b { (node.name) } }, cluster = cluster)) " · "
            }
            (facts.data_center) " · " (facts.zone) " · " (facts.roles.to_string().replace(',', ", "))
            " · " @if facts.cores == 1 { (text("overview.one_core")) } @else { (sentence!("overview.cores", count = facts.cores)) }
            " · " (facts.runtime) " · " (sentence!("overview.up", span = up))
            " · " (sentence!("common.version_version", version = env!("CARGO_PKG_VERSION")))
        }
    } }
}

/// A banner with warnings that are no faults, if there are any.
fn warnings(title: &str, warnings: &[Message]) -> Html {
    html! { @if !warnings.is_empty() { section.warnings {
        h2 { (title) }
        ul { @for warning in warnings { li { (translated(warning)) } } }
    } } }
}

/// The totals of the cluster, summed over the nodes that responded. Like the list of services, it counts the stored
/// publishers, also those that have not returned since a restart.
fn tiles(
    context: &PageContext<'_>,
    stats: &Stats,
    nodes: &BTreeMap<NodeId, CoreCounts>,
    totals: Option<ServiceTotals>,
    is_complete: bool,
) -> Html {
    let local = CoreCounts {
        connections: stats.connections,

        subscribers: stats.subscribers,
        ..CoreCounts::default()
    };
    let mut all = CoreCounts::default();
    nodes.values().for_each(|counts| all.add(counts));
    let all = if nodes.is_empty() { local } else { all };
    let total = |count| match is_complete {
        true => figures::count(count),
        false => format!("≥ {}", figures::count(count)),
    };
    let entries = figures::count(context.node.facts().configs.entries as u64);
    let [services, publishers] = [totals.map(|it| it.services), totals.map(|it| it.publishers)]
        .map(|it| it.map_or_else(|| text("common.unknown").to_owned(), figures::count));
    let tiles = [
        (text("overview.connections"), total(all.connections), Some("/console/connections")),
        (text("common.publishers"), publishers, None),
        (text("common.subscribers"), total(all.subscribers), None),
        (text("services.title"), services, Some("/console/services")),
        (text("overview.entries"), entries, Some(paths::CONFIGS)),
    ];
    html! { dl.tiles { @for (name, count, page) in tiles { div {
        dt { @if let Some(page) = page { a href=(page) { (name) } } @else { (name) } }
        dd { (count) }
    } } } }
}

/// The table of push latencies.
fn latency(stats: &Stats) -> Html {
    let stages = STAGE_KEYS.map(text).into_iter().zip(STAGES.map(|(_, stage)| stage(stats)));
    let stages = stages.filter(|(_, times)| times.count() > 0);
    let stages: Vec<_> = stages.collect();
    let longest = stages.iter().filter_map(|(_, times)| times.quantile(0.99)).max();
    html! {
        h2 { (text("overview.latency")) }
        @if let Some(longest) = longest { div.wide { table.latency {
            thead { tr {
                th scope="col" { (text("overview.stage")) } th.number scope="col" { (text("overview.median")) } th.number scope="col" { (text("overview.p99")) }
                th.bars aria-hidden="true" {}
            } }
            tbody { @for (name, times) in stages { tr {
                th scope="row" { (name) }
                td.number data-label=(text("overview.median_label")) { (time(times, 0.5)) }
                td.number data-label=(text("overview.p99_label")) { (time(times, 0.99)) }
                td.bars aria-hidden="true" { (plot::bar(times.quantile(0.5), times.quantile(0.99), longest)) }
            } } }
        } } } @else { p.none { (text("overview.no_pushes")) } }
    }
}

fn time(times: &Histogram, part: f64) -> String {
    times.quantile(part).map_or_else(|| "–".to_owned(), figures::latency)
}

fn events(context: &PageContext<'_>) -> Html {
    let history = context.history.borrow();
    html! { @if !history.events.is_empty() {
        h2 { (text("overview.events")) }
        ol.events { @for event in history.events.iter().rev() { li {
            span.when { (figures::ago(context.now_ms, event.at_ms)) }
            span { (translated(&event.description)) }
        } } }
        (parts::older_events_notice(history.events.len()))
    } }
}
