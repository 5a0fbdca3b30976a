//! The pages that list the versions of entries, show one, and roll an entry back.

use std::sync::Arc;

use maud::{Html, ToHtml, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::config_store::rollback::{self, Rollback};
use rollcall_admin::config_store::versions::{self, VersionSearch};
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::ConfigEntry;
use rollcall_meta_core::config_store::{Approval, ConfigKey, VersionSummary};

use super::comparison::{LineTarget, compare, compare_with};
use super::deeds::Deed;
use super::{PROTOCOL, content, entry_heading, entry_link, gray, heading, permission_notice};
use crate::namespaces::Namespace;
use crate::paths::{CONFIG, CONFIG_HISTORY, CONFIG_PURGE, CONFIG_ROLLBACK, CONFIG_VERSION};
use crate::shown::Shown;
use crate::texts::{sentence, text, translated};
use crate::{PageContext, callers, figures, link, parts, redirect};

/// The number of versions on the page of an entry.
const LATEST_ROWS: usize = 5;

/// The section on the page of an entry, if it has versions that the user may read.
pub(super) async fn latest(context: &PageContext<'_>, key: &ConfigKey) -> Option<Html> {
    context.configs.check_read(key).ok()?;
    match versions::latest(context.configs, key, LATEST_ROWS).await {
        Ok(page) if page.total == 0 => None,
        Ok(page) => Some(html! {
            h2 { (text("common.versions")) " " span.soft { (figures::count(page.total as u64)) } }
            (table(context, &page.versions, false, true).await)
            @if context.user.may_administer { p { a href=(entry_link(CONFIG_PURGE, key)) { (text("purge.ask")) } } }
            @if page.total > LATEST_ROWS { p { a href=(entry_link(CONFIG_HISTORY, key)) { (text("versions.all")) } } }
        }),
        Err(error) => {
            Some(html! { h2 { (text("common.versions")) } p.notice { (translated(error)) } })
        }
    }
}

/// `/console/config/history?namespace=&group=&dataId=&named=&deleted=&below=`.
pub async fn list_page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let mut search = VersionSearch::from_params(context.configs, context.params).await?;
    search.only_missing = search.only_deletions;
    let title = match &search.key {
        Some(key) => entry_heading(context, key, text("common.versions")),
        None => heading(text("common.recent_changes")),
    };
    if search.check(context.configs).is_err() {
        return Ok(html! { (title) (permission_notice(context, Permission::ReadConfig)) });
    }
    let found = search.run(context.configs, limits::CONSOLE_ROWS_MAX).await?;
    let page_below = |below: &str| {
        let filters = ["namespace", "group", "dataId", "named", "deleted"];
        let filters = filters.map(|name| (name, context.params.raw(name).unwrap_or_default()));
        link(CONFIG_HISTORY, &[&filters[..], &[("below", below)]].concat())
    };
    let stored = context.configs.namespaces();
    let stored = stored.keys().map(String::as_str);
    let changed = found.versions.iter().map(|it| it.key.namespace());
    Ok(html! {
        (title)
        @if search.key.is_none() { form.search role="search" {
            (Namespace::OfConfig.field(context, search.names.namespace, stored.chain(changed).map(|id| (id, None))))
            label { span { (text("common.name_contains")) } input type="search" name="named" value=(search.names.named); }
            label { span { (text("versions.changes")) } select name="deleted" {
                option value="" { (text("common.all")) }
                option value="true" selected[search.only_deletions] { (text("versions.deletions")) }
            } }
            button { (text("common.search")) }
        } }
        @if !found.versions.is_empty() { (table(context, &found.versions, search.key.is_none(), search.below.is_none()).await) }
        @else if found.next.is_some() { p.none { (text("versions.no_match_yet")) } }
        @else { p.none { (text("versions.none")) } }
        (parts::pagination(search.below.is_some(), page_below(""), found.next.map(|it| page_below(&it.to_string()))))
    })
}

