//! Reads one page of the services that this node stores, for itself or for another node.

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_core::cluster::slots::Slot;
use rollcall_core::limits;
use rollcall_core::model::names::{CoreId, DataInfoId};
use rollcall_core::model::publisher::Publisher;
use rollcall_core::query::{PageCursor, Query, QueryResult, Selection};
use serde::{Deserialize, Serialize};

use crate::copies::lacking_slots;
use crate::gather::unexpected_answer;
use crate::node::{AdminNode, QueryError};
use crate::peer_query::PageRequest;

/// A service and one of its publishers, or `None` if only names were requested.
pub(super) type PageRow = (DataInfoId, Option<Arc<Publisher>>);

/// The answer to a [`PageRequest`].
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ScanPage {
    /// The rows of one service follow each other, also across pages.
    pub(super) rows: Vec<PageRow>,
    /// The start of the next page.
    pub(super) next: Option<(u16, PageCursor)>,
    /// The requested slots that this node did not have all the while. Their rows may be incomplete.
    pub(super) lost: BTreeSet<Slot>,
}

/// Collects slices from the cores until the page is full.
pub(super) async fn read(
    node: &dyn AdminNode,
    request: &PageRequest,
) -> Result<ScanPage, QueryError> {
    let (cores, table) = (node.facts().cores, node.slot_table());
    let is_selected = |id: &DataInfoId| {
        let slot = table.as_ref().map(|table| table.slot_of(id));
        let slots = request.slots.as_ref().zip(slot);
        request.filter.matches(id) && slots.is_none_or(|(slots, slot)| slots.contains(&slot))
    };
    let mut page = ScanPage {
        rows: Vec::new(),
        next: Some(request.start.clone()),
        lost: lacking_slots(node, request.slots.as_ref()).await?,
    };
    let (until, mut bytes) = (node.monotonic() + limits::CATALOG_PAGE_TIME, 0);
    while let Some((core, after)) = page.next.take().filter(|(core, _)| *core < cores) {
        let (rows, next) = read_slice(node, CoreId(core), after, request.has_publishers).await?;
        for (id, publisher) in rows.into_iter().filter(|(id, _)| is_selected(id)) {
            bytes += id.len() + publisher.as_ref().map_or(0, |it| it.weight());
            page.rows.push((id, publisher));
        }
        page.next = Some(next.map_or((core + 1, PageCursor::Start), |next| (core, next)));
        if bytes >= limits::CATALOG_PAGE_BYTES || node.monotonic() >= until {
            break;
        }
    }
    page.lost.extend(lacking_slots(node, request.slots.as_ref()).await?);
    Ok(page)
}

async fn read_slice(
    node: &dyn AdminNode,
    core: CoreId,
    after: PageCursor,
    has_publishers: bool,
) -> Result<(Vec<PageRow>, Option<PageCursor>), QueryError> {
    let query = if has_publishers {
        let selection = Selection::All;
        Query::StoredPublishers { selection, after }
    } else {
        Query::Datums { after }
    };
    match node.query_core(core, query).await? {
        QueryResult::Publishers(slice) => {
            let rows = slice.rows.into_iter();
            let rows = rows.map(|row| (row.data_info_id, Some(row.publisher)));
            Ok((rows.collect(), slice.next))
        }
        QueryResult::Datums(slice) => {
            let rows = slice.rows.into_iter().filter(|row| row.publishers > 0);
            let rows = rows.map(|row| (row.data_info_id, None));
            Ok((rows.collect(), slice.next))
        }
        other => Err(unexpected_answer(core, &other)),
    }
}
