//! The listeners of a configuration entry, on all session nodes.

use std::sync::Arc;

use rollcall_core::meta::config_store::ConfigKey;
use rollcall_core::model::listeners::ListenerList;
use rollcall_core::model::names::Name;
use rollcall_core::query::{Query, QueryResult};
use serde::Serialize;

use super::SurveyResults;
use crate::gather::{cores, unexpected_answer};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::Survey;
use crate::peers::{ask_all, peer_queries};

peer_queries! {
    ListenersQuery(key: ConfigKey) -> json(ListenerList) = Console(Survey::Listeners(key));
}

#[derive(Serialize)]
pub(crate) struct ClusterListeners {
    #[serde(flatten)]
    pub(crate) list: ListenerList,
    /// The nodes that did not respond.
    pub(crate) unanswered: Vec<Name>,
}

pub(crate) async fn cluster_listeners(node: &dyn AdminNode, key: &ConfigKey) -> ClusterListeners {
    let others = ask_all(node, |it| it.roles.session, ListenersQuery(key.clone()));
    let results = SurveyResults::new(node, local_listeners(node, key).await.ok(), others.await);
    let mut list = ListenerList::default();
    for (name, mut of_node) in results.by_node {
        for row in &mut of_node.listeners {
            row.node = name.clone();
        }
        list.merge(of_node);
    }
    ClusterListeners { list, unanswered: results.unresponsive }
}

pub(super) async fn local_listeners(
    node: &dyn AdminNode,
    key: &ConfigKey,
) -> Result<ListenerList, QueryError> {
    let (mut list, query) = (ListenerList::default(), Query::Listeners(Arc::new(key.clone()), 0));
    for core in cores(node) {
        match node.query_core(core, query.clone()).await? {
            QueryResult::Listeners(of_core) => list.merge(of_core),
            other => return Err(unexpected_answer(core, &other)),
        }
    }
    Ok(list)
}
