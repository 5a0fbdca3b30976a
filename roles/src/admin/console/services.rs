//! The services page: a paginated search by part of the name. Each page takes one incremental scan,
//! which does not delay clients.

use maud::{Markup, html};
use rollcall_core::model::version::DatumVersion;

use super::{PageContext, figures, link, parts};
use crate::admin::peer_query::{ServiceFilter, Survey};
use crate::admin::survey::services::{ServiceRows, ServiceSummary, local_services};
use crate::admin::survey::survey_cluster;

/// `/console/services?named=&after=`.
pub(in crate::admin) async fn page(context: &PageContext<'_>) -> Markup {
    let param = |name| context.value(name).unwrap_or_default().to_owned();
    let search = ServiceFilter {
        named: param("named"),
        after: param("after"),
    };
    let named = search.named.clone();
    let is_later_page = !search.after.is_empty();
    let survey = Survey::Services(search.clone());
    let results = survey_cluster(context.node, survey, local_services(context.node, &search)).await;
    let mut all = ServiceRows::new();
    for (id, summary) in results
        .by_node
        .into_iter()
        .flat_map(|(_, results)| results.rows)
    {
        if let Some(entry) = all.entry(id) {
            entry.or_default().add(summary);
        }
    }
    let (rows, next) = all.page();
    html! {
        h1 { "Services" }
        form.search role="search" {
            label { span { "Name contains" } input type="search" name="named" value=(named); }
            button { "Search" }
        }
        (parts::unresponsive_notice(&results.unresponsive))
        @if rows.is_empty() {
            p.none { @if named.is_empty() { "No services are registered." } @else { "No service has “" (named) "” in its name." } }
        } @else {
            div.wide { table {
                thead { tr {
                    th scope="col" { "Service" } th.number scope="col" { "Healthy instances" } th.number scope="col" { "Publishers" }
                    th.number scope="col" { "Subscribers" } th scope="col" { "Last change" }
                } }
                tbody { @for (id, summary) in &rows { (row(context, id, *summary)) } }
            } }
        }
        (parts::pagination(is_later_page, link("/console/services", &[("named", &named)]), next.map(|next| {
            link("/console/services", &[("named", &named), ("after", &next)])
        })))
    }
}

fn row(context: &PageContext<'_>, id: &str, summary: ServiceSummary) -> Markup {
    let parsed = parts::parse_id(id);
    html! { tr {
        th scope="row" {
            a href=(link("/console/service", &[("id", id)])) { (parts::name(parsed.data_id())) }
            (parts::scope_badges(&parsed))
        }
        @match summary.health.filter(|health| health.instances > 0) {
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
pub(in crate::admin) fn changed(context: &PageContext<'_>, version: i64) -> Markup {
    let number = DatumVersion::new(u64::try_from(version).unwrap_or_default());
    html! { @match number.issued_ms() {
        Some(given_ms) => span title={ "version " (version) } { (figures::ago(context.now_ms, given_ms)) },
        None => "–",
    } }
}
