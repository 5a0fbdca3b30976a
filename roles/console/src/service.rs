//! The page of one service, with its instances, history, publishers and subscribers.

use maud::{Html, html};
use rollcall_admin::auth::member::check_addresses;
use rollcall_admin::queries::survey::service::{ClusterService, Registrant};
use rollcall_base::http::params::data_info_id;
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::RegistrationSide;
use rollcall_protocol::model::names::DataInfoId;

use super::namespaces::Namespace;
use super::paging::List;
use super::texts::{sentence, text};
use super::{PageContext, figures, instances, link, parts, services, timeline};

/// `/console/service?id=&instances=&state=&offset=`.
pub(crate) async fn page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let id = data_info_id("id", context.value("id").ok_or(ApiError::missing("id"))?)?;
    if let Err(denied) = check_addresses(context.node, &id) {
        let form = context.may_change(&id).then(|| instances::address_form(&id)).ok_or(denied)?;
        return Ok(html! { (heading(context, &id)) (form) });
    }
    let mut whole = ClusterService::find(context.node, &id).await;
    let publishers = registrants(context, &PUBLISHERS, &mut whole).await?;
    let subscribers = registrants(context, &SUBSCRIBERS, &mut whole).await?;
    let history = timeline::recent(context, &id).await;
    let instances = instances::section(context, &id).await?;
    let remote = instances::remote_section(context, &id).await?;
    Ok(html! {
        (heading(context, &id))
        (parts::live(2, html! {
            (parts::unresponsive_notice(whole.unresponsive()))
            p.facts {
                (services::registrant_totals(whole.publishers, whole.subscribers))
                span { (sentence!("service.changed", when = services::changed(context, whole.version))) }
                @if let Some(holders) = holder_names(context, &id) { span { (sentence!("service.stored_on", nodes = holders)) } }
            }
            (remote)
            (instances)
            (history)
            (publishers)
            (subscribers)
        }))
        (instances::remote_form(context, &id))
    })
}

fn heading(context: &PageContext<'_>, id: &DataInfoId) -> Html {
    html! {
        p.path { a href="/console/services" { (text("services.title")) } span.soft { " / " (Namespace::OfService.show(context, id.instance_id())) " / " (id.group()) } }
        h1.name { (parts::name(id.data_id())) }
        @if context.value("done").is_some() { (parts::done_notice(0)) }
    }
}

/// The names of the service's owner and replicas. Returns `None` on a standalone node, and for a user
/// without an admin role.
fn holder_names(context: &PageContext<'_>, id: &DataInfoId) -> Option<String> {
    if context.node.scope().is_some() {
        return None;
    }
    let (cluster, (_, row)) = (context.node.cluster()?, context.node.slot_of(id)?);
    let name = |holder| {
        let listed = cluster.nodes.iter().find(|it| it.id == holder);
        listed.map(|it| it.name.to_string())
    };
    let names: Vec<_> = row.holders().filter_map(name).collect();
    Some(names.join(", "))
}

/// The layout of the publisher or subscriber table: the keys of its title and first two columns, and their cells.
struct RegistrantTable {
    title: &'static str,
    side: RegistrationSide,
    list: List,
    columns: [&'static str; 2],
    cells: fn(&Registrant) -> [Html; 2],
}

const PUBLISHERS: RegistrantTable = RegistrantTable {
    title: "common.publishers",
    side: RegistrationSide::Publisher,
    list: List::new("publishers", "publishersOffset"),
    columns: ["service.published_data", "common.application"],
    cells: |registrant| {
        let strings = html! {
            @for text in &registrant.says { code { (text) } }
            @if registrant.unsaid > 0 { span.soft { (sentence!("service.more", count = registrant.unsaid)) } }
        };
        [strings, html! { (registrant.app.as_deref().unwrap_or_default()) }]
    },
};

const SUBSCRIBERS: RegistrantTable = RegistrantTable {
    title: "common.subscribers",
    side: RegistrationSide::Subscriber,
    list: List::new("subscribers", "subscribersOffset"),
    columns: ["common.application", "service.scope"],
    cells: |registrant| {
        let scope_name = match registrant.says.first().map(String::as_str) {
            Some("zone") => text("service.scope_zone"),
            Some("global") => text("service.scope_global"),
            _ => text("service.scope_data_center"),
        };
        [html! { (display_name(registrant)) }, html! { (scope_name) }]
    },
};

fn display_name(registrant: &Registrant) -> String {
    let app = registrant.app.as_deref().map(str::to_owned);
    app.unwrap_or_else(|| registrant.address.to_string())
}

/// One page of a table. That of the subscribers also shows what each has acknowledged.
async fn registrants(
    context: &PageContext<'_>,
    layout: &RegistrantTable,
    service: &mut ClusterService<'_>,
) -> Result<Html, ApiError> {
    let (count, version) = match layout.side {
        RegistrationSide::Publisher => (service.publishers, None),
        RegistrationSide::Subscriber => (service.subscribers, Some(service.version)),
    };
    let (range, links) = layout.list.range(context, service.row_count(layout.side))?;
    let shown = service.rows(layout.side, range.clone()).await;
    Ok(html! { section id=(layout.list.name) {
        h2 { (text(layout.title)) " " span.soft { (figures::count(count)) } }
        @if range.is_empty() { p.none { (text("paging.empty")) } } @else {
            div.wide { table {
                thead { tr {
                    @for column in layout.columns { th scope="col" { (text(column)) } }
                    th scope="col" { (text("common.zone")) } th scope="col" { (text("service.connection")) } th scope="col" { (text("service.registered")) }
                    @if version.is_some() { th scope="col" { (text("service.acknowledged")) } }
                } }
                tbody { @for registrant in &shown { (row(context, layout, registrant, version)) } }
            } }
        }
        (links)
    } })
}

fn row(
    context: &PageContext<'_>,
    layout: &RegistrantTable,
    registrant: &Registrant,
    version: Option<i64>,
) -> Html {
    let address = registrant.address.to_string();
    let since_ms = u64::try_from(registrant.since_ms).unwrap_or_default();
    let [first, second] = (layout.cells)(registrant);
    html! { tr {
        th scope="row" { (first) }
        td { (second) }
        td { (registrant.zone.as_deref().unwrap_or_default()) }
        td { @if context.node.scope().is_some() { (address) } @else {
            a href=(link("/console/connections", &[("address", &address)])) { (address) }
        } }
        td.soft { (figures::ago(context.now_ms, since_ms)) }
        @if let Some(version) = version { td.acknowledged { (acknowledgement(context, registrant, version)) } }
    } }
}

fn acknowledgement(context: &PageContext<'_>, subscriber: &Registrant, current: i64) -> Html {
    let Some((version, at_ms)) = subscriber.acknowledged else {
        return html! { span.soft { (text("service.nothing_acknowledged")) } };
    };
    html! {
        (version) " " span.soft { (parts::age(context.now_ms, at_ms)) }
        @if version < current { " " span.badge.lacking { (text("service.behind")) } }
    }
}
