//! The admin page: the current operator settings and the recent changes made through this node.

use std::net::IpAddr;

use maud::{Html, html};
use rollcall_admin::operations::audit::recent_changes;
use rollcall_admin::queries::keys::current_guard;
use rollcall_base::admin_api::settings::CenterList;
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::auth::{ANONYMOUS, closed};
use rollcall_meta_core::centers::Center;
use rollcall_meta_core::cluster_settings::is_record;
use rollcall_meta_core::state::{OffSince, Quota, is_reserved};
use rollcall_meta_core::{Blacklist, MetaState, Switch};
use rollcall_protocol::model::names::DataInfoId;

use super::actions::ConsoleAction;
use super::paging::List;
use super::parts::{self, pane};
use super::texts::{sentence, text, translated};
use super::{PageContext, access, callers, figures, instances, link};

/// The number of characters shown of a stored value.
const VALUE_CHARS_MAX: usize = 2_000;
const DISABLED: List = List::new("disabled", "disabledOffset");
const PUBLISHERS: List = List::new("publishers", "publishersOffset");
const SUBSCRIBERS: List = List::new("subscribers", "subscribersOffset");
const KEYS: List = List::new("keys", "keysOffset");
const VALUES: List = List::new("values", "valuesOffset");

/// `/console/operators`.
pub async fn page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let remote = rollcall_admin::api::centers::with_health(context.node).await;
    let meta_state = context.node.meta();
    let affected = context.value("met").and_then(|affected| affected.parse().ok());
    Ok(html! {
        h1 { (text("frame.admin")) }
        @if let Some(affected) = affected { (parts::done_notice(affected)) }
        (pane(text("operators.switches"), None, &switches(context, &meta_state)))
        (instances::overrides_pane(context, &meta_state)?)
        (disabled_clients(context, &meta_state)?)
        (blacklist(context, meta_state.blacklist())?)
        (keys(context, &meta_state)?)
        (centers(&remote))
        (provided(context, &meta_state)?)
        (pane(text("common.recent_changes"), None, &changes(context)))
    })
}

fn switches(context: &PageContext<'_>, meta_state: &MetaState) -> Html {
    let is_on = |switch| meta_state.switch(switch) != Some(false);
    let (pushes, moves) = (!meta_state.is_push_stopped(), !meta_state.is_rebalancing_paused());
    let turn = |is_on, [off, on]: [ConsoleAction; 2]| Some(if is_on { off } else { on });
    let pushing = turn(pushes, [ConsoleAction::StopPushing, ConsoleAction::ResumePushing]);
    let moving = turn(moves, [ConsoleAction::PauseMoves, ConsoleAction::ResumeMoves]);
    let renews = text("operators.renew");
    let expires = text("operators.expire");
    let rows = [
        (text("operators.push"), pushes, pushing),
        (text("operators.rebalance"), moves, moving),
        (renews, is_on(Switch::SessionRenew), None),
        (expires, is_on(Switch::DatumExpire), None),
    ];
    html! {
        ul.switches { @for (what, is_on, action) in rows { li {
            span.state.on[is_on] { (text(if is_on { "operators.on" } else { "operators.off" })) }
            span { (what) }
            @if let (true, Some(action)) = (context.user.may_operate, action) {
                a href=(action.path()) { (text(if is_on { "operators.turn_off" } else { "operators.turn_on" })) span.unseen { " " (what) } }
            }
        } } }
        @if let Some(copies) = meta_state.replicas() { p.soft { (sentence!("operators.replication_factor", count = copies)) } }
        @if meta_state.is_shutdown_requested() { p.notice { (text("operators.shutdown")) } }
    }
}

fn disabled_clients(context: &PageContext<'_>, meta_state: &MetaState) -> Result<Html, ApiError> {
    let whole = meta_state.clients_off().map(|off| ("", off));
    let apps = meta_state.apps_off().map(|(app, off)| (&**app, off));
    let all: Vec<_> = whole.chain(apps).collect();
    let count = all.len();
    let searched = |(app, off): &(&str, &OffSince)| format!("{} {app}", off.client.ip);
    let content = html! {
        (DISABLED.show(context, all, searched, |shown| disabled_table(context, shown))?)
        @if context.user.may_operate { form.search action=(ConsoleAction::DisableClients.path()) {
            label { span { (text("common.address")) } input name="ips" required placeholder="10.0.0.7"; }
            label { span { (text("operators.optional_app")) } input name="app"; }
            button { (text("connections.disable")) }
        } } @else { (parts::read_only_notice(context)) }
    };
    Ok(pane(text("operators.disabled_clients"), Some(count), &content))
}