async fn table(
    context: &PageContext<'_>,
    rows: &[VersionSummary],
    shows_names: bool,
    is_first_page: bool,
) -> Html {
    let mut deeds = Vec::new();
    for version in rows {
        deeds.push(Deed::of(context, version).await);
    }
    html! { div.wide { table #versions {
        thead { tr {
            th scope="col" { (text("common.version")) }
            @if shows_names { th scope="col" { (text("common.entry")) } }
            @for column in ["versions.change", "common.time", "versions.key", "common.address", "versions.through"] { th scope="col" { (text(column)) } }
            th scope="col" { span.unseen { (text("common.actions")) } }
        } }
        tbody { @for (number, (version, deed)) in rows.iter().zip(&deeds).enumerate().filter(|(_, (_, deed))| deed.is_listed()) {
            @let key = &version.key;
            @let is_latest = is_first_page && rows[..number].iter().all(|it| it.key != *key || it.gray_name != version.gray_name);
            tr {
                th scope="row" { @if version.is_purged() { (version.id) } @else { a href=(version_link(CONFIG_VERSION, key, version.id)) { span.unseen { (text("versions.show")) " " } (version.id) } } }
                @if shows_names { td.entry {
                    span.soft { (Namespace::OfConfig.show(context, key.namespace())) "/" (key.group()) "/" } a href=(entry_link(CONFIG, key)) { (key.data_id()) }
                } }
                td.went[deed.is_loss()] { (deed.render())
                    @if let Some(approval) = &version.approval { div.excerpt { (approval_text(approval)) } }
                }
                td { (parts::age(context.now_ms, version.at_ms)) }
                td { (callers::author(&version.author.name)) }
                td { (address(version)) }
                td.soft { (callers::interface(version.author.interface())) }
                td.actions { @if version.is_purged() { span.soft { (text("purge.done")) } } @else if context.configs.may_write(key) { (row_action(context, version, is_latest)) } }
            }
        } }
    } } }
}

/// Who has proposed and approved some content, and the comment.
pub(super) fn approval_text(Approval { author, review }: &Approval) -> Html {
    let key = if review.comment.is_empty() {
        "versions.approval"
    } else {
        "versions.approval_with_comment"
    };
    let (author, reviewer) = (
        html! { b { (callers::author(author)) } },
        html! { b { (callers::author(&review.reviewer)) } },
    );
    sentence!(key, author = author, reviewer = reviewer, comment = review.comment.as_str())
}

fn row_action(context: &PageContext<'_>, version: &VersionSummary, is_latest: bool) -> Html {
    let has_ended =
        !version.gray_name.is_empty() && !context.configs.has(&version.key, &version.gray_name);
    let (label, is_before) = match (&version.before, &version.after) {
        (_, after) if has_ended => (text("versions.ask_restart"), after.is_none()),
        (_, None) => (text("versions.ask_restore"), true),
        _ if !is_latest => (text("versions.ask_roll_back"), false),
        (Some(_), _) => (text("versions.ask_undo"), true),
        (None, _) => return html! {},
    };
    html! { a href=(rollback_link(&version.key, version.id, is_before)) { (label) span.unseen { " " (sentence!("versions.action_target", id = version.id)) } } }
}

/// `/console/config/version?namespace=&group=&dataId=&version=`.
pub async fn version_page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let key = versions::key_in(context.configs, context.params).await?;
    if !context.configs.may_read(&key) {
        return Ok(
            html! { (entry_heading(context, &key, text("common.version"))) (permission_notice(context, Permission::ReadConfig)) },
        );
    }
    let id = versions::id_in(context.params, "version")?;
    let loaded = versions::load(context.configs, &key, id).await?;
    let (version, summary) = (&loaded.version, loaded.version.summary());
    let deed = Deed::of(context, &summary).await;
    let comparison =
        compare_with(context, version.before.clone(), version.after.clone(), LineTarget::Viewer)
            .await;
    let shown = version.after.as_deref().or(version.before.as_deref());
    let facts = [
        ("versions.change", deed.render()),
        ("common.time", parts::time(version.at_ms)),
        ("versions.key", html! { (callers::author(&version.author.name)) }),
        ("common.address", address(&summary).to_html()),
        ("versions.through", html! { (callers::interface(version.author.interface())) }),
    ];
    Ok(html! {
        (entry_heading(context, &key, sentence!("versions.numbered", id = version.id)))
        dl.pairs { @for (key, value) in facts { @if !value.clone().into_string().is_empty() { div { dt { (text(key)) } dd { (value) } } } } }
        @if let Some(approval) = version.approval() { p.description { (approval_text(approval)) } }
        @if context.configs.may_write(&key) { p.buttons {
            @if version.after.is_some() { a.button href=(rollback_link(&key, version.id, false)) { (text("versions.ask_roll_back_to")) } }
            @if version.before.is_some() { a.button.quiet href=(rollback_link(&key, version.id, true)) { (text("versions.ask_roll_back_before")) } }
        } }
        h2 { (text("versions.what_changed")) }
        (comparison.markup)
        @if let Some(entry) = shown {
            details { summary { (text("common.whole_content")) } (content(context, entry, false)) }
        }
    })
}

