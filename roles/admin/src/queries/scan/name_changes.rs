//! Follows the names of the cluster's services, with work that depends only on the changes.
//!
//! A cursor holds for one core of one process, and for the slots that it was asked for. After any
//! other assignment, the reader is told of a gap, and lists all names again.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use rollcall_cluster::slots::SlotSet;
use rollcall_core::limits;
use rollcall_core::query::names::{ByName, NameChanges, NameFollow};
use rollcall_core::query::{Query, QueryResult};
use rollcall_protocol::model::names::CoreId;

use super::budget::Pacer;
use super::cluster::{ClusterScan, Coverage, Part, ScanError};
use super::names::{NameScan, ServiceKind};
use super::page::{Page, PagedQuery};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::{CatalogPeerQuery, ScanPosition};
use crate::queries::copies::lacking_slots;
use crate::queries::peers::peer_queries;

peer_queries! {
    Changes(follow: NameFollow, slots: Option<Vec<u64>>) -> bincode(NameChanges)
        = Catalog(CatalogPeerQuery::NameChanges(follow, slots));
}

impl PagedQuery for Changes {
    type Row = NameChanges;

    fn for_page(&self, slots: Option<SlotSet>, _: ScanPosition) -> Self {
        Self(self.0.clone(), slots.map(SlotSet::into_words))
    }

    async fn read_local(self, node: &dyn AdminNode) -> Result<Option<NameChanges>, QueryError> {
        Ok(read_local(node, &self.0, self.1).await)
    }

    fn into_page(response: NameChanges) -> Page<NameChanges> {
        Page { rows: vec![response], next: None, lost: SlotSet::default() }
    }
}

/// Returns `None` if the changes are unknown, or differ from what clients are shown.
pub async fn follow(node: &dyn AdminNode, follow: NameFollow) -> Option<NameChanges> {
    if node.facts().is_isolated || node.meta().is_push_stopped() {
        return None;
    }
    let mut merged = NameChanges::default();
    let on_page = async |_: &mut Part<()>, responses: Vec<NameChanges>| {
        responses.into_iter().for_each(|it| merged.merge(it));
        Ok::<_, ScanError>(())
    };
    let coverage = Coverage::Slots { only: None, move_timeout: Duration::ZERO };
    ClusterScan::new(node).read(&Changes(follow, None), coverage, on_page).await.ok()?;
    Some(merged)
}

/// All services of an instance id that have publishers. An isolated node does not know them.
pub async fn all(node: &dyn AdminNode, instance_id: &str) -> Option<BTreeSet<ByName>> {
    let scan = NameScan {
        instance_id: Some(instance_id),
        kind: ServiceKind::Published,
        ..NameScan::default()
    };
    let found = scan.run(&Pacer::new(node)).await.ok().filter(|_| !node.facts().is_isolated)?;
    Some(found.names.into_keys().collect())
}

/// The changes on this node's cores. Returns `None` unless it has had the slots all the while.
pub(crate) async fn read_local(
    node: &dyn AdminNode,
    follow: &NameFollow,
    words: Option<Vec<u64>>,
) -> Option<NameChanges> {
    let reading = (node.cluster().map(|it| it.node), node.facts().started_ms, words.clone());
    let slots = words.map(SlotSet::from_words);
    let assigned = slots.as_ref().zip(node.slot_table().map(|it| it.count()));
    let has_slots =
        async || lacking_slots(node, slots.as_ref()).await.is_ok_and(|it| it.is_empty());
    let mut all = has_slots().await.then(NameChanges::default)?;
    for core in (0..node.facts().cores).map(CoreId) {
        let source = BuildHasherDefault::<DefaultHasher>::new().hash_one((&reading, core));
        let query = Query::NameChanges(follow.cursors.get(&source).copied());
        let (position, changes) = loop {
            match node.query_core(core, query.clone()).await.ok()? {
                QueryResult::NameChanges(Some(page)) => break page,
                QueryResult::NameChanges(None) => {}
                _ => return None,
            }
        };
        all.cursors.insert(source, position);
        all.has_gap |= changes.is_none();
        all.changes.extend(changes.into_iter().flatten().filter(|(id, _)| {
            follow.instance_ids.contains(id.instance_id())
                && assigned
                    .is_none_or(|(slots, count)| slots.contains(count.slot_of(id.ring_hash())))
        }));
    }
    if all.changes.iter().map(|(id, _)| id.len()).sum::<usize>() > limits::LISTING_PAGE_BYTES {
        (all.changes, all.has_gap) = (Vec::new(), true);
    }
    has_slots().await.then_some(all)
}
