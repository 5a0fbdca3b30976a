//! The view of the catalog: the cluster's services, each with all its instances.
//!
//! Each slot is read from one node that has all of it. A slot whose node loses it or falls silent meanwhile is
//! read again, so neither rebalancing nor a failure loses or repeats a service.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use rollcall_cluster::slots::SlotSet;
use rollcall_core::limits;
use rollcall_core::query::names::ByName;
use rollcall_core::query::{PageCursor, Selection};
use rollcall_meta_core::overrides::{EffectiveInstance, effective_instances, listed_instances};
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::nacos::{Instance, Visibility};
use rollcall_protocol::refusal::Refusal;

use super::budget::{Pacer, core_failure};
use super::cluster::{ClusterScan, Coverage, Part};
use super::page::{Page, PagedQuery};
use super::stored::{self, StoredRow};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::{CatalogPeerQuery, PageRequest, ScanFilter, ScanPosition};
use crate::queries::copies::{CopySources, OwnPublishers, lacking_slots};
use crate::queries::peers::peer_queries;

peer_queries! {
    StoredPage(request: PageRequest) -> bincode(Page<StoredRow>)
        = Catalog(CatalogPeerQuery::Page(request));
}

impl StoredPage {
    fn new(filter: ScanFilter, has_publishers: bool) -> Self {
        Self(PageRequest { filter, has_publishers, slots: None, start: ScanPosition::default() })
    }
}

impl PagedQuery for StoredPage {
    type Row = StoredRow;

    fn for_page(&self, slots: Option<SlotSet>, start: ScanPosition) -> Self {
        Self(PageRequest { slots, start, ..self.0.clone() })
    }

    async fn read_local(self, node: &dyn AdminNode) -> Result<Option<Page<StoredRow>>, QueryError> {
        stored::read(node, &self.0).await.map(Some)
    }

    fn into_page(response: Page<StoredRow>) -> Page<StoredRow> {
        response
    }
}

/// A pass over the services that have publishers.
pub(crate) struct ServiceScan<'a, F> {
    pub(crate) pacer: &'a Pacer<'a>,
    pub filter: ScanFilter,
    pub(crate) is_wanted: &'a dyn Fn(&DataInfoId) -> bool,
    /// Which instances `reduce` gets. With `None`, only names are read.
    pub instances: Option<Visibility>,
    /// Turns the instances of a service into what is kept of them. It may run twice for a service.
    pub reduce: F,
}

/// The services that one node has returned so far.
struct NodeServices<T> {
    reduced: Vec<(DataInfoId, T)>,
    /// The last service, whose rows may continue on the next page.
    current: Option<(DataInfoId, Vec<EffectiveInstance>)>,
}

impl<T> Default for NodeServices<T> {
    fn default() -> Self {
        Self { reduced: Vec::new(), current: None }
    }
}

impl<T, F: AsyncFn(&DataInfoId, Vec<Instance>) -> Result<T, Refusal>> ServiceScan<'_, F> {
    pub(crate) async fn run(self) -> Result<BTreeMap<ByName, T>, Refusal> {
        let node = self.pacer.node;
        let own = OwnPublishers::read(node, Selection::All).await.map_err(core_failure)?;
        let query = StoredPage::new(self.filter.clone(), self.instances.is_some());
        let coverage = Coverage::Slots { only: None, move_timeout: limits::CATALOG_MOVE_TIMEOUT };
        let on_page = async |part: &mut Part<NodeServices<T>>, rows: Vec<StoredRow>| {
            self.add_rows(&own, &mut part.kept, rows).await
        };
        let parts = ClusterScan::new(node).read(&query, coverage, on_page).await?;
        let mut found = BTreeMap::new();
        for Part { source, kept: NodeServices { mut reduced, current } } in parts {
            if let Some((id, instances)) = current {
                reduced.push(self.reduced(&own, id, instances).await?);
            }
            for (id, service) in reduced.into_iter().filter(|(id, _)| source.is_whole(id)) {
                found.insert(ByName(id), service);
                self.pacer.pace().await?;
            }
        }
        for id in own.services().filter(|id| self.filter.matches(id) && (self.is_wanted)(id)) {
            if let Entry::Vacant(entry) = found.entry(ByName(id.clone())) {
                entry.insert(self.reduced(&own, id.clone(), Vec::new()).await?.1);
            }
            self.pacer.pace().await?;
        }
        Ok(found)
    }

    /// Groups the rows of a page by service, and reduces each service when the next one starts.
    async fn add_rows(
        &self,
        own: &OwnPublishers,
        services: &mut NodeServices<T>,
        rows: Vec<StoredRow>,
    ) -> Result<(), Refusal> {
        for (id, publisher) in rows {
            self.pacer.pace().await?;
            if let Some((id, instances)) = services.current.take_if(|(it, _)| *it != id) {
                services.reduced.push(self.reduced(own, id, instances).await?);
            }
            if services.current.is_some() || (self.is_wanted)(&id) {
                let (id, instances) = services.current.get_or_insert((id, Vec::new()));
                if let Some(publisher) = publisher.filter(|it| !own.replaces(id, it)) {
                    instances.extend(effective_instances(&self.pacer.node.meta(), id, &publisher));
                }
            }
        }
        self.pacer.pace().await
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

/// Reads a service that is too large for one message.
pub async fn paged_publishers(
    node: &dyn AdminNode,
    service: &DataInfoId,
) -> Result<Vec<Arc<Publisher>>, Refusal> {
    let filter = ScanFilter {
        instance_id: Some(service.instance_id().to_owned()),
        data_id: Some(service.data_id().to_owned()),
    };
    let coverage = Coverage::Slots {
        only: node.slot_of(service).map(|(slot, _)| slot),
        move_timeout: limits::CATALOG_MOVE_TIMEOUT,
    };
    let on_page = async |part: &mut Part<Vec<Arc<Publisher>>>, rows: Vec<StoredRow>| {
        let of_service = rows.into_iter().filter(|(id, _)| id == service);
        // Bounded by the size limit of a list.
        part.kept.extend(of_service.filter_map(|(_, publisher)| publisher));
        Ok::<_, Refusal>(())
    };
    let query = StoredPage::new(filter, true);
    let parts = ClusterScan::new(node).read(&query, coverage, on_page).await?;
    Ok(parts.into_iter().filter(|it| it.source.is_whole(service)).flat_map(|it| it.kept).collect())
}

/// Whether this node and `peers` together have a whole copy of every slot.
pub(crate) async fn has_all_slots(node: &dyn AdminNode, peers: &[NodeId]) -> bool {
    let Some(table) = node.slot_table() else {
        return false;
    };
    let Ok(mut lacking) = lacking_slots(node, Some(&SlotSet::all(table.count()))).await else {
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
        if let Ok(page) = sources.ask(peer, StoredPage(request)).await {
            lacking = page.lost;
        }
    }
    lacking.is_empty()
}

/// The instances that a Nacos client would get if all were enabled.
pub fn listed(visibility: Visibility, instances: Vec<EffectiveInstance>) -> Vec<Instance> {
    let seen = instances.into_iter().filter_map(|it| it.seen_by(visibility, true));
    let listed = listed_instances(seen.collect());
    listed.into_iter().map(|it| it.instance).collect()
}
