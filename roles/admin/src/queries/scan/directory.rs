//! Reads sorted service names from the directories of the nodes that have the slots.
//!
//! Each node answers for all the slots that it is asked for or for none. If that leaves a slot
//! unread, the caller reads all services instead, and waits for slots that move.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::slots::SlotSet;
use rollcall_core::limits;
use rollcall_core::query::names::{ByName, NamePage, NameQuery};
use rollcall_core::query::{Query, QueryResult};
use rollcall_protocol::model::names::{CoreId, DataInfoId};

use super::cluster::{ClusterScan, Coverage, Part, ScanError};
use super::page::{Page, PagedQuery};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::{CatalogPeerQuery, ScanPosition};
use crate::queries::copies::lacking_slots;
use crate::queries::peers::peer_queries;

peer_queries! {
    Names(query: NameQuery) -> bincode(NamePage) = Catalog(CatalogPeerQuery::names(query));
}

/// A node's response is a single row. The next names start where the merged responses end, so they
/// need another read.
impl PagedQuery for Names {
    type Row = NamePage;

    fn for_page(&self, slots: Option<SlotSet>, _: ScanPosition) -> Self {
        Self(NameQuery { slots, ..self.0.clone() })
    }

    async fn read_local(self, node: &dyn AdminNode) -> Result<Option<NamePage>, QueryError> {
        Ok(read_local(node, self.0).await)
    }

    fn into_page(response: NamePage) -> Page<NamePage> {
        Page { rows: vec![response], next: None, lost: SlotSet::default() }
    }
}

/// The first services of a namespace or group.
pub(crate) struct FirstNames {
    /// The number of all matching services, including those after the first.
    pub count: usize,
    /// Each service, and whether it has publishers.
    pub names: BTreeMap<ByName, bool>,
}

/// Finds at least the first `query.names_max` services, among those of the query and the `created` ones.
pub(super) async fn first_names(
    node: &dyn AdminNode,
    mut query: NameQuery,
    mut created: Vec<DataInfoId>,
) -> Option<FirstNames> {
    created.retain(|id| query.covers(id));
    if created.len() <= limits::QUERY_ROWS_MAX {
        query.uncounted.clone_from(&created);
    } else {
        query.names_max = usize::MAX;
    }
    let mut names = BTreeMap::from_iter(created.into_iter().map(|id| (ByName(id), false)));
    let mut scan = ClusterScan::new(node);
    let until = node.monotonic() + limits::CATALOG_TIMEOUT;
    while node.monotonic() < until {
        // The directories lack what an isolated node has accepted.
        if node.facts().is_isolated && node.cluster().is_some() {
            return None;
        }
        let page = read_merged(&mut scan, query.clone()).await.ok()?;
        query.names_max = query.names_max.saturating_sub(page.names.len());
        names.extend(page.names.into_iter().map(|name| (name, true)));
        let count = match page.end {
            None => names.len(),
            Some(end) if query.names_max == 0 => {
                names.retain(|name, _| *name <= end);
                page.count.saturating_add(query.uncounted.len())
            }
            end => {
                query.after = end;
                continue;
            }
        };
        return Some(FirstNames { count, names });
    }
    None
}

async fn read_merged(scan: &mut ClusterScan<'_>, query: NameQuery) -> Result<NamePage, ScanError> {
    let mut merged = NamePage::default();
    let on_page = async |_: &mut Part<()>, responses: Vec<NamePage>| {
        responses.into_iter().for_each(|it| merged.merge(it));
        Ok::<_, ScanError>(())
    };
    let coverage = Coverage::Slots { only: None, move_timeout: Duration::ZERO };
    scan.read(&Names(query), coverage, on_page).await?;
    Ok(merged)
}

/// Merges the pages of this node's cores. Returns `None` unless it has had the slots all the while.
pub(crate) async fn read_local(node: &dyn AdminNode, query: NameQuery) -> Option<NamePage> {
    let query = Arc::new(query);
    let has_slots =
        async || lacking_slots(node, query.slots.as_ref()).await.is_ok_and(|it| it.is_empty());
    let mut page = has_slots().await.then(NamePage::default)?;
    for core in (0..node.facts().cores).map(CoreId) {
        loop {
            match node.query_core(core, Query::Names(Arc::clone(&query))).await.ok()? {
                QueryResult::Names(Some(of_core)) => break page.merge(of_core),
                QueryResult::Names(None) => {}
                _ => return None,
            }
        }
        page.truncate(limits::LISTING_PAGE_BYTES);
    }
    has_slots().await.then_some(page)
}
