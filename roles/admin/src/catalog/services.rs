//! The answers about services and their instances.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rollcall_base::admin_api::services::CatalogEntry;
use rollcall_base::messages::catalog::{InstanceSearch, ServiceSearch, ToolError, ToolErrorCode};
use rollcall_core::limits;
use rollcall_core::query::names::ByName;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::services::ServiceView;
use rollcall_protocol::nacos::tools::targets::TargetGroup;
use rollcall_protocol::nacos::tools::{
    NacosPage, NamePattern, ToolApi, grouped_name, instance_id, namespace_name,
};
use rollcall_protocol::nacos::{Instance, ServiceSettings, service_info};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde_json::{Value, json};

use super::context::{Context, Pieces};
use crate::operations::overrides;
use crate::peer_query::ScanFilter;
use crate::queries::scan::{NameScan, ServiceKind, ServiceScan, listed};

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
    let rows = reduce_each(context, &ids, row).await?;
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
    let namespace = instance_id(&search.namespace);
    // As in Nacos, a request for the instances also gets the empty services.
    let kind = if search.skips_empty && !search.has_instances {
        ServiceKind::WithInstance(context.request.visibility)
    } else {
        ServiceKind::PublishedOrCreated
    };
    // Only a permission for every name covers the name `*`.
    let wants_all = search.group.is_blank()
        && search.name.is_blank()
        && is_wanted(&DataInfoId::new("*", namespace, "*"));
    let scan = NameScan {
        remote: None,
        instance_id: Some(namespace),
        group: None,
        kind,
        is_wanted: Some(&is_wanted),
        needed: wants_all.then(|| search.page.end()),
    };
    let found = scan.run(&context.pacer).await?;
    let page = search.page.of(found.names.keys()).map(|id| id.0.clone());
    Ok((found.count, page.collect()))
}

/// The grouped names that match, by namespace.
pub(super) async fn names(
    context: &Context<'_>,
    namespace: Option<&str>,
    pattern: &NamePattern,
) -> Result<Pieces, Refusal> {
    let is_wanted =
        |id: &DataInfoId| context.sees_service(id) && pattern.matches(&grouped_name(id));
    let scan = NameScan {
        instance_id: namespace.map(instance_id),
        is_wanted: Some(&is_wanted),
        ..NameScan::default()
    };
    let ids = scan.run(&context.pacer).await?.names;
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

/// The services of all namespaces that have publishers here.
pub(super) async fn published(context: &Context<'_>) -> Result<Pieces, Refusal> {
    let is_wanted = |id: &DataInfoId| context.sees_service(id);
    let scan = NameScan {
        kind: ServiceKind::Published,
        is_wanted: Some(&is_wanted),
        ..NameScan::default()
    };
    let ids = scan.run(&context.pacer).await?.names;
    let entries = ids.keys().map(|ByName(id)| CatalogEntry {
        service: id.data_id().to_owned(),
        instance_id: id.instance_id().to_owned(),
        group: id.group().to_owned(),
    });
    context.list([context.rows(entries).await?]).await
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
    let is_wanted =
        |id: &DataInfoId| name.is_none_or(|it| it == id.data_id()) && context.sees_addresses(id);
    let names = NameScan {
        instance_id: namespace.map(instance_id),
        kind: ServiceKind::Published,
        is_wanted: Some(&is_wanted),
        ..NameScan::default()
    };
    if let Some(found) = names.read_directories(&context.pacer).await?
        && found.names.len() <= limits::CATALOG_LOOKUPS_MAX
    {
        let ids = Vec::from_iter(found.names.into_keys().map(|it| it.0));
        return context.list(reduce_each(context, &ids, reduce).await?).await;
    }
    let scan = ServiceScan {
        pacer: &context.pacer,
        filter: ScanFilter {
            instance_id: names.instance_id.map(str::to_owned),
            data_id: name.map(str::to_owned),
        },
        is_wanted: &is_wanted,
        instances: Some(context.request.visibility),
        reduce,
    };
    context.list(scan.run().await?.into_values()).await
}

async fn instances_of(context: &Context<'_>, id: &DataInfoId) -> Result<Vec<Instance>, Refusal> {
    let keep = async |_: &DataInfoId, instances: Vec<Instance>| Ok(instances);
    let mut lists = reduce_each(context, std::slice::from_ref(id), keep).await?;
    Ok(lists.pop().unwrap_or_default())
}

/// Reduces the instances of each of these services, which are in one namespace.
async fn reduce_each<T>(
    context: &Context<'_>,
    ids: &[DataInfoId],
    reduce: impl AsyncFn(&DataInfoId, Vec<Instance>) -> Result<T, Refusal>,
) -> Result<Vec<T>, Refusal> {
    let (node, mut results) = (context.node, Vec::new());
    while let Some(id) = ids.get(results.len())
        && ids.len() <= limits::CATALOG_LOOKUPS_MAX
    {
        let started = node.monotonic();
        match overrides::instances_of(node, id, None).await {
            Ok(instances) => {
                results.push(reduce(id, listed(context.request.visibility, instances)).await?)
            }
            // A scan reads a large service in pages, and waits for one that is moving.
            Err(_) if node.monotonic().since(started) < limits::CATALOG_MOVE_TIMEOUT => break,
            Err(refusal) => return Err(refusal),
        }
        context.pace().await?;
    }
    let rest = &ids[results.len()..];
    let Some(first) = rest.first() else {
        return Ok(results);
    };
    let mut wanted = BTreeSet::new();
    for id in rest {
        wanted.insert(id);
        context.pace().await?;
    }
    let scan = ServiceScan {
        pacer: &context.pacer,
        filter: ScanFilter {
            instance_id: Some(first.instance_id().to_owned()),
            data_id: (rest.len() == 1).then(|| first.data_id().to_owned()),
        },
        is_wanted: &|id| wanted.contains(id),
        instances: Some(context.request.visibility),
        reduce: &reduce,
    };
    let mut found = scan.run().await?;
    for id in rest {
        results.push(match found.remove(&ByName(id.clone())) {
            Some(reduced) => reduced,
            None => reduce(id, Vec::new()).await?,
        });
        context.pace().await?;
    }
    Ok(results)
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
    let settings = context.node.meta().service_settings(id);
    ServiceView { id, settings, instances }
}
