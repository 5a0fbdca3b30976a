//! The services page: a paginated search by part of the name. Each page takes one incremental scan,
//! which does not delay clients.

use maud::{Markup, html};
use rollcall_core::model::version::DatumVersion;

use super::{Visit, figures, link, parts};
use crate::admin::peer_query::{Search, Survey};
use crate::admin::survey::everywhere;
use crate::admin::survey::services::{Listed, Rows, here};

/// `/console/services?named=&after=`.
pub(in crate::admin) async fn page(visit: &Visit<'_>) -> Markup {
    let asked = |name| visit.value(name).unwrap_or_default().to_owned();
    let search = Search {
        named: asked("named"),
        after: asked("after"),
    };
    let named = search.named.clone();
    let is_begun = !search.after.is_empty();
    let survey = Survey::Services(search.clone());
    let told = everywhere(visit.node, survey, here(visit.node, &search)).await;
    let mut all = Rows::new();
    for (id, listed) in told.by.into_iter().flat_map(|(_, told)| told.rows) {
        if let Some(entry) = all.entry(id) {
            entry.or_default().add(listed);
        }
    }
    let (rows, next) = all.page();
    html! {
        h1 { "Services" }
        form.search role="search" {
            label { span { "Name contains" } input type="search" name="named" value=(named); }
            button { "Search" }
        }
        (parts::silent(&told.silent))
        @if rows.is_empty() {
            p.none { @if named.is_empty() { "No services are registered." } @else { "No service has “" (named) "” in its name." } }
        } @else {
            div.wide { table {
                thead { tr {
                    th scope="col" { "Service" } th.number scope="col" { "Publishers" }
                    th.number scope="col" { "Subscribers" } th scope="col" { "Last change" }
                } }
                tbody { @for (id, listed) in &rows { (row(visit, id, *listed)) } }
            } }
        }
        (parts::pages(is_begun, link("/console/services", &[("named", &named)]), next.map(|next| {
            link("/console/services", &[("named", &named), ("after", &next)])
        })))
    }
}

fn row(visit: &Visit<'_>, id: &str, listed: Listed) -> Markup {
    let parsed = parts::id_of(id);
    html! { tr {
        th scope="row" {
            a href=(link("/console/service", &[("id", id)])) { (parts::name(parsed.data_id())) }
            (parts::belongs(&parsed))
        }
        td.number.lacking[listed.publishers == 0] data-label="publishers" { (figures::count(listed.publishers)) }
        td.number data-label="subscribers" { (figures::count(listed.clients)) }
        td.soft { (changed(visit, listed.version)) }
    } }
}

/// How long ago a version was issued.
pub(in crate::admin) fn changed(visit: &Visit<'_>, version: i64) -> Markup {
    let number = DatumVersion::new(u64::try_from(version).unwrap_or_default());
    html! { @match number.given_ms() {
        Some(given_ms) => span title={ "version " (version) } { (figures::ago(visit.now_ms, given_ms)) },
        None => "–",
    } }
}
