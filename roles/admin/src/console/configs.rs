//! The pages that list, show and delete configuration entries.

mod editor;
mod textarea;

use maud::{Markup, html};
use rollcall_base::http::reply::ApiError;
use rollcall_core::auth::Permission;
use rollcall_core::limits;
use rollcall_core::meta::config::{ConfigEntry, ConfigKey};
use rollcall_io::http::HttpResponse;

use super::{PageContext, figures, link, parts, redirect};
use crate::configs;
use crate::configs::search::ConfigSearch;
use crate::endpoint::{ConfigPage, console_path};

pub(crate) use editor::save;

/// The title of all these pages.
pub(super) const TITLE: &str = "Configuration";

/// Renders one of the pages.
pub(super) async fn page(context: &PageContext<'_>, page: ConfigPage) -> Result<Markup, ApiError> {
    match page {
        ConfigPage::List => list(context).await,
        ConfigPage::Show => show(context),
        ConfigPage::Edit => editor::page(context),
        ConfigPage::Delete => confirm_deletion(context),
    }
}

/// `POST /console/config/delete?namespace=&group=&dataId=`.
pub(crate) async fn delete(context: &PageContext<'_>) -> Result<HttpResponse, ApiError> {
    let key = configs::key_in(context.params)?;
    configs::remove(context.node, context.configs, &key).await?;
    Ok(redirect(&link(console_path::CONFIGS, &[("done", "true")])))
}

/// `/console/configs?namespace=&group=&named=&after=`.
async fn list(context: &PageContext<'_>) -> Result<Markup, ApiError> {
    let search = ConfigSearch::from_params(context.params)?;
    let rows = limits::CONSOLE_ROWS_MAX;
    let found = search.run(context.node, context.configs, rows).await;
    let page_after = |after: &str| {
        let filters = [
            ("namespace", search.namespace),
            ("group", search.group),
            ("named", search.named),
            ("after", after),
        ];
        link(console_path::CONFIGS, &filters)
    };
    let meta_state = context.node.meta();
    let store = meta_state.configs();
    let namespaces = store.namespaces().take(limits::CONSOLE_REGISTRATIONS_MAX);
    let mut namespaces: Vec<_> = namespaces.collect();
    if !search.namespace.is_empty() && namespaces.iter().all(|it| it.0 != search.namespace) {
        namespaces.push((search.namespace, store.count_in(search.namespace)));
    }
    Ok(html! {
        h1 { (TITLE) }
        @if context.value("done").is_some() { (parts::done_notice(0)) }
        form.search role="search" {
            label { span { "Namespace" } select name="namespace" {
                option value="" { "All (" (figures::count(store.len() as u64)) ")" }
                @for (name, count) in namespaces {
                    option value=(name) selected[name == search.namespace] { (name) " (" (figures::count(count as u64)) ")" }
                }
            } }
            label { span { "Group" } input name="group" value=(search.group); }
            label { span { "Name contains" } input type="search" name="named" value=(search.named); }
            button { "Search" }
            @if context.configs.has_any(Permission::WriteConfig) {
                a.button.quiet href=(link(console_path::CONFIG_EDIT, &[("namespace", search.namespace)])) { "New entry…" }
            }
        }
        @if found.entries.is_empty() {
            p.none { @if store.is_empty() { "No configuration entries are stored." } @else { "No entry matches." } }
        } @else { div.wide { table {
            thead { tr {
                th scope="col" { "Name" } th scope="col" { "Group" } th scope="col" { "Namespace" } th scope="col" { "Type" }
                th.number scope="col" { "Size" } th scope="col" { "Last change" }
            } }
            tbody { @for entry in &found.entries { (row(context, entry)) } }
        } } }
        (parts::pagination(search.after.is_some(), page_after(""), found.next.as_deref().map(page_after)))
        @if !context.configs.has_any(Permission::WriteConfig) { (permission_notice(context, Permission::WriteConfig)) }
    })
}

