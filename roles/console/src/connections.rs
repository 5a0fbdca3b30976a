//! The connections page: searches clients by address, application, zone and protocol, with links to
//! disable them.

use std::net::SocketAddr;

use maud::{Html, html};
use rollcall_admin::peer_query::{ConnectionFilter, TextMatch};
use rollcall_admin::queries::survey::connections::local_connections;
use rollcall_admin::queries::survey::{ConnectionsQuery, FirstRows, survey_cluster};
use rollcall_base::http::params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::query::ConnectionRow;
use rollcall_meta_core::RegistrationSide;

use super::actions::ConsoleAction;
use super::texts::{sentence, text};
use super::{PageContext, figures, link, parts};

/// The client protocols and their display names.
const PROTOCOLS: [(&str, &str); 5] = [
    ("bolt1", "Bolt 1"),
    ("bolt2", "Bolt 2"),
    ("nacos", "Nacos"),
    ("v1", "HTTP /v1"),
    ("dns", "DNS"),
];

/// `/console/connections?address=&app=&zone=&protocol=&after=`.
pub async fn page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let after = context.value("after").map(|it| params::connection("after", it));
    let param = |name| context.value(name).unwrap_or_default().to_owned();
    let fields = ["address", "app", "zone", "protocol"].map(|name| (name, param(name)));
    let filter = ConnectionFilter {
        address: param("address"),
        app: TextMatch::Part(param("app")),
        zone: param("zone"),
        protocol: param("protocol"),
        after: after.transpose()?,
    };
    let is_later_page = filter.after.is_some();
    let survey = ConnectionsQuery(filter.clone());
    let results =
        survey_cluster(context.node, survey, local_connections(context.node, &filter)).await;
    let mut all: FirstRows<_, Vec<_>> = FirstRows::default();
    let mut count = 0_u64;
    for (name, connected) in results.by_node {
        count = count.saturating_add(connected.count);
        for (address, row) in connected.first.rows {
            if let Some(entry) = all.entry(address) {
                // A host can use one source port for its connections to several nodes.
                entry.or_default().push((
                    name.clone(),
                    row,
                    connected.further.get(&address).copied(),
                ));
            }
        }
    }
    let (rows, next) = all.page();
    let is_clustered = context.node.cluster().is_some();
    let page_link = |more: &[(&str, &str)]| {
        let fields = fields.iter().map(|(name, value)| (*name, value.as_str()));
        link("/console/connections", &fields.chain(more.iter().copied()).collect::<Vec<_>>())
    };
    Ok(html! {
        h1 { (text("frame.connections")) " " span.soft { (figures::count(count)) } }
        (search(&filter, &fields))
        (parts::unresponsive_notice(&results.unresponsive))
        @if !filter.address.is_empty() { p.soft {
            (sentence!("connections.from_address", providers = link("/console/services", &[("address", &filter.address)])))
        } }
        @if rows.is_empty() { p.none { (text("connections.none")) } } @else {
            div.wide { table.dense {
                thead { tr {
                    th scope="col" { (text("common.client")) } th scope="col" { (text("common.application")) } th scope="col" { (text("common.zone")) }
                    th scope="col" { (text("common.protocol")) } th scope="col" { (text("connections.key")) } th.number scope="col" { (text("common.publishers")) } th.number scope="col" { (text("common.subscribers")) }
                    th.number scope="col" { (text("connections.sent")) } th scope="col" { (text("connections.connected")) }
                    @if is_clustered { th scope="col" { (text("common.node")) } }
                    @if context.user.may_operate { th scope="col" { span.unseen { (text("common.actions")) } } }
                } }
                tbody { @for (address, connections) in &rows {
                    @for (node, connection, further) in connections {
                        (row(context, *address, connection, *further, is_clustered.then_some(&**node)))
                    }
                } }
            } }
        }
        (parts::pagination(is_later_page, page_link(&[]), next.map(|next| page_link(&[("after", &next.to_string())]))))
    })
}

fn search(filter: &ConnectionFilter, fields: &[(&str, String); 4]) -> Html {
    let [(_, address), (_, app), (_, zone), _] = fields;
    html! { form.search role="search" {
        label { span { (text("common.address")) } input name="address" value=(address) placeholder="10.0."; }
        label { span { (text("common.application")) } input name="app" value=(app); }
        label { span { (text("common.zone")) } input name="zone" value=(zone); }
        label { span { (text("common.protocol")) } select name="protocol" {
            option value="" { (text("connections.any")) }
            @for (protocol, display_name) in PROTOCOLS {
                option value=(protocol) selected[filter.protocol == protocol] { (display_name) }
            }
        } }
        button { (text("common.search")) }
    } }
}

fn row(
    context: &PageContext<'_>,
    address: SocketAddr,
    row: &ConnectionRow,
    further: Option<u64>,
    node: Option<&str>,
) -> Html {
    let app = row.app.as_deref().unwrap_or_default();
    let protocol = PROTOCOLS.iter().find(|(name, _)| *name == &*row.protocol);
    let library = row.client_info.client_version.as_deref();
    let meta_state = context.node.meta();
    let sides = [RegistrationSide::Publisher, RegistrationSide::Subscriber];
    let is_off = sides.map(|side| meta_state.is_client_off(side, address.ip(), app));
    let is_off = is_off.contains(&true);
    html! { tr {
        th scope="row" {
            (address) @if is_off { " " span.badge { (text("connections.disabled")) } }
            @if let Some(further) = further { " " span.badge.plain { (sentence!("connections.merged", count = figures::count(further + 1))) } }
        }
        td { (app) }
        td { (row.zone.as_deref().unwrap_or_default()) }
        td title=[library] { (protocol.map_or(&*row.protocol, |(_, display_name)| display_name)) }
        td { (row.keys.iter().map(|it| it.as_str()).collect::<Vec<_>>().join(", ")) }
        td.number data-label=(text("common.nodes_publishers_label")) { (figures::count(row.publishers)) }
        td.number data-label=(text("common.nodes_subscribers_label")) { (figures::count(row.subscribers)) }
        td.number.soft data-label=(text("connections.sent_label")) { (figures::bytes(row.sent_bytes)) }
        td.soft { (figures::ago(context.now_ms, row.opened_ms)) }
        @if let Some(node) = node { td { (node) } }
        @if context.user.may_operate { td {
            @let action = if is_off { ConsoleAction::EnableClients } else { ConsoleAction::DisableClients };
            // An address that was disabled as a whole must be enabled as a whole.
            @let is_whole = meta_state.clients_off().any(|off| off.client.ip == address.ip());
            @let app = if is_whole { "" } else { app };
            a href=(link(action.path(), &[("ips", &address.ip().to_string()), ("app", app)])) {
                (text(if is_off { "connections.enable" } else { "connections.disable" })) span.unseen { " " (address) }
            }
        } }
    } }
}
