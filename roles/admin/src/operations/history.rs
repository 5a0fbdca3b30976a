//! The history of the whole cluster, for the admin API, the console and `/v1`.
//!
//! Every data node searches its own files, and the node that was asked merges the results.

mod notes;
pub mod subscribers;

use std::sync::Arc;

use rollcall_base::admin_api::history::{ChangeHistory, InstanceChange};
use rollcall_base::config::redaction::redact;
use rollcall_base::http::history::parse_filter;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_base::http::time::utc;
use rollcall_cluster::history::{self, HistoryEntry, HistoryFilter, HistoryPage};
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::cluster_settings::deleted_namespaces::DeletedNamespaces;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::Name;

use crate::node::AdminNode;
use crate::peer_query::HistoryQuery;
use crate::queries::gather;
use crate::queries::peers::{ask_all, peer_queries};
use crate::queries::survey::SurveyResults;

pub(crate) use notes::{ListVersion, OverrideNote};
pub use notes::{attributed, record_failover};

peer_queries! {
    Search(filter: HistoryFilter) -> json(HistoryPage) = History(HistoryQuery::Search(filter));
}

/// The merged history of all nodes that answered.
#[derive(Debug)]
pub struct ClusterHistory {
    pub page: HistoryPage,
    /// The data nodes that did not respond, or that keep no history.
    pub unanswered: Vec<Name>,
}

/// `GET /api/history`.
pub async fn list(node: &dyn AdminNode, params: &Params) -> Result<HttpResponse, ApiError> {
    let history = search(node, parse_filter(params, node.wall_ms())?).await;
    let history = history.map_err(|why| ApiError::Unavailable { why })?;
    Ok(reply::typed(reply::JSON, history.to_json()))
}

/// The response for a client of `/v1`.
pub async fn json_for_client(
    node: &dyn AdminNode,
    filter: HistoryFilter,
) -> Result<String, Message> {
    let mut history = search(node, filter.clone()).await?;
    restrict(node, &mut history.page, &filter);
    Ok(history.to_json())
}

/// Removes what needs an admin role: the connections of other clients, who gave a command, and the changes
/// from before the deletion of a namespace.
fn restrict(node: &dyn AdminNode, page: &mut HistoryPage, filter: &HistoryFilter) {
    let deleted = DeletedNamespaces::of(&node.meta());
    page.entries.retain_mut(|entry| {
        (entry.client, entry.by, entry.detail) = (None, None, None);
        filter.selects_address(&entry.address, None)
            && deleted.cut(entry.service.instance_id()).is_none_or(|cut| entry.at_ms > cut.at_ms)
    });
}

/// Searches all nodes. Fails if none answers.
pub async fn search(
    node: &dyn AdminNode,
    filter: HistoryFilter,
) -> Result<ClusterHistory, Message> {
    let others = ask_all(node, |it| it.roles.data, Search(filter.clone()));
    let results = SurveyResults::new(node, search_here(node, filter.clone()).await, others.await);
    if results.by_node.is_empty() {
        return Err(match node.facts().history {
            None => message!("history_off", "the history is off; see [data] history_bytes_max"),
            Some(_) => message!("history_timeout", "no node returned its history in time; retry"),
        });
    }
    let pages = results.by_node.into_iter().map(|(_, page)| page);
    let mut page = HistoryPage::merge(pages.collect(), filter.limit);
    if let Some(scope) = node.scope() {
        // A search for one service has no scope, and also finds names that differ beyond the length limit.
        page.entries.retain(|it| scope.sees_addresses(&it.service));
        restrict(node, &mut page, &filter);
    }
    // The files may hold details that were stored unredacted.
    for entry in &mut page.entries {
        entry.detail = entry.detail.as_deref().map(redact);
    }
    Ok(ClusterHistory { page, unanswered: results.unresponsive })
}

/// Answers another node's query with JSON.
pub async fn answer(node: &dyn AdminNode, query: HistoryQuery) -> Option<Vec<u8>> {
    match query {
        HistoryQuery::Search(filter) => answer_search(node, filter).await,
        HistoryQuery::Note(json) => {
            let note = serde_json::from_str(&json).ok()?;
            node.facts().history?.append_note(note, false);
            Some(Vec::new())
        }
        HistoryQuery::Version(service) => {
            serde_json::to_vec(&notes::version_here(node, &service).await).ok()
        }
        HistoryQuery::Subscribers(filter) => {
            let json = serde_json::to_vec(&subscribers::list_here(node, &filter).await?).ok()?;
            (json.len() <= limits::HTTP_DIGEST_BYTES_MAX).then_some(json)
        }
    }
}

async fn answer_search(node: &dyn AdminNode, filter: HistoryFilter) -> Option<Vec<u8>> {
    let mut page = search_here(node, filter).await?;
    loop {
        let json = serde_json::to_vec(&page).ok()?;
        if json.len() <= limits::HTTP_DIGEST_BYTES_MAX {
            return Some(json);
        }
        page.keep_newest(page.entries.len() / 2);
    }
}

async fn search_here(node: &dyn AdminNode, filter: HistoryFilter) -> Option<HistoryPage> {
    let store = node.facts().history?;
    // A core hands over its history before it counts. The files are worth reading even if it cannot.
    let _ = gather::counts(node.unscoped().map_or(node, |it| &**it)).await;
    let mut search = history::Search::new(filter);
    if let Some(scope) = node.scope() {
        search = search.within(Arc::clone(scope) as _);
    }
    store.search(search, node.cluster().is_none()).await
}

/// The name of an entry's node, or its id if no node remembers the name.
pub fn node_name(entry: &HistoryEntry) -> Option<String> {
    let id = || entry.node.map(|it| it.0.to_string());
    entry.node_name.clone().or_else(id)
}

impl ClusterHistory {
    fn to_json(&self) -> String {
        let entries = self.page.entries.iter().map(|entry| InstanceChange {
            time: utc(entry.at_ms),
            time_ms: entry.at_ms,
            service: entry.service.data_id().to_owned(),
            group: entry.service.group().to_owned(),
            instance_id: entry.service.instance_id().to_owned(),
            address: entry.address.clone(),
            app: entry.app.clone(),
            client: entry.client,
            node: node_name(entry),
            version: entry.version,
            change: entry.change.as_str().to_owned(),
            cause: entry.cause.as_str().to_owned(),
            by: entry.by.clone(),
            detail: entry.detail.clone(),
        });
        let json = ChangeHistory {
            entries: entries.collect(),
            truncated: self.page.is_truncated,
            unanswered: self.unanswered.clone(),
        };
        serde_json::to_string(&json).expect("strings, numbers and lists always serialize")
    }
}
