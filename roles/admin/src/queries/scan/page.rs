//! A page of any table: how a scan requests it, and how a node fills it from its cores.

use rollcall_cluster::slots::SlotSet;
use rollcall_core::limits;
use rollcall_core::query::{PageCursor, Query, QueryResult, ResultPage};
use rollcall_protocol::model::names::CoreId;
use serde::{Deserialize, Serialize};

use crate::node::{AdminNode, QueryError};
use crate::peer_query::ScanPosition;
use crate::queries::gather::unexpected_answer;
use crate::queries::peers::PeerQuery;

/// A query that a scan repeats for each node and page.
pub(super) trait PagedQuery: PeerQuery {
    type Row: 'static;

    /// The same query for the page at `from`. Without `slots`, it selects all rows of a node.
    fn for_page(&self, slots: Option<SlotSet>, from: ScanPosition) -> Self;

    /// This node's response. With `None`, the scan turns to another copy; an error ends it.
    async fn read_local(self, node: &dyn AdminNode) -> Result<Option<Self::Response>, QueryError>;

    fn into_page(response: Self::Response) -> Page<Self::Row>;
}

/// The selected rows of a table of which every core has a part.
pub(super) trait Table {
    type Row;

    /// The query for a core's next slice.
    fn query(&self, after: PageCursor) -> Query;

    /// The matching rows of a core's answer. An answer of another kind is returned unchanged.
    fn select(&self, answer: QueryResult) -> Result<ResultPage<Self::Row>, Box<QueryResult>>;

    /// About the size of a row in a message.
    fn bytes(row: &Self::Row) -> usize;
}

/// Some rows of a node. The names and the order of the fields are part of the link protocol.
#[derive(Serialize, Deserialize)]
pub struct Page<R> {
    pub(super) rows: Vec<R>,
    /// The start of the next page, or `None` after the last.
    pub(super) next: Option<ScanPosition>,
    /// The requested slots that the node did not have all the while. Their rows may be incomplete.
    #[serde(default)]
    pub(super) lost: SlotSet,
}

/// Collects slices until the page is full. A page also ends after a fixed time, so it may be empty
/// although more rows follow.
pub(super) async fn fill<T: Table>(
    node: &dyn AdminNode,
    table: T,
    mut from: ScanPosition,
) -> Result<Page<T::Row>, QueryError> {
    let cores = node.facts().cores;
    let until = node.monotonic() + limits::LISTING_PAGE_TIME;
    let mut rows = Vec::new();
    let mut bytes = 0;
    while from.core < cores {
        let core = CoreId(from.core);
        let answer = node.query_core(core, table.query(from.after)).await?;
        let slice = table.select(answer).map_err(|other| unexpected_answer(core, &other))?;
        bytes += slice.rows.iter().map(T::bytes).sum::<usize>();
        rows.extend(slice.rows);
        from = match slice.next {
            Some(after) => ScanPosition { core: core.0, after },
            None => ScanPosition { core: core.0 + 1, after: PageCursor::Start },
        };
        if bytes >= limits::LISTING_PAGE_BYTES || node.monotonic() >= until {
            break;
        }
    }
    Ok(Page { rows, next: (from.core < cores).then_some(from), lost: SlotSet::default() })
}

/// Converts the rows of a slice, and drops those for which `select` returns `None`.
pub(super) fn convert<T, R>(
    slice: ResultPage<T>,
    select: impl Fn(T) -> Option<R>,
) -> ResultPage<R> {
    ResultPage { rows: slice.rows.into_iter().filter_map(select).collect(), next: slice.next }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rollcall_cluster::slots::Slot;
    use rollcall_raft::database::encode;

    use super::*;

    #[test]
    fn the_binary_layout_of_a_page_never_changes() {
        let next = Some(ScanPosition { core: 3, after: PageCursor::at(9) });
        let page = Page { rows: vec!["row"], next, lost: vec![Slot(70), Slot(2)].into() };

        let expected =
            (vec!["row"], Some((3_u16, PageCursor::at(9))), BTreeSet::from([Slot(2), Slot(70)]));
        assert_eq!(encode(&page), encode(&expected));
    }
}
