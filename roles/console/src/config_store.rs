//! The pages that list, show and delete config entries.

pub mod ai;
mod batch;
mod comparison;
pub mod copy;
mod deeds;
pub mod deletion;
mod disclosure;
pub mod draft_page;
pub mod drafts;
pub mod editor;
pub mod export;
mod form;
pub mod gray;
pub mod import;
pub mod listeners;
pub mod namespace;
pub mod namespace_list;
pub mod proposal;
pub mod purge;
mod textarea;
pub mod versions;
mod viewer;

use std::collections::BTreeMap;

use hyper::StatusCode;
use maud::{Html, ToHtml, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::config_store::search::{ConfigSearch, FoundConfigs};
use rollcall_admin::config_store::versions::key_in;
use rollcall_admin::config_store::{ListedEntry, removal};
use rollcall_admin::operations::config_checks::background;
use rollcall_base::config_store::secrets::MASK;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey, DEFAULT_NAMESPACE};
use rollcall_protocol::message::Message;

use self::disclosure::Disclosure;
use self::form::AS_DRAFT;
use self::viewer::content;
use super::namespaces::Namespace;
use super::shown::Shown;
use super::texts::{sentence, text, translated};
use super::{
    PageContext, account_menu, figures, html_response, layout, link, parts, paths, redirect,
};

/// The key of the title of all these pages.
const TITLE: &str = "frame.configuration";
/// How the history and the audit log name changes that are made here.
const PROTOCOL: &str = "console";

/// `POST /console/config/delete?namespace=&group=&dataId=`.
pub async fn delete(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let configs = context.configs;
    let key = key_in(configs, &call.params).await?;
    Shown::check(context, async || all_versions(context, &key)).await?;
    configs.editor(PROTOCOL).remove_seen(&key).await?;
    Ok(redirect(&link(paths::CONFIGS, &[("done", "true")])))
}

/// `/console/configs?namespace=&group=&named=&containing=&after=`.
pub async fn list(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let search =
        ConfigSearch::from_params(context.configs, context.params)?.with_content(context.params)?;
    let rows = limits::CONSOLE_ROWS_MAX;
    let found = search.run(context.configs, rows).await;
    let page_after = |after: &str| {
        let filters = [
            ("namespace", search.namespace),
            ("group", search.group),
            ("named", search.named),
            ("containing", search.content),
            ("after", after),
        ];
        link(paths::CONFIGS, &filters)
    };
    let namespaces = context.configs.namespaces();
    let total: usize = namespaces.values().sum();
    let namespaces = namespaces.iter().map(|(id, count)| (id.as_str(), Some(*count as u64)));
    Ok(html! {
        h1 { (text(TITLE)) " " span.soft { (figures::count(total as u64)) } }
        @if context.value("done").is_some() { (batch::done_notice(context)) }
        (list_links(context, &search))
        (drafts::notices(context))
        (gray::in_progress(context))
        form.search role="search" {
            (Namespace::OfConfig.field(context, search.namespace, namespaces))
            label { span { (text("common.entries_group")) } input name="group" value=(search.group); }
            label { span { (text("common.name_contains")) } input type="search" name="named" value=(search.named); }
            @if context.configs.has_any(Permission::ReadConfig) {
                label { span { (text("entries.content_contains")) } input type="search" name="containing" value=(search.content); }
            }
            button { (text("common.search")) }
            @if context.configs.has_any(Permission::WriteConfig) {
                a.button.quiet href=(link(paths::CONFIG_EDIT, &[("namespace", search.namespace)])) { (text("entries.new")) }
            }
        }
        @if !search.content.is_empty() && context.configs.lists_all && !context.configs.may_read_all() {
            p.soft { (text("entries.readable_only")) }
        }
        @if !context.configs.lists_all && !context.configs.has_any(Permission::ReadConfig) {
            p.none {
                @if context.configs.has_any(Permission::WriteConfig) { (text("entries.write_only")) }
                @else { (text("entries.propose_only")) }
            }
        } @else if found.entries.is_empty() {
            p.none { @if total == 0 && context.configs.lists_all { (text("entries.none")) } @else { (text("entries.no_match")) } }
        } @else { (table(context, &found)) }
        (parts::pagination(search.after.is_some(), page_after(""), found.next.as_deref().map(page_after)))
        @if !context.configs.has_any(Permission::ProposeConfig) { (permission_notice(context, Permission::WriteConfig)) }
    })
}

