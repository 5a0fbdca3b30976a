//! Reads sorted service names from the directories of the nodes that have the slots.
//!
//! Each node answers for all the slots that it is asked for or for none. If that leaves a slot
//! unread, the caller scans, which also follows slots that move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_core::cluster::slots::Slot;
use rollcall_core::limits;
use rollcall_core::model::names::{CoreId, DataInfoId, NodeId};
use rollcall_core::query::names::{ByName, NamePage, NameQuery};
use rollcall_core::query::{Query, QueryResult};

use crate::copies::{CopySources, lacking_slots};
use crate::node::AdminNode;
use crate::peer_query::{CatalogPeerQuery, PeerError};
use crate::peers::peer_queries;

peer_queries! {
    Names(query: NameQuery) -> bincode(NamePage) = Catalog(CatalogPeerQuery::Names(query));
}

/// The first services of a namespace or group.
pub(crate) struct FirstNames {
    /// The number of all matching services, including those after the first.
    pub(crate) count: usize,
    /// Each service, and whether it has publishers.
    pub(crate) names: BTreeMap<ByName, bool>,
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
    let mut sources = CopySources::new(node);
    let until = node.monotonic() + limits::CATALOG_TIMEOUT;
    while node.monotonic() < until {
        let page = read_cluster(node, &mut sources, &query).await?;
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

async fn read_cluster(
    node: &dyn AdminNode,
    sources: &mut CopySources<'_>,
    query: &NameQuery,
) -> Option<NamePage> {
    if node.cluster().is_none() {
        return read_local(node, query.clone()).await;
    }
    // The directories lack what an isolated node has accepted.
    let table = node.slot_table().filter(|_| !node.facts().is_isolated)?;
    let mut pending = Vec::from_iter(table.count().slots());
    let mut page = NamePage::default();
    while !pending.is_empty() {
        let assigned = sources.assign(&node.slot_table()?, std::mem::take(&mut pending))?;
        let results = read_each(node, sources, query, &assigned).await;
        for ((source, slots), result) in assigned.into_iter().zip(results) {
            match result {
                Ok(of_source) => page.merge(of_source),
                Err(PeerError::TimedOut) => pending.extend(slots),
                Err(_) => {
                    pending.extend(&slots);
                    sources.exclude(source, slots);
                }
            }
        }
    }
    Some(page)
}

/// Asks all nodes at once, and returns their results in the same order.
async fn read_each(
    node: &dyn AdminNode,
    sources: &CopySources<'_>,
    query: &NameQuery,
    assigned: &BTreeMap<NodeId, BTreeSet<Slot>>,
) -> Vec<Result<NamePage, PeerError>> {
    let of = |slots: &BTreeSet<Slot>| NameQuery { slots: Some(slots.clone()), ..query.clone() };
    let mut asked = Vec::new();
    for (&source, slots) in assigned {
        asked.push((!sources.is_local(source)).then(|| sources.ask(source, Names(of(slots)))));
    }
    let mut results = Vec::new();
    for (response, slots) in asked.into_iter().zip(assigned.values()) {
        results.push(match response {
            Some(response) => response.await,
            None => read_local(node, of(slots)).await.ok_or(PeerError::Declined),
        });
    }
    results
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
