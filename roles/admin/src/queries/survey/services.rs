//! The counts that the list of services shows for each one.

use rollcall_core::query::{Query, Selection, SharedPublisher};
use rollcall_meta_core::overrides::effective_instances;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use serde::{Deserialize, Serialize};

use crate::node::{AdminNode, QueryError};
use crate::queries::gather::for_each;

/// A row of the service list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSummary {
    pub publishers: u64,
    pub version: i64,
    pub clients: u64,
    /// `None` if the instances were not counted.
    pub health: Option<HealthCounts>,
}

/// The instances of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCounts {
    pub instances: u64,
    /// Those that are both healthy and enabled.
    pub healthy: u64,
}

impl HealthCounts {
    /// Whether the service has instances, and all are healthy.
    pub fn is_whole(self) -> bool {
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
    pub fn known_health(&self) -> Option<HealthCounts> {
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