fn list_links(context: &PageContext<'_>, search: &ConfigSearch<'_>) -> Html {
    let namespace = ("namespace", search.namespace);
    // An import form without a namespace leaves the entries of a dump in their own.
    let target = Some(namespace).filter(|(_, id)| *id != DEFAULT_NAMESPACE);
    // The pages explain to a user who sees all names how to get the permission.
    let is_offered = |permission| context.configs.lists_all || context.configs.has_any(permission);
    html! { p.controls {
        @if context.configs.has_any(Permission::ReadConfig) {
            a href=(paths::CONFIG_HISTORY) { (text("common.recent_changes")) }
            a href=(link(paths::CONFIG_HISTORY, &[("named", search.named), ("deleted", "true")])) { (text("entries.deleted")) }
            a href=(paths::CONFIGS_AI) { (text("ai.title")) }
        }
        @if context.configs.has_any(Permission::ProposeConfig) && !context.credential.is_empty() {
            a href=(paths::CONFIGS_DRAFTS) { (text("entries.drafts")) }
            a href=(link(paths::CONFIG_EDIT, &[namespace, ("release", AS_DRAFT)])) { (text("entries.propose")) }
        }
        a href=(paths::NAMESPACES) { (text("common.namespaces")) }
        @if is_offered(Permission::WriteConfig) { a href=(link(paths::CONFIGS_IMPORT, target.as_slice())) { (text("entries.import")) } }
        @if is_offered(Permission::ReadConfig) {
            a href=(link(paths::CONFIGS_EXPORT, &[namespace, ("group", search.group)])) { (text("entries.export")) }
        }
    } }
}

