//! The changes of config entries. Their numbers are the same on all nodes.

use rollcall_base::admin_api::config_store::{ChangePage, HistoryPosition};
use rollcall_base::admin_client::Error as StatusError;
use serde::{Deserialize, Serialize};

use super::{Polled, Position, Scope, event};
use crate::cli::client::CommandClient;

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ConfigPosition {
    after: Option<HistoryPosition>,
}

impl Position for ConfigPosition {
    fn poll(&self, node: &CommandClient, scope: &Scope) -> Result<Polled<Self>, StatusError> {
        let mut path = format!("/api/config/changes?{}", scope.query());
        path.extend(self.after.map(|it| format!("&after={it}")));
        let page: ChangePage = node.request_json("GET", &path, "")?;
        Ok(Polled {
            events: page.changes.iter().map(|it| event("config", it)).collect(),
            position: Self { after: Some(page.position) },
            has_gap: page.incomplete,
            has_more: page.more,
        })
    }
}