fn disabled_table(context: &PageContext<'_>, visible: &[(&str, &OffSince)]) -> Html {
    html! { div.wide { table {
        thead { tr {
            th scope="col" { (text("common.address")) } th scope="col" { (text("common.application")) } th scope="col" { (text("operators.disabled")) }
            @if context.user.may_operate { th scope="col" { span.unseen { (text("common.actions")) } } }
        } }
        tbody { @for (app, off) in visible { tr {
            @let ip = off.client.ip.to_string();
            th scope="row" { (ip) }
            td { @if app.is_empty() { span.soft { (text("operators.all")) } } @else { (app) } }
            td { (match (off.client.publishers, off.client.subscribers) {
                (true, true) => text("operators.both_sides"),
                (true, false) => text("operators.publishing"),
                _ => text("operators.subscribing"),
            }) }
            @if context.user.may_operate { td {
                a href=(link(ConsoleAction::EnableClients.path(), &[("ips", &ip), ("app", app)])) { (text("connections.enable")) span.unseen { " " (ip) " " (app) } }
            } }
        } } }
    } } }
}

fn blacklist(context: &PageContext<'_>, blacklist: &Blacklist) -> Result<Html, ApiError> {
    let sides = [
        (text("operators.publisher_blacklist"), PUBLISHERS, &blacklist.publishers),
        (text("operators.subscriber_blacklist"), SUBSCRIBERS, &blacklist.subscribers),
    ];
    let render =
        |shown: &[&IpAddr]| html! { p { @for address in shown { code { (address) } " " } } };
    Ok(html! { @for (title, list, addresses) in sides { @if !addresses.is_empty() {
        (pane(title, Some(addresses.len()), &list.show(context, addresses.iter().collect(), ToString::to_string, render)?))
    } } })
}

fn keys(context: &PageContext<'_>, meta_state: &MetaState) -> Result<Html, ApiError> {
    let guard = current_guard(meta_state, false);
    let keys = guard.keys();
    let is_open = !closed::is_closed(meta_state) && !context.requires_keys;
    let anonymous = keys.find(ANONYMOUS);
    let rows = keys.names();
    let (shown, links) = KEYS.page(context, &rows)?;
    let content = html! {
        @if is_open { p.notice { (text("operators.open")) } }
        @if anonymous.is_some_and(|key| key.has_permissions()) {
            p.notice { (sentence!("operators.anonymous", key = ANONYMOUS)) }
        }
        @if rows.is_empty() { p.none { (text("operators.no_keys")) } } @else { div.wide id=[(shown.len() < rows.len()).then_some(KEYS.name)] { table.dense {
            thead { tr {
                th scope="col" { (text("connections.key")) } th scope="col" { (text("operators.may_publish")) } th scope="col" { (text("operators.may_subscribe")) }
                th scope="col" { (text("operators.may_read")) } th scope="col" { (text("operators.may_write")) } th scope="col" { (text("common.may_propose_config")) }
                th scope="col" { (text("common.admin_role")) }
            } }
            tbody { @for (name, key) in shown.iter().filter_map(|name| Some((name, keys.find(name)?))) { tr {
                th scope="row" { (name) }
                td data-before=(text("operators.publishes")) { @for pattern in &key.publish { code { (translated(pattern)) } " " } }
                td data-before=(text("operators.subscribes")) { @for pattern in &key.subscribe { code { (translated(pattern)) } " " } }
                td data-before=(text("operators.reads")) { @for pattern in &key.read_config { code { (translated(pattern)) } " " } }
                td data-before=(text("operators.writes")) { @for pattern in &key.write_config { code { (translated(pattern)) } " " } }
                td data-before=(text("operators.proposes")) { @for pattern in &key.propose_config { code { (translated(pattern)) } " " } }
                td { (access::admin_role_badge(key.power())) }
            } } }
        } } }
        (links)
    };
    Ok(pane(text("operators.keys"), Some(rows.len()), &content))
}

