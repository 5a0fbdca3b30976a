//! Page fragments that several pages share.

use maud::{Markup, html};
use rollcall_core::model::names::{DataInfoId, Name};

use super::{Visit, figures};
use crate::admin::params::data_info_id;

/// Content that the script refreshes every `every_seconds` while the page is visible.
pub(in crate::admin) fn live(every_seconds: u32, content: Markup) -> Markup {
    html! { div #live data-every=(every_seconds) { (content) } }
}

/// The list of changes since the page was opened, which the script fills in.
pub(in crate::admin) fn diary() -> Markup {
    html! { section #diary hidden {
        h2 { "Changes since you opened this page" }
        p.none { "No changes yet." }
        ol.events role="log" {}
    } }
}

/// A service name with its last segment emphasized, and line breaks allowed after each dot.
pub(in crate::admin) fn name(data_id: &str) -> Markup {
    let package = data_id.split(':').next().unwrap_or_default();
    let (package, own) = data_id.split_at(package.rfind('.').map_or(0, |dot| dot + 1));
    html! {
        @if !package.is_empty() { span.package { @for part in package.split_inclusive('.') { (part) wbr; } } }
        (own)
    }
}

/// Badges for the group and tenant, unless they are the defaults.
pub(in crate::admin) fn belongs(id: &DataInfoId) -> Markup {
    let usual = DataInfoId::new("", "", "");
    html! { span.belongs {
        @if id.group() != usual.group() { " " span.badge title="group" { (id.group()) } }
        @if id.instance_id() != usual.instance_id() { " " span.badge title="instance id" { (id.instance_id()) } }
    } }
}

/// Parses the text form of a service id.
pub(in crate::admin) fn id_of(text: &str) -> DataInfoId {
    // Text in any other form is a plain service name.
    data_info_id("id", text).unwrap_or_else(|_| DataInfoId::new(text, "", ""))
}

/// A notice naming the nodes that did not respond, so that incomplete results are recognizable.
pub(in crate::admin) fn silent(nodes: &[Name]) -> Markup {
    html! { @if !nodes.is_empty() {
        p.notice { "Incomplete results: " (match nodes {
            [one] if one.is_empty() => "this node did not respond in time.".to_owned(),
            nodes => format!("{} did not respond in time.", nodes.join(", ")),
        }) }
    } }
}

/// Links to the first and the next page.
pub(in crate::admin) fn pages(is_begun: bool, first: String, next: Option<String>) -> Markup {
    html! { @if is_begun || next.is_some() { nav.pages aria-label="Pagination" {
        @if is_begun { a href=(first) { "First page" } }
        @if let Some(next) = next { a rel="next" href=(next) { "Next page" } }
    } } }
}

/// Explains to a read-only user how to get permission for changes.
pub(in crate::admin) fn lacks_right(visit: &Visit<'_>) -> Markup {
    let visitor = &visit.visitor;
    html! { p.soft {
        @if visitor.is_signed_in { "Your access key is read-only." }
        @else if visitor.can_sign_in { a href=(visit.sign_in()) { "Sign in" } " to make changes." }
        @else {
            "The console is read-only until a credential exists. Set " code { "[admin] token" } ", or create an access key with "
            code { "rollcall access add-key NAME --may operate" } "."
        }
    } }
}

/// The confirmation shown after a change.
pub(in crate::admin) fn done(met: u64) -> Markup {
    html! { p.notice.well role="status" {
        "Done." @if met > 0 { " " (figures::count(met)) @if met == 1 { " client affected." } @else { " clients affected." } }
    } }
}
