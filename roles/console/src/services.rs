//! The services page: a search over all nodes by name, namespace, group, provider address and health,
//! with sorting and totals. Each page takes one incremental scan, which does not delay clients.

use maud::{Html, html};
use rollcall_admin::queries::survey::health::HealthFilter;
use rollcall_admin::queries::survey::listing::{
    FoundService, ServiceListing, ServiceOrder, ServiceSearch, count_instances,
};
use rollcall_base::admin_api::services::ServiceTotals;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_protocol::model::version::DatumVersion;
use std::time::Duration;

use super::choice::{Choice, choice};
use super::instances::Freshness;
use super::namespaces::Namespace;
use super::paging::List;
use super::texts::{sentence, text};
use super::{PageContext, figures, parts};

const REFRESH_SECONDS: u64 = 3;
const SERVICES: List = List::new("", "offset");
const HEALTH_LABELS: [(HealthFilter, &str); 3] = [
    (HealthFilter::Unhealthy, "services.health_unhealthy"),
    (HealthFilter::Down, "services.health_down"),
    (HealthFilter::Healthy, "services.health_healthy"),
];

/// `/console/services?named=&instanceId=&group=&address=&health=&sort=&reverse=&offset=`.
pub async fn page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let search = ServiceSearch::from_params(context.params)?;
    let mut listing = ServiceListing::find(context.node, &search).await?;
    let (positions, links) = SERVICES.range(context, listing.count())?;
    let shown = listing.sorted(context.node, &search, positions).await;
    let mut shown = Vec::from_iter(shown.into_iter().cloned());
    if !search.needs_health() {
        count_instances(context.node, &mut shown, &mut listing.silent).await?;
    }
    let silent: Vec<_> = listing.silent.iter().map(|it| it.name.clone()).collect();
    let filters = [&search.named, &search.instance_id, &search.group, &search.address];
    let freshness = match shown.iter().any(|it| !it.centers.is_empty()) {
        true => Freshness::gather(context).await,
        false => Freshness::default(),
    };
    let content = html! {
        (parts::unresponsive_notice(&silent))
        @if shown.is_empty() {
            p.none { @if search.health.is_some() || filters.iter().any(|it| !it.is_empty()) { (text("services.no_match")) }
                @else if context.node.scope().is_some() { (text("services.none_visible")) }
                @else { (text("services.none")) } }
        } @else {
            (total_tiles(&listing.totals))
            div.wide { table {
                thead { tr {
                    (column(context, &search, ServiceOrder::Name, text("common.service")))
                    th scope="col" { (text("common.timeline_group")) } th scope="col" { (text("common.namespace")) }
                    (column(context, &search, ServiceOrder::Health, text("services.healthy_instances")))
                    (column(context, &search, ServiceOrder::Publishers, text("common.publishers")))
                    (column(context, &search, ServiceOrder::Subscribers, text("common.subscribers")))
                    (column(context, &search, ServiceOrder::Changed, text("services.last_change")))
                } }
                tbody { @for service in &shown { (row(context, service, &freshness)) } }
            } }
        }
        (links)
    };
    // A search reads all services, also if it finds few.
    let stored = context.history.borrow().samples.back().map_or(0, |it| it.datums);
    let rows = listing.namespaces.values().sum::<u64>().max(stored);
    let cost = if search.needs_health() { rows * limits::CONSOLE_HEALTH_COST } else { rows };
    Ok(html! {
        h1 { (text("services.title")) }
        (form(context, &search, &listing))
        (parts::live(scan_interval(cost).as_secs().max(REFRESH_SECONDS), content))
    })
}

/// How long the result of a scan of this many services is used, so that open pages cost little.
fn scan_interval(services: u64) -> Duration {
    Duration::from_secs(services / limits::CONSOLE_SCANNED_SERVICES_PER_SECOND)
}

/// The totals of the unfiltered list. The viewers of the overview share one scan.
pub(super) async fn totals(context: &PageContext<'_>) -> Option<ServiceTotals> {
    let (now, last) = (context.node.monotonic(), context.history.borrow().service_totals);
    let keep = |totals: Option<ServiceTotals>| {
        context.history.borrow_mut().service_totals =
            totals.map(|it| (it, now + scan_interval(it.services)));
    };
    match last {
        Some((totals, until)) if now < until => return Some(totals),
        _ => keep(last.map(|it| it.0)),
    }
    let listing = ServiceListing::find(context.node, &ServiceSearch::default()).await.ok();
    let totals = listing.filter(|it| it.silent.is_empty()).map(|it| it.totals);
    keep(totals);
    totals
}

