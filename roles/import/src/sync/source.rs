//! Where a sync copies from: another cluster, or a folder.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_base::admin_api::config_store::EntryDescription;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey};
use rollcall_meta_core::namespaces;
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;

use super::listing::{LEDGER_GROUP, LatestChange, NamespaceListing};
use super::store::StoreClient;
use crate::Fallible;

/// How the dataIds begin in the ledger of the copies from other clusters.
pub(super) const CLUSTER_LEDGER_PREFIX: &str = "sync-";

/// The entries that were read from a folder.
pub struct SyncFolder {
    /// They have 0 as their times.
    pub entries: BTreeMap<ConfigKey, ConfigEntry>,
    /// The only groups that the folder stands for, unless it stands for the whole namespace.
    pub groups: Option<BTreeSet<String>>,
    /// The names of the files that were not read. An entry with such a dataId is left alone.
    pub ignored_files: BTreeSet<String>,
}

pub(super) enum SyncSource {
    Cluster(StoreClient),
    Folder(SyncFolder),
}

impl SyncSource {
    pub(super) fn is_folder(&self) -> bool {
        matches!(self, Self::Folder(_))
    }

    pub(super) fn cluster(&self) -> Option<&StoreClient> {
        match self {
            Self::Cluster(store) => Some(store),
            Self::Folder(_) => None,
        }
    }

    /// How the dataIds of the ledger's pages begin. Neither kind of source changes the copies of the other.
    pub(super) fn ledger_prefix(&self) -> &'static str {
        if self.is_folder() { "import-" } else { CLUSTER_LEDGER_PREFIX }
    }

    /// Whether the source decides about an entry.
    pub(super) fn covers(&self, key: &ConfigKey) -> bool {
        let Self::Folder(folder) = self else { return true };
        folder.entries.contains_key(key)
            || folder.groups.as_ref().is_none_or(|it| it.contains(key.group()))
                && !folder.ignored_files.contains(key.data_id())
    }

    pub(super) fn latest_change(&self) -> Fallible<Option<LatestChange>> {
        match self {
            Self::Cluster(store) => store.latest_change(),
            Self::Folder(_) => Ok(None),
        }
    }

    pub(super) fn list(&self, namespace: &str) -> Fallible<NamespaceListing> {
        match self {
            Self::Cluster(store) => {
                let listing = store.list(namespace)?;
                // A listing omits what the key may not read, while a read is refused.
                if listing.entries.is_empty()
                    && let Ok(any) = ConfigKey::new(namespace, LEDGER_GROUP, "any")
                {
                    store.find(&any)?;
                }
                Ok(listing)
            }
            Self::Folder(folder) => {
                let mut listing = NamespaceListing::default();
                for entry in folder.entries.values().filter(|it| it.key().namespace() == namespace)
                {
                    listing.add(entry.key().clone(), &describe(entry));
                }
                Ok(listing)
            }
        }
    }

    /// An entry with its content.
    pub(super) fn find(&self, key: &ConfigKey) -> Fallible<Option<EntryDescription>> {
        match self {
            Self::Cluster(store) => store.find(key),
            Self::Folder(folder) => Ok(folder.entries.get(key).map(|it| EntryDescription {
                content: Some(it.content().to_string()),
                ..describe(it)
            })),
        }
    }

    /// The display name and the description of a namespace, or its id if the key may not read those.
    pub(super) fn namespace_info(&self, namespace: &str) -> Option<NamespaceInfo> {
        let Self::Cluster(store) = self else { return None };
        let values = store.nodes.values().unwrap_or_default();
        let stored = values.get(&namespaces::id(namespace));
        let stored = stored.and_then(|it| serde_json::from_str(it).ok());
        stored.or_else(|| NamespaceInfo::new(namespace, None).ok())
    }
}

fn describe(entry: &ConfigEntry) -> EntryDescription {
    EntryDescription {
        encrypted_data_key: entry.data_key().to_owned(),
        ..EntryDescription::without_content(entry, true)
    }
}
