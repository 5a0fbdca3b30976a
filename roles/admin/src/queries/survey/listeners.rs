//! The listeners of a config entry, on all session nodes.

use std::net::SocketAddr;
use std::sync::Arc;

use rollcall_base::admin_api::config_store::ClusterListeners;
use rollcall_core::config_store::ListenerQuery;
use rollcall_core::limits;
use rollcall_core::query::{Query, QueryResult};
use rollcall_meta_core::config_store::ConfigKey;
use rollcall_protocol::model::listeners::{ListenerList, ListenerState};
use rollcall_protocol::model::names::CoreId;

use super::SurveyResults;
use crate::node::{AdminNode, QueryError};
use crate::peer_query::Survey;
use crate::queries::gather::{cores, unexpected_answer};
use crate::queries::peers::{ask_all, peer_queries};

peer_queries! {
    ListenersQuery(key: ConfigKey) -> json(ListenerList) = Console(Survey::Listeners(key));
    ListenersAfter(key: ConfigKey, after: Option<ListenerPosition>) -> json(ListenerList)
        = Console(Survey::ListenersAfter(key, after));
}

/// Listeners are sorted by state and address. A page starts after such a position.
pub type ListenerPosition = (ListenerState, SocketAddr);

/// The number of listeners, and a sample that takes one query to each core.
pub(crate) async fn cluster_listeners(node: &dyn AdminNode, key: &ConfigKey) -> ClusterListeners {
    merge(samples(node, key).await)
}

/// The number of listeners, one page of them, and its last position if more follow.
pub(crate) async fn cluster_page(
    node: &dyn AdminNode,
    key: &ConfigKey,
    after: Option<ListenerPosition>,
) -> (ClusterListeners, Option<ListenerPosition>) {
    let mut results = samples(node, key).await;
    let mut total = 0_usize;
    for index in 0..results.by_node.len() {
        let sample = std::mem::take(&mut results.by_node[index].1);
        total = total.saturating_add(sample.count);
        let page = if sample.count > limits::CONSOLE_REGISTRATIONS_MAX {
            let query = ListenersAfter(key.clone(), after);
            results.ask_again(node, index, query, local_page(node, key, after)).await
        } else {
            None
        };
        results.by_node[index].1 = page.unwrap_or_else(|| following(sample, after));
    }
    let mut page = merge(results);
    let has_more = page.list.count > page.list.listeners.len();
    let next = page.list.listeners.last().filter(|_| has_more).map(|it| (it.state, it.address));
    page.list.count = total;
    (page, next)
}

async fn samples(node: &dyn AdminNode, key: &ConfigKey) -> SurveyResults<ListenerList> {
    let others = ask_all(node, |it| it.roles.session, ListenersQuery(key.clone()));
    SurveyResults::new(node, local_listeners(node, key).await.ok(), others.await)
}

fn merge(results: SurveyResults<ListenerList>) -> ClusterListeners {
    let mut list = ListenerList::default();
    for (name, mut of_node) in results.by_node {
        for row in &mut of_node.listeners {
            row.node = name.clone();
        }
        list.merge(of_node);
    }
    ClusterListeners { list, unanswered: results.unresponsive }
}

/// Keeps and counts the rows that follow a position.
fn following(mut list: ListenerList, after: Option<ListenerPosition>) -> ListenerList {
    list.listeners.retain(|it| Some((it.state, it.address)) > after);
    list.count = list.listeners.len();
    list
}

/// The number of this node's listeners, and a sample of them.
pub(super) async fn local_listeners(
    node: &dyn AdminNode,
    key: &ConfigKey,
) -> Result<ListenerList, QueryError> {
    let mut list = ListenerList::default();
    for core in cores(node) {
        list.merge(read_slice(node, core, ListenerQuery::sample(key)).await?);
    }
    Ok(list)
}

/// The first of this node's listeners that follow a position. The count exceeds their number if more follow.
pub(super) async fn local_page(
    node: &dyn AdminNode,
    key: &ConfigKey,
    after: Option<ListenerPosition>,
) -> Result<ListenerList, QueryError> {
    let mut list = ListenerList::default();
    for core in cores(node) {
        let mut next = Some(0);
        while let Some(skipped) = next {
            let examined = limits::QUERY_SCAN_ENTRIES_MAX;
            let query = ListenerQuery { key: key.clone(), skipped, examined, after };
            let slice = read_slice(node, core, query).await?;
            next = Some(skipped + examined).filter(|end| *end < slice.count);
            list.merge(ListenerList { count: slice.listeners.len(), ..slice });
        }
    }
    Ok(list)
}

async fn read_slice(
    node: &dyn AdminNode,
    core: CoreId,
    query: ListenerQuery,
) -> Result<ListenerList, QueryError> {
    match node.query_core(core, Query::Listeners(Arc::new(query))).await? {
        QueryResult::Listeners(slice) => Ok(slice),
        other => Err(unexpected_answer(core, &other)),
    }
}
