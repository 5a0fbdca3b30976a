//! The namespaces that were created, and those that services or config entries use.

use std::collections::BTreeMap;

use rollcall_base::messages::catalog::{CatalogRequest, ToolError, ToolErrorCode};
use rollcall_core::query::names::ByName;
use rollcall_meta_core::namespaces;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::PUBLIC_NAMESPACE;
use rollcall_protocol::nacos::tools::namespaces::NamespaceView;
use rollcall_protocol::nacos::tools::{ToolApi, instance_id, namespace_name};
use rollcall_protocol::refusal::Refusal;

use super::context::{Context, Pieces};
use crate::queries::scan::NameScan;

type Views = BTreeMap<String, NamespaceView>;

/// All namespaces that the caller may see, with the default one first.
pub(super) async fn list(context: &Context<'_>) -> Result<Pieces, Refusal> {
    let mut views = collect(context, None).await?;
    let public = views.remove_entry(PUBLIC_NAMESPACE);
    let entries =
        public.into_iter().chain(views).map(|(id, view)| view.entry(&id, context.request.api));
    context.list([context.rows(entries).await?]).await
}

pub(super) async fn one(context: &Context<'_>, id: &str) -> Result<Pieces, ToolError> {
    let (id, view) = match find(context, id).await? {
        None if namespaces::is_alias(id) => {
            (PUBLIC_NAMESPACE, find(context, PUBLIC_NAMESPACE).await?)
        }
        view => (id, view),
    };
    let view = view.ok_or_else(|| ToolErrorCode::NoNamespace.error("namespace not found"))?;
    Ok(context.value(&view.entry(namespace_name(id), context.request.api))?)
}

/// Whether a namespace is listed. As in Nacos, v3 answers with a count, and a blank id names none.
pub(super) async fn check(context: &Context<'_>, id: &str) -> Result<Pieces, Refusal> {
    let is_listed =
        namespaces::is_alias(id) || !id.trim().is_empty() && find(context, id).await?.is_some();
    match context.request.api {
        ToolApi::V1 | ToolApi::V2 => context.value(&is_listed),
        ToolApi::V3 => context.value(&u8::from(is_listed)),
    }
}

pub(super) async fn find(
    context: &Context<'_>,
    id: &str,
) -> Result<Option<NamespaceView>, Refusal> {
    let id = namespace_name(id);
    Ok(collect(context, Some(id)).await?.remove(id))
}

/// The namespaces by id. With `only`, the others lack their services.
async fn collect(context: &Context<'_>, only: Option<&str>) -> Result<Views, Refusal> {
    let CatalogRequest { caller, guard, .. } = context.request;
    let mut views = Views::from([(PUBLIC_NAMESPACE.to_owned(), NamespaceView::default())]);
    for (id, info) in namespaces::all(&context.node.meta()) {
        if context.sees_all() || guard.reaches_namespace(caller, instance_id(id)) {
            view_of(&mut views, id).info = Some(info);
        }
    }
    // A caller that may see no service must not cause a scan.
    if guard.authorize_listing(caller).is_ok() {
        let is_wanted = |id: &DataInfoId| context.sees_service(id);
        let scan = NameScan {
            instance_id: only.map(instance_id),
            is_wanted: Some(&is_wanted),
            ..NameScan::default()
        };
        for ByName(id) in scan.run(&context.pacer).await?.names.keys() {
            view_of(&mut views, id.instance_id()).services += 1;
            context.pace().await?;
        }
    }
    let add = async |namespace: &str, count| {
        if count > 0 {
            view_of(&mut views, namespace).configs += count;
        }
        context.pace().await
    };
    context.client.configs.count_in_steps(add).await?;
    Ok(views)
}

fn view_of<'a>(views: &'a mut Views, namespace: &str) -> &'a mut NamespaceView {
    let id = namespace_name(namespace).to_owned();
    views.entry(id).or_default()
}
