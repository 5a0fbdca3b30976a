//! The admin page: the current operator settings and the recent changes made through this node.

use maud::{Markup, html};
use rollcall_core::auth::{Key, Power};
use rollcall_core::limits;
use rollcall_core::meta::centers::Center;
use rollcall_core::meta::state::OffSince;
use rollcall_core::meta::{Blacklist, MetaState, Switch, copies_id};
use rollcall_core::model::names::DataInfoId;

use super::{Visit, figures, link, parts};
use crate::admin::endpoint::Deed;

/// The number of characters shown of a stored value.
const VALUE_SHOWN: usize = 2_000;

/// `/console/operators`.
pub(in crate::admin) fn page(visit: &Visit<'_>) -> Markup {
    let operators = visit.node.meta();
    let met = visit.value("met").and_then(|met| met.parse().ok());
    html! {
        h1 { "Admin" }
        @if let Some(met) = met { (parts::done(met)) }
        (pane("Switches", None, &switches(visit, &operators)))
        (off(visit, &operators))
        (blacklist(operators.blacklist()))
        (keys(&operators))
        (centers(visit, &operators))
        (provided(&operators))
        (pane("Recent changes", None, &changes(visit)))
    }
}

fn pane(title: &str, count: Option<usize>, content: &Markup) -> Markup {
    html! { section.pane {
        h2 { (title) @if let Some(count) = count { " " span.soft { (figures::count(count as u64)) } } }
        div { (content) }
    } }
}

fn switches(visit: &Visit<'_>, operators: &MetaState) -> Markup {
    let is_on = |switch| operators.switch(switch) != Some(false);
    let (pushes, moves) = (!operators.is_push_stopped(), !operators.are_slots_kept());
    let turn = |is_on, [off, on]: [Deed; 2]| Some(if is_on { off } else { on });
    let pushing = turn(pushes, [Deed::StopPushing, Deed::PushAgain]);
    let moving = turn(moves, [Deed::PauseMoves, Deed::ResumeMoves]);
    let renews = "Check session nodes against data nodes and repair differences";
    let expires = "Expire publishers whose client or session node is gone";
    let rows = [
        ("Push changes to subscribers", pushes, pushing),
        ("Rebalance slots between nodes", moves, moving),
        (renews, is_on(Switch::SessionRenew), None),
        (expires, is_on(Switch::DatumExpire), None),
    ];
    html! {
        ul.switches { @for (what, is_on, deed) in rows { li {
            span.state.on[is_on] { (if is_on { "on" } else { "off" }) }
            span { (what) }
            @if let (true, Some(deed)) = (visit.visitor.operates, deed) {
                a href=(deed.path()) { (if is_on { "Turn off…" } else { "Turn on…" }) span.unseen { " " (what) } }
            }
        } } }
        @if let Some(copies) = operators.copies() { p.soft { "Replication factor: " (copies) "." } }
        @if operators.is_shutdown_requested() { p.notice { "A shutdown of the session nodes was requested." } }
    }
}

fn off(visit: &Visit<'_>, operators: &MetaState) -> Markup {
    let whole = operators.clients_off().map(|off| ("", off));
    let apps = operators.apps_off().map(|(app, off)| (&**app, off));
    let all: Vec<_> = whole.chain(apps).collect();
    let shown = &all[..all.len().min(limits::CONSOLE_PARTIES_MAX)];
    let content = html! {
        @if all.is_empty() { p.none { "None." } } @else { (clients_off(visit, shown)) }
        @if visit.visitor.operates { form.search action=(Deed::TakeOff.path()) {
            label { span { "Address" } input name="ips" required placeholder="10.0.0.7"; }
            label { span { "Application (optional)" } input name="app"; }
            button { "Disable…" }
        } } @else { (parts::lacks_right(visit)) }
    };
    pane("Disabled clients", Some(all.len()), &content)
}

fn clients_off(visit: &Visit<'_>, shown: &[(&str, &OffSince)]) -> Markup {
    html! { div.wide { table {
        thead { tr {
            th scope="col" { "Address" } th scope="col" { "Application" } th scope="col" { "Disabled" }
            @if visit.visitor.operates { th scope="col" { span.unseen { "Actions" } } }
        } }
        tbody { @for (app, off) in shown { tr {
            @let ip = off.client.ip.to_string();
            th scope="row" { (ip) }
            td { @if app.is_empty() { span.soft { "all" } } @else { (app) } }
            td { (match (off.client.publishers, off.client.subscribers) {
                (true, true) => "publishing and subscribing",
                (true, false) => "publishing",
                _ => "subscribing",
            }) }
            @if visit.visitor.operates { td {
                a href=(link(Deed::TakeOn.path(), &[("ips", &ip), ("app", app)])) { "Enable…" span.unseen { " " (ip) " " (app) } }
            } }
        } } }
    } } }
}