/// The entries, in a form that selects those to copy or to delete.
fn table(context: &PageContext<'_>, found: &FoundConfigs) -> Html {
    let keys = || found.entries.iter().map(|it| it.key());
    let copies = keys().any(|key| may_copy(context, key));
    let deletes = keys().any(|key| context.configs.may_write(key));
    let excerpts = BTreeMap::from_iter(found.excerpts.iter().map(|(key, it)| {
        (key, (it.gray_name.as_str(), it.parts(Disclosure::of(context, key).is_masked())))
    }));
    let has_masks = excerpts.values().flat_map(|(_, parts)| parts).any(|it| it.contains(MASK));
    html! { (Disclosure::without_record(context).notice(has_masks)) form.selection method="post" action=(paths::CONFIGS_COPY_PREVIEW) {
        div.wide { table {
            thead { tr {
                th scope="col" { (text("common.name")) } th scope="col" { (text("common.entries_group")) } th scope="col" { (text("common.namespace")) } th scope="col" { (text("common.type")) }
                th.number scope="col" { (text("common.size")) } th scope="col" { (text("entries.last_change")) }
            } }
            tbody { @for entry in &found.entries { (row(context, entry, excerpts.get(entry.key()))) } }
        } }
        @if copies || deletes { p.buttons {
            label.check hidden { input #all type="checkbox"; (text("entries.select_all")) }
            @if copies { button { (text("entries.copy_selected")) } }
            @if deletes { button.quiet formaction=(paths::CONFIGS_DELETE_PREVIEW) { (text("entries.delete_selected")) } }
        } }
    } }
}

fn may_copy(context: &PageContext<'_>, key: &ConfigKey) -> bool {
    context.configs.may_read(key) && context.configs.has_any(Permission::WriteConfig)
}

fn row(
    context: &PageContext<'_>,
    entry: &ListedEntry,
    excerpt: Option<&(&str, [String; 3])>,
) -> Html {
    let key = entry.key();
    html! { tr {
        th scope="row" {
            @if may_copy(context, key) && entry.gray().is_none() || context.configs.may_write(key) { input type="checkbox" name="entry" value=(key) aria-label=(sentence!("entries.select", name = key.data_id())); }
            a href=(entry_link(paths::CONFIG, key)) { (key.data_id()) }
            @for version in context.configs.gray_versions(key) { " " (gray::badge(&gray::description(version.gray()))) }
            @if entry.gray().is_some() { " " span.soft { (text("entries.no_ordinary")) } }
            @if let Some((gray_name, [before, matched, after])) = excerpt { div.excerpt { (gray::badge(gray_name)) " " code { (before) mark { (matched) } (after) } } } }
        td { (key.group()) }
        td { (Namespace::OfConfig.show(context, key.namespace())) }
        td { (entry.attributes().kind.as_str()) }
        td.number { (figures::bytes(entry.bytes() as u64)) }
        td.soft { (figures::ago(context.now_ms, entry.modified_ms())) }
    } }
}

/// `/console/config?namespace=&group=&dataId=`.
pub async fn show(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let key = context.configs.key_in(context.params)?;
    let versions = versions::latest(context, &key).await;
    let gray = gray::section(context, &key).await;
    let drafts = drafts::section(context, &key);
    let entry = match context.configs.find(&key, "") {
        Err(ApiError::NoSuchItem { .. })
            if versions.is_some() || gray.is_some() || drafts.is_some() =>
        {
            let notice = match gray {
                Some(_) => text("entry.only_gray"),
                None => text("entry.missing"),
            };
            return Ok(html! {
                (heading(key.data_id())) p.notice { (notice) } (drafts.unwrap_or_default()) (gray.unwrap_or_default()) (versions.unwrap_or_default())
            });
        }
        entry => entry?,
    };
    let (may_read, may_write) = (context.configs.may_read(&key), context.configs.may_write(&key));
    let (may_propose, has_drafts) = (context.configs.may_propose(&key), drafts.is_some());
    let namespace = Namespace::OfConfig.name(context, key.namespace());
    let facts = [
        (text("common.namespace"), &*namespace),
        (
            text("common.namespace_id"),
            if namespace == key.namespace() { "" } else { key.namespace() },
        ),
        (text("common.entries_group"), key.group()),
        (text("common.type"), entry.attributes().kind.as_str()),
        (text("entry.application"), entry.attributes().app.as_str()),
        (text("entry.tags"), entry.tags()),
        (text("common.size"), &figures::bytes(entry.bytes() as u64)),
        (text("entries.last_change"), &figures::ago(context.now_ms, entry.modified_ms())),
        ("MD5", entry.readable().map_or("", |it| it.md5())),
    ];
    Ok(html! {
        (heading(key.data_id()))
        @if context.value("done").is_some() { (parts::done_notice(0)) }
        (fact_list(&facts))
        @if !entry.attributes().description.as_str().is_empty() { p.description { (entry.attributes().description.as_str()) } }
        p.buttons {
            @if may_write && may_read { a.button href=(entry_link(paths::CONFIG_EDIT, &key)) { (text("common.edit")) } }
            @if may_write && may_read { a.button.quiet href={ (entry_link(paths::CONFIG_EDIT, &key)) "&release=gray" } { (text("entry.gray_release")) } }
            @if may_propose && may_read && !context.credential.is_empty() { a.button.quiet[may_write] href=(proposal_link(&key)) { (text("entry.propose")) } }
            @if may_read { a.button.quiet href=(entry_link(paths::CONFIG_HISTORY, &key)) { (text("common.versions")) } }
            a.button.quiet href=(entry_link(paths::CONFIG_LISTENERS, &key)) { (text("common.listeners")) }
            @if may_write { a.button.quiet href=(entry_link(paths::CONFIG_DELETE, &key)) { (text("entry.ask_delete")) } }
        }
        (drafts.unwrap_or_default())
        @if let Some(gray) = gray { (gray) h2 { (text("entry.ordinary_content")) } } @else if has_drafts { h2 { (text("entry.content")) } }
        @if let Some(entry) = entry.readable() {
            (content(context, entry, false))
            @if !may_propose { (permission_notice(context, Permission::WriteConfig)) }
        } @else { (permission_notice(context, Permission::ReadConfig)) }
        (versions.unwrap_or_default())
    })
}

/// Warns if publishing a version would miss some clients.
fn missed_notice(context: &PageContext<'_>, entry: &ConfigEntry) -> Html {
    context.configs.missed_clients(entry).map(warning_notice).unwrap_or_default()
}

/// Shows a warning that the API also reports.
fn warning_notice(warning: Message) -> Html {
    html! { p.notice role="alert" { (sentence!("common.warning_warning", warning = translated(warning))) } }
}

fn fact_list(facts: &[(&str, &str)]) -> Html {
    html! { dl.pairs { @for (name, value) in facts { @if !value.is_empty() { div { dt { (name) } dd { (value) } } } } } }
}

/// The state of an entry with its gray versions.
fn all_versions(context: &PageContext<'_>, key: &ConfigKey) -> Result<Shown, ApiError> {
    Ok(Shown::of(removal::preview(context.configs, key)?.map(|it| it.checksum)))
}

pub async fn confirm_deletion(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let key = context.configs.key_in(context.params)?;
    context.configs.find(&key, "")?;
    let target = entry_link(paths::CONFIG_DELETE, &key);
    let gray_count = context.configs.gray_versions(&key).len();
    Ok(html! { section.ask {
        h1 { (text("entry.delete_title")) }
        p.subject { b { (key.data_id()) } span.soft { " " (sentence!("common.place", group = key.group(), namespace = Namespace::OfConfig.show(context, key.namespace()))) } }
        @if gray_count > 0 { p.notice role="alert" {
            (sentence!(if gray_count == 1 { "entry.stops_one" } else { "entry.stops_many" }, count = gray_count))
        } }
        p { (sentence!("entry.delete_effects", advice = text("entry.can_restore"))) }
        @if context.configs.may_write(&key) {
            form method="post" action=(all_versions(context, &key)?.bind(&target)) {
                button.grave { (text("entry.delete")) }
                a.button.quiet href=(entry_link(paths::CONFIG, &key)) { (text("common.cancel")) }
            }
        } @else { (permission_notice(context, Permission::WriteConfig)) }
    } })
}

/// The page that answers a form.
fn form_response(context: &PageContext<'_>, status: StatusCode, content: &Html) -> HttpResponse {
    // The address of a POST is no page to return to after signing in.
    let who = account_menu(&PageContext { page: paths::CONFIGS, ..*context });
    html_response(status, layout(text(TITLE), context.user.menu, paths::CONFIGS, &who, content))
}

fn entry_count(count: usize) -> Html {
    let key = if count == 1 { "entries.count_one" } else { "entries.count_many" };
    sentence!(key, count = figures::count(count as u64))
}

fn heading(title: impl ToHtml) -> Html {
    html! {
        p.path { a href=(paths::CONFIGS) { (text(TITLE)) } }
        h1.name { (title) }
    }
}

/// The heading of a page that belongs to an entry.
fn entry_heading(context: &PageContext<'_>, key: &ConfigKey, title: impl ToHtml) -> Html {
    html! {
        p.path {
            a href=(paths::CONFIGS) { (text(TITLE)) }
            span.soft { " / " (Namespace::OfConfig.show(context, key.namespace())) " / " (key.group()) " / " }
            a href=(entry_link(paths::CONFIG, key)) { (key.data_id()) }
        }
        h1.name { (title) }
    }
}

fn entry_link(path: &str, key: &ConfigKey) -> String {
    let parts = [("namespace", key.namespace()), ("group", key.group()), ("dataId", key.data_id())];
    link(path, &parts)
}

/// The editor for the user's draft.
fn proposal_link(key: &ConfigKey) -> String {
    format!("{}&release={AS_DRAFT}", entry_link(paths::CONFIG_EDIT, key))
}

/// Explains how to get a permission that the user lacks.
fn permission_notice(context: &PageContext<'_>, permission: Permission) -> Html {
    let [needs_flag, needs_sign_in, needs_token] = match permission {
        Permission::ReadConfig => {
            ["entry.read_needs_flag", "entry.read_needs_sign_in", "entry.read_needs_token"]
        }
        _ => ["entry.write_needs_flag", "common.sign_in_to_change", "entry.write_needs_token"],
    };
    html! { p.soft {
        @if context.user.is_signed_in { (sentence!(needs_flag)) }
        @else if context.user.can_sign_in { (sentence!(needs_sign_in, sign_in = context.sign_in_link())) }
        @else { (sentence!(needs_token)) }
    } }
}
