//! The services that this node stores in some slots, with or without their publishers.

use std::sync::Arc;

use rollcall_cluster::slots::SlotTable;
use rollcall_core::query::{PageCursor, Query, QueryResult, ResultPage, Selection};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;

use super::page::{self, Page, Table, convert};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::PageRequest;
use crate::queries::copies::lacking_slots;

/// A service and one of its publishers, or `None` if only names were requested. The rows of one
/// service follow each other, also across pages.
pub(super) type StoredRow = (DataInfoId, Option<Arc<Publisher>>);

/// Reads one page, for this node or for another.
pub async fn read(
    node: &dyn AdminNode,
    request: &PageRequest,
) -> Result<Page<StoredRow>, QueryError> {
    let table = StoredServices { request, slot_table: node.slot_table() };
    let mut lost = lacking_slots(node, request.slots.as_ref()).await?;
    let page = page::fill(node, table, request.start.clone()).await?;
    lost.insert_all(&lacking_slots(node, request.slots.as_ref()).await?);
    Ok(Page { lost, ..page })
}

struct StoredServices<'a> {
    request: &'a PageRequest,
    slot_table: Option<SlotTable>,
}

impl StoredServices<'_> {
    fn is_selected(&self, id: &DataInfoId) -> bool {
        let slots = self.request.slots.as_ref().zip(self.slot_table.as_ref());
        self.request.filter.matches(id)
            && slots.is_none_or(|(slots, table)| slots.contains(table.slot_of(id)))
    }
}

impl Table for StoredServices<'_> {
    type Row = StoredRow;

    fn query(&self, after: PageCursor) -> Query {
        if self.request.has_publishers {
            Query::StoredPublishers { selection: Selection::All, after }
        } else {
            Query::Datums { after }
        }
    }

    fn select(&self, answer: QueryResult) -> Result<ResultPage<StoredRow>, Box<QueryResult>> {
        match answer {
            QueryResult::Publishers(slice) => Ok(convert(slice, |row| {
                let is_match = self.is_selected(&row.data_info_id);
                is_match.then_some((row.data_info_id, Some(row.publisher)))
            })),
            QueryResult::Datums(slice) => Ok(convert(slice, |row| {
                let is_match = row.publishers > 0 && self.is_selected(&row.data_info_id);
                is_match.then_some((row.data_info_id, None))
            })),
            other => Err(Box::new(other)),
        }
    }

    fn bytes((id, publisher): &StoredRow) -> usize {
        id.len() + publisher.as_ref().map_or(0, |it| it.weight())
    }
}
