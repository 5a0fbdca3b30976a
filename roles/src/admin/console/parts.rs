//! What several pages have.

use maud::{Markup, html};
use rollcall_core::model::names::{DataInfoId, Name};

use super::{Visit, figures};
use crate::admin::params::data_info_id;

/// What is fetched anew every so many seconds while somebody looks.
pub(in crate::admin) fn live(every_seconds: u32, content: Markup) -> Markup {
    html! { div #live data-every=(every_seconds) { (content) } }
}

/// What came and went while the page is open; its script writes it.
pub(in crate::admin) fn diary() -> Markup {
    html! { section #diary hidden {
        h2 { "Changes since you opened this page" }
        p.none { "No changes yet." }
        ol.events role="log" {}
    } }
}

/// The name of a service, of which the last part is read first, and which can break anywhere between parts.
pub(in crate::admin) fn name(data_id: &str) -> Markup {
    let package = data_id.split(':').next().unwrap_or_default();
    let (package, own) = data_id.split_at(package.rfind('.').map_or(0, |dot| dot + 1));
    html! {
        @if !package.is_empty() { span.package { @for part in package.split_inclusive('.') { (part) wbr; } } }
        (own)
    }
}

/// Group and tenant, where they are not the usual ones.
pub(in crate::admin) fn belongs(id: &DataInfoId) -> Markup {
    let usual = DataInfoId::new("", "", "");
    html! { span.belongs {
        @if id.group() != usual.group() { " " span.badge title="group" { (id.group()) } }
        @if id.instance_id() != usual.instance_id() { " " span.badge title="instance id" { (id.instance_id()) } }
    } }
}

/// An id from a text that one was written as.
pub(in crate::admin) fn id_of(text: &str) -> DataInfoId {
    // What is not of that form is a name.
    data_info_id("id", text).unwrap_or_else(|_| DataInfoId::new(text, "", ""))
}

/// Who did not answer: nothing is left out in silence.
pub(in crate::admin) fn silent(nodes: &[Name]) -> Markup {
    html! { @if !nodes.is_empty() {
        p.notice { "Incomplete results: " (match nodes {
            [one] if one.is_empty() => "this node did not respond in time.".to_owned(),
            nodes => format!("{} did not respond in time.", nodes.join(", ")),
        }) }
    } }
}

/// To the first page, and to the next.
pub(in crate::admin) fn pages(is_begun: bool, first: String, next: Option<String>) -> Markup {
    html! { @if is_begun || next.is_some() { nav.pages aria-label="Pagination" {
        @if is_begun { a href=(first) { "First page" } }
        @if let Some(next) = next { a rel="next" href=(next) { "Next page" } }
    } } }
}

/// How whoever may change nothing would come to.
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

/// After a change.
pub(in crate::admin) fn done(met: u64) -> Markup {
    html! { p.notice.well role="status" {
        "Done." @if met > 0 { " " (figures::count(met)) @if met == 1 { " client affected." } @else { " clients affected." } }
    } }
}
