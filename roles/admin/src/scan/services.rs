//! Reads services from all the nodes that have them.
//!
//! Each slot is read from one node that has all of it. A slot whose node loses it or falls silent meanwhile is
//! read again, so neither rebalancing nor a failure loses or repeats a service.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_core::cluster::slots::Slot;
use rollcall_core::gateway::Refusal;
use rollcall_core::limits;
use rollcall_core::meta::overrides::{EffectiveInstance, effective_instances, listed_instances};
use rollcall_core::model::names::{DataInfoId, NodeId};
use rollcall_core::model::publisher::Publisher;
use rollcall_core::protocol::nacos::{Instance, Visibility};
use rollcall_core::query::names::ByName;
use rollcall_core::query::{PageCursor, Selection};
use rollcall_io::executor::rt;

use super::budget::{Pacer, core_failure, unavailable};
use super::page::Page;
use super::stored::{self, StoredRow};
use crate::copies::{CopySources, OwnPublishers, lacking_slots};
use crate::node::AdminNode;
use crate::peer_query::{CatalogPeerQuery, PageRequest, PeerError, ScanFilter, ScanPosition};
use crate::peers::{ask, peer_queries};

peer_queries! {
    NextPage(request: PageRequest) -> bincode(Page<StoredRow>)
        = Catalog(CatalogPeerQuery::Page(request));
}

/// A pass over the services that have publishers.
pub(crate) struct ServiceScan<'a, F> {
    pub(crate) pacer: &'a Pacer<'a>,
    pub(crate) filter: ScanFilter,
    pub(crate) is_wanted: &'a dyn Fn(&DataInfoId) -> bool,
    /// Which instances `reduce` gets. With `None`, only names are read.
    pub(crate) instances: Option<Visibility>,
    /// Turns the instances of a service into what is kept of them. It may run twice for a service.
    pub(crate) reduce: F,
}

/// What one node returned.
struct SourceResult<T> {
    services: Vec<(DataInfoId, T)>,
    /// The slots that it cannot answer for.
    lost: BTreeSet<Slot>,
}

