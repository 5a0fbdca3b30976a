//! The config store as one caller may see it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::admin_api::config_store::ClusterListeners;
use rollcall_base::audit::Event;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::ai_registry::AiView;
use rollcall_meta_core::auth::{Permission, Rights};
use rollcall_meta_core::config_store::{
    ConfigAuthor, ConfigEntry, ConfigKey, ConfigStore, DEFAULT_NAMESPACE,
};
use rollcall_meta_core::namespaces;
use rollcall_protocol::message;

use super::{ConfigEditor, ConfigNode, ListedEntry, find_version, literal_key_in};
use crate::queries::survey::listeners::{ListenerPosition, cluster_listeners, cluster_page};

/// The refusal to show the content of an entry.
pub const READ_DENIED: ApiError = ApiError::Forbidden {
    why: message!(
        "needs_read_config",
        "reading a config entry needs the admin token, the role administer, or a key whose --read-config matches it"
    ),
};
/// The refusal of a change of config entries.
pub const WRITE_DENIED: ApiError = ApiError::Forbidden {
    why: message!(
        "needs_write_config",
        "changing config entries needs the admin token, the role administer, or a key whose --write-config matches them all"
    ),
};
/// The refusal of a draft.
pub const PROPOSE_DENIED: ApiError = ApiError::Forbidden {
    why: message!(
        "needs_propose_config",
        "proposing a draft needs the admin token, the role administer, or a key whose --propose-config or --write-config matches the entry"
    ),
};

/// The entries that one caller may see. It dereferences to the caller's rights, so that a page can choose
/// its buttons.
pub struct ScopedConfigs {
    pub(super) node: Rc<dyn ConfigNode>,
    rights: Rights,
    pub(super) author: ConfigAuthor,
    /// Whether the caller is a user with the name under which the admin token's drafts are stored.
    pub(super) shares_token_name: bool,
    /// What the response shows, for the audit log. Its size bounds these.
    disclosed: RefCell<BTreeSet<(Event, String)>>,
}

impl Deref for ScopedConfigs {
    type Target = Rights;

    fn deref(&self) -> &Rights {
        &self.rights
    }
}

impl ScopedConfigs {
    pub fn new(
        node: Rc<dyn ConfigNode>,
        rights: Rights,
        author: ConfigAuthor,
        shares_token_name: bool,
    ) -> Self {
        Self { node, rights, author, shares_token_name, disclosed: RefCell::default() }
    }

    /// The AI registry of a namespace, as far as the caller may read it.
    pub fn view_ai<T>(&self, namespace: &str, read: impl FnOnce(&AiView<'_>) -> T) -> T {
        read(&AiView::new(&self.node.configs(), namespace, &self.rights, &self.author.name))
    }

    /// The namespaces for [`Self::view_ai`]. A page must name only those in which it finds something.
    pub fn ai_namespaces(&self) -> Vec<String> {
        let store = self.node.configs();
        let readable =
            store.namespaces().filter(|(it, _)| self.reaches(Permission::ReadConfig, it));
        readable.map(|(it, _)| it.to_owned()).collect()
    }

    /// Records that the response has content of this entry, export or backup.
    pub fn disclose(&self, event: Event, object: impl Display) {
        self.disclosed.borrow_mut().insert((event, object.to_string()));
    }

    pub fn take_disclosed(&self) -> BTreeSet<(Event, String)> {
        self.disclosed.take()
    }

    /// Changes entries in the caller's name. The history shows `protocol` as the way of a change.
    pub fn editor(&self, protocol: &str) -> ConfigEditor<'_> {
        let author = ConfigAuthor { protocol: protocol.into(), ..self.author.clone() };
        ConfigEditor { node: &*self.node, configs: self, author }
    }

