//! The page of one service, with its instances, history, publishers and subscribers.

use maud::{Markup, html};
use rollcall_base::http::params::data_info_id;
use rollcall_base::http::reply::ApiError;
use rollcall_base::http::time::utc;
use rollcall_core::limits;
use rollcall_core::model::names::DataInfoId;

use super::namespaces::Namespace;
use super::paging::List;
use super::{PageContext, figures, instances, link, parts, services, timeline};
use crate::peer_query::Survey;
use crate::peers::peer_queries;
use crate::survey::service::{Registrant, ServiceDetail, local_service};
use crate::survey::survey_cluster;

peer_queries! {
    Detail(of: DataInfoId) -> json(ServiceDetail) = Console(Survey::Service(of));
}

/// `/console/service?id=&instances=&state=&offset=`.
pub(crate) async fn page(context: &PageContext<'_>) -> Result<Markup, ApiError> {
    let id = data_info_id("id", context.value("id").ok_or(ApiError::missing("id"))?)?;
    let survey = Detail(id.clone());
    let results = survey_cluster(context.node, survey, local_service(context.node, &id)).await;
    let mut whole = ServiceDetail::default();
    for (_, detail) in results.by_node {
        if detail.version > whole.version {
            (whole.version, whole.publishers) = (detail.version, detail.publishers);
            whole.listed = detail.listed;
        }
        whole.subscribers = whole.subscribers.saturating_add(detail.subscribers);
        whole.consumers.extend(detail.consumers);
    }
    whole.consumers.truncate(limits::CONSOLE_REGISTRATIONS_MAX);
    let history = timeline::recent(context, &id).await;
    let instances = instances::section(context, &id).await?;
    Ok(html! {
        p.path { a href="/console/services" { "Services" } span.soft { " / " (Namespace::OfService.show(context, id.instance_id())) " / " (id.group()) } }
        h1.name { (parts::name(id.data_id())) }
        @if context.value("done").is_some() { (parts::done_notice(0)) }
        (parts::live(2, html! {
            (parts::unresponsive_notice(&results.unresponsive))
            p.facts {
                span { b { (figures::count(whole.publishers)) } " " (if whole.publishers == 1 { "publisher" } else { "publishers" }) }
                span { b { (figures::count(whole.subscribers)) } " " (if whole.subscribers == 1 { "subscriber" } else { "subscribers" }) }
                span { "changed " (services::changed(context, whole.version)) }
                @if let Some(holders) = holder_names(context, &id) { span { "stored on " (holders) } }
            }
            (instances)
            (history)
            (registrants(context, &PUBLISHERS, &whole.listed, whole.publishers, None)?)
            (registrants(context, &SUBSCRIBERS, &whole.consumers, whole.subscribers, Some(whole.version))?)
        }))
    })
}

/// The names of the service's owner and replicas. Returns `None` on a standalone node.
fn holder_names(context: &PageContext<'_>, id: &DataInfoId) -> Option<String> {
    let (cluster, (_, row)) = (context.node.cluster()?, context.node.slot_of(id)?);
    let name = |holder| {
        let listed = cluster.nodes.iter().find(|it| it.id == holder);
        listed.map(|it| it.name.to_string())
    };
    let names: Vec<_> = row.holders().filter_map(name).collect();
    Some(names.join(", "))
}

/// The layout of the publisher or subscriber table: its title and first two columns.
struct RegistrantTable {
    title: &'static str,
    list: List,
    columns: [&'static str; 2],
    cells: fn(&Registrant) -> [Markup; 2],
}

const PUBLISHERS: RegistrantTable = RegistrantTable {
    title: "Publishers",
    list: List::new("publishers", "publishersOffset"),
    columns: ["Published data", "Application"],
    cells: |registrant| {
        let strings = html! {
            @for text in &registrant.says { code { (text) } }
            @if registrant.unsaid > 0 { span.soft { "and " (registrant.unsaid) " more" } }
        };
        [strings, html! { (registrant.app.as_deref().unwrap_or_default()) }]
    },
};

const SUBSCRIBERS: RegistrantTable = RegistrantTable {
    title: "Subscribers",
    list: List::new("subscribers", "subscribersOffset"),
    columns: ["Application", "Scope"],
    cells: |registrant| {
        let scope_name = match registrant.says.first().map(String::as_str) {
            Some("zone") => "zone",
            Some("global") => "global",
            _ => "data center",
        };
        [html! { (registrant.display_name()) }, html! { (scope_name) }]
    },
};

impl Registrant {
    fn display_name(&self) -> String {
        let app = self.app.as_deref().map(str::to_owned);
        app.unwrap_or_else(|| self.address.to_string())
    }
}

/// With the `version` of the list, the table also shows what each row has acknowledged.
fn registrants(
    context: &PageContext<'_>,
    side: &RegistrantTable,
    visible: &[Registrant],
    count: u64,
    version: Option<i64>,
) -> Result<Markup, ApiError> {
    let (shown, links) = side.list.page(context, visible)?;
    Ok(html! { section id=(side.list.name) {
        h2 { (side.title) " " span.soft { (figures::count(count)) } }
        @if count > visible.len() as u64 { p.soft { "Showing the first " (visible.len()) ". " code { "rollcall show" } " lists all." } }
        @if visible.is_empty() { p.none { "None." } } @else {
            div.wide { table {
                thead { tr {
                    @for column in side.columns { th scope="col" { (column) } }
                    th scope="col" { "Zone" } th scope="col" { "Connection" } th scope="col" { "Registered" }
                    @if version.is_some() { th scope="col" { "Acknowledged" } }
                } }
                tbody { @for registrant in shown { (row(context, side, registrant, version)) } }
            } }
        }
        (links)
    } })
}

fn row(
    context: &PageContext<'_>,
    side: &RegistrantTable,
    registrant: &Registrant,
    version: Option<i64>,
) -> Markup {
    let address = registrant.address.to_string();
    let since_ms = u64::try_from(registrant.since_ms).unwrap_or_default();
    let [first, second] = (side.cells)(registrant);
    html! { tr {
        th scope="row" { (first) }
        td { (second) }
        td { (registrant.zone.as_deref().unwrap_or_default()) }
        td { a href=(link("/console/connections", &[("address", &address)])) { (address) } }
        td.soft { (figures::ago(context.now_ms, since_ms)) }
        @if let Some(version) = version { td.acknowledged { (acknowledgement(context, registrant, version)) } }
    } }
}

fn acknowledgement(context: &PageContext<'_>, subscriber: &Registrant, current: i64) -> Markup {
    let Some((version, at_ms)) = subscriber.acknowledged else {
        return html! { span.soft { "nothing yet" } };
    };
    html! {
        (version) " " span.soft title=(utc(at_ms)) { (figures::ago(context.now_ms, at_ms)) }
        @if version < current { " " span.badge.lacking { "behind" } }
    }
}
