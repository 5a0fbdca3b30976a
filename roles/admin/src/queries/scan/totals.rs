//! Counts the cluster's services and instances. A created service counts even without a publisher.

use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::slots::SlotSet;
use rollcall_core::query::names::ByName;
use rollcall_core::query::totals::{RegistryTotals, TotalsQuery};
use rollcall_core::query::{Query, QueryResult};
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::{Instance, Visibility};
use rollcall_protocol::refusal::Refusal;

use super::budget::Pacer;
use super::cluster::{ClusterScan, Coverage, Part, ScanError};
use super::names::created;
use super::page::{Page, PagedQuery};
use super::services::ServiceScan;
use crate::node::{AdminNode, QueryError};
use crate::peer_query::{CatalogPeerQuery, ScanFilter, ScanPosition};
use crate::queries::copies::lacking_slots;
use crate::queries::gather::cores;
use crate::queries::peers::peer_queries;

peer_queries! {
    Totals(query: TotalsQuery) -> bincode(RegistryTotals) = Catalog(CatalogPeerQuery::Totals(query));
}

/// A node's response is a single row.
impl PagedQuery for Totals {
    type Row = RegistryTotals;

    fn for_page(&self, slots: Option<SlotSet>, _: ScanPosition) -> Self {
        Self(TotalsQuery { slots, ..self.0.clone() })
    }

    async fn read_local(self, node: &dyn AdminNode) -> Result<Option<RegistryTotals>, QueryError> {
        Ok(read_local(node, self.0).await)
    }

    fn into_page(response: RegistryTotals) -> Page<RegistryTotals> {
        Page { rows: vec![response], next: None, lost: SlotSet::default() }
    }
}

/// Adds up the counters of one copy of each slot. Returns `None` if they do not cover all services.
pub(crate) async fn read_counters(
    node: &dyn AdminNode,
    visibility: Visibility,
) -> Option<RegistryTotals> {
    // The counters lack what an isolated node has accepted.
    if node.facts().is_isolated {
        return None;
    }
    let query = TotalsQuery { visibility, slots: None, uncounted: created(node) };
    let mut totals =
        RegistryTotals { services: query.uncounted.len(), ..RegistryTotals::default() };
    let on_page = async |_: &mut Part<()>, responses: Vec<RegistryTotals>| {
        responses.into_iter().for_each(|it| totals.merge(it));
        Ok::<_, ScanError>(())
    };
    let coverage = Coverage::Slots { only: None, move_timeout: Duration::ZERO };
    ClusterScan::new(node).read(&Totals(query), coverage, on_page).await.ok()?;
    Some(totals)
}

/// Counts the wanted services by reading their instances.
pub(crate) async fn read_services(
    pacer: &Pacer<'_>,
    visibility: Visibility,
    is_wanted: &dyn Fn(&DataInfoId) -> bool,
) -> Result<RegistryTotals, Refusal> {
    let scan = ServiceScan {
        pacer,
        filter: ScanFilter::default(),
        is_wanted,
        instances: Some(visibility),
        reduce: async |_: &DataInfoId, instances: Vec<Instance>| {
            let persistent = instances.iter().filter(|it| !it.ephemeral);
            let addresses = persistent.filter_map(|it| InstanceAddress::new(&it.ip, it.port));
            let persistent = addresses.map(|it| RegistryTotals::hash_of(&it)).collect();
            Ok::<_, Refusal>(RegistryTotals { services: 1, instances: instances.len(), persistent })
        },
    };
    let services = scan.run().await?;
    let created = created(pacer.node).into_iter().map(ByName);
    let empty = created.filter(|id| is_wanted(&id.0) && !services.contains_key(id));
    let mut totals = RegistryTotals { services: empty.count(), ..RegistryTotals::default() };
    services.into_values().for_each(|it| totals.merge(it));
    Ok(totals)
}

/// Adds up the counters of this node's cores. Returns `None` unless it has had the slots all the while.
pub(crate) async fn read_local(node: &dyn AdminNode, query: TotalsQuery) -> Option<RegistryTotals> {
    let query = Arc::new(query);
    let has_slots =
        async || lacking_slots(node, query.slots.as_ref()).await.is_ok_and(|it| it.is_empty());
    let mut totals = has_slots().await.then(RegistryTotals::default)?;
    for core in cores(node) {
        loop {
            match node.query_core(core, Query::Totals(Arc::clone(&query))).await.ok()? {
                QueryResult::Totals(Some(of_core)) => break totals.merge(of_core),
                QueryResult::Totals(None) => {}
                _ => return None,
            }
        }
    }
    has_slots().await.then_some(totals)
}
