//! Reads sorted service names from the directories of their owners.
//!
//! That needs every slot to have a complete owner with link protocol 7. Otherwise the caller scans, which also follows
//! slots that move.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_core::limits;
use rollcall_core::model::names::{CoreId, DataInfoId};
use rollcall_core::query::names::{ByName, NamePage, NameQuery};
use rollcall_core::query::{Query, QueryResult};
use rollcall_io::executor::rt;

use crate::node::AdminNode;
use crate::peer_query::CatalogPeerQuery;
use crate::peers::{ask, peer_queries};

use super::pages::{by_owner, lost_slots};

peer_queries! {
    Names(query: NameQuery) -> bincode(NamePage) = Catalog(CatalogPeerQuery::Names(query));
}

/// The first services of a namespace or group.
pub(super) struct FirstNames {
    /// The number of all.
    pub(super) count: usize,
    /// Each service, and whether it has publishers.
    pub(super) names: BTreeMap<ByName, bool>,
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
    let until = node.monotonic() + limits::CATALOG_TIMEOUT;
    while node.monotonic() < until {
        let page = read_cluster(node, &query).await?;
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

async fn read_cluster(node: &dyn AdminNode, query: &NameQuery) -> Option<NamePage> {
    let Some(me) = node.cluster().map(|it| it.node) else {
        return read_local(node, query.clone()).await;
    };
    let table = node.slot_table().filter(|_| !node.facts().is_isolated)?;
    let all = table.count().slots().collect();
    let mut owners = by_owner(&table, &all);
    if owners.values().map(|slots| slots.len()).sum::<usize>() < all.len() {
        return None;
    }
    let of = |slots| NameQuery {
        slots: Some(slots),
        ..query.clone()
    };
    let local = owners.remove(&me);
    let asked = Vec::from_iter(
        owners
            .into_iter()
            .map(|(owner, slots)| ask(node, owner, Names(of(slots)))),
    );
    let mut page = match local {
        Some(slots) => read_local(node, of(slots)).await?,
        None => NamePage::default(),
    };
    // A peer that is silent is left to the scan, which reports it.
    let merged = async {
        for response in asked {
            page.merge(response.await.ok()?);
        }
        Some(page)
    };
    rt::timeout(limits::CATALOG_PAGE_TIME, merged).await?
}

/// Merges the pages of this node's cores. Returns `None` unless it has served the slots all the while.
pub(super) async fn read_local(node: &dyn AdminNode, query: NameQuery) -> Option<NamePage> {
    let query = Arc::new(query);
    let is_served =
        || lost_slots(node, node.slot_table().as_ref(), query.slots.as_ref()).is_empty();
    let mut page = is_served().then(NamePage::default)?;
    for core in (0..node.facts().cores).map(CoreId) {
        loop {
            match node
                .query_core(core, Query::Names(Arc::clone(&query)))
                .await
                .ok()?
            {
                QueryResult::Names(Some(of_core)) => break page.merge(of_core),
                QueryResult::Names(None) => {}
                _ => return None,
            }
        }
        page.truncate(limits::CATALOG_PAGE_BYTES);
    }
    is_served().then_some(page)
}
