//! The drafts that wait for a review. Each is an event once, and again after an edit.

use std::collections::BTreeSet;

use rollcall_base::admin_api::drafts::{DraftList, DraftSummary};
use rollcall_base::admin_client::Error as StatusError;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Polled, Position, Scope, event};
use crate::cli::client::CommandClient;

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WaitingDrafts {
    reported: BTreeSet<String>,
}

impl Position for WaitingDrafts {
    fn poll(&self, node: &CommandClient, scope: &Scope) -> Result<Polled<Self>, StatusError> {
        let DraftList { mut drafts, stale } =
            node.request_json("GET", "/api/configs/drafts", "")?;
        if stale {
            return Err(StatusError::Unavailable(format!(
                "{} may lack recent changes",
                node.address
            )));
        }
        let selects = |wanted: &str, given: &str| wanted.is_empty() || wanted == given;
        drafts.retain(|it| {
            it.state == "waiting"
                && selects(&scope.namespace, &it.namespace)
                && selects(&scope.group, &it.group)
        });
        drafts.sort_by_key(|it| it.modified_ms);
        let new = drafts.iter().filter(|it| !self.reported.contains(&identity(it)));
        // The revision is a hash of the content, and an event may end up in a chat.
        let fields = |it: &DraftSummary| {
            json!({
                "namespace": it.namespace, "group": it.group, "dataId": it.data_id,
                "timeMs": it.modified_ms, "author": it.author, "note": it.note,
            })
        };
        Ok(Polled {
            events: new.map(|it| event("draft", fields(it))).collect(),
            position: Self { reported: drafts.iter().map(identity).collect() },
            has_gap: false,
            has_more: false,
        })
    }
}

fn identity(draft: &DraftSummary) -> String {
    let DraftSummary { namespace, group, data_id, author, modified_ms, .. } = draft;
    format!("{namespace}/{group}/{data_id} {author} {modified_ms}")
}
