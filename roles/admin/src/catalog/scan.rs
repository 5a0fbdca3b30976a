//! Reads services from all of their owners.
//!
//! Each slot is read from the node that serves it. A slot that changes owner meanwhile is read again,
//! so rebalancing loses no service and repeats none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_core::cluster::slots::Slot;
use rollcall_core::gateway::Refusal;
use rollcall_core::limits;
use rollcall_core::meta::overrides::{EffectiveInstance, effective_instances, listed_instances};
use rollcall_core::model::names::{DataInfoId, NodeId};
use rollcall_core::model::publisher::Publisher;
use rollcall_core::protocol::nacos::tools::instance_id;
use rollcall_core::protocol::nacos::{Instance, ServiceSettings};
use rollcall_core::query::PageCursor;
use rollcall_core::query::names::{ByName, NameQuery};
use rollcall_io::executor::rt;

use crate::node::AdminNode;
use crate::overrides;
use crate::peer_query::{CatalogPeerQuery, PageRequest, ScanFilter};
use crate::peers::{ask, peer_queries};

use super::context::{Context, core_failure, unavailable};
use super::pages::{self, ScanPage, by_owner};
use super::{directory, older};

peer_queries! {
    Page(request: PageRequest) -> bincode(ScanPage) = Catalog(CatalogPeerQuery::Page(request));
}

/// A pass over the services that have publishers.
pub(super) struct Scan<'a, F> {
    pub(super) context: &'a Context<'a>,
    pub(super) filter: ScanFilter,
    pub(super) is_wanted: &'a dyn Fn(&DataInfoId) -> bool,
    /// If false, `reduce` gets no instances.
    pub(super) has_instances: bool,
    /// Turns the instances of a service into what is kept of them. It may run twice for a service.
    pub(super) reduce: F,
}

/// What one owner returned.
struct OwnerResult<T> {
    services: Vec<(DataInfoId, T)>,
    lost: BTreeSet<Slot>,
}

