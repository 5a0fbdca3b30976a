//! The history of changes as a timeline: on its own page, and on the page of a service.

mod cursor;
mod details;

use maud::{Html, html};
use rollcall_admin::operations::history::{self, node_name};
use rollcall_base::http::history::parse_filter;
use rollcall_base::http::reply::ApiError;
use rollcall_base::http::time::utc;
use rollcall_cluster::history::{Cause, Change, HistoryEntry, HistoryFilter};
use rollcall_protocol::model::names::DataInfoId;

use super::namespaces::Namespace;
use super::texts::{sentence, text, translated};
use super::{PageContext, callers, figures, link, parts};
use cursor::HistoryCursor;

pub const PATH: &str = "/console/history";
/// The rows on the page of a service.
const RECENT_ROWS: usize = 20;
/// How far back that page looks. It refreshes itself, so it reads only the newest files.
const RECENT_MS: u64 = 24 * 3_600_000;
/// The fields of the search form: parameter, key of the label, and placeholder.
const FIELDS: [(&str, &str, &str); 5] = [
    ("service", "timeline.service_contains", ""),
    ("address", "common.address", "10.0.0.7"),
    ("app", "common.application", ""),
    ("since", "timeline.since", "2h"),
    ("until", "timeline.until_utc", "2026-03-01 03:15"),
];
/// The fields that take a time, with the key of a label to which the script adds the browser's time zone.
const TIME_FIELDS: [(&str, &str); 2] = [("since", "timeline.since"), ("until", "timeline.until")];
/// The keys of the columns that follow the time and the service.
const COLUMNS: [&str; 6] = [
    "timeline.change",
    "common.address",
    "timeline.cause",
    "common.application",
    "common.node",
    "common.version",
];
/// The parameter with which a link selects only the service with exactly this name.
const WHOLE_NAME: &str = "exact";
/// The other parameters that select changes.
const SCOPE: [&str; 4] = ["group", "instanceId", "namespace", WHOLE_NAME];

/// `/console/history`, with the parameters of `/api/history`.
pub async fn page(context: &PageContext<'_>) -> Html {
    let is_service_part = context.value("service").is_some() && context.value(WHOLE_NAME).is_none();
    let search = parse_filter(context.params, context.now_ms)
        .map(|filter| HistoryFilter { is_service_part, ..filter })
        .and_then(|filter| Ok((HistoryCursor::parse(context.params, &filter)?, filter)));
    let results = match search {
        Ok((cursor, filter)) => results(context, cursor.widen(filter), Some(cursor)).await,
        Err(error) => problem(&error),
    };
    let value = |name| context.value(name).unwrap_or_default();
    html! {
        h1 { (text("frame.history")) }
        form.search role="search" {
            @for (name, label, placeholder) in FIELDS {
                @let zoned = TIME_FIELDS.iter().find(|it| it.0 == name).map(|it| text(it.1));
                label {
                    span data-zoned=[zoned] { (text(label)) }
                    input name=(name) value=(value(name)) placeholder=(placeholder) data-time[zoned.is_some()];
                }
            }
            @if let Some(group) = context.value("group") { label { span { (text("common.timeline_group")) } input name="group" value=(group); } }
            (Namespace::OfService.field(context, context.params.instance_id().unwrap_or_default(), []))
            button { (text("common.search")) }
        }
        (results)
    }
}

/// The latest changes of a service.
pub(super) async fn recent(context: &PageContext<'_>, service: &DataInfoId) -> Html {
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
        (WHOLE_NAME, "true"),
    ];
    html! { section {
        h2 { (text("frame.history")) " " span.soft { (text("timeline.last_day")) } }
        (results)
        p { a href=(link(PATH, &scope)) { (text("timeline.full")) } }
    } }
}

fn problem(error: &ApiError) -> Html {
    html! { p.notice role="alert" { (translated(error)) } }
}

