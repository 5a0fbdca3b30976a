//! The history of changes as a timeline: on its own page, and on the page of a service.

mod cursor;

use maud::{Markup, html};
use rollcall_base::http::history::parse_filter;
use rollcall_base::http::reply::ApiError;
use rollcall_base::http::time::utc;
use rollcall_cluster::history::{Change, HistoryEntry, HistoryFilter};
use rollcall_protocol::model::names::DataInfoId;

use super::namespaces::Namespace;
use super::{PageContext, figures, link, parts};
use crate::operations::history::{self, node_name};
use cursor::HistoryCursor;

pub(super) const PATH: &str = "/console/history";
/// The rows on the page of a service.
const RECENT_ROWS: usize = 20;
/// How far back that page looks. It refreshes itself, so it reads only the newest files.
const RECENT_MS: u64 = 24 * 3_600_000;
/// The fields of the search form: parameter, label and placeholder.
const FIELDS: [(&str, &str, &str); 5] = [
    ("service", "Service", ""),
    ("address", "Address", "10.0.0.7"),
    ("app", "Application", ""),
    ("since", "Since", "2h"),
    ("until", "Until (UTC)", "2026-03-01 03:15"),
];
/// The other parameters that select changes.
const SCOPE: [&str; 3] = ["group", "instanceId", "namespace"];

/// `/console/history`, with the parameters of `/api/history`.
pub(crate) async fn page(context: &PageContext<'_>) -> Markup {
    let search = parse_filter(context.params, context.now_ms)
        .and_then(|filter| Ok((HistoryCursor::parse(context.params, &filter)?, filter)));
    let results = match search {
        Ok((cursor, filter)) => results(context, cursor.widen(filter), Some(cursor)).await,
        Err(error) => problem(&error),
    };
    let value = |name| context.value(name).unwrap_or_default();
    html! {
        h1 { "History" }
        form.search role="search" {
            @for (name, label, placeholder) in FIELDS {
                label { span { (label) } input name=(name) value=(value(name)) placeholder=(placeholder); }
            }
            @if let Some(group) = context.value("group") { label { span { "Group" } input name="group" value=(group); } }
            (Namespace::OfService.field(context, context.params.instance_id().unwrap_or_default(), []))
            button { "Search" }
        }
        (results)
    }
}

/// The latest changes of a service.
pub(super) async fn recent(context: &PageContext<'_>, service: &DataInfoId) -> Markup {
    let filter = HistoryFilter {
        since_ms: context.now_ms.saturating_sub(RECENT_MS),
        limit: RECENT_ROWS,
        ..HistoryFilter::default()
    };
    let results = results(context, filter.with_service(service), None).await;
    let scope = [
        ("service", service.data_id()),
        ("group", service.group()),
        ("instanceId", service.instance_id()),
    ];
    html! { section {
        h2 { "History " span.soft { "last 24 hours" } }
        (results)
        p { a href=(link(PATH, &scope)) { "Full history" } }
    } }
}

fn problem(error: &ApiError) -> Markup {
    html! { p.notice role="alert" { (error) } }
}

/// The matching entries, newest first. With a cursor, they are one page of the full history, with
/// their services and a link to older ones.
async fn results(
    context: &PageContext<'_>,
    filter: HistoryFilter,
    cursor: Option<HistoryCursor>,
) -> Markup {
    let history = match history::search(context.node, filter).await {
        Ok(history) => history,
        Err(why) => return html! { p.none { "Not available: " (why) "." } },
    };
    let page = cursor.map(|it| it.cut(&history.page));
    let is_page = page.is_some();
    let entries = page.as_ref().map_or(&*history.page.entries, |it| it.entries);
    html! {
        @if !history.unanswered.is_empty() {
            p.notice { "Changes may be missing: no history from " (history.unanswered.join(", ")) "." }
        }
        @if entries.is_empty() { p.none { "No changes." } } @else {
            div.wide { table #timeline {
                thead { tr {
                    th scope="col" { "Time (UTC)" }
                    @if is_page { th scope="col" { "Service" } }
                    @for column in ["Change", "Address", "Cause", "Application", "Node", "Version"] { th scope="col" { (column) } }
                } }
                tbody { @for entry in entries.iter().rev() { (row(context, entry, is_page)) } }
            } }
        }
        @if !is_page && history.page.is_truncated { p.soft { "Showing the latest " (entries.len()) "." } }
        @if page.as_ref().is_some_and(|it| it.has_gap) {
            p.notice { "This millisecond may have more changes than a page holds. Search by service or address to see them." }
        }
        @if let Some(older) = page.as_ref().and_then(|it| it.older) {
            nav.pages aria-label="Pagination" { a rel="next" href=(page_link(context, older)) { "Older changes" } }
        }
    }
}

/// A link to another page of the same search.
fn page_link(context: &PageContext<'_>, cursor: HistoryCursor) -> String {
    let position = cursor.params();
    let mut given: Vec<_> = context.params.pairs().collect();
    given.retain(|(name, _)| {
        *name != "until" && (SCOPE.contains(name) || FIELDS.iter().any(|it| it.0 == *name))
    });
    given.extend(position.iter().map(|(name, value)| (*name, value.as_str())));
    link(PATH, &given)
}

fn row(context: &PageContext<'_>, entry: &HistoryEntry, shows_service: bool) -> Markup {
    let class = match entry.change {
        Change::Added | Change::Healthy | Change::Online => "came",
        Change::Removed | Change::Unhealthy | Change::Offline => "went",
        Change::Updated | Change::Overridden | Change::Lifted => "",
    };
    let time = utc(entry.at_ms);
    html! { tr {
        th scope="row" { time datetime=(time) title=(figures::ago(context.now_ms, entry.at_ms)) {
            (time.trim_end_matches('Z').replace('T', " "))
        } }
        @if shows_service { td {
            a href=(parts::service_link(&entry.service)) { (parts::name(entry.service.data_id())) }
            (parts::scope_badges(context, &entry.service))
        } }
        td class=(class) { (entry.change.as_str()) }
        td title=[entry.client.map(|it| format!("client {it}"))] { (entry.address) }
        td.cause {
            (entry.cause.as_str())
            @if let Some(by) = &entry.by { ": " (by) }
            @if let Some(detail) = &entry.detail { " " span.soft { (detail) } }
        }
        td { (entry.app) }
        td { (node_name(entry).unwrap_or_default()) }
        td.soft { @if let Some(version) = entry.version { (version) } }
    } }
}
