//! Cluster-wide queries for the console and the admin API. Each node returns at most one page of
//! rows, however many match.
//!
//! Rows are sorted. A row on the first page overall is also on the first page of every node that
//! has it, so merging those pages is enough.

pub mod busiest;
pub mod centers;
pub mod connections;
pub mod cut_offs;
pub mod health;
pub(crate) mod listen_statuses;
pub mod listeners;
pub mod listing;
pub mod load;
pub mod pressure;
pub mod service;
pub mod services;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use rollcall_core::limits;
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::{Name, NodeId};
use serde::{Deserialize, Serialize};

use super::peers::{PeerQuery, ask, ask_all, peer_queries};
use super::scan;
use crate::node::AdminNode;
use crate::peer_query::{ConnectionFilter, PeerError, Survey};

peer_queries! {
    pub ConnectionsQuery(filter: ConnectionFilter) -> json(connections::ConnectionMatches)
        = Console(Survey::Connections(filter));
}

/// This node's result as JSON, or `None` if a core does not respond.
pub async fn answer(node: &dyn AdminNode, survey: &Survey) -> Option<Vec<u8>> {
    let json = match survey {
        Survey::Service(id) => serde_json::to_vec(&service::local_service(node, id, 0).await.ok()?),
        Survey::ServiceFrom(id, skipped) => {
            serde_json::to_vec(&service::local_service(node, id, *skipped).await.ok()?)
        }
        Survey::Connections(filter) => {
            serde_json::to_vec(&connections::local_connections(node, filter).await.ok()?)
        }
        Survey::Busiest(named) => {
            serde_json::to_vec(&busiest::local_busiest(node, named).await.ok()?)
        }
        Survey::Followed(of) => {
            serde_json::to_vec(&busiest::local_subscriber_counts(node, of).await.ok()?)
        }
        Survey::Scan(request) => serde_json::to_vec(&scan::rows::read(node, request).await.ok()?),
        Survey::Health(of) => serde_json::to_vec(&health::local_health(node, of).await.ok()?),
        Survey::Listeners(key) => {
            serde_json::to_vec(&listeners::local_listeners(node, key).await.ok()?)
        }
        Survey::ListenersAfter(key, after) => {
            serde_json::to_vec(&listeners::local_page(node, key, *after).await.ok()?)
        }
        Survey::Listens(selection) => {
            serde_json::to_vec(&listen_statuses::local_listens(node, selection).await.ok()?)
        }
        Survey::CutOffs(edits) => {
            serde_json::to_vec(&cut_offs::local_cut_offs(node, edits).await.ok()?)
        }
        Survey::Centers => serde_json::to_vec(&centers::local_reports(node).await.ok()?),
        Survey::Pressure => serde_json::to_vec(&node.facts().pressure),
        Survey::Load => serde_json::to_vec(&load::local_load(node).await.ok()?),
    };
    json.ok()
}

pub struct SurveyResults<T> {
    /// Each result with its node's name, which is empty on a standalone node.
    pub by_node: Vec<(Name, T)>,
    /// The nodes that did not respond.
    pub unresponsive: Vec<Name>,
    /// The peer of each result, or `None` for this node.
    peers: Vec<Option<NodeId>>,
}

/// Asks all other session and data nodes at once. `local` computes this node's own result.
pub async fn survey_cluster<Q: PeerQuery, E>(
    node: &dyn AdminNode,
    query: Q,
    local: impl Future<Output = Result<Q::Response, E>>,
) -> SurveyResults<Q::Response> {
    let others = ask_all(node, |it| it.roles.session || it.roles.data, query);
    SurveyResults::new(node, local.await.ok(), others.await)
}

impl<T> SurveyResults<T> {
    pub(crate) fn new(
        node: &dyn AdminNode,
        own: Option<T>,
        others: Vec<(NodeRecord, Result<T, PeerError>)>,
    ) -> Self {
        let own_name = node.cluster().and_then(|it| it.name_of(it.node).cloned());
        let own = (None, own_name.unwrap_or_default(), own);
        let others = others.into_iter().map(|(peer, it)| (Some(peer.id), peer.name, it.ok()));
        let mut results = Self { by_node: Vec::new(), unresponsive: Vec::new(), peers: Vec::new() };
        for (peer, name, result) in std::iter::once(own).chain(others) {
            match result {
                Some(result) => {
                    results.by_node.push((name, result));
                    results.peers.push(peer);
                }
                None => results.unresponsive.push(name),
            }
        }
        results
    }

    /// Asks the node of the result at `index` for rows that its result lacks. If that fails, the
    /// node is listed as unresponsive.
    async fn ask_again<Q: PeerQuery, E>(
        &mut self,
        node: &dyn AdminNode,
        index: usize,
        query: Q,
        local: impl Future<Output = Result<Q::Response, E>>,
    ) -> Option<Q::Response> {
        let response = match self.peers[index] {
            Some(peer) => ask(node, peer, query).await.ok(),
            None => local.await.ok(),
        };
        let (name, _) = &self.by_node[index];
        if response.is_none() && !self.unresponsive.contains(name) {
            self.unresponsive.push(name.clone());
        }
        response
    }
}

/// The lowest-keyed rows of any number of inserted ones: one page, plus one row that shows whether
/// another page follows.
#[derive(Debug, Serialize, Deserialize)]
pub struct FirstRows<K: Ord, T> {
    pub rows: BTreeMap<K, T>,
}

impl<K: Ord, T> Default for FirstRows<K, T> {
    fn default() -> Self {
        Self { rows: BTreeMap::new() }
    }
}

impl<K: Ord + Clone, T> FirstRows<K, T> {
    /// The entry for `key`, or `None` if it falls beyond the page.
    pub fn entry(&mut self, key: K) -> Option<Entry<'_, K, T>> {
        if self.rows.len() > limits::CONSOLE_ROWS_MAX && !self.rows.contains_key(&key) {
            if self.rows.last_key_value().is_some_and(|(last, _)| *last < key) {
                return None;
            }
            self.rows.pop_last();
        }
        Some(self.rows.entry(key))
    }

    /// The rows of the page, and its last key if more rows follow.
    pub fn page(mut self) -> (BTreeMap<K, T>, Option<K>) {
        if self.rows.len() <= limits::CONSOLE_ROWS_MAX {
            return (self.rows, None);
        }
        self.rows.pop_last();
        let last = self.rows.last_key_value().map(|(last, _)| last.clone());
        (self.rows, last)
    }
}

/// How a message names a node that is in no cluster.
fn this_node() -> Message {
    message!("this_node", "this node")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_keys_are_kept_in_any_insertion_order() {
        let mut first = FirstRows::default();
        for round in 0..3 {
            for number in (0..1_000_u32).rev().chain(0..1_000) {
                if let Some(entry) = first.entry(number) {
                    *entry.or_insert(0) += 1;
                }
            }
            assert_eq!(first.rows.len(), limits::CONSOLE_ROWS_MAX + 1, "{round}");
        }

        let (rows, last) = first.page();

        let most = u32::try_from(limits::CONSOLE_ROWS_MAX).expect("few");
        assert!(rows.keys().copied().eq(0..most));
        assert_eq!(last, Some(most - 1));
        assert!(rows.values().all(|count| *count >= 5), "{rows:?}");
    }
}
