//! Finds one page of config entries, in the order of their keys.

use std::sync::Arc;
use std::time::Duration;

use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_io::executor::rt;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey};
use rollcall_meta_core::namespaces;

use crate::auth::config_store_rights::ConfigRights;
use crate::node::{AdminNode, NodePhase};

/// How many entries are examined before other tasks get a turn.
const SLICE_ENTRIES: usize = 1_000;

/// The filters of a search. An empty one matches every entry.
pub(crate) struct ConfigSearch<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) group: &'a str,
    /// A part of the dataId, in any case.
    pub(crate) named: &'a str,
    lowercase_named: String,
    /// The last entry of the previous page.
    pub(crate) after: Option<ConfigKey>,
}

/// A page of results.
pub(crate) struct FoundConfigs {
    pub(crate) entries: Vec<Arc<ConfigEntry>>,
    /// The parameter `after` of the next page, if there is one.
    pub(crate) next: Option<String>,
}

impl<'a> ConfigSearch<'a> {
    /// The search in the parameters `namespace`, `group`, `named` and `after`.
    pub(crate) fn from_params(node: &dyn AdminNode, params: &'a Params) -> Result<Self, ApiError> {
        let filter = |name| params.raw(name).unwrap_or_default().trim();
        let after = params.value("after").map(|text| {
            parse_key(text).ok_or_else(|| ApiError::Parameter {
                name: "after",
                why: "must be the field `next` of the previous page".to_owned(),
            })
        });
        Ok(Self {
            namespace: match filter("namespace") {
                "" => "",
                given => namespaces::resolve(node.meta().configs(), given),
            },
            group: filter("group"),
            named: filter("named"),
            lowercase_named: filter("named").to_lowercase(),
            after: after.transpose()?,
        })
    }

    pub(super) fn matches(&self, key: &ConfigKey) -> bool {
        (self.namespace.is_empty() || key.namespace() == self.namespace)
            && (self.group.is_empty() || key.group() == self.group)
            && (self.named.is_empty()
                || key.data_id().to_lowercase().contains(&self.lowercase_named))
    }

    /// The first `limit` matches that the caller may list. A gray version stands for an entry that
    /// has no ordinary one.
    pub(crate) async fn run(
        &self,
        node: &dyn AdminNode,
        rights: &ConfigRights,
        limit: usize,
    ) -> FoundConfigs {
        let store = node.meta().configs().clone();
        let candidates: Box<dyn Iterator<Item = &Arc<ConfigEntry>>> = match &self.after {
            Some(after) => Box::new(store.iter_after(after)),
            None if self.namespace.is_empty() => Box::new(store.iter()),
            None => Box::new(store.iter_namespace(self.namespace)),
        };
        let candidates = store.merge_gray_only(candidates, self.after.as_ref());
        let mut entries: Vec<Arc<ConfigEntry>> = Vec::new();
        for (entry, number) in candidates.zip(1_usize..) {
            if number.is_multiple_of(SLICE_ENTRIES) {
                pause(node).await;
            }
            let key = entry.key();
            if !self.matches(key) || !rights.may_list(key) {
                continue;
            }
            if entries.len() == limit {
                let next = entries.last().map(|last| last.key().to_string());
                return FoundConfigs { entries, next };
            }
            entries.push(Arc::clone(entry));
        }
        let next = None;
        FoundConfigs { entries, next }
    }
}

/// Parses `NAMESPACE/GROUP/DATA_ID`.
pub(crate) fn parse_key(text: &str) -> Option<ConfigKey> {
    let mut parts = text.splitn(3, '/');
    let [namespace, group, data_id] = [(); 3].map(|()| parts.next().unwrap_or_default());
    ConfigKey::new(namespace, group, data_id).ok()
}

/// Lets other tasks run. A yield waits for the node's main loop, which a starting node does not run.
async fn pause(node: &dyn AdminNode) {
    if node.facts().phase == NodePhase::Starting {
        rt::sleep(Duration::from_millis(1)).await;
    } else {
        node.yield_now().await;
    }
}
