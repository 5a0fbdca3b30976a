//! The answers about services and their instances.

use std::collections::BTreeMap;

use bytes::Bytes;
use rollcall_base::messages::catalog::{InstanceSearch, ServiceSearch, ToolError, ToolErrorCode};
use rollcall_core::gateway::{Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::nacos::tools::services::ServiceView;
use rollcall_core::protocol::nacos::tools::targets::TargetGroup;
use rollcall_core::protocol::nacos::tools::{
    NacosPage, NamePattern, ToolApi, grouped_name, instance_id, namespace_name,
};
use rollcall_core::protocol::nacos::{Instance, ServiceSettings, service_info};
use rollcall_core::query::names::{ByName, NameQuery, ServiceContent};
use serde_json::{Value, json};

use crate::peer_query::ScanFilter;

use super::context::{Context, Pieces};
use super::directory;
use super::scan::{self, Scan};

/// One page of the catalog.
pub(super) async fn page(context: &Context<'_>, search: &ServiceSearch) -> Result<Pieces, Refusal> {
    let api = context.request.api;
    let (total, ids) = select(context, search).await?;
    let row = async |id: &DataInfoId, instances: Vec<Instance>| {
        let view = view(context, id, &instances);
        if !search.has_instances {
            return context.rows([view.summary()]).await;
        }
        let grouped = grouped_name(id);
        context.rows([view.with_instances(api, &grouped)]).await
    };
    let rows = scan::reduce_each(context, &ids, row).await?;
    if api == ToolApi::V3 {
        let fields = search.page.v3_fields(total);
        context.object(&fields, "pageItems", rows).await
    } else if search.has_instances {
        context.list(rows).await
    } else {
        let fields = json!({"count": total});
        context.object(&fields, "serviceList", rows).await
    }
}

/// The number of services that match, and those on the page.
async fn select(
    context: &Context<'_>,
    search: &ServiceSearch,
) -> Result<(usize, Vec<DataInfoId>), Refusal> {
    let is_wanted = |id: &DataInfoId| {
        search.group.matches(id.group())
            && search.name.matches(id.data_id())
            && context.sees_service(id)
            && (!search.has_instances || context.sees_addresses(id))
    };
    let namespace = Some(search.namespace.as_str());
    // As in Nacos, a request for the instances also gets the empty services.
    let has_empty = !search.skips_empty || search.has_instances;
    let mut query = NameQuery::new(instance_id(&search.namespace), None);
    let mut created = Vec::new();
    match (has_empty, context.request.visibility.is_isolated) {
        (true, _) => created = scan::created(context.node),
        (false, false) => query.content = ServiceContent::Instance,
        (false, true) => query.content = ServiceContent::NacosInstance,
    }
    // Only a permission for every name covers the name `*`.
    let wants_all = search.group.is_blank()
        && search.name.is_blank()
        && is_wanted(&DataInfoId::new("*", &query.instance_id, "*"));
    if wants_all {
        query.names_max = search.page.end();
    }
    if let Some(found) = directory::first_names(context.node, query, created).await {
        let ids = scan::wanted(context, found.names.into_keys(), &is_wanted).await?;
        let page = search.page.of(ids.keys()).map(|id| id.0.clone());
        return Ok((if wants_all { found.count } else { ids.len() }, page.collect()));
    }
    if has_empty {
        let ids = scan::service_ids(context, namespace, &is_wanted).await?;
        let page = search.page.of(ids.keys()).map(|id| id.0.clone());
        return Ok((ids.len(), page.collect()));
    }
    // A publisher is no instance if it has no address, or if its protocol is kept apart.
    let scan = Scan {
        pacer: &context.pacer,
        filter: scan::in_namespace(namespace),
        is_wanted: &is_wanted,
        instances: Some(context.request.visibility),
        reduce: async |_: &DataInfoId, instances: Vec<Instance>| Ok::<_, Refusal>(instances.len()),
    };
    let mut counts = scan.run().await?;
    counts.retain(|_, count| *count > 0);
    let page = search.page.of(counts.keys()).map(|id| id.0.clone());
    Ok((counts.len(), page.collect()))
}

/// The grouped names that match, by namespace.
pub(super) async fn names(
    context: &Context<'_>,
    namespace: Option<&str>,
    pattern: &NamePattern,
) -> Result<Pieces, Refusal> {
    let is_wanted =
        |id: &DataInfoId| context.sees_service(id) && pattern.matches(&grouped_name(id));
    let ids = scan::service_ids(context, namespace, &is_wanted).await?;
    let requested = namespace.map(|it| (namespace_name(it), Vec::new()));
    let mut by_namespace: BTreeMap<_, _> = requested.into_iter().collect();
    for ByName(id) in ids.keys() {
        let names = by_namespace.entry(namespace_name(id.instance_id()));
        names.or_default().push(id);
        context.pace().await?;
    }
    let mut pieces = vec![Bytes::from_static(br#"{"META-INF/services":{"#)];
    for (index, (namespace, ids)) in by_namespace.into_iter().enumerate() {
        let rows = context.rows(ids.into_iter().map(grouped_name)).await?;
        let head = format!("{}{}:[", if index > 0 { "," } else { "" }, json!(namespace));
        pieces.extend(context.join(&head, [rows], "]").await?);
    }
    pieces.push(format!(r#"}},"count":{}}}"#, ids.len()).into());
    Ok(pieces)
}

/// One service, in the shape that `render` gives it.
pub(super) async fn detail(
    context: &Context<'_>,
    id: &DataInfoId,
    render: impl FnOnce(&ServiceView<'_>) -> Value,
) -> Result<Pieces, ToolError> {
    context.require(context.sees_service(id), id)?;
    let instances = instances_of(context, id).await?;
    if instances.is_empty() && !is_created(context, id) {
        return Err(ToolErrorCode::NoService.error("service not found"));
    }
    Ok(context.value(&render(&view(context, id, &instances)))?)
}

pub(super) fn expect_new(context: &Context<'_>, id: &DataInfoId) -> Result<Pieces, ToolError> {
    context.require(context.sees_service(id), id)?;
    if is_created(context, id) {
        let message = format!("service {} already exists; use PUT", grouped_name(id));
        return Err(ToolErrorCode::ServiceExists.error(message));
    }
    Ok(Pieces::new())
}

/// One page of a service's instances, including the disabled ones.
pub(super) async fn instances(
    context: &Context<'_>,
    search: &InstanceSearch,
) -> Result<Pieces, Refusal> {
    let id = &search.service;
    context.require(context.sees_addresses(id), id)?;
    let mut instances = instances_of(context, id).await?;
    let api = context.request.api;
    let is_v1 = api == ToolApi::V1;
    if is_v1 && instances.is_empty() && !is_created(context, id) {
        return Err(Refusal::new(RefusalKind::NotFound, "service not found"));
    }
    if let Some(cluster) = &search.cluster {
        instances.retain(|it| it.cluster == *cluster);
        if is_v1 && instances.is_empty() {
            return Err(Refusal::new(RefusalKind::NotFound, "cluster not found"));
        }
    }
    instances.retain(|it| {
        search.healthy.is_none_or(|wanted| it.healthy == wanted)
            && search.enabled.is_none_or(|wanted| it.enabled == wanted)
    });
    let service = grouped_name(id);
    let page = search.page.of(&instances);
    let rows = context.rows(page.map(|it| service_info::host(it, &service)));
    let (fields, rows) = (json!({"count": instances.len()}), [rows.await?]);
    match api {
        ToolApi::V1 => context.object(&fields, "list", rows).await,
        ToolApi::V2 => context.object(&fields, "instances", rows).await,
        ToolApi::V3 if search.page == NacosPage::ALL => context.list(rows).await,
        ToolApi::V3 => {
            context.object(&search.page.v3_fields(instances.len()), "pageItems", rows).await
        }
    }
}

/// The target groups for Prometheus.
pub(super) async fn targets(
    context: &Context<'_>,
    namespace: Option<&str>,
    name: Option<&str>,
) -> Result<Pieces, Refusal> {
    let reduce = async |id: &DataInfoId, instances: Vec<Instance>| {
        context.rows(instances.iter().map(|it| TargetGroup::new(id, it))).await
    };
    if let Some(namespace) = namespace
        && let Some(found) = directory::first_names(
            context.node,
            NameQuery::new(instance_id(namespace), None),
            Vec::new(),
        )
        .await
    {
        let is_wanted = |id: &DataInfoId| {
            name.is_none_or(|it| it == id.data_id()) && context.sees_addresses(id)
        };
        let ids = scan::wanted(context, found.names.into_keys(), &is_wanted).await?;
        if ids.len() <= limits::CATALOG_LOOKUPS_MAX {
            let ids = Vec::from_iter(ids.into_keys().map(|it| it.0));
            return context.list(scan::reduce_each(context, &ids, reduce).await?).await;
        }
    }
    let scan = Scan {
        pacer: &context.pacer,
        filter: ScanFilter { data_id: name.map(str::to_owned), ..scan::in_namespace(namespace) },
        is_wanted: &|id| context.sees_addresses(id),
        instances: Some(context.request.visibility),
        reduce,
    };
    context.list(scan.run().await?.into_values()).await
}

async fn instances_of(context: &Context<'_>, id: &DataInfoId) -> Result<Vec<Instance>, Refusal> {
    let keep = async |_: &DataInfoId, instances: Vec<Instance>| Ok(instances);
    let mut lists = scan::reduce_each(context, std::slice::from_ref(id), keep).await?;
    Ok(lists.pop().unwrap_or_default())
}

fn is_created(context: &Context<'_>, id: &DataInfoId) -> bool {
    let settings = context.node.meta();
    settings.value(&ServiceSettings::id(id)).is_some()
}

fn view<'a>(
    context: &Context<'_>,
    id: &'a DataInfoId,
    instances: &'a [Instance],
) -> ServiceView<'a> {
    let settings = ServiceSettings::load(id, &context.node.meta());
    ServiceView { id, settings, instances }
}
