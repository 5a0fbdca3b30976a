//! The pages that rename and delete a namespace.

use std::sync::Arc;

use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{self, ApiError, ChangeResult};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::ConfigEntry;
use rollcall_meta_core::namespaces;
use rollcall_protocol::message;
use rollcall_protocol::message::ToMessage;
use rollcall_protocol::nacos::tools::namespace_name;
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;

use super::editor::parse_form;
use super::{PROTOCOL, entry_count, form_response};
use crate::shown::Shown;
use crate::texts::{sentence, text, translated};
use crate::{PageContext, link, paths, redirect};

/// A namespace as its pages show it.
struct ShownNamespace<'a> {
    id: &'a str,
    /// `None` if it is only in use.
    info: Option<NamespaceInfo>,
    entries: usize,
    /// The drafts and gray versions that a deletion removes.
    leftovers: Vec<Arc<ConfigEntry>>,
}

impl<'a> ShownNamespace<'a> {
    fn requested(context: &PageContext<'a>) -> Result<Self, ApiError> {
        let id = context.params.raw("id").ok_or(ApiError::missing("id"))?;
        let leftovers = context.configs.leftovers(id)?;
        let info = namespaces::all(&context.node.meta())
            .find(|it| namespace_name(it.0) == id)
            .map(|it| it.1);
        let entries = context.configs.namespaces().get(id).copied().unwrap_or_default();
        if info.is_none() && entries == 0 {
            return Err(ApiError::NoSuchItem {
                why: message!("no_namespace", "no namespace has the id {id:?}", id),
            });
        }
        Ok(Self { id, info, entries, leftovers })
    }

    fn naming(&self) -> Shown {
        Shown::of(self.info.as_ref().map(|it| (&it.name, &it.description)))
    }

    fn whole(&self) -> Shown {
        let leftovers = self.leftovers.iter().map(|it| {
            (it.key(), it.gray_name(), it.draft().map(|it| it.author()), it.modified_ms())
        });
        Shown::of((self.info.as_ref().map(|it| &it.name), self.entries, Vec::from_iter(leftovers)))
    }

    fn link(&self, path: &str) -> String {
        link(path, &[("id", self.id)])
    }
}

/// `GET /console/namespace?id=`.
pub async fn page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    Ok(form(&ShownNamespace::requested(context)?, &Params::default(), &html! {}))
}

/// `typed` is the form that has failed, or an empty one.
fn form(namespace: &ShownNamespace<'_>, typed: &Params, notice: &Html) -> Html {
    let info = namespace.info.clone().unwrap_or_default();
    html! { section.ask {
        h1 { (text("namespace_list.rename_title")) }
        (notice)
        p { (sentence!("namespace_list.id_stays", id = namespace.id)) }
        form.stacked method="post" action=(namespace.naming().bind(&namespace.link(paths::NAMESPACE))) autocomplete="off" {
            label { span { (text("namespace_list.display_name")) } input name="name" value=(typed.raw("name").unwrap_or(&info.name)) required; }
            label { span { (text("common.description")) } input name="description" value=[typed.raw("description").or(info.description.as_deref())]; }
            button { (text("namespace_list.rename")) }
            a.button.quiet href=(paths::NAMESPACES) { (text("common.cancel")) }
        }
    } }
}

/// `POST /console/namespace?id=`, with the form fields `name` and `description`.
pub async fn rename(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let fields = parse_form(&call.request)?;
    Shown::check(context, async || Ok(ShownNamespace::requested(context)?.naming())).await?;
    let namespace = ShownNamespace::requested(context)?;
    let stored = async {
        context.configs.editor(PROTOCOL).rename_namespace(namespace.id, &info_in(&fields)?).await
    };
    let Err(error) = stored.await else {
        return Ok(redirect(&link(paths::NAMESPACES, &[("done", "true")])));
    };
    let notice = html! { p.notice role="alert" { (sentence!("access.failed", error = translated(&error))) } };
    let response = form_response(context, error.status(), &form(&namespace, &fields, &notice));
    Ok(reply::with_result(response, ChangeResult::Refused(error.to_message())))
}

/// The fields `name` and `description`.
pub(super) fn info_in(fields: &Params) -> Result<NamespaceInfo, ApiError> {
    let [name, description] =
        ["name", "description"].map(|it| fields.raw(it).unwrap_or_default().trim());
    NamespaceInfo::new(name, Some(description).filter(|it| !it.is_empty()))
        .map_err(|why| ApiError::Invalid { why })
}

/// `GET /console/namespace/delete?id=`.
pub async fn confirm_deletion(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let namespace = ShownNamespace::requested(context)?;
    Ok(html! { section.ask {
        h1 { (text("namespace_list.delete_title")) }
        p.subject { @if let Some(info) = &namespace.info { b { (info.name) } " " } code { (namespace.id) } }
        @if namespace.entries > 0 { p.notice role="alert" {
            (sentence!("namespace_list.entries_stay", entries = entry_count(namespace.entries), list = link(paths::CONFIGS, &[("namespace", namespace.id)])))
        } }
        @if !namespace.leftovers.is_empty() {
                p.notice role="alert" { (sentence!("namespace_list.leftovers", count = namespace.leftovers.len())) }
            }
            p { (text("namespace_list.delete_effects")) }
        form method="post" action=(namespace.whole().bind(&namespace.link(paths::NAMESPACE_DELETE))) {
            button.grave { (text("namespace_list.delete")) }
            a.button.quiet href=(paths::NAMESPACES) { (text("common.cancel")) }
        }
    } })
}

/// `POST /console/namespace/delete?id=`.
pub async fn delete(context: &PageContext<'_>, _: &ApiCall) -> Result<HttpResponse, ApiError> {
    Shown::check(context, async || Ok(ShownNamespace::requested(context)?.whole())).await?;
    context
        .configs
        .editor(PROTOCOL)
        .remove_namespace(ShownNamespace::requested(context)?.id)
        .await?;
    Ok(redirect(&link(paths::NAMESPACES, &[("done", "true")])))
}
