//! The form that deletes selected entries after a preview.
//!
//! The preview has a checksum of each entry, which the browser sends back. An entry that no longer has
//! its checksum stays, and the others are deleted.

use std::collections::{BTreeMap, BTreeSet};

use hyper::StatusCode;
use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::auth::audit::with_detail;
use rollcall_admin::config_store::removal::{self, RemovalReport};
use rollcall_admin::config_store::search::parse_key;
use rollcall_admin::operations::settings;
use rollcall_base::admin_api::config_store::ClusterListeners;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{self, ApiError, ChangeResult};
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::ConfigKey;
use rollcall_protocol::message;

use super::batch::{form_end, list, selection};
use super::editor::parse_form;
use super::{PROTOCOL, entry_count, entry_link, form_response, gray, heading};
use crate::namespaces::Namespace;
use crate::texts::{sentence, text, translated};
use crate::{PageContext, figures, link, paths, redirect};

/// The number of an entry's listeners that the preview names.
const NAMED_LISTENERS_MAX: usize = 3;

/// One selected entry.
struct PreviewRow<'a> {
    key: &'a ConfigKey,
    /// The checksum of an entry to delete, or why it is not deleted.
    verdict: Result<String, &'static str>,
    gray_names: Vec<String>,
    listeners: Option<ClusterListeners>,
}

/// `POST /console/configs/delete/preview`, with the fields `entry`.
pub async fn preview(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let keys = selected(&parse_form(&call.request)?)?;
    Ok(respond(context, StatusCode::OK, &html! {}, &keys).await)
}

/// `POST /console/configs/delete`. Each field `seen` is a checksum, a space and a key.
pub async fn perform(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let form = parse_form(&call.request)?;
    let mut keys = selected(&form)?;
    let seen = form.pairs().filter(|(name, _)| *name == "seen").map(|(_, text)| {
        let (checksum, key) = text.split_once(' ')?;
        Some((parse_key(key).filter(|it| keys.contains(it))?, checksum))
    });
    let seen = seen.collect::<Option<BTreeMap<_, _>>>().filter(|it| !it.is_empty());
    let seen = seen.ok_or_else(|| ApiError::Invalid {
        why: message!("batch_preview_first", "preview the entries before you delete them"),
    })?;
    let report = call.configs.editor(PROTOCOL).remove_reviewed(seen).await?;
    let deleted: Vec<_> = report.deleted.iter().map(ToString::to_string).collect();
    let detail = format!("entries={} keys={}", deleted.len(), deleted.join(","));
    if report.changed.is_empty() && report.failed.is_empty() {
        return Ok(with_detail(redirect(&list_link(&report.deleted)), detail));
    }
    keys.retain(|key| !report.deleted.contains(key));
    let mut response = respond(context, StatusCode::CONFLICT, &result(&report), &keys).await;
    if deleted.is_empty() {
        let why = message!(
            "batch_not_deleted",
            "the entries have changed since the preview, or their deletion is not confirmed"
        );
        response = reply::with_result(response, ChangeResult::Refused(why));
    }
    Ok(with_detail(response, detail))
}

fn selected(form: &Params) -> Result<BTreeSet<ConfigKey>, ApiError> {
    let (keys, limit) = (
        selection(
            form,
            message!("batch_select_to_delete", "select the entries to delete in the list"),
        )?,
        limits::CONSOLE_ROWS_MAX,
    );
    if keys.len() > limit {
        let why = message!(
            "batch_deletion_limit",
            "the console deletes up to {limit} entries at once",
            limit
        );
        return Err(ApiError::Invalid { why });
    }
    Ok(keys)
}

/// The list that had these entries.
fn list_link(deleted: &[ConfigKey]) -> String {
    let mut namespaces = deleted.iter().map(ConfigKey::namespace);
    let only = namespaces.next().filter(|first| namespaces.all(|it| it == *first));
    let count = deleted.len().to_string();
    link(
        paths::CONFIGS,
        &[("namespace", only.unwrap_or_default()), ("done", "true"), ("deleted", &count)],
    )
}

fn result(report: &RemovalReport) -> Html {
    let RemovalReport { deleted, changed, failed, .. } = report;
    let total = entry_count(deleted.len() + changed.len() + failed.len());
    let failed = failed.iter().map(|(key, why)| {
        sentence!("removal.failure", entry = key.to_string(), why = translated(why))
    });
    html! {
        p.notice role="alert" { (sentence!("removal.deleted", count = deleted.len(), entries = total)) }
        (list("warnings", text("removal.changed"), changed.iter().map(ToString::to_string)))
        (list("warnings", text("removal.unconfirmed"), failed))
    }
}