fn blacklist(blacklist: &Blacklist) -> Markup {
    let sides = [
        ("Publisher blacklist", &blacklist.publishers),
        ("Subscriber blacklist", &blacklist.subscribers),
    ];
    let sides = sides.iter().filter(|(_, addresses)| !addresses.is_empty());
    html! { @for (title, addresses) in sides {
        @let shown = addresses.iter().take(limits::CONSOLE_PARTIES_MAX);
        (pane(title, Some(addresses.len()), &html! { p { @for address in shown { code { (address) } " " } } }))
    } }
}

fn keys(operators: &MetaState) -> Markup {
    let keys = Key::all(operators);
    let content = html! {
        @if keys.is_empty() { p.none { "No access keys are defined." } } @else { div.wide { table {
            thead { tr {
                th scope="col" { "Key" } th scope="col" { "May publish" } th scope="col" { "May subscribe to" } th scope="col" { "Admin role" }
            } }
            tbody { @for (name, key) in &keys { tr {
                th scope="row" { (name) }
                td data-before="publishes" { @for pattern in &key.publish { code { (pattern) } " " } }
                td data-before="subscribes to" { @for pattern in &key.subscribe { code { (pattern) } " " } }
                td { @if key.power() > Power::Nothing { span.badge { (key.power().as_str()) } } }
            } } }
        } } }
    };
    pane("Access keys", Some(keys.len()), &content)
}

fn centers(visit: &Visit<'_>, operators: &MetaState) -> Markup {
    let centers = Center::all(operators);
    let content = html! {
        @if centers.is_empty() { p.none { "None. The local data center is " (visit.node.facts().data_center) "." } } @else { div.wide { table {
            thead { tr { th scope="col" { "Data center" } th scope="col" { "Servers" } } }
            tbody { @for center in &centers { tr {
                th scope="row" { (center.name) }
                td { @for server in &center.servers { code { (server) } " " } }
            } } }
        } } }
    };
    pane("Remote data centers", Some(centers.len()), &content)
}

/// Whether another section of the page shows this value.
fn is_shown_elsewhere(id: &DataInfoId) -> bool {
    let mut switches = Switch::ALL.into_iter();
    Key::is_stored_as(id)
        || Center::is_stored_as(id)
        || *id == copies_id()
        || *id == Blacklist::data_info_id()
        || switches.any(|switch| switch.data_info_id() == *id)
}

fn provided(operators: &MetaState) -> Markup {
    let values = operators.all_provided();
    let values = values.filter_map(|(id, provided)| Some((id, provided.value.as_deref()?)));
    let values: Vec<_> = values.filter(|(id, _)| !is_shown_elsewhere(id)).collect();
    let content = html! {
        @if values.is_empty() { p.none { "None." } }
        @for (id, value) in values.iter().take(limits::CONSOLE_PARTIES_MAX) { details {
            summary { (id.data_id()) (parts::belongs(id)) span.soft { " " (figures::bytes(value.len() as u64)) } }
            pre { (value.chars().take(VALUE_SHOWN).collect::<String>()) }
        } }
        @if values.len() > limits::CONSOLE_PARTIES_MAX { p.soft { "Showing the first " (limits::CONSOLE_PARTIES_MAX) "." } }
    };
    pane("Persistent data", Some(values.len()), &content)
}

fn changes(visit: &Visit<'_>) -> Markup {
    let changes = &visit.chronicle.borrow().changes;
    html! { @if changes.is_empty() { p.none { "None since this node started. Each node lists and logs the changes made through it." } } @else {
        ol.events { @for change in changes.iter().rev() { li {
            span.when { (figures::ago(visit.now_ms, change.at_ms)) }
            span {
                code { (change.path) } " " (change.asked) span.soft { " by " (change.by) }
                @if let Some(why) = &change.refused { span.lacking { " rejected: " (why) } }
            }
        } } }
    } }
}