fn row(context: &PageContext<'_>, entry: &ConfigEntry) -> Markup {
    let key = entry.key();
    html! { tr {
        th scope="row" { a href=(entry_link(console_path::CONFIG, key)) { (key.data_id()) } }
        td { (key.group()) }
        td { (key.namespace()) }
        td { (entry.kind()) }
        td.number { (figures::bytes(entry.content().len() as u64)) }
        td.soft { (figures::ago(context.now_ms, entry.modified_ms())) }
    } }
}

/// `/console/config?namespace=&group=&dataId=`.
fn show(context: &PageContext<'_>) -> Result<Markup, ApiError> {
    let key = configs::key_in(context.params)?;
    let entry = configs::find(context.node, &key)?;
    let (may_read, may_write) = (
        context.configs.may_read(&key),
        context.configs.may_write(&key),
    );
    let facts = [
        ("Namespace", key.namespace()),
        ("Group", key.group()),
        ("Type", entry.kind()),
        ("Application", entry.app()),
        ("Size", &figures::bytes(entry.content().len() as u64)),
        (
            "Last change",
            &figures::ago(context.now_ms, entry.modified_ms()),
        ),
        ("MD5", if may_read { entry.md5() } else { "" }),
    ];
    Ok(html! {
        (heading(key.data_id()))
        @if context.value("done").is_some() { (parts::done_notice(0)) }
        dl.pairs { @for (name, value) in facts { @if !value.is_empty() { div { dt { (name) } dd { (value) } } } } }
        @if !entry.description().is_empty() { p.description { (entry.description()) } }
        @if may_write { p.buttons {
            @if may_read { a.button href=(entry_link(console_path::CONFIG_EDIT, &key)) { "Edit…" } }
            a.button.quiet href=(entry_link(console_path::CONFIG_DELETE, &key)) { "Delete…" }
        } }
        @if may_read {
            pre.content { (textarea::with_guard(entry.content())) }
            @if !may_write { (permission_notice(context, Permission::WriteConfig)) }
        } @else { (permission_notice(context, Permission::ReadConfig)) }
    })
}

fn confirm_deletion(context: &PageContext<'_>) -> Result<Markup, ApiError> {
    let key = configs::key_in(context.params)?;
    configs::find(context.node, &key)?;
    Ok(html! { section.ask {
        h1 { "Delete entry?" }
        p.subject { b { (key.data_id()) } span.soft { " in group " (key.group()) " of namespace " (key.namespace()) } }
        p { "Listeners are notified at once. No earlier version is kept, so this cannot be undone." }
        @if context.configs.may_write(&key) {
            form method="post" action=(entry_link(console_path::CONFIG_DELETE, &key)) {
                button.grave { "Delete entry" }
                a.button.quiet href=(entry_link(console_path::CONFIG, &key)) { "Cancel" }
            }
        } @else { (permission_notice(context, Permission::WriteConfig)) }
    } })
}

fn heading(title: &str) -> Markup {
    html! {
        p.path { a href=(console_path::CONFIGS) { (TITLE) } }
        h1.name { (title) }
    }
}

fn entry_link(path: &str, key: &ConfigKey) -> String {
    let parts = [
        ("namespace", key.namespace()),
        ("group", key.group()),
        ("dataId", key.data_id()),
    ];
    link(path, &parts)
}

/// Explains how to get a permission that the user lacks.
fn permission_notice(context: &PageContext<'_>, permission: Permission) -> Markup {
    let (action, flag) = match permission {
        Permission::ReadConfig => ("see the content", "--read-config"),
        _ => ("make changes", "--write-config"),
    };
    html! { p.soft {
        @if context.user.is_signed_in { "To " (action) ", your access key needs a matching " code { (flag) } "." }
        @else if context.user.can_sign_in { a href=(context.sign_in_link()) { "Sign in" } " to " (action) "." }
        @else { "To " (action) " in the console, set " code { "[admin] token" } " and sign in." }
    } }
}