/// The form, with a preview below `result`.
async fn respond(
    context: &PageContext<'_>,
    mut status: StatusCode,
    result: &Html,
    keys: &BTreeSet<ConfigKey>,
) -> HttpResponse {
    let preview = match rows(context, keys).await {
        Ok(rows) => render(context, &rows),
        Err(error) => {
            status = error.status();
            html! { p.notice role="alert" { (sentence!("removal.preview_failed", error = translated(&error))) } }
        }
    };
    // The script replaces only this section, and the selection shrinks with each deletion.
    let review = html! { @for key in keys { input type="hidden" name="entry" value=(key); } (result) (preview) };
    let page = html! {
        (heading(text("removal.title")))
        form.batch method="post" action={ (paths::CONFIGS_DELETE_PREVIEW) "#review" } autocomplete="off" {
            p { (text("removal.effects")) " " (text("entry.can_restore")) }
            (form_end(&review, ""))
        }
    };
    form_response(context, status, &page)
}

async fn rows<'a>(
    context: &PageContext<'_>,
    keys: &'a BTreeSet<ConfigKey>,
) -> Result<Vec<PreviewRow<'a>>, ApiError> {
    let PageContext { node, configs, .. } = *context;
    settings::require_current(node).await?;
    let previews = Vec::from_iter(keys.iter().map(|key| (key, removal::preview(configs, key))));
    // A silent node delays every query.
    let until = node.monotonic() + limits::CONFIG_ANALYSIS_TIMEOUT;
    let mut rows = Vec::new();
    for (key, preview) in previews {
        let verdict =
            Err(text(if preview.is_ok() { "removal.missing" } else { "removal.forbidden" }));
        let mut row = PreviewRow { key, verdict, gray_names: Vec::new(), listeners: None };
        if let Ok(Some(preview)) = preview {
            row.verdict = Ok(preview.checksum);
            row.gray_names.extend(preview.gray.iter().map(|it| gray::description(Some(it))));
            if node.monotonic() < until {
                row.listeners = configs.listeners(key).await.ok();
            }
        }
        rows.push(row);
    }
    Ok(rows)
}

fn render(context: &PageContext<'_>, rows: &[PreviewRow<'_>]) -> Html {
    let deleted = rows.iter().filter(|it| it.verdict.is_ok()).count();
    let listened = rows.iter().flat_map(|it| &it.listeners).filter(|it| it.list.count > 0).count();
    let totals = [
        (deleted, "removal.to_delete"),
        (listened, "removal.with_listeners"),
        (rows.len() - deleted, "batch.to_skip"),
    ];
    html! { div.reviewed {
        h2 { (text("batch.preview")) }
        p.facts.totals { @for (count, label) in totals { @if count > 0 { span { b { (count) } " " (text(label)) } } } }
        div.wide { table {
            thead { tr { @for key in ["common.name", "common.entries_group", "common.namespace", "removal.gray_versions", "common.removal_listeners", "batch.result"] { th scope="col" { (text(key)) } } } }
            tbody { @for row in rows { tr {
                th scope="row" { (row.key.data_id()) }
                td { (row.key.group()) }
                td { (Namespace::OfConfig.show(context, row.key.namespace())) }
                td { @for name in &row.gray_names { (gray::badge(name)) " " } }
                td { @if row.verdict.is_ok() { (listeners(row)) } }
                td { @match &row.verdict {
                    Ok(checksum) => {
                        input type="hidden" name="seen" value={ (checksum) " " (row.key) };
                        span.badge.lacking { (text("removal.to_delete")) }
                    }
                    Err(why) => { span.badge.plain { (why) } }
                } }
            } } }
        } }
        @if deleted == 0 { p.none { (text("removal.nothing")) } } @else { p.buttons {
            button.grave formaction=(paths::CONFIGS_DELETE) { (sentence!("removal.submit", entries = entry_count(deleted))) }
        } }
    } }
}

fn listeners(row: &PreviewRow<'_>) -> Html {
    let Some(ClusterListeners { list, unanswered }) = &row.listeners else {
        return html! { span.soft { (text("common.unknown")) } };
    };
    let named = list.listeners.iter().take(NAMED_LISTENERS_MAX);
    let named: Vec<_> =
        named.map(|it| format!("{} {}", it.app, it.beta_address).trim().to_owned()).collect();
    let count = figures::count(list.count as u64);
    html! {
        a href=(entry_link(paths::CONFIG_LISTENERS, row.key)) {
            @if unanswered.is_empty() { (count) } @else { (sentence!("removal.at_least", count = count)) }
        }
        " " span.soft { (named.join(", ")) @if list.count > named.len() { ", …" } }
    }
}