    /// The namespace that an id means.
    pub fn resolve<'a>(&self, id: &'a str) -> &'a str {
        namespaces::resolve(&self.node.configs(), id)
    }

    /// Decides on any thread whether an id means the default namespace.
    pub fn default_namespace_test(&self) -> impl Fn(&str) -> bool + Send + use<> {
        let store = self.node.configs().clone();
        move |id| namespaces::resolve(&store, id) == DEFAULT_NAMESPACE
    }

    /// The key in the namespace that [`Self::resolve`] returns.
    pub fn resolve_key(&self, key: ConfigKey) -> ConfigKey {
        namespaces::resolve_key(&self.node.configs(), key)
    }

    /// The key in the parameters `namespace`, `group` and `dataId`.
    pub fn key_in(&self, params: &Params) -> Result<ConfigKey, ApiError> {
        Ok(self.resolve_key(literal_key_in(params)?))
    }

    /// The gray version with this name, or the ordinary version for an empty name.
    pub fn find(&self, key: &ConfigKey, gray_name: &str) -> Result<ListedEntry, ApiError> {
        self.check_list(key)?;
        Ok(ListedEntry::new(&find_version(&*self.node, key, gray_name)?, self))
    }

    /// Like [`Self::find`], with the content.
    pub fn read(&self, key: &ConfigKey, gray_name: &str) -> Result<Arc<ConfigEntry>, ApiError> {
        self.check_read(key)?;
        find_version(&*self.node, key, gray_name)
    }

    /// Whether an entry has this version. A caller who may write or propose it learns that by trying.
    pub fn has(&self, key: &ConfigKey, gray_name: &str) -> bool {
        (self.may_list(key) || self.may_propose(key))
            && find_version(&*self.node, key, gray_name).is_ok()
    }

    /// The gray versions of one entry, in their order of precedence.
    pub fn gray_versions(&self, key: &ConfigKey) -> Vec<ListedEntry> {
        self.listed(self.node.configs().gray_versions(key))
    }

    /// The gray versions of all entries, in key order.
    pub fn all_gray_versions(&self) -> Vec<ListedEntry> {
        self.listed(self.node.configs().iter_gray())
    }

    fn listed<'a>(&self, entries: impl Iterator<Item = &'a Arc<ConfigEntry>>) -> Vec<ListedEntry> {
        entries.filter(|it| self.may_list(it.key())).map(|it| ListedEntry::new(it, self)).collect()
    }

    /// The namespaces in which the caller may list an entry, with the number of those entries.
    pub fn namespaces(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for (id, count) in self.count_steps(&self.node.configs()).filter(|it| it.1 > 0) {
            *counts.entry(id.to_owned()).or_default() += count;
        }
        counts
    }

    /// Counts the entries that the caller may list in short steps. Each adds a number to a namespace.
    fn count_steps<'a>(&'a self, store: &'a ConfigStore) -> impl Iterator<Item = (&'a str, usize)> {
        let read = Permission::ReadConfig;
        store.namespaces().flat_map(move |(id, all)| {
            let is_whole = self.lists_all || self.covers_all(read, Some(id));
            // A member of many roles has many patterns, and few of them concern one namespace.
            let reaching = self.patterns(read).filter(|it| !is_whole && it.reaches_namespace(id));
            let patterns = Vec::from_iter(reaching);
            let entries = (!patterns.is_empty()).then(|| store.iter_namespace(id));
            let steps = entries.into_iter().flatten().map(move |entry| {
                let names = [entry.key().data_id(), id, entry.key().group()];
                (id, usize::from(patterns.iter().any(|it| it.covers_names(names))))
            });
            steps.chain([(id, if is_whole { all } else { 0 })])
        })
    }

    /// Like [`Self::namespaces`], for a caller that lets other tasks run after each step.
    pub(crate) async fn count_in_steps<E>(
        &self,
        mut on_step: impl AsyncFnMut(&str, usize) -> Result<(), E>,
    ) -> Result<(), E> {
        let store = self.node.configs().clone();
        for (id, count) in self.count_steps(&store) {
            on_step(id, count).await?;
        }
        Ok(())
    }

    /// Whether the caller has a permission for an entry that a namespace can hold.
    pub fn reaches_namespace(&self, id: &str) -> bool {
        self.reaches(Permission::ReadConfig, id) || self.reaches(Permission::ProposeConfig, id)
    }

    /// Whether a namespace that the caller reaches has an entry or a gray version.
    pub fn has_namespace(&self, id: &str) -> bool {
        self.reaches_namespace(id) && self.node.configs().has_namespace(id)
    }

    /// All entries, gray versions and drafts, unless the caller may not read some of them.
    pub fn whole_store(&self) -> Option<ConfigStore> {
        let store = self.node.configs();
        (store.is_empty() || self.may_read_all()).then(|| store.clone())
    }

    /// The number of an entry's listeners on all nodes, and a sample of them.
    pub async fn listeners(&self, key: &ConfigKey) -> Result<ClusterListeners, ApiError> {
        self.check_list(key)?;
        Ok(cluster_listeners(&*self.node, key).await)
    }

    /// Like [`Self::listeners`], with one page of them, and its last position if more follow.
    pub async fn listener_page(
        &self,
        key: &ConfigKey,
        after: Option<ListenerPosition>,
    ) -> Result<(ClusterListeners, Option<ListenerPosition>), ApiError> {
        self.check_list(key)?;
        Ok(cluster_page(&*self.node, key, after).await)
    }

    pub fn check_list(&self, key: &ConfigKey) -> Result<(), ApiError> {
        self.may_list(key).then_some(()).ok_or(READ_DENIED)
    }

    pub fn check_read(&self, key: &ConfigKey) -> Result<(), ApiError> {
        self.may_read(key).then_some(()).ok_or(READ_DENIED)
    }

    pub fn check_write(&self, key: &ConfigKey) -> Result<(), ApiError> {
        self.may_write(key).then_some(()).ok_or(WRITE_DENIED)
    }

    pub fn check_propose(&self, key: &ConfigKey) -> Result<(), ApiError> {
        self.may_propose(key).then_some(()).ok_or(PROPOSE_DENIED)
    }
}
