//! Answers Nacos tools and Prometheus about the whole cluster.
//!
//! The work can grow with the registry, so it runs on the control executor, in short slices. A data core
//! only answers pages of queries, and sends the finished response. A response is complete or an
//! error: Prometheus, for one, drops every target that a successful response lacks.

mod changes;
mod clients;
mod context;
mod members;
mod namespaces;
mod services;
mod users;

use std::collections::BTreeSet;
use std::rc::Rc;

use rollcall_base::messages::GroupNames;
use rollcall_base::messages::catalog::{CatalogBody, CatalogQuery, CatalogRequest, ToolError};
use rollcall_base::messages::control::ConfigClient;
use rollcall_cluster::slots::SlotSet;
use rollcall_meta_core::auth::AdminRole;
use rollcall_meta_core::nacos_switches;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::switches;
use rollcall_raft::database::encode;

use crate::config_store::ConfigNode;
use crate::config_store::clients::ClientEditor;
use crate::node::AdminNode;
use crate::operations::remote_names::RemoteNames;
use crate::peer_query::CatalogPeerQuery;
use crate::queries::failovers;
use crate::queries::scan::{NameScan, Pacer, directory, stored, totals};
use context::Context;

/// Answers a tool's request.
pub async fn answer(
    node: Rc<dyn ConfigNode>,
    request: &CatalogRequest,
) -> Result<CatalogBody, ToolError> {
    let CatalogRequest { caller, guard, .. } = request;
    let mut client = ConfigClient::new(guard, caller);
    client.rights.lists_all = guard.is_open()
        || caller.is_operator
        || guard.admin_role(caller.principal.as_ref()) >= AdminRole::Read;
    let (client, node) = (ClientEditor::new(Rc::clone(&node), client), &*node);
    members::catch_up(node).await;
    let context = Context::new(node, request, client);
    let pieces = match &request.query {
        CatalogQuery::Services(search) => services::page(&context, search).await?,
        CatalogQuery::Names(namespace, pattern) => {
            services::names(&context, namespace.as_deref(), pattern).await?
        }
        CatalogQuery::Published => services::published(&context).await?,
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
        CatalogQuery::Users(request) => users::answer(&context, request).await?,
    };
    Ok(context.finish(pieces))
}

/// At least the first `needed` services in the tenant and group of `of` that have publishers or were
/// created. Publishers in a data center to which the service may fail over count too.
pub async fn group_names(
    node: Rc<dyn AdminNode>,
    remote: &RemoteNames,
    of: DataInfoId,
    needed: usize,
) -> Option<GroupNames> {
    members::catch_up(&*node).await;
    let known = remote.look_up(&node).await;
    // Unknown names are no reason to fail: SDKs take a failure for a list without any service.
    let failed_over = if known.is_partial { failovers::all(&*node).await } else { Vec::new() };
    let remote = known.iter().chain(failed_over.iter().map(|it| &it.service));
    let is_in_group =
        |id: &&DataInfoId| id.instance_id() == of.instance_id() && id.group() == of.group();
    let remote = BTreeSet::from_iter(remote.filter(is_in_group).cloned());
    let scan = NameScan {
        remote: Some(&remote),
        instance_id: Some(of.instance_id()),
        group: Some(of.group()),
        needed: Some(needed),
        ..NameScan::default()
    };
    let found = scan.run(&Pacer::new(&*node)).await.ok()?;
    let names = found.names.into_iter().map(|(name, is_published)| {
        (name.0.data_id().to_owned(), is_published || remote.contains(&name.0))
    });
    Some(GroupNames { count: found.count, names: names.collect() })
}

/// Answers another node's query, unless a core does not respond.
pub(crate) async fn answer_peer(node: &dyn AdminNode, query: CatalogPeerQuery) -> Option<Vec<u8>> {
    Some(match query {
        CatalogPeerQuery::Node => encode(&members::NodeReport::of(node)),
        CatalogPeerQuery::Page(request) => encode(&stored::read(node, &request).await.ok()?),
        CatalogPeerQuery::Subscribers(service) => {
            encode(&clients::local_subscribers(node, &service).await.ok()?)
        }
        CatalogPeerQuery::Names(query) => encode(&directory::read_local(node, query).await?),
        CatalogPeerQuery::NamesInBitmap(words, mut query) => {
            query.slots = Some(SlotSet::from_words(words));
            encode(&directory::read_local(node, query).await?)
        }
        CatalogPeerQuery::NameChanges(follow, slots) => {
            encode(&crate::queries::scan::name_changes::read_local(node, &follow, slots).await?)
        }
        CatalogPeerQuery::Totals(query) => encode(&totals::read_local(node, query).await?),
        CatalogPeerQuery::Clients => encode(&clients::local_clients(node).await.ok()?),
    })
}