impl<T, F: AsyncFn(&DataInfoId, Vec<Instance>) -> Result<T, Refusal>> Scan<'_, F> {
    pub(super) async fn run(self) -> Result<BTreeMap<ByName, T>, Refusal> {
        let (node, mut found) = (self.context.node, BTreeMap::new());
        if node.cluster().is_none() {
            let services = self.read_owner(None, None).await?.services;
            self.insert(&mut found, services.into_iter()).await?;
            return Ok(found);
        }
        let table = || {
            let table = node.slot_table();
            table.ok_or_else(|| unavailable("the cluster has no data node"))
        };
        let mut pending: BTreeSet<Slot> = table()?.count().slots().collect();
        let mut until = None;
        loop {
            let table = table()?;
            for (owner, slots) in by_owner(&table, &pending) {
                let OwnerResult { services, lost } =
                    self.read_owner(Some(owner), Some(slots.clone())).await?;
                pending.retain(|slot| !slots.contains(slot) || lost.contains(slot));
                let is_complete = |(id, _): &(DataInfoId, T)| !lost.contains(&table.slot_of(id));
                let services = services.into_iter().filter(is_complete);
                self.insert(&mut found, services).await?;
            }
            if pending.is_empty() {
                return Ok(found);
            }
            let now = node.monotonic();
            if now >= *until.get_or_insert(now + limits::CATALOG_MOVE_TIMEOUT) {
                return Err(unavailable("some services are moving to another node"));
            }
            rt::sleep(limits::CATALOG_RETRY_INTERVAL).await;
        }
    }

    async fn insert(
        &self,
        found: &mut BTreeMap<ByName, T>,
        services: impl Iterator<Item = (DataInfoId, T)>,
    ) -> Result<(), Refusal> {
        for (id, reduced) in services {
            found.insert(ByName(id), reduced);
            self.context.pace().await?;
        }
        Ok(())
    }

    async fn read_owner(
        &self,
        owner: Option<NodeId>,
        slots: Option<BTreeSet<Slot>>,
    ) -> Result<OwnerResult<T>, Refusal> {
        let (context, node) = (self.context, self.context.node);
        let peer = owner.filter(|&owner| node.cluster().is_some_and(|it| it.node != owner));
        let mut request = PageRequest {
            filter: self.filter.clone(),
            has_publishers: self.has_instances,
            slots,
            start: (0, PageCursor::Start),
        };
        let (mut services, mut lost) = (Vec::new(), BTreeSet::new());
        let mut current: Option<(DataInfoId, Vec<EffectiveInstance>)> = None;
        let started = node.monotonic();
        loop {
            let page: ScanPage = match peer {
                None => pages::read(node, &request).await.map_err(core_failure)?,
                Some(peer) => {
                    match ask(node, peer, Page(request.clone())).await {
                        Ok(page) => page,
                        // A query for an older release fails at once, but a relay does not report why.
                        Err(_)
                            if node.monotonic().since(started) < limits::CATALOG_MOVE_TIMEOUT =>
                        {
                            return self.read_older(peer, request).await;
                        }
                        Err(_) => return Err(silent(node, peer)),
                    }
                }
            };
            lost.extend(page.lost);
            for (id, publisher) in page.rows {
                context.pace().await?;
                if let Some((id, instances)) = current.take_if(|(it, _)| *it != id) {
                    services.push(self.reduced(id, instances).await?);
                }
                if current.is_some() || (self.is_wanted)(&id) {
                    let (id, instances) = current.get_or_insert((id, Vec::new()));
                    if let Some(publisher) = publisher {
                        instances.extend(effective_instances(&node.meta(), id, &publisher));
                    }
                }
            }
            context.pace().await?;
            match page.next {
                Some(next) => request.start = next,
                None => break,
            }
        }
        if let Some((id, instances)) = current {
            services.push(self.reduced(id, instances).await?);
        }
        Ok(OwnerResult { services, lost })
    }

    async fn read_older(
        &self,
        peer: NodeId,
        request: PageRequest,
    ) -> Result<OwnerResult<T>, Refusal> {
        let (node, slots) = (self.context.node, request.slots.unwrap_or_default());
        let stored = older::services(self.context, peer, &self.filter).await;
        let mut services = Vec::new();
        for id in stored.ok_or_else(|| silent(node, peer))? {
            self.context.pace().await?;
            let is_in_slots = node
                .slot_of(&id)
                .is_some_and(|(slot, _)| slots.contains(&slot));
            if is_in_slots && (self.is_wanted)(&id) {
                let mut instances = Vec::new();
                if self.has_instances {
                    instances = overrides::instances_of(node, &id, None).await?;
                }
                services.push(self.reduced(id, instances).await?);
            }
        }
        let served = node.slot_table().map(|table| by_owner(&table, &slots));
        let served = served
            .and_then(|mut it| it.remove(&peer))
            .unwrap_or_default();
        let lost = &slots - &served;
        Ok(OwnerResult { services, lost })
    }

    async fn reduced(
        &self,
        id: DataInfoId,
        instances: Vec<EffectiveInstance>,
    ) -> Result<(DataInfoId, T), Refusal> {
        let reduced = (self.reduce)(&id, listed(self.context, instances)).await?;
        Ok((id, reduced))
    }
}

/// Reads a service from the node that owns it, in pages, because it is too large for one message.
pub(crate) async fn remote_publishers(
    node: &dyn AdminNode,
    service: &DataInfoId,
) -> Result<Vec<Arc<Publisher>>, Refusal> {
    let moving = || unavailable("the service is moving to another node");
    let (slot, row) = node.slot_of(service).ok_or_else(moving)?;
    let (mut publishers, mut next) = (Vec::new(), Some((0, PageCursor::Start)));
    while let Some(start) = next {
        let request = PageRequest {
            filter: ScanFilter {
                instance_id: Some(service.instance_id().to_owned()),
                data_id: Some(service.data_id().to_owned()),
            },
            has_publishers: true,
            slots: Some(BTreeSet::from([slot])),
            start,
        };
        let page = ask(node, row.owner, Page(request)).await;
        let page = page.map_err(|_| silent(node, row.owner))?;
        if !page.lost.is_empty() {
            return Err(moving());
        }
        let rows = page.rows.into_iter().filter(|(id, _)| id == service);
        // Bounded by the size limit of a list.
        publishers.extend(rows.filter_map(|(_, publisher)| publisher));
        next = page.next;
    }
    Ok(publishers)
}