impl<T, F: AsyncFn(&DataInfoId, Vec<Instance>) -> Result<T, Refusal>> ServiceScan<'_, F> {
    pub(crate) async fn run(self) -> Result<BTreeMap<ByName, T>, Refusal> {
        let node = self.pacer.node;
        let own = OwnPublishers::read(node, Selection::All).await.map_err(core_failure)?;
        let mut found = BTreeMap::new();
        if node.cluster().is_some() {
            self.read_cluster(&own, &mut found).await?;
        } else if let Some(result) =
            self.read_source(&CopySources::new(node), &own, None, None).await?
        {
            self.insert(&mut found, result.services.into_iter()).await?;
        }
        for id in own.services().filter(|id| self.filter.matches(id) && (self.is_wanted)(id)) {
            if let Entry::Vacant(entry) = found.entry(ByName(id.clone())) {
                entry.insert(self.reduced(&own, id.clone(), Vec::new()).await?.1);
            }
            self.pacer.pace().await?;
        }
        Ok(found)
    }

    async fn read_cluster(
        &self,
        own: &OwnPublishers,
        found: &mut BTreeMap<ByName, T>,
    ) -> Result<(), Refusal> {
        let node = self.pacer.node;
        let table = || node.slot_table().ok_or_else(|| unavailable("the cluster has no data node"));
        let mut pending: BTreeSet<Slot> = table()?.count().slots().collect();
        let mut sources = CopySources::new(node);
        let mut until = None;
        while !pending.is_empty() {
            let table = table()?;
            let assigned = sources.assign(&table, pending.iter().copied());
            let Some((source, slots)) = assigned.and_then(|mut it| it.pop_first()) else {
                let now = node.monotonic();
                if now >= *until.get_or_insert(now + limits::CATALOG_MOVE_TIMEOUT) {
                    return Err(unavailable("some services have no copy on a node that responds"));
                }
                rt::sleep(limits::TABLE_INTERVAL_MIN).await;
                sources.readmit_all();
                continue;
            };
            let peer = (!sources.is_local(source)).then_some(source);
            let result = self.read_source(&sources, own, peer, Some(slots.clone())).await?;
            if let Some(SourceResult { services, lost }) = result {
                pending.retain(|slot| !slots.contains(slot) || lost.contains(slot));
                let whole =
                    services.into_iter().filter(|(id, _)| !lost.contains(&table.slot_of(id)));
                self.insert(found, whole).await?;
                sources.exclude(source, lost);
            }
            self.pacer.pace().await?;
        }
        Ok(())
    }

    async fn insert(
        &self,
        found: &mut BTreeMap<ByName, T>,
        services: impl Iterator<Item = (DataInfoId, T)>,
    ) -> Result<(), Refusal> {
        for (id, reduced) in services {
            found.insert(ByName(id), reduced);
            self.pacer.pace().await?;
        }
        Ok(())
    }

    /// Reads slots from a peer, or else from this node. Returns `None` if the peer is late.
    async fn read_source(
        &self,
        sources: &CopySources<'_>,
        own: &OwnPublishers,
        peer: Option<NodeId>,
        slots: Option<BTreeSet<Slot>>,
    ) -> Result<Option<SourceResult<T>>, Refusal> {
        let node = self.pacer.node;
        let mut request = PageRequest {
            filter: self.filter.clone(),
            has_publishers: self.instances.is_some(),
            slots,
            start: ScanPosition::default(),
        };
        let (mut services, mut lost) = (Vec::new(), BTreeSet::new());
        let mut current: Option<(DataInfoId, Vec<EffectiveInstance>)> = None;
        loop {
            let page = match peer {
                None => stored::read(node, &request).await.map_err(core_failure)?,
                Some(peer) => match sources.ask(peer, NextPage(request.clone())).await {
                    Ok(page) => page,
                    Err(PeerError::TimedOut) => return Ok(None),
                    Err(_) => {
                        let lost = request.slots.unwrap_or_default();
                        return Ok(Some(SourceResult { services: Vec::new(), lost }));
                    }
                },
            };
            lost.extend(page.lost);
            for (id, publisher) in page.rows {
                self.pacer.pace().await?;
                if let Some((id, instances)) = current.take_if(|(it, _)| *it != id) {
                    services.push(self.reduced(own, id, instances).await?);
                }
                if current.is_some() || (self.is_wanted)(&id) {
                    let (id, instances) = current.get_or_insert((id, Vec::new()));
                    if let Some(publisher) = publisher.filter(|it| !own.replaces(id, it)) {
                        instances.extend(effective_instances(&node.meta(), id, &publisher));
                    }
                }
            }
            self.pacer.pace().await?;
            match page.next {
                Some(next) => request.start = next,
                None => break,
            }
        }
        if let Some((id, instances)) = current {
            services.push(self.reduced(own, id, instances).await?);
        }
        Ok(Some(SourceResult { services, lost }))
    }

    /// Reduces the instances of a copy together with this node's own.
    async fn reduced(
        &self,
        own: &OwnPublishers,
        id: DataInfoId,
        mut instances: Vec<EffectiveInstance>,
    ) -> Result<(DataInfoId, T), Refusal> {
        let instances = self.instances.map_or_else(Vec::new, |visibility| {
            for publisher in own.of(&id) {
                instances.extend(effective_instances(&self.pacer.node.meta(), &id, publisher));
            }
            listed(visibility, instances)
        });
        let reduced = (self.reduce)(&id, instances).await?;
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
    let mut publishers = Vec::new();
    let mut next = Some(ScanPosition::default());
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
        let page =
            ask(node, row.owner, NextPage(request)).await.map_err(|_| silent(node, row.owner))?;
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

/// Whether this node and `peers` together have a whole copy of every slot.
pub(crate) async fn has_all_slots(node: &dyn AdminNode, peers: &[NodeId]) -> bool {
    let Some(table) = node.slot_table() else {
        return false;
    };
    let Ok(mut lacking) = lacking_slots(node, Some(&table.count().slots().collect())).await else {
        return false;
    };
    let sources = CopySources::new(node);
    for &peer in peers {
        if lacking.is_empty() {
            break;
        }
        // A page that starts after the last core has no rows, and only names the slots that its node lacks.
        let request = PageRequest {
            filter: ScanFilter::default(),
            has_publishers: false,
            slots: Some(lacking.clone()),
            start: ScanPosition { core: u16::MAX, after: PageCursor::Start },
        };
        if let Ok(page) = sources.ask(peer, NextPage(request)).await {
            lacking = page.lost;
        }
    }
    lacking.is_empty()
}

fn silent(node: &dyn AdminNode, peer: NodeId) -> Refusal {
    let nodes = node.cluster().map(|it| it.nodes).unwrap_or_default();
    let name = nodes.iter().find(|it| it.id == peer).map(|it| &*it.name);
    unavailable(&format!("node {} did not respond", name.unwrap_or("unknown")))
}

/// The instances that a Nacos client would get if all were enabled.
pub(crate) fn listed(visibility: Visibility, instances: Vec<EffectiveInstance>) -> Vec<Instance> {
    let seen = instances.into_iter().filter_map(|it| it.seen_by(visibility, true));
    let listed = listed_instances(seen.collect());
    listed.into_iter().map(|it| it.instance).collect()
}
