//! The page that lists the namespaces of config entries, and creates a namespace.

use std::collections::BTreeSet;

use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::auth::audit::with_detail;
use rollcall_admin::config_store::import;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{self, ApiError, ChangeResult};
use rollcall_core::limits;
use rollcall_io::host;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::DEFAULT_NAMESPACE;
use rollcall_meta_core::namespaces;
use rollcall_protocol::message;
use rollcall_protocol::message::ToMessage;
use rollcall_protocol::nacos::tools::namespaces::new_id;

use super::editor::parse_form;
use super::{form_response, heading, permission_notice};
use crate::texts::{sentence, text, translated};
use crate::{PageContext, figures, link, parts, paths, redirect};

/// `GET /console/namespaces?after=`.
pub async fn page(context: &PageContext<'_>) -> Html {
    let settings = context.node.meta();
    let (counts, rows) = (context.configs.namespaces(), limits::CONSOLE_ROWS_MAX);
    let after = context.params.raw("after").unwrap_or_default();
    let used = counts.keys().map(String::as_str).filter(|id| *id > after).take(rows + 1);
    let created = namespaces::ids(&settings).filter(|id| context.sees_namespace(id));
    // One id more than a page shows that another follows.
    let mut ids = BTreeSet::new();
    for id in used.chain([DEFAULT_NAMESPACE]).chain(created).filter(|id| *id > after) {
        if ids.len() <= rows || ids.last().is_some_and(|last| id < *last) {
            ids.insert(id);
        }
        if ids.len() > rows + 1 {
            ids.pop_last();
        }
    }
    let last = ids.iter().nth(rows - 1).filter(|_| ids.len() > rows);
    let listed = ids.iter().take(rows).map(|id| {
        let info = namespaces::info(&settings, id).filter(|_| context.sees_namespace(id));
        (id, info.unwrap_or_default())
    });
    let may_change = context.configs.may_change_namespaces();
    let next = last.map(|id| link(paths::NAMESPACES, &[("after", id)]));
    html! {
        (heading(text("common.namespaces")))
        @if context.value("done").is_some() { (parts::done_notice(0)) }
        @if let Some(id) = context.params.raw("created").filter(|id| context.sees_namespace(id) && namespaces::is_created(&settings, id)) {
            p.notice.well role="status" { (sentence!("namespace_list.created", id = id)) }
        }
        div.wide { table {
            thead { tr { th scope="col" { (text("namespace_list.name")) } th scope="col" { (text("namespace_list.id")) } th scope="col" { (text("common.description")) } th.number scope="col" { (text("namespace_list.entries")) }
                @if may_change { th scope="col" { span.unseen { (text("common.actions")) } } }
            } }
            tbody { @for (id, info) in listed { tr {
                th scope="row" { a href=(link(paths::CONFIGS, &[("namespace", id)])) { @if info.name.trim().is_empty() { (id) } @else { (info.name) } } }
                td { code { (id) } }
                td.metadata { (info.description.as_deref().unwrap_or_default()) }
                td.number data-before=(text("namespace_list.entries_before")) { (figures::count(counts.get(*id).map_or(0, |it| *it as u64))) }
                @if may_change { td.actions { @let is_created = namespaces::is_created(&settings, id);
                    @if is_created || namespaces::check_new_id(id).is_ok() { a href=(link(paths::NAMESPACE, &[("id", id)])) { (text("namespace_list.ask_rename")) span.unseen { " " (id) } } }
                    @if is_created { " " a href=(link(paths::NAMESPACE_DELETE, &[("id", id)])) { (text("entry.ask_delete")) span.unseen { " " (id) } } }
                } }
            } } }
        } }
        (parts::pagination(!after.is_empty(), paths::NAMESPACES.to_owned(), next))
        h2 { (text("namespace_list.new")) }
        @if may_change { (form(&Params::default())) }
        @else if context.user.is_signed_in { p.soft { (sentence!("namespace_list.permission")) } }
        @else { (permission_notice(context, Permission::WriteConfig)) }
    }
}

/// `POST /console/namespaces` with the form fields `name`, `id` and `description`.
pub async fn create(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let fields = parse_form(&call.request)?;
    Ok(match store(context, &fields).await {
        Ok(id) => with_detail(
            redirect(&link(paths::NAMESPACES, &[("created", &id)])),
            format!("namespaceId={id}"),
        ),
        Err(error) => {
            let page = html! {
                (heading(text("namespace_list.new")))
                p.notice role="alert" { (sentence!("namespace_list.failed", error = translated(&error))) }
                (form(&fields))
            };
            let response = form_response(context, error.status(), &page);
            reply::with_result(response, ChangeResult::Refused(error.to_message()))
        }
    })
}

/// Returns the id of the new namespace.
async fn store(context: &PageContext<'_>, fields: &Params) -> Result<String, ApiError> {
    let invalid = |why| ApiError::Invalid { why };
    let field = |name| fields.raw(name).unwrap_or_default().trim();
    let info = super::namespace::info_in(fields)?;
    let id = new_id(field("id"), host::random_bytes()).map_err(invalid)?;
    let why = match namespaces::check_new_id(&id) {
        Ok(()) => message!("namespace_exists", "namespace {id} already exists", id),
        Err(error) => error.to_message(),
    };
    let mut created = import::create_namespaces(context.configs, &[(id, info)]).await?;
    created.pop().ok_or(ApiError::Conflict { why })
}

fn form(fields: &Params) -> Html {
    html! { form method="post" action=(paths::NAMESPACES) autocomplete="off" {
        p { (text("namespace_list.advice")) }
        div.fields {
            label { span { (text("namespace_list.display_name")) } input name="name" value=[fields.raw("name")] required; }
            label { span { (text("common.namespace_id")) } input name="id" value=[fields.raw("id")] placeholder=(text("namespace_list.random_id")); }
            label { span { (text("common.description")) } input name="description" value=[fields.raw("description")]; }
        }
        p.buttons { button { (text("namespace_list.submit")) } }
    } }
}
