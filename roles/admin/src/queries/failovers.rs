//! Finds the services that have failed over to another data center, and their remote instances.
//!
//! Each session node decides for its own consumers, so all of them are asked. Remote instances are
//! in no shard, and no other query returns them.

use std::sync::Arc;

use rollcall_core::limits;
use rollcall_core::query::{FailoverRow, Query};
use rollcall_meta_core::MetaState;
use rollcall_meta_core::centers::Center;
use rollcall_meta_core::overrides::{EffectiveInstance, effective_instances};
use rollcall_protocol::model::names::{DataInfoId, Name};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_raft::database::encode;

use super::gather::{deadline, for_each};
use super::peers::{ask_all, peer_queries};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::OverrideQuery;

peer_queries! {
    FailoversAt(of: Option<DataInfoId>) -> bincode(Vec<FailoverRow>)
        = Overrides(OverrideQuery::Failovers(of));
}

/// The instances that the consumers of a service get from another data center.
pub struct RemoteInstances {
    pub center: Name,
    /// Sorted by address, with the local overrides applied.
    pub instances: Vec<EffectiveInstance>,
}

/// Whether a pattern selects the service for failover, even if its data center is paused.
pub fn is_selected(settings: &MetaState, service: &DataInfoId) -> bool {
    let centers = Center::all(settings);
    centers.iter().flat_map(|it| &it.options.failover).any(|it| it.covers(service))
}

/// The failed-over services that the caller may see, without their instances.
pub async fn all(node: &dyn AdminNode) -> Vec<FailoverRow> {
    if Center::for_failover(&node.meta()).is_empty() {
        return Vec::new();
    }
    let mut rows = of_cluster(node, None).await;
    rows.retain(|it| node.scope().is_none_or(|scope| scope.sees_service(&it.service)));
    rows
}

/// The remote instances of a service. There are several data centers while nodes disagree.
pub async fn of_service(node: &dyn AdminNode, service: &DataInfoId) -> Vec<RemoteInstances> {
    let is_visible = node.scope().is_none_or(|scope| scope.sees_addresses(service));
    if !is_visible || !is_selected(&node.meta(), service) {
        return Vec::new();
    }
    let rows = of_cluster(node, Some(service)).await;
    let settings = node.meta();
    let found = rows.into_iter().map(|FailoverRow { center, publishers, .. }| {
        let instances =
            publishers.iter().flat_map(|it| effective_instances(&settings, service, it));
        let mut instances = Vec::from_iter(instances);
        instances.sort_by(|one, other| one.address.cmp(&other.address));
        RemoteInstances { center, instances }
    });
    found.collect()
}

/// For each data center and service, the instances that another node serves. If they differ, the newest are
/// taken, or while pushes are stopped the oldest, which are those of the stop.
pub(crate) async fn served_by_others(
    node: &dyn AdminNode,
    sought: &[(Name, DataInfoId)],
) -> Vec<Option<Vec<Arc<Publisher>>>> {
    let requests = Vec::from_iter(sought.iter().map(|(center, service)| {
        (center, ask_all(node, |it| it.roles.session, FailoversAt(Some(service.clone()))))
    }));
    let received_at = |list: &Vec<Arc<Publisher>>| list.first().map(|it| it.registered.0);
    let mut served = Vec::new();
    for (center, request) in requests {
        let rows = request.await.into_iter().flat_map(|(_, rows)| rows.unwrap_or_default());
        let lists = rows.filter(|it| it.center == *center).map(|it| it.publishers);
        served.push(match node.meta().is_push_stopped() {
            true => lists.min_by_key(received_at),
            false => lists.max_by_key(received_at),
        });
    }
    served
}

/// One row for each service and data center. Nodes that do not respond are left out.
async fn of_cluster(node: &dyn AdminNode, only: Option<&DataInfoId>) -> Vec<FailoverRow> {
    let node = node.unscoped().map_or(node, |it| &**it);
    let others = ask_all(node, |it| it.roles.session, FailoversAt(only.cloned()));
    let mut rows = of_this_node(node, only).await.unwrap_or_default();
    rows.extend(others.await.into_iter().flat_map(|(_, rows)| rows.unwrap_or_default()));
    rows.sort_by(|a, b| (&a.service, &a.center).cmp(&(&b.service, &b.center)));
    rows.dedup_by(|a, b| a.service == b.service && a.center == b.center);
    rows
}

async fn of_this_node(
    node: &dyn AdminNode,
    only: Option<&DataInfoId>,
) -> Result<Vec<FailoverRow>, QueryError> {
    let mut rows = Vec::new();
    let query = |after| Query::Failovers(only.cloned(), after);
    for_each(node, deadline(node), query, async |row: FailoverRow| {
        rows.push(row);
        Ok(())
    })
    .await?;
    Ok(rows)
}

/// Answers another node's query, unless the answer is too large for a link.
pub async fn answer(node: &dyn AdminNode, only: Option<DataInfoId>) -> Option<Vec<u8>> {
    let bytes = encode(&of_this_node(node, only.as_ref()).await.ok()?);
    (bytes.len() <= limits::HTTP_DIGEST_BYTES_MAX).then_some(bytes)
}