/// The matching entries, newest first. With a cursor, they are one page of the full history, with
/// their services and a link to older ones.
async fn results(
    context: &PageContext<'_>,
    filter: HistoryFilter,
    cursor: Option<HistoryCursor>,
) -> Html {
    let history = match history::search(context.node, filter).await {
        Ok(history) => history,
        Err(why) => {
            return html! { p.none { (sentence!("timeline.not_available", why = translated(why))) } };
        }
    };
    let page = cursor.map(|it| it.cut(&history.page));
    let is_page = page.is_some();
    let entries = page.as_ref().map_or(&*history.page.entries, |it| it.entries);
    html! {
        @if !history.unanswered.is_empty() {
            p.notice { (sentence!("timeline.unanswered", nodes = history.unanswered.join(", "))) }
        }
        @if entries.is_empty() { p.none { (text("timeline.none")) } } @else {
            div.wide { table #timeline {
                thead { tr {
                    th scope="col" data-zoned=(text("common.time")) { (text("timeline.time_utc")) }
                    @if is_page { th scope="col" { (text("common.service")) } }
                    @for column in COLUMNS { th scope="col" { (text(column)) } }
                } }
                tbody { @for entry in entries.iter().rev() { (row(context, entry, is_page)) } }
            } }
        }
        @if !is_page && history.page.is_truncated { p.soft { (sentence!("timeline.latest", count = entries.len())) } }
        @if page.as_ref().is_some_and(|it| it.has_gap) {
            p.notice { (text("timeline.gap")) }
        }
        @if let Some(older) = page.as_ref().and_then(|it| it.older) {
            nav.pages aria-label=(text("common.pagination")) { a rel="next" href=(page_link(context, older)) { (text("timeline.older")) } }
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

fn row(context: &PageContext<'_>, entry: &HistoryEntry, shows_service: bool) -> Html {
    let class = match entry.change {
        Change::Added | Change::Healthy | Change::Online => "came",
        Change::Removed | Change::Unhealthy | Change::Offline => "went",
        Change::Updated | Change::Overridden | Change::Lifted => "",
    };
    let time = utc(entry.at_ms);
    html! { tr {
        th scope="row" { time datetime=(time) data-zone="UTC" title=(figures::ago(context.now_ms, entry.at_ms)) {
            (time.trim_end_matches('Z').replace('T', " "))
        } }
        @if shows_service { td {
            a href=(parts::service_link(&entry.service)) { (parts::name(entry.service.data_id())) }
            (parts::scope_badges(context, &entry.service))
        } }
        td class=(class) { (change_name(entry.change)) }
        td title=[entry.client.map(|it| sentence!("timeline.client", address = it.to_string()))] { (entry.address) }
        td.cause {
            (cause_name(entry.cause))
            @if let Some(by) = &entry.by { ": " (callers::audited(by)) }
            @if let Some(detail) = &entry.detail { " " span.soft { (details::show(detail)) } }
        }
        td { (entry.app) }
        td { (node_name(entry).unwrap_or_default()) }
        td.soft { @if let Some(version) = entry.version { (version) } }
    } }
}

fn change_name(change: Change) -> &'static str {
    text(match change {
        Change::Removed => "timeline.change_removed",
        Change::Added => "timeline.change_added",
        Change::Updated => "timeline.change_updated",
        Change::Unhealthy => "common.unhealthy",
        Change::Healthy => "common.healthy",
        Change::Offline => "timeline.change_offline",
        Change::Online => "timeline.change_online",
        Change::Overridden => "timeline.change_overridden",
        Change::Lifted => "timeline.change_lifted",
    })
}

fn cause_name(cause: Cause) -> &'static str {
    text(match cause {
        Cause::Unknown => "common.unknown",
        Cause::Registered => "timeline.cause_registered",
        Cause::Deregistered => "timeline.cause_deregistered",
        Cause::ConnectionClosed => "timeline.cause_connection_closed",
        Cause::HeartbeatTimeout => "timeline.cause_heartbeat_timeout",
        Cause::GraceExpired => "timeline.cause_grace_expired",
        Cause::ProbeFailed => "timeline.cause_probe_failed",
        Cause::Operator => "timeline.cause_operator",
        Cause::Revoked => "timeline.cause_revoked",
        Cause::Replaced => "timeline.cause_replaced",
        Cause::Moved => "timeline.cause_moved",
        Cause::Resync => "timeline.cause_resync",
        Cause::HeartbeatResumed => "timeline.cause_heartbeat_resumed",
        Cause::ProbePassed => "timeline.cause_probe_passed",
        Cause::Refused => "timeline.cause_refused",
        Cause::Client => "timeline.cause_client",
        Cause::Automatic => "timeline.cause_automatic",
        Cause::ClientRestarted => "timeline.cause_client_restarted",
        Cause::Failover => "common.failover",
        Cause::FailoverEnded => "timeline.cause_failover_ended",
    })
}
