//! Finds one page of config entries, in the order of their keys.

mod text;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey, ConfigStore};
use rollcall_protocol::message;

use super::{ListedEntry, ScopedConfigs};
use crate::node::{AdminNode, NodePhase};
use text::SoughtText;

pub use text::Excerpt;

/// What examining the names of an entry costs, in bytes of content.
const ENTRY_COST_BYTES: usize = 256;

/// The filters of a search. An empty one matches every entry.
pub struct ConfigSearch<'a> {
    pub namespace: &'a str,
    pub group: &'a str,
    /// A part of the dataId, in any case.
    pub named: &'a str,
    lowercase_named: String,
    /// A text in any version of the entry. Only [`Self::run`] applies it.
    pub content: &'a str,
    /// The last entry of the previous page.
    pub after: Option<ConfigKey>,
}

/// A page of results.
#[derive(Default)]
pub struct FoundConfigs {
    pub entries: Vec<ListedEntry>,
    /// The matches of a search for content.
    pub excerpts: BTreeMap<ConfigKey, Excerpt>,
    /// The parameter `after` of the next page, if there is one.
    pub next: Option<String>,
}

/// Lets other tasks run after each slice of a search.
struct SearchPace<'a> {
    node: &'a dyn AdminNode,
    examined_bytes: usize,
}

impl<'a> ConfigSearch<'a> {
    /// The search in the parameters `namespace`, `group`, `named` and `after`.
    pub fn from_params(configs: &ScopedConfigs, params: &'a Params) -> Result<Self, ApiError> {
        let after = params.value("after").map(|text| {
            parse_key(text).ok_or_else(|| ApiError::Parameter {
                name: "after",
                why: message!("parameter_after", "must be the field `next` of the previous page"),
            })
        });
        Ok(Self { after: after.transpose()?, ..Self::of_names(configs, params) })
    }

    /// The same without `after`.
    pub fn of_names(configs: &ScopedConfigs, params: &'a Params) -> Self {
        let filter = |name| params.raw(name).unwrap_or_default().trim();
        Self {
            namespace: match filter("namespace") {
                "" => "",
                given => configs.resolve(given),
            },
            group: filter("group"),
            named: filter("named"),
            lowercase_named: filter("named").to_lowercase(),
            content: "",
            after: None,
        }
    }

    /// Adds the filter in the parameter `containing`.
    pub fn with_content(self, params: &'a Params) -> Result<Self, ApiError> {
        match params.raw("containing").unwrap_or_default().trim() {
            content if content.len() <= limits::NAME_BYTES_MAX => Ok(Self { content, ..self }),
            _ => Err(ApiError::Parameter {
                name: "containing",
                why: message!("parameter_too_long", "is too long"),
            }),
        }
    }

    pub(super) fn matches(&self, key: &ConfigKey) -> bool {
        (self.namespace.is_empty() || key.namespace() == self.namespace)
            && (self.group.is_empty() || key.group() == self.group)
            && (self.named.is_empty() || key.has_in_name(&self.lowercase_named))
    }

    /// The ordinary versions that follow the previous page, within the namespace and its group.
    fn candidates<'s>(
        &'s self,
        store: &'s ConfigStore,
    ) -> impl Iterator<Item = &'s Arc<ConfigEntry>> {
        let (namespace, group) = (self.namespace, self.group);
        let after = self.after.as_ref();
        let position = after.map(|it| [it.namespace(), it.group(), it.data_id()]);
        let entries = store.iter_from(position.unwrap_or_default().max([namespace, group, ""]));
        entries.skip_while(move |it| Some(it.key()) == after).take_while(move |it| {
            let key = it.key();
            namespace.is_empty()
                || key.namespace() == namespace && (group.is_empty() || key.group() == group)
        })
    }

    /// The first `limit` matches that the caller may list. A gray version stands for an entry that
    /// has no ordinary one. Content is searched only where the caller may read it.
    pub async fn run(&self, configs: &ScopedConfigs, limit: usize) -> FoundConfigs {
        let node = &*configs.node;
        let store = node.configs().clone();
        let candidates = store.merge_gray_only(self.candidates(&store), self.after.as_ref());
        let text = (!self.content.is_empty()).then(|| SoughtText::new(self.content));
        let (mut found, mut pace) =
            (FoundConfigs::default(), SearchPace { node, examined_bytes: 0 });
        for entry in candidates {
            pace.on_examined(ENTRY_COST_BYTES).await;
            let key = entry.key();
            if !self.matches(key) || !configs.may_list(key) {
                continue;
            }
            let mut excerpt = None;
            if let Some(text) = &text {
                if configs.may_read(key) {
                    excerpt = pace.find(text, &store, key).await;
                }
                if excerpt.is_none() {
                    continue;
                }
            }
            if found.entries.len() == limit {
                found.next = found.entries.last().map(|last| last.key().to_string());
                break;
            }
            found.excerpts.extend(excerpt.map(|it| (key.clone(), it)));
            found.entries.push(ListedEntry::new(entry, configs));
        }
        found
    }
}

impl SearchPace<'_> {
    async fn on_examined(&mut self, bytes: usize) {
        self.examined_bytes += bytes;
        if self.examined_bytes >= limits::CONFIG_SEARCH_SLICE_BYTES {
            self.examined_bytes = 0;
            pause(self.node).await;
        }
    }

    /// Searches the ordinary version of an entry, and then its gray versions.
    async fn find(
        &mut self,
        text: &SoughtText,
        store: &ConfigStore,
        key: &ConfigKey,
    ) -> Option<Excerpt> {
        for version in store.get(key).into_iter().chain(store.gray_versions(key)) {
            let excerpt = text.find(version, async |bytes| self.on_examined(bytes).await).await;
            if excerpt.is_some() {
                return excerpt;
            }
        }
        None
    }
}

/// Parses `NAMESPACE/GROUP/DATA_ID`.
pub fn parse_key(text: &str) -> Option<ConfigKey> {
    let mut parts = text.splitn(3, '/');
    let [namespace, group, data_id] = [(); 3].map(|()| parts.next().unwrap_or_default());
    ConfigKey::new(namespace, group, data_id).ok()
}

/// Lets other tasks run. A yield waits for the node's main loop, which a starting node does not run.
pub(super) async fn pause(node: &dyn AdminNode) {
    if node.facts().phase == NodePhase::Starting {
        rt::sleep(Duration::from_millis(1)).await;
    } else {
        node.yield_now().await;
    }
}