/// `GET /console/config/rollback?namespace=&group=&dataId=&version=&before=`.
pub async fn confirm_rollback(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let rollback = Rollback::from_params(context.configs, context.params).await?;
    let key = &rollback.key;
    if !context.configs.may_read(key) {
        return Ok(
            html! { (entry_heading(context, key, text("versions.roll_back"))) (permission_notice(context, Permission::ReadConfig)) },
        );
    }
    let target = rollback.target(context.configs).await?;
    let gray_name = target.entry.gray_name();
    let current = context.configs.read(key, gray_name).ok();
    // The rollback replaces only what this page shows.
    let condition = match &current {
        Some(it) => format!("&ifMd5={}&reviewed={}", it.md5(), rollback::checksum(it)),
        None => "&ifAbsent=true".to_owned(),
    };
    let restarts = !gray_name.is_empty() && current.is_none();
    // Until then, the clients of a release that has ended get the ordinary content.
    let replaced = current.or_else(|| context.configs.read(key, "").ok());
    let comparison = compare(context, replaced, Some(Arc::clone(&target.entry))).await;
    let title =
        if target.is_before { "versions.roll_back_before" } else { "versions.roll_back_to" };
    Ok(html! {
        (entry_heading(context, key, sentence!(title, id = target.id)))
        @if restarts { p.notice role="alert" { (gray::about(target.entry.gray(), "versions.restarts", "versions.restarts_share")) } }
        @else if !gray_name.is_empty() { p.notice { (gray::about(target.entry.gray(), "versions.only_gray", "versions.only_gray_share")) } }
        @if let Some(rule) = target.entry.gray() { p.description { (gray::audience(rule.name(), rule.expression())) } }
        (super::missed_notice(context, &target.entry))
        p { (text("versions.roll_back_effects")) }
        (comparison.markup)
        @if context.configs.may_write(key) {
            form.buttons method="post" action=(ordinary_state(context, key).bind(&(rollback_link(key, target.id, target.is_before) + &condition))) {
                button.grave[restarts] { (text(if restarts { "versions.restart" } else { "versions.roll_back" })) }
                a.button.quiet href=(entry_link(CONFIG, key)) { (text("common.cancel")) }
            }
        } @else { (permission_notice(context, Permission::WriteConfig)) }
    })
}

/// `POST /console/config/rollback`, with the parameters of the admin API.
pub async fn roll_back(
    context: &PageContext<'_>,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let configs = context.configs;
    let rollback = Rollback::from_params(configs, &call.params).await?;
    Shown::check(context, async || Ok(ordinary_state(context, &rollback.key))).await?;
    rollback.perform(&configs.editor(PROTOCOL)).await?;
    Ok(redirect(&(entry_link(CONFIG, &rollback.key) + "&done=true")))
}

/// The ordinary content, with which the page compares a gray release that has ended.
fn ordinary_state(context: &PageContext<'_>, key: &ConfigKey) -> Shown {
    Shown::of(context.configs.read(key, "").ok().as_deref().map(ConfigEntry::md5))
}

fn address(version: &VersionSummary) -> String {
    version.author.address.map(|it| it.to_string()).unwrap_or_default()
}

fn version_link(path: &str, key: &ConfigKey, id: u64) -> String {
    format!("{}&version={id}", entry_link(path, key))
}

fn rollback_link(key: &ConfigKey, id: u64, is_before: bool) -> String {
    format!("{}&before={is_before}", version_link(CONFIG_ROLLBACK, key, id))
}
