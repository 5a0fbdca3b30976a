//! The addresses that listen to a config entry, or the entries of an address, on all session nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_core::config_store::{ListenSelection, ListenStatus};
use rollcall_core::limits;
use rollcall_core::query::{Query, QueryResult};
use rollcall_meta_core::config_store::ConfigKey;
use rollcall_protocol::message;
use rollcall_protocol::model::names::Name;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use crate::node::{AdminNode, QueryError};
use crate::peer_query::Survey;
use crate::queries::gather::{cores, unexpected_answer};
use crate::queries::peers::{ask_all, peer_queries};

peer_queries! {
    ListensQuery(selection: ListenSelection) -> json(Vec<ListenStatus>)
        = Console(Survey::Listens(selection));
}

/// The MD5 for each address and entry. One row beyond the limit shows that some are missing.
#[derive(Default)]
struct MergedListens(BTreeMap<(Name, ConfigKey), Name>);

impl MergedListens {
    /// Of several clients at one address, one without an MD5 counts.
    fn add(&mut self, rows: Vec<ListenStatus>) {
        for ListenStatus { address, key, md5 } in rows {
            if self.0.len() > limits::CONFIG_LISTED_LISTENS_MAX {
                return;
            }
            let known = self.0.entry((address, key)).or_insert_with(|| md5.clone());
            if md5.is_empty() {
                *known = md5;
            }
        }
    }

    fn into_rows(self) -> Vec<ListenStatus> {
        self.0.into_iter().map(|((address, key), md5)| ListenStatus { address, key, md5 }).collect()
    }
}

/// One row for each address and entry. It fails if a node is silent, because the Nacos API cannot mark
/// a list as incomplete.
pub async fn cluster_listens(
    node: &dyn AdminNode,
    selection: &ListenSelection,
) -> Result<Vec<ListenStatus>, Refusal> {
    let silent = || {
        let message =
            message!("listeners_incomplete", "cannot list all listeners: a node did not respond");
        Refusal::new(RefusalKind::Unavailable, message)
    };
    let others = ask_all(node, |it| it.roles.session, ListensQuery(selection.clone()));
    let mut merged = MergedListens::default();
    merged.add(local_listens(node, selection).await.map_err(|_| silent())?);
    for (_, rows) in others.await {
        merged.add(rows.map_err(|_| silent())?);
    }
    let limit = limits::CONFIG_LISTED_LISTENS_MAX;
    if merged.0.len() > limit {
        let message = message!(
            "listeners_too_many",
            "too many listeners for one response: limit is {limit}",
            limit
        );
        return Err(Refusal::new(RefusalKind::TooLarge, message));
    }
    Ok(merged.into_rows())
}

pub(super) async fn local_listens(
    node: &dyn AdminNode,
    selection: &ListenSelection,
) -> Result<Vec<ListenStatus>, QueryError> {
    let (selection, mut merged) = (Arc::new(selection.clone()), MergedListens::default());
    for core in cores(node) {
        let mut next = Some(None);
        while let Some(after) = next {
            let slice =
                match node.query_core(core, Query::Listens(Arc::clone(&selection), after)).await? {
                    QueryResult::Listens(slice) => slice,
                    other => return Err(unexpected_answer(core, &other)),
                };
            next = slice.last.map(Some);
            merged.add(slice.rows);
        }
    }
    Ok(merged.into_rows())
}
