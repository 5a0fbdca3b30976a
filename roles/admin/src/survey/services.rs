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

use super::{FirstRows, ServicesQuery};
use crate::gather::{deadline, for_each};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::ServiceFilter;
use crate::peers::ask;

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

impl HealthCounts {
    /// Whether the service has instances, and all are healthy.
    pub(crate) fn is_whole(self) -> bool {
        self.healthy >= self.instances.max(1)
    }

    pub(super) fn add(&mut self, node: &dyn AdminNode, row: &SharedPublisher) {
        for it in effective_instances(&node.meta(), &row.data_info_id, &row.publisher) {
            self.instances += 1;
            self.healthy += u64::from(it.instance.healthy && it.instance.enabled);
        }
    }
}

impl ServiceSummary {
    /// `None` if the instances were not counted, or if no published value is an address.
    pub(crate) fn known_health(&self) -> Option<HealthCounts> {
        let counted = self.health.filter(|it| it.instances > 0);
        counted.or((self.publishers == 0).then(HealthCounts::default))
    }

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
        let summary = ServiceSummary { clients: row.clients, ..ServiceSummary::default() };
        if !row.is_lookup {
            add(&row.data_info_id, summary);
        }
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

/// The services of a node that does not know `Survey::Scan`. `None` if they are too many, or if it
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

pub(super) async fn count_health(
    node: &dyn AdminNode,
    until: Instant,
    id: &DataInfoId,
) -> Result<HealthCounts, QueryError> {
    let mut counts = HealthCounts::default();
    let query =
        |after| Query::StoredPublishers { selection: Selection::DataInfoId(id.clone()), after };
    for_each(node, until, query, async |row: SharedPublisher| {
        counts.add(node, &row);
        Ok(())
    })
    .await?;
    Ok(counts)
}
