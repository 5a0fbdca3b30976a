//! Searches the services of one node by name, and counts their healthy instances.

use rollcall_base::http::params::data_info_id;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::meta::overrides::effective_instances;
use rollcall_core::model::names::{DataInfoId, NodeId};
use rollcall_core::query::{
    DatumRow, Query, Selection, SharedPublisher, SubscribedRow, contains_ignoring_case,
};
use serde::{Deserialize, Serialize};

use super::{FirstRows, ServicesQuery, survey_cluster};
use crate::gather::{deadline, find_datum, for_each};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::{ServiceFilter, Survey};
use crate::peers::{ask, peer_queries};

peer_queries! {
    Health(of: Vec<DataInfoId>) -> json(Vec<ServiceSummary>) = Console(Survey::Health(of));
}

/// A row of the service list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServiceSummary {
    pub(crate) publishers: u64,
    pub(crate) version: i64,
    pub(crate) clients: u64,
    /// `None` without publishers, or from an older node.
    #[serde(default)]
    pub(crate) health: Option<HealthCounts>,
}

/// The instances of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HealthCounts {
    pub(crate) instances: u64,
    /// Those that are both healthy and enabled.
    pub(crate) healthy: u64,
}

impl ServiceSummary {
    /// Merges another node's row. The newest replica gives the publisher count, and subscribers are
    /// summed, because each is on one node.
    pub(crate) fn add(&mut self, other: Self) {
        if other.version > self.version {
            (self.version, self.publishers) = (other.version, other.publishers);
            self.health = other.health;
        } else if other.version == self.version {
            self.health = self.health.or(other.health);
        }
        self.clients = self.clients.saturating_add(other.clients);
    }
}

pub(crate) type ServiceRows = FirstRows<String, ServiceSummary>;

/// The matching services that this node stores or has subscribers for.
pub(crate) async fn local_services(
    node: &dyn AdminNode,
    search: &ServiceFilter,
) -> Result<ServiceRows, QueryError> {
    let (until, mut rows) = (deadline(node), ServiceRows::new());
    let mut add = |id: &DataInfoId, summary: ServiceSummary| {
        if !contains_ignoring_case(id.data_id(), &search.named) {
            return;
        }
        let id = id.to_string();
        if id > search.after
            && let Some(entry) = rows.entry(id)
        {
            entry.or_default().add(summary);
        }
    };
    let query = |after| Query::Datums { after };
    for_each(node, until, query, async |datum: DatumRow| {
        let summary = ServiceSummary {
            publishers: datum.publishers,
            version: datum.version,
            ..ServiceSummary::default()
        };
        // A datum without publishers is kept only for its version.
        if datum.publishers > 0 {
            add(&datum.data_info_id, summary);
        }
        Ok(())
    })
    .await?;
    let query = |after| Query::Subscribed { after };
    for_each(node, until, query, async |row: SubscribedRow| {
        let summary = ServiceSummary {
            clients: row.clients,
            ..ServiceSummary::default()
        };
        add(&row.data_info_id, summary);
        Ok(())
    })
    .await?;
    // Instances are parsed only for the rows of the page.
    for (id, summary) in &mut rows.rows {
        if let (1.., Ok(id)) = (summary.publishers, data_info_id("id", id)) {
            summary.health = Some(count_health(node, until, &id).await?);
        }
    }
    Ok(rows)
}

/// The services of a node that does not know [`Survey::Scan`]. `None` if they are too many, or if it
/// does not respond.
pub(super) async fn of_older_node(
    node: &dyn AdminNode,
    peer: NodeId,
    named: &str,
) -> Option<Vec<(DataInfoId, ServiceSummary)>> {
    let (mut all, mut after) = (Vec::new(), String::new());
    for _ in 0..limits::LISTING_OLDER_PAGES_MAX {
        let named = named.to_owned();
        let survey = ServicesQuery(ServiceFilter { named, after });
        let (rows, next) = ask(node, peer, survey).await.ok()?.page();
        let parsed = |(id, summary): (String, _)| Some((data_info_id("id", &id).ok()?, summary));
        all.extend(rows.into_iter().filter_map(parsed));
        let Some(next) = next else {
            return Some(all);
        };
        after = next;
    }
    None
}

/// The instance counts of some services, each from the node with its newest list.
pub(crate) async fn cluster_health(
    node: &dyn AdminNode,
    services: &[DataInfoId],
) -> Vec<Option<HealthCounts>> {
    let survey = Health(services.to_vec());
    let results = survey_cluster(node, survey, local_health(node, services)).await;
    let mut merged = vec![ServiceSummary::default(); services.len()];
    for (_, summaries) in results.by_node {
        let pairs = merged.iter_mut().zip(summaries);
        pairs.for_each(|(merged, summary)| merged.add(summary));
    }
    merged.into_iter().map(|summary| summary.health).collect()
}

/// The version and instance counts of each service, as far as this node stores it.
pub(super) async fn local_health(
    node: &dyn AdminNode,
    services: &[DataInfoId],
) -> Result<Vec<ServiceSummary>, QueryError> {
    let (until, mut summaries) = (deadline(node), Vec::new());
    for id in services.iter().take(limits::CONSOLE_ROWS_MAX) {
        let mut summary = ServiceSummary::default();
        if let Some(datum) = find_datum(node, id).await? {
            summary.version = datum.version;
            summary.health = Some(count_health(node, until, id).await?);
        }
        summaries.push(summary);
    }
    Ok(summaries)
}

async fn count_health(
    node: &dyn AdminNode,
    until: Instant,
    id: &DataInfoId,
) -> Result<HealthCounts, QueryError> {
    let mut counts = HealthCounts::default();
    let query = |after| Query::StoredPublishers {
        selection: Selection::DataInfoId(id.clone()),
        after,
    };
    for_each(node, until, query, async |row: SharedPublisher| {
        let meta = node.meta();
        for it in effective_instances(&meta, id, &row.publisher) {
            counts.instances += 1;
            counts.healthy += u64::from(it.instance.healthy && it.instance.enabled);
        }
        Ok(())
    })
    .await?;
    Ok(counts)
}