fn silent(node: &dyn AdminNode, peer: NodeId) -> Refusal {
    let nodes = node.cluster().map(|it| it.nodes).unwrap_or_default();
    let name = nodes.iter().find(|it| it.id == peer).map(|it| &*it.name);
    unavailable(&format!(
        "node {} did not respond",
        name.unwrap_or("unknown")
    ))
}

/// The instances that a Nacos client would get if all were enabled.
fn listed(context: &Context<'_>, instances: Vec<EffectiveInstance>) -> Vec<Instance> {
    let visibility = context.request.visibility;
    let seen = instances.into_iter();
    let seen = seen.filter_map(|it| it.seen_by(visibility, true));
    let listed = listed_instances(seen.collect());
    listed.into_iter().map(|it| it.instance).collect()
}

/// Selects the services of one namespace, or of all.
pub(super) fn in_namespace(namespace: Option<&str>) -> ScanFilter {
    ScanFilter {
        instance_id: namespace.map(|it| instance_id(it).to_owned()),
        data_id: None,
    }
}

/// The services that have stored settings.
pub(super) fn created(node: &dyn AdminNode) -> Vec<DataInfoId> {
    let settings = node.meta();
    let stored = settings.values_in(ServiceSettings::STORAGE_GROUP);
    let services = stored.filter_map(|(id, _)| ServiceSettings::service(id));
    services.collect()
}

/// The wanted services that have publishers or were created.
pub(super) async fn service_ids(
    context: &Context<'_>,
    namespace: Option<&str>,
    is_wanted: &dyn Fn(&DataInfoId) -> bool,
) -> Result<BTreeMap<ByName, ()>, Refusal> {
    if let Some(namespace) = namespace
        && let Some(found) = directory::first_names(
            context.node,
            NameQuery::new(instance_id(namespace), None),
            created(context.node),
        )
        .await
    {
        return wanted(context, found.names.into_keys(), is_wanted).await;
    }
    let filter = in_namespace(namespace);
    let scan = Scan {
        context,
        filter: filter.clone(),
        is_wanted,
        has_instances: false,
        reduce: async |_: &DataInfoId, _: Vec<Instance>| Ok::<_, Refusal>(()),
    };
    let mut ids = scan.run().await?;
    for id in created(context.node) {
        if filter.matches(&id) && is_wanted(&id) {
            ids.insert(ByName(id), ());
        }
        context.pace().await?;
    }
    Ok(ids)
}

/// Filters names in slices.
pub(super) async fn wanted(
    context: &Context<'_>,
    names: impl Iterator<Item = ByName>,
    is_wanted: &dyn Fn(&DataInfoId) -> bool,
) -> Result<BTreeMap<ByName, ()>, Refusal> {
    let mut ids = BTreeMap::new();
    for name in names {
        if is_wanted(&name.0) {
            ids.insert(name, ());
        }
        context.pace().await?;
    }
    Ok(ids)
}

/// Reduces the instances of each of these services, which are in one namespace.
pub(super) async fn reduce_each<T>(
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
            Ok(instances) => results.push(reduce(id, listed(context, instances)).await?),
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
    let scan = Scan {
        context,
        filter: ScanFilter {
            instance_id: Some(first.instance_id().to_owned()),
            data_id: (rest.len() == 1).then(|| first.data_id().to_owned()),
        },
        is_wanted: &|id| wanted.contains(id),
        has_instances: true,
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