fn form(context: &PageContext<'_>, search: &ServiceSearch, listing: &ServiceListing<'_>) -> Html {
    let namespaces = listing.namespaces.iter().map(|(id, count)| (id.as_str(), Some(*count)));
    let groups = listing.groups.iter().map(|(value, count)| Choice {
        value,
        label: value.clone(),
        count: Some(*count),
    });
    let health = HEALTH_LABELS.map(|(filter, label)| Choice {
        value: filter.as_str(),
        label: text(label).to_owned(),
        count: None,
    });
    html! { form.search role="search" {
        label { span { (text("services.name_contains")) } input name="named" value=(search.named); }
        (Namespace::OfService.field(context, &search.instance_id, namespaces))
        (choice(text("common.timeline_group"), "group", &search.group, &groups.collect::<Vec<_>>()))
        (choice(text("services.health"), "health", search.health.map_or("", HealthFilter::as_str), &health))
        label { span { (text("services.provider_address")) } input name="address" value=(search.address) placeholder="10.0.0.7:8080"; }
        input type="hidden" name="sort" value=(search.order.as_str());
        @if search.is_reversed { input type="hidden" name="reverse" value="true"; }
        button { (text("common.search")) }
    } }
}

fn total_tiles(totals: &ServiceTotals) -> Html {
    html! { p.facts.totals {
        (total(totals.services, "services.service_count_one", "services.service_count_many"))
        (registrant_totals(totals.publishers, totals.subscribers))
    } }
}

/// The numbers of publishers and subscribers, for a line of facts.
pub(super) fn registrant_totals(publishers: u64, subscribers: u64) -> Html {
    html! {
        (total(publishers, "services.publisher_count_one", "services.publisher_count_many"))
        (total(subscribers, "services.subscriber_count_one", "services.subscriber_count_many"))
    }
}

fn total(count: u64, singular: &'static str, plural: &'static str) -> Html {
    let key = if count == 1 { singular } else { plural };
    html! { span { (sentence!(key, count = html! { b { (figures::count(count)) } })) } }
}

/// A column header that sorts by its column, or reverses the order if it already does.
fn column(
    context: &PageContext<'_>,
    search: &ServiceSearch,
    order: ServiceOrder,
    title: &str,
) -> Html {
    let is_current = search.order == order;
    let is_ascending =
        matches!(order, ServiceOrder::Name | ServiceOrder::Health) != search.is_reversed;
    let direction = if is_ascending { "ascending" } else { "descending" };
    let is_number = !matches!(order, ServiceOrder::Name | ServiceOrder::Changed);
    let reverse = if is_current && !search.is_reversed { "true" } else { "" };
    html! { th.number[is_number] scope="col" aria-sort=[is_current.then_some(direction)] {
        a.sort href=(SERVICES.link(context, &[("sort", order.as_str()), ("reverse", reverse)])) { (title) }
    } }
}

fn row(context: &PageContext<'_>, service: &FoundService, freshness: &Freshness) -> Html {
    let FoundService { id, summary, .. } = service;
    html! { tr {
        th scope="row" {
            a href=(parts::service_link(id)) { (parts::name(id.data_id())) }
            @for center in &service.centers { " " span.badge.lacking { (sentence!(if freshness.is_current(center) { "services.failed_over" } else { "services.failed_over_stale" }, center = center.to_string())) } }
            @for provider in &service.providers { code.soft { (provider) } }
        }
        td.soft.scope { (id.group()) }
        td.soft.scope { (Namespace::OfService.show(context, id.instance_id())) }
        @match summary.known_health() {
            Some(health) => { td.number.lacking[!health.is_whole()] data-label=(text("common.healthy")) {
                (sentence!("services.healthy_share", healthy = figures::count(health.healthy), all = figures::count(health.instances)))
            } }
            None => { td.number.soft { "–" } }
        }
        td.number.lacking[summary.publishers == 0] data-label=(text("common.nodes_publishers_label")) { (figures::count(summary.publishers)) }
        td.number data-label=(text("common.nodes_subscribers_label")) { (figures::count(summary.clients)) }
        td.soft { (changed(context, summary.version)) }
    } }
}

/// How long ago a version was issued.
pub fn changed(context: &PageContext<'_>, version: i64) -> Html {
    let number = DatumVersion::new(u64::try_from(version).unwrap_or_default());
    html! { @match number.issued_ms() {
        Some(given_ms) => span title=(sentence!("common.version_version", version = version)) { (figures::ago(context.now_ms, given_ms)) },
        None => "–",
    } }
}