fn centers(list: &CenterList) -> Html {
    let centers = list.by_preference();
    let content = html! {
        @if centers.is_empty() { p.none { (sentence!("operators.no_centers", name = list.data_center)) } } @else { div.wide { table {
            thead { tr {
                th scope="col" { (text("common.data_center")) } th scope="col" { (text("common.state")) } th scope="col" { (text("common.lists")) }
                th scope="col" { (text("operators.failover")) } th scope="col" { (text("operators.servers")) }
            } }
            tbody { @for center in &centers { tr {
                th scope="row" { (center.name) }
                td { span.badge { (center_state(center.state())) } }
                td { @if let Some(it) = &center.health { (sentence!("operators.list_counts", current = it.current, refused = it.refused, stale = it.stale)) } }
                td data-before=(text("common.failover")) {
                    @if let Some(order) = center.failover_order { (order) ". " } @else { span.soft { (text("operators.off")) } }
                    @for pattern in &center.failover { code { (translated(pattern)) } " " }
                }
                td { @for server in &center.servers { code { (server) } " " } }
            } } }
        } } }
        @for center in &centers { @if let Some(health) = &center.health {
            @let name = html! { b { (center.name) } };
            @for notice in health.notices() { p.notice { (sentence!("operators.center_notice", name = name, notice = translated(notice))) } }
            @for warning in &health.warnings { p.notice { (sentence!("operators.center_warning", name = name, warning = translated(warning))) } }
        } }
    };
    pane(text("overview.centers"), Some(centers.len()), &content)
}

/// Translates the state of a remote data center.
fn center_state(state: &'static str) -> &'static str {
    match state {
        "paused" => text("operators.center_paused"),
        "idle" => text("operators.center_idle"),
        "current" => text("operators.center_current"),
        "unknown" => text("common.unknown"),
        "stale" => text("operators.center_stale"),
        "refused" => text("operators.center_refused"),
        "disconnected" => text("operators.center_disconnected"),
        other => other,
    }
}

/// The values that no other section of the page shows, in id order. The operators' own data is first.
fn other_values(meta_state: &MetaState) -> Vec<&DataInfoId> {
    let closed = closed::record_id();
    let is_shown = |id: &&DataInfoId| {
        !(Center::is_center_id(id) || is_reserved(id) || **id == closed || is_record(id))
    };
    let (mut values, mut data) = (Vec::new(), Vec::new());
    for ids in meta_state.ids_by_group() {
        // The quotas with the most values consist of whole groups.
        match ids.first().map(Quota::of) {
            None | Some(Quota::Keys | Quota::Overrides) => {}
            Some(Quota::Instances | Quota::Services | Quota::Namespaces) => values.extend(ids),
            Some(Quota::Records | Quota::Data) => {
                for id in ids.iter().filter(is_shown) {
                    if Quota::of(id) == Quota::Data { data.push(id) } else { values.push(id) }
                }
            }
        }
    }
    // A stable sort only merges the groups, each of which is in order.
    values.sort();
    data.sort();
    data.extend(values);
    data
}

fn provided(context: &PageContext<'_>, meta_state: &MetaState) -> Result<Html, ApiError> {
    let values = other_values(meta_state);
    let count = values.len();
    let content = VALUES.show(context, values, ToString::to_string, |shown| {
        html! { @for id in shown { details {
            @let value = meta_state.value(id).unwrap_or_default();
            @let start: String = value.chars().take(VALUE_CHARS_MAX).collect();
            summary { (id.data_id()) (parts::scope_badges(context, id)) span.soft { " " (figures::bytes(value.len() as u64)) } }
            pre { (start) @if start.len() < value.len() { span.soft { (sentence!("operators.more", size = figures::bytes((value.len() - start.len()) as u64))) } } }
        } } }
    })?;
    Ok(pane(text("operators.data"), Some(count), &content))
}

fn changes(context: &PageContext<'_>) -> Html {
    let changes = recent_changes();
    html! { @if changes.is_empty() { p.none { (text("operators.no_changes")) } } @else {
        ol.events { @for change in changes.iter().rev() { li {
            span.when { (figures::ago(context.now_ms, change.at_ms)) }
            div {
                code { (change.path) } " " (change.params) span.soft { " " (sentence!("operators.by", caller = callers::audited(&change.caller))) }
                @if let Some(why) = &change.refused { span.lacking { " " (sentence!("operators.rejected", why = translated(why))) } }
                @for warning in &change.warnings { p.notice { (sentence!("operators.warning", warning = translated(warning))) } }
            }
        } } }
        (parts::older_events_notice(changes.len()))
    } }
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::MetaCommand;

    use super::*;

    #[test]
    fn the_operators_own_data_comes_before_the_other_values() {
        let mut state = MetaState::default();
        for (name, group) in [("a", "NACOS_SERVICE"), ("b", "INSTANCE_OVERRIDE"), ("c", "OWN")] {
            let data_info_id = DataInfoId::new(name, "DEFAULT_INSTANCE_ID", group);
            state
                .apply(MetaCommand::Put { data_info_id, version: 1, value: "{}".into() })
                .expect("room");
        }

        let names = Vec::from_iter(other_values(&state).into_iter().map(DataInfoId::data_id));

        assert_eq!(names, ["c", "a"]);
    }
}
