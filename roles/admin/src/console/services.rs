//! The services page: a search over all nodes by name, namespace, group and provider address, with
//! sorting and totals. Each page takes one incremental scan, which does not delay clients.

use std::collections::BTreeMap;

use maud::{Markup, html};
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_core::model::version::DatumVersion;

use super::{PageContext, figures, link, parts};
use crate::survey::listing::{FoundService, ServiceListing, ServiceOrder, ServiceSearch, Totals};
use crate::survey::services::{HealthCounts, cluster_health};

const PATH: &str = "/console/services";

/// `/console/services?named=&instanceId=&group=&address=&sort=&reverse=&offset=`.
pub(crate) async fn page(context: &PageContext<'_>) -> Result<Markup, ApiError> {
    let search = ServiceSearch::from_params(context.params)?;
    let offset = context.value("offset").map_or(Ok(0), str::parse::<usize>);
    let offset = offset.map_err(|_| ApiError::Parameter {
        name: "offset",
        why: "must be a number of rows".to_owned(),
    })?;
    let listing = ServiceListing::find(context.node, &search).await?;
    let count = listing.services.len();
    let end = offset.saturating_add(limits::CONSOLE_ROWS_MAX).min(count);
    let shown = &listing.services[offset.min(end)..end];
    let ids: Vec<_> = shown.iter().map(|it| it.id.clone()).collect();
    let health = cluster_health(context.node, &ids).await;
    let silent: Vec<_> = listing.silent.iter().map(|it| it.name.clone()).collect();
    let page_at = |offset: &str| page_link(&search, search.order, search.is_reversed, offset);
    let filters = [
        &search.named,
        &search.instance_id,
        &search.group,
        &search.address,
    ];
    Ok(html! {
        h1 { "Services" }
        (form(&search, &listing))
        (parts::unresponsive_notice(&silent))
        @if count == 0 {
            p.none { @if filters.iter().all(|it| it.is_empty()) { "No services are registered." } @else { "No service matches." } }
        } @else {
            (totals(&listing.totals))
            div.wide { table {
                thead { tr {
                    (column(&search, ServiceOrder::Name, "Service"))
                    th.number scope="col" { "Healthy instances" }
                    (column(&search, ServiceOrder::Publishers, "Publishers"))
                    (column(&search, ServiceOrder::Subscribers, "Subscribers"))
                    (column(&search, ServiceOrder::Changed, "Last change"))
                } }
                tbody { @for (service, health) in shown.iter().zip(health) { (row(context, service, health)) } }
            } }
        }
        (parts::pagination(offset > 0, page_at(""), (end < count).then(|| page_at(&end.to_string()))))
    })
}

fn page_link(search: &ServiceSearch, order: ServiceOrder, reverse: bool, offset: &str) -> String {
    let given = [
        ("named", search.named.as_str()),
        ("instanceId", search.instance_id.as_str()),
        ("group", search.group.as_str()),
        ("address", search.address.as_str()),
        ("sort", order.as_str()),
        ("reverse", if reverse { "true" } else { "" }),
        ("offset", offset),
    ];
    link(PATH, &given)
}

fn form(search: &ServiceSearch, listing: &ServiceListing<'_>) -> Markup {
    html! { form.search role="search" {
        label { span { "Name contains" } input name="named" value=(search.named); }
        label { span { "Namespace" } (choice("instanceId", &search.instance_id, &listing.namespaces)) }
        label { span { "Group" } (choice("group", &search.group, &listing.groups)) }
        label { span { "Provider address" } input name="address" value=(search.address) placeholder="10.0.0.7:8080"; }
        input type="hidden" name="sort" value=(search.order.as_str());
        @if search.is_reversed { input type="hidden" name="reverse" value="true"; }
        button { "Search" }
    } }
}

/// A list of names with their numbers of services, or a text field if there are too many.
fn choice(name: &str, selected: &str, counts: &BTreeMap<String, u64>) -> Markup {
    if counts.len() > limits::CONSOLE_REGISTRATIONS_MAX {
        return html! { input name=(name) value=(selected); };
    }
    html! { select name=(name) {
        option value="" { "All" }
        @if !selected.is_empty() && !counts.contains_key(selected) { option value=(selected) selected { (selected) } }
        @for (value, count) in counts {
            option value=(value) selected[value == selected] { (value) " (" (figures::count(*count)) ")" }
        }
    } }
}

fn totals(totals: &Totals) -> Markup {
    let all = [
        (totals.services, "service"),
        (totals.publishers, "publisher"),
        (totals.subscribers, "subscriber"),
    ];
    html! { p.facts.totals { @for (count, what) in all {
        span { b { (figures::count(count)) } " " (what) @if count != 1 { "s" } }
    } } }
}

/// A column header that sorts by its column, or reverses the order if it already does.
fn column(search: &ServiceSearch, order: ServiceOrder, title: &str) -> Markup {
    let is_current = search.order == order;
    let is_ascending = (order == ServiceOrder::Name) != search.is_reversed;
    let direction = if is_ascending {
        "ascending"
    } else {
        "descending"
    };
    let is_number = matches!(order, ServiceOrder::Publishers | ServiceOrder::Subscribers);
    html! { th.number[is_number] scope="col" aria-sort=[is_current.then_some(direction)] {
        a.sort href=(page_link(search, order, is_current && !search.is_reversed, "")) { (title) }
    } }
}

fn row(context: &PageContext<'_>, service: &FoundService, health: Option<HealthCounts>) -> Markup {
    let FoundService { id, summary, .. } = service;
    html! { tr {
        th scope="row" {
            a href=(parts::service_link(id)) { (parts::name(id.data_id())) }
            (parts::scope_badges(id))
            @for provider in &service.providers { code.soft { (provider) } }
        }
        @match health.or(summary.health).filter(|health| health.instances > 0) {
            Some(health) => { td.number.lacking[health.healthy < health.instances] data-label="healthy" {
                (figures::count(health.healthy)) " of " (figures::count(health.instances))
            } }
            None => { td.number.soft { "–" } }
        }
        td.number.lacking[summary.publishers == 0] data-label="publishers" { (figures::count(summary.publishers)) }
        td.number data-label="subscribers" { (figures::count(summary.clients)) }
        td.soft { (changed(context, summary.version)) }
    } }
}

/// How long ago a version was issued.
pub(crate) fn changed(context: &PageContext<'_>, version: i64) -> Markup {
    let number = DatumVersion::new(u64::try_from(version).unwrap_or_default());
    html! { @match number.issued_ms() {
        Some(given_ms) => span title={ "version " (version) } { (figures::ago(context.now_ms, given_ms)) },
        None => "–",
    } }
}
