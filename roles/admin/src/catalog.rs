//! Answers Nacos tools and Prometheus about the whole cluster.
//!
//! The work can grow with the registry, so it runs on the control executor, in short slices. A data core
//! only answers pages of queries, and sends the finished response. A response is complete or an
//! error: Prometheus, for one, drops every target that a successful response lacks.

mod changes;
mod clients;
mod context;
mod directory;
mod members;
mod namespaces;
mod pages;
mod scan;
mod services;

use std::collections::BTreeMap;
use std::rc::Rc;

use rollcall_base::messages::GroupNames;
use rollcall_base::messages::catalog::{CatalogBody, CatalogQuery, CatalogRequest, ToolError};
use rollcall_core::meta::nacos_switches;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::nacos::tools::switches;
use rollcall_core::query::names::NameQuery;
use rollcall_meta::database::encode;

use super::node::AdminNode;
use super::peer_query::{CatalogPeerQuery, ScanFilter};
use context::{Context, Pacer};

pub(crate) use scan::{has_all_slots, remote_publishers};

/// Answers a tool's request.
pub async fn answer(
    node: &dyn AdminNode,
    request: &CatalogRequest,
) -> Result<CatalogBody, ToolError> {
    members::catch_up(node).await;
    let context = Context::new(node, request);
    let pieces = match &request.query {
        CatalogQuery::Services(search) => services::page(&context, search).await?,
        CatalogQuery::Names(namespace, pattern) => {
            services::names(&context, namespace.as_deref(), pattern).await?
        }
        CatalogQuery::Service(id) => {
            services::detail(&context, id, |view| view.detail(request.api)).await?
        }
        CatalogQuery::CatalogService(id) => {
            services::detail(&context, id, |view| view.catalog_detail()).await?
        }
        CatalogQuery::ExpectNew(id) => services::expect_new(&context, id)?,
        CatalogQuery::Instances(search) => services::instances(&context, search).await?,
        CatalogQuery::Subscribers { service, page, is_this_node_only } => {
            clients::subscribers(&context, service, *page, *is_this_node_only).await?
        }
        CatalogQuery::Targets { namespace, name } => {
            services::targets(&context, namespace.as_deref(), name.as_deref()).await?
        }
        CatalogQuery::Counts => clients::counts(&context).await?,
        CatalogQuery::Members(selection, local) => {
            members::list(&context, selection, *local).await?
        }
        CatalogQuery::Switches => {
            let listing = switches::listing(|it| nacos_switches::is_on(&node.meta(), it));
            context.value(&listing)?
        }
        CatalogQuery::SetSwitch(switch, on) => changes::set_switch(&context, *switch, *on).await?,
        CatalogQuery::Namespaces => namespaces::list(&context).await?,
        CatalogQuery::Namespace(id) => namespaces::one(&context, id).await?,
        CatalogQuery::HasNamespace(id) => namespaces::check(&context, id).await?,
        CatalogQuery::ChangeNamespace(id, change) => {
            changes::change_namespace(&context, id, change).await?
        }
    };
    Ok(context.finish(pieces))
}

/// At least the first `needed` services in the tenant and group of `of` that have publishers or were
/// created.
pub async fn group_names(
    node: Rc<dyn AdminNode>,
    of: DataInfoId,
    needed: usize,
) -> Option<GroupNames> {
    members::catch_up(&*node).await;
    let query =
        NameQuery { names_max: needed, ..NameQuery::new(of.instance_id(), Some(of.group())) };
    if let Some(found) = directory::first_names(&*node, query, scan::created(&*node)).await {
        let names = found
            .names
            .into_iter()
            .map(|(name, is_published)| (name.0.data_id().to_owned(), is_published));
        return Some(GroupNames { count: found.count, names: names.collect() });
    }
    let is_in_group =
        |id: &DataInfoId| (id.instance_id(), id.group()) == (of.instance_id(), of.group());
    let filter = ScanFilter { instance_id: Some(of.instance_id().to_owned()), data_id: None };
    let published = scan::published(&Pacer::new(&*node), filter, &is_in_group).await.ok()?;
    let created = scan::created(&*node).into_iter().filter(is_in_group);
    let created = created.map(|id| (id.data_id().to_owned(), false));
    let mut names: BTreeMap<_, _> = created.collect();
    names.extend(published.keys().map(|name| (name.0.data_id().to_owned(), true)));
    Some(GroupNames { count: names.len(), names: names.into_iter().collect() })
}

/// Answers another node's query, unless a core does not respond.
pub(crate) async fn answer_peer(node: &dyn AdminNode, query: CatalogPeerQuery) -> Option<Vec<u8>> {
    Some(match query {
        CatalogPeerQuery::Node => encode(&members::NodeReport::of(node)),
        CatalogPeerQuery::Page(request) => encode(&pages::read(node, &request).await.ok()?),
        CatalogPeerQuery::Subscribers(service) => {
            encode(&clients::local_subscribers(node, &service).await.ok()?)
        }
        CatalogPeerQuery::Names(query) => encode(&directory::read_local(node, query).await?),
        CatalogPeerQuery::Clients => encode(&clients::local_clients(node).await.ok()?),
    })
}
