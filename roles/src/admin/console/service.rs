//! The page of one service, with its publishers and subscribers. The script logs those that appear
//! or disappear while the page is open.

use maud::{Markup, html};
use rollcall_core::limits;
use rollcall_core::model::names::DataInfoId;

use super::{Visit, figures, link, parts, services};
use crate::admin::params::data_info_id;
use crate::admin::peer_query::Survey;
use crate::admin::reply::Problem;
use crate::admin::survey::everywhere;
use crate::admin::survey::service::{Kept, Party, here};

/// `/console/service?id=`.
pub(in crate::admin) async fn page(visit: &Visit<'_>) -> Result<Markup, Problem> {
    let id = data_info_id("id", visit.value("id").ok_or(Problem::missing("id"))?)?;
    let survey = Survey::Service(id.clone());
    let told = everywhere(visit.node, survey, here(visit.node, &id)).await;
    let mut whole = Kept::default();
    for (_, kept) in told.by {
        if kept.version > whole.version {
            (whole.version, whole.publishers) = (kept.version, kept.publishers);
            whole.listed = kept.listed;
        }
        whole.subscribers = whole.subscribers.saturating_add(kept.subscribers);
        whole.consumers.extend(kept.consumers);
    }
    whole.consumers.truncate(limits::CONSOLE_PARTIES_MAX);
    let is_all = told.silent.is_empty();
    Ok(html! {
        p.path { a href="/console/services" { "Services" } " /" }
        h1.name { (parts::name(id.data_id())) }
        (parts::belongs(&id))
        (parts::live(2, html! {
            (parts::silent(&told.silent))
            p.facts {
                span { b { (figures::count(whole.publishers)) } " " (if whole.publishers == 1 { "publisher" } else { "publishers" }) }
                span { b { (figures::count(whole.subscribers)) } " " (if whole.subscribers == 1 { "subscriber" } else { "subscribers" }) }
                span { "changed " (services::changed(visit, whole.version)) }
                @if let Some(keepers) = keepers(visit, &id) { span { "stored on " (keepers) } }
            }
            (parties(visit, &PUBLISHERS, &whole.listed, whole.publishers, is_all))
            (parties(visit, &SUBSCRIBERS, &whole.consumers, whole.subscribers, is_all))
        }))
        (parts::diary())
    })
}

/// The names of the service's owner and replicas. Returns `None` on a standalone node.
fn keepers(visit: &Visit<'_>, id: &DataInfoId) -> Option<String> {
    let (cluster, (_, row)) = (visit.node.cluster()?, visit.node.slot_of(id)?);
    let name = |holder| {
        let listed = cluster.nodes.iter().find(|it| it.id == holder);
        listed.map(|it| it.name.to_string())
    };
    let names: Vec<_> = row.holders().filter_map(name).collect();
    Some(names.join(", "))
}

/// The layout of the publisher or subscriber table: its title and first two columns.
struct Side {
    title: &'static str,
    columns: [&'static str; 2],
    cells: fn(&Party) -> [Markup; 2],
    /// The name of a row in the change log.
    name: fn(&Party) -> String,
}

const PUBLISHERS: Side = Side {
    title: "Publishers",
    columns: ["Published data", "Application"],
    cells: |party| {
        let strings = html! {
            @for text in &party.says { code { (text) } }
            @if party.unsaid > 0 { span.soft { "and " (party.unsaid) " more" } }
        };
        [
            strings,
            html! { (party.app.as_deref().unwrap_or_default()) },
        ]
    },
    name: |party| party.says.first().cloned().unwrap_or_default(),
};

const SUBSCRIBERS: Side = Side {
    title: "Subscribers",
    columns: ["Application", "Scope"],
    cells: |party| {
        let sees = match party.says.first().map(String::as_str) {
            Some("zone") => "zone",
            Some("global") => "global",
            _ => "data center",
        };
        [html! { (party.called()) }, html! { (sees) }]
    },
    name: Party::called,
};

impl Party {
    fn called(&self) -> String {
        let app = self.app.as_deref().map(str::to_owned);
        app.unwrap_or_else(|| self.address.to_string())
    }
}

fn parties(visit: &Visit<'_>, side: &Side, shown: &[Party], count: u64, is_all: bool) -> Markup {
    let is_whole = is_all && count == shown.len() as u64;
    html! { section data-whole=[is_whole.then_some(side.title)] {
        h2 { (side.title) " " span.soft { (figures::count(count)) } }
        @if shown.is_empty() { p.none { "None." } } @else {
            div.wide { table data-diary=(side.title) {
                thead { tr {
                    @for column in side.columns { th scope="col" { (column) } }
                    th scope="col" { "Zone" } th scope="col" { "Connection" } th scope="col" { "Registered" }
                } }
                tbody { @for party in shown { (row(visit, side, party)) } }
            } }
        }
        @if count > shown.len() as u64 { p.soft { "Showing the first " (shown.len()) "." } }
    } }
}

fn row(visit: &Visit<'_>, side: &Side, party: &Party) -> Markup {
    let address = party.address.to_string();
    let since_ms = u64::try_from(party.since_ms).unwrap_or_default();
    let [first, second] = (side.cells)(party);
    html! { tr data-key={ (address) " " (party.says.join(" ")) } data-name=((side.name)(party)) {
        th scope="row" { (first) }
        td { (second) }
        td { (party.zone.as_deref().unwrap_or_default()) }
        td { a href=(link("/console/connections", &[("address", &address)])) { (address) } }
        td.soft { (figures::ago(visit.now_ms, since_ms)) }
    } }
}
