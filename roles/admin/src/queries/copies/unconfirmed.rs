//! The registrations that an isolated node has accepted in degraded mode. No owner has confirmed them, so the
//! copies lack them.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_core::query::{Query, Selection, SharedPublisher};
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::Publisher;

use crate::node::{AdminNode, QueryError};
use crate::queries::gather::{deadline, for_each};

/// The publishers of this node's clients. It is empty unless the node is isolated.
#[derive(Default)]
pub(crate) struct OwnPublishers(BTreeMap<DataInfoId, BTreeMap<RegisterId, Arc<Publisher>>>);

impl OwnPublishers {
    pub(crate) async fn read(
        node: &dyn AdminNode,
        selection: Selection,
    ) -> Result<Self, QueryError> {
        let mut own = Self::default();
        if !node.facts().is_isolated {
            return Ok(own);
        }
        let query = |after| Query::Publishers { selection: selection.clone(), after };
        for_each(node, deadline(node), query, async |row: SharedPublisher| {
            let of_service = own.0.entry(row.data_info_id).or_default();
            of_service.insert(row.publisher.register_id.clone(), row.publisher);
            Ok(())
        })
        .await?;
        Ok(own)
    }

    pub(crate) fn services(&self) -> impl Iterator<Item = &DataInfoId> {
        self.0.keys()
    }

    pub(crate) fn of(&self, service: &DataInfoId) -> impl Iterator<Item = &Arc<Publisher>> {
        self.0.get(service).into_iter().flat_map(BTreeMap::values)
    }

    /// Whether one of them takes the place of a publisher in a copy.
    pub(crate) fn replaces(&self, service: &DataInfoId, copied: &Publisher) -> bool {
        self.0.get(service).is_some_and(|it| it.contains_key(&copied.register_id))
    }
}
