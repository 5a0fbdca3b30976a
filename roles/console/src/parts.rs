//! Page fragments that several pages share.

use maud::{Html, html};
use rollcall_base::http::time::utc;
use rollcall_core::limits;
use rollcall_protocol::model::names::{DataInfoId, Name};

use super::namespaces::Namespace;
use super::texts::{sentence, text};
use super::{PageContext, figures, link};

/// A page that is refreshed less often says so.
const PROMPT_SECONDS_MAX: u64 = 5;

/// Content that the script refreshes every `every_seconds` while the page is visible.
pub(crate) fn live(every_seconds: u64, content: Html) -> Html {
    html! { div #live data-every=(every_seconds) {
        @if every_seconds > PROMPT_SECONDS_MAX { p.soft.interval { (sentence!("part.interval", span = figures::span(every_seconds * 1_000))) } }
        (content)
    } }
}

/// A section with its title, and possibly a count, at the side.
pub(crate) fn pane(title: &str, count: Option<usize>, content: &Html) -> Html {
    html! { section.pane {
        h2 { (title) @if let Some(count) = count { " " span.soft { (figures::count(count as u64)) } } }
        div { (content) }
    } }
}

/// A time in UTC, which the script shows in the browser's time zone.
pub(crate) fn time(at_ms: u64) -> Html {
    let time = utc(at_ms);
    html! { time datetime=(time) { (time) } }
}

/// How long ago something happened, with the [`time`] as its tooltip.
pub(crate) fn age(now_ms: u64, at_ms: u64) -> Html {
    let time = utc(at_ms);
    html! { time.age datetime=(time) title=(time) { (figures::ago(now_ms, at_ms)) } }
}

/// The URL of a service's page.
pub(crate) fn service_link(id: &DataInfoId) -> String {
    link("/console/service", &[("id", &id.to_string())])
}

/// A service name with its last segment emphasized, and line breaks allowed after each dot.
pub(crate) fn name(data_id: &str) -> Html {
    let package = data_id.split(':').next().unwrap_or_default();
    let (package, own) = data_id.split_at(package.rfind('.').map_or(0, |dot| dot + 1));
    html! {
        @if !package.is_empty() { span.package { @for part in package.split_inclusive('.') { (part) wbr; } } }
        (own)
    }
}

/// Badges for the group and namespace, unless they are the defaults.
pub(crate) fn scope_badges(context: &PageContext<'_>, id: &DataInfoId) -> Html {
    let usual = DataInfoId::new("", "", "");
    html! { span.belongs {
        @if id.group() != usual.group() { " " span.badge title=(text("common.group")) { (id.group()) } }
        @if id.instance_id() != usual.instance_id() { " " span.badge { (Namespace::OfService.show(context, id.instance_id())) } }
    } }
}

/// A notice naming the nodes that did not respond, so that incomplete results are recognizable.
pub(crate) fn unresponsive_notice(nodes: &[Name]) -> Html {
    html! { @if !nodes.is_empty() {
        p.notice { (match nodes {
            [one] if one.is_empty() => sentence!("part.this_node_unresponsive"),
            nodes => sentence!("part.nodes_unresponsive", nodes = nodes.join(", ")),
        }) }
    } }
}

/// A note below a list of `count` recent events, if the list is full.
pub(crate) fn older_events_notice(count: usize) -> Html {
    html! { @if count >= limits::CONSOLE_EVENTS_MAX { p.soft { (sentence!("part.older_events", count = count)) } } }
}

/// Links to the first and the next page.
pub(crate) fn pagination(is_later_page: bool, first: String, next: Option<String>) -> Html {
    html! { @if is_later_page || next.is_some() { nav.pages aria-label=(text("common.pagination")) {
        @if is_later_page { a href=(first) { (text("part.first_page")) } }
        @if let Some(next) = next { a rel="next" href=(next) { (text("common.next_page")) } }
    } } }
}

/// Explains to a read-only user how to get permission for changes.
pub(crate) fn read_only_notice(context: &PageContext<'_>) -> Html {
    let user = &context.user;
    html! { p.soft {
        @if user.is_signed_in { (text("part.not_allowed")) }
        @else if user.can_sign_in { (sentence!("common.sign_in_to_change", sign_in = context.sign_in_link())) }
        @else { (sentence!("part.read_only")) }
    } }
}

/// The confirmation shown after a change.
pub(crate) fn done_notice(affected: u64) -> Html {
    html! { p.notice.well role="status" {
        (match affected {
            0 => sentence!("common.done"),
            1 => sentence!("part.done_for_one"),
            _ => sentence!("part.done_for_many", count = figures::count(affected)),
        })
    } }
}
