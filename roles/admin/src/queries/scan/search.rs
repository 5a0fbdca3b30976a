//! The view of the console and the admin API: the rows of all nodes that match a search.

use rollcall_cluster::slots::SlotSet;
use rollcall_protocol::model::names::Name;

use super::cluster::{ClusterScan, Coverage, Part};
use super::page::{Page, PagedQuery};
use super::rows::{self, ScanRow};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::{RowFilter, ScanPosition, ScanRequest, ScanTable, Survey};
use crate::queries::peers::peer_queries;

peer_queries! {
    RowPage(request: ScanRequest) -> json(Page<ScanRow>) = Console(Survey::Scan(request));
}

impl PagedQuery for RowPage {
    type Row = ScanRow;

    fn for_page(&self, _: Option<SlotSet>, from: ScanPosition) -> Self {
        Self(ScanRequest { from, ..self.0.clone() })
    }

    async fn read_local(self, node: &dyn AdminNode) -> Result<Option<Page<ScanRow>>, QueryError> {
        rows::read(node, &self.0).await.map(Some)
    }

    fn into_page(response: Page<ScanRow>) -> Page<ScanRow> {
        response
    }
}

/// Passes each matching row to `each`, with the name of its node. Fails if `each` or this node does.
pub(crate) async fn search_rows(
    scan: &mut ClusterScan<'_>,
    table: ScanTable,
    filter: &RowFilter,
    mut each: impl AsyncFnMut(Name, ScanRow) -> Result<(), QueryError>,
) -> Result<(), QueryError> {
    let coverage = match table {
        ScanTable::Datums | ScanTable::Listed => Coverage::Nodes(|it| it.roles.data),
        _ => Coverage::Nodes(|it| it.roles.session),
    };
    let request = ScanRequest { table, filter: filter.clone(), from: ScanPosition::default() };
    let on_page = async |part: &mut Part<()>, rows: Vec<ScanRow>| {
        for row in rows {
            each(Name::clone(&part.source.name), row).await?;
        }
        Ok::<_, QueryError>(())
    };
    scan.read(&RowPage(request), coverage, on_page).await?;
    Ok(())
}
