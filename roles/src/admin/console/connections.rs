//! The connections page: searches clients by address, application, zone and protocol, with links to
//! disable them.

use std::net::SocketAddr;

use maud::{Markup, html};
use rollcall_core::meta::Side;
use rollcall_core::query::ConnectionRow;

use super::{Visit, figures, link, parts};
use crate::admin::endpoint::Deed;
use crate::admin::peer_query::{Survey, Text, Wanted};
use crate::admin::survey::connections::here;
use crate::admin::survey::{First, everywhere};

/// The client protocols and their display names.
const PROTOCOLS: [(&str, &str); 3] = [("bolt1", "Bolt 1"), ("bolt2", "Bolt 2"), ("nacos", "Nacos")];

/// `/console/connections?address=&app=&zone=&protocol=&after=`.
pub(in crate::admin) async fn page(visit: &Visit<'_>) -> Markup {
    let asked = |name| visit.value(name).unwrap_or_default().to_owned();
    let fields = ["address", "app", "zone", "protocol"].map(|name| (name, asked(name)));
    let wanted = Wanted {
        address: asked("address"),
        app: Text::Part(asked("app")),
        zone: asked("zone"),
        protocol: asked("protocol"),
        after: asked("after").parse().ok(),
    };
    let is_begun = wanted.after.is_some();
    let survey = Survey::Connections(wanted.clone());
    let told = everywhere(visit.node, survey, here(visit.node, &wanted)).await;
    let (mut all, mut count) = (First::new(), 0_u64);
    for (name, connected) in told.by {
        count = count.saturating_add(connected.count);
        for (address, row) in connected.first.rows {
            if let Some(entry) = all.entry(address) {
                entry.or_insert((name.clone(), row));
            }
        }
    }
    let (rows, next) = all.page();
    let is_of_cluster = visit.node.cluster().is_some();
    let there = |more: &[(&str, &str)]| {
        let fields = fields.iter().map(|(name, value)| (*name, value.as_str()));
        link(
            "/console/connections",
            &fields.chain(more.iter().copied()).collect::<Vec<_>>(),
        )
    };
    html! {
        h1 { "Connections " span.soft { (figures::count(count)) } }
        (search(&wanted, &fields))
        (parts::silent(&told.silent))
        @if rows.is_empty() { p.none { "No matching connections." } } @else {
            div.wide { table {
                thead { tr {
                    th scope="col" { "Client" } th scope="col" { "Application" } th scope="col" { "Zone" }
                    th scope="col" { "Protocol" } th.number scope="col" { "Publishers" } th.number scope="col" { "Subscribers" }
                    th.number scope="col" { "Sent" } th scope="col" { "Connected" }
                    @if is_of_cluster { th scope="col" { "Node" } }
                    @if visit.visitor.operates { th scope="col" { span.unseen { "Actions" } } }
                } }
                tbody { @for (address, (node, connection)) in &rows {
                    (row(visit, *address, connection, is_of_cluster.then_some(&**node)))
                } }
            } }
        }
        (parts::pages(is_begun, there(&[]), next.map(|next| there(&[("after", &next.to_string())]))))
    }
}

fn search(wanted: &Wanted, fields: &[(&str, String); 4]) -> Markup {
    let [(_, address), (_, app), (_, zone), _] = fields;
    html! { form.search role="search" {
        label { span { "Address" } input name="address" value=(address) placeholder="10.0."; }
        label { span { "Application" } input name="app" value=(app); }
        label { span { "Zone" } input name="zone" value=(zone); }
        label { span { "Protocol" } select name="protocol" {
            option value="" { "Any" }
            @for (protocol, called) in PROTOCOLS {
                option value=(protocol) selected[wanted.protocol == protocol] { (called) }
            }
        } }
        button { "Search" }
    } }
}

fn row(visit: &Visit<'_>, address: SocketAddr, row: &ConnectionRow, node: Option<&str>) -> Markup {
    let app = row.app.as_deref().unwrap_or_default();
    let protocol = PROTOCOLS.iter().find(|(name, _)| *name == &*row.protocol);
    let library = row.told.client_version.as_deref();
    let operators = visit.node.meta();
    let sides = [Side::Publisher, Side::Subscriber];
    let is_off = sides.map(|side| operators.is_client_off(side, address.ip(), app));
    let is_off = is_off.contains(&true);
    html! { tr {
        th scope="row" { (address) @if is_off { " " span.badge { "disabled" } } }
        td { (app) }
        td { (row.zone.as_deref().unwrap_or_default()) }
        td title=[library] { (protocol.map_or(&*row.protocol, |(_, called)| called)) }
        td.number data-label="publishers" { (figures::count(row.publishers)) }
        td.number data-label="subscribers" { (figures::count(row.subscribers)) }
        td.number.soft data-label="sent" { (figures::bytes(row.sent_bytes)) }
        td.soft { (figures::ago(visit.now_ms, row.opened_ms)) }
        @if let Some(node) = node { td { (node) } }
        @if visit.visitor.operates { td {
            @let deed = if is_off { Deed::TakeOn } else { Deed::TakeOff };
            // An address that was disabled as a whole must be enabled as a whole.
            @let is_whole = operators.clients_off().any(|off| off.client.ip == address.ip());
            @let app = if is_whole { "" } else { app };
            a href=(link(deed.path(), &[("ips", &address.ip().to_string()), ("app", app)])) {
                (if is_off { "Enable…" } else { "Disable…" }) span.unseen { " " (address) }
            }
        } }
    } }
}
