//! Reads and writes the config store of one cluster, with requests that need only the permissions for its entries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use rollcall_base::admin_api::config_store::{
    EntryDescription, EntryPage, GrayList, VersionContents, VersionPage, VersionRow,
};
use rollcall_base::admin_client::{AdminClient, escaped};
use rollcall_core::limits;
use rollcall_meta_core::config_store::ConfigKey;

use super::listing::{EntryState, LEDGER_GROUP, LatestChange, NamespaceListing, may_be_encrypted};
use crate::lock::locked;
use crate::target::{BodyEncoder, ImportTarget, query};
use crate::{Fallible, StatusError};

/// The variable with the admin token or the access key for the source.
pub const SOURCE_TOKEN_VARIABLE: &str = "ROLLCALL_FROM_TOKEN";
/// The advice in errors is written for the target. These are its words, and those for the source.
const SOURCE_WORDS: [(&str, &str); 7] = [
    ("set [tls] authority in the file given with --config", "use --from-ca"),
    ("check [tls] authority", "check --from-ca"),
    ("in [tls] certificate and key", "in --from-certificate and --from-key"),
    (", [admin] token or the token file", " or --from-token-file"),
    (" or ROLLCALL_HTTP", ""),
    ("ROLLCALL__ADMIN__TOKEN", SOURCE_TOKEN_VARIABLE),
    ("--http", "--from"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StoreSide {
    Source,
    Target,
}

pub(super) struct StoreClient {
    side: StoreSide,
    pub(super) nodes: ImportTarget,
    /// For each entry that may be encrypted, its listed version and its state with the data key.
    encrypted: Mutex<BTreeMap<ConfigKey, (u64, EntryState)>>,
}

impl StoreClient {
    pub(super) fn new(side: StoreSide, nodes: Vec<AdminClient>, encode: BodyEncoder) -> Self {
        Self { side, nodes: ImportTarget::new(nodes, encode), encrypted: Mutex::default() }
    }

    /// `None` if the history is empty, and so cannot show whether anything has changed.
    pub(super) fn latest_change(&self) -> Fallible<Option<LatestChange>> {
        self.request(require_current)
    }

    /// The namespaces that were changed after `earlier`. `None` if one page of the history does not reach back to it.
    pub(super) fn changed_namespaces(
        &self,
        earlier: LatestChange,
    ) -> Fallible<Option<BTreeSet<String>>> {
        let rows = self.request(|node| versions_after(node, earlier))?;
        Ok(rows.map(|rows| rows.into_iter().map(|it| it.change.namespace).collect()))
    }

    /// Lists a namespace on one node, after a majority has confirmed that the node is current.
    pub(super) fn list(&self, namespace: &str) -> Fallible<NamespaceListing> {
        let mut listing = self.request(|node| {
            let latest = require_current(node)?;
            Ok(NamespaceListing { latest, ..list_pages(node, namespace)? })
        })?;
        self.add_data_keys(namespace, &mut listing)?;
        Ok(listing)
    }

    /// Brings a listing up to date, and returns whether the history has allowed that. It reads the entries in
    /// `changed` and those that the history shows, and adds these to it.
    pub(super) fn catch_up(
        &self,
        namespace: &str,
        listing: &mut NamespaceListing,
        changed: &mut BTreeSet<ConfigKey>,
    ) -> Fallible<bool> {
        let Some(earlier) = listing.latest else { return Ok(false) };
        let wanted = &*changed;
        let (latest, entries) =
            match self.request(|node| read_changed(node, namespace, earlier, wanted)) {
                Ok(Some(changes)) => changes,
                Err(error) if error.is_transient() => return Err(error),
                // A read is refused where a listing omits the entry.
                Ok(None) | Err(_) => return Ok(false),
            };
        for (key, entry) in &entries {
            listing.remove(key);
            if let Some(entry) = entry {
                listing.add(key.clone(), entry);
            }
        }
        listing.latest = Some(latest);
        changed.extend(entries.into_keys().filter(|it| it.group() != LEDGER_GROUP));
        Ok(true)
    }

    /// An entry with its content.
    pub(super) fn find(&self, key: &ConfigKey) -> Fallible<Option<EntryDescription>> {
        self.request(|node| read_entry(node, key))
    }

    /// Goes through the changes of ordinary versions that the query `filter` selects, newest first, until one is wanted.
    pub(super) fn find_version(
        &self,
        filter: &str,
        mut is_wanted: impl FnMut(&VersionRow) -> bool,
    ) -> Fallible<Option<VersionRow>> {
        // With `below`, the node does not consult the majority again.
        let mut below = u64::MAX;
        loop {
            let path = format!("/api/config/history?{filter}&below={below}");
            let page: VersionPage = self.request(|node| node.request_json("GET", &path, ""))?;
            let mut rows = page.versions.into_iter();
            let found = rows.find(|it| it.change.gray.is_empty() && is_wanted(it));
            match page.next {
                Some(next) if found.is_none() && next < below => below = next,
                _ => return Ok(found),
            }
        }
    }

    /// What a history version has replaced.
    pub(super) fn entry_before(
        &self,
        key: &ConfigKey,
        version: u64,
    ) -> Fallible<Option<EntryDescription>> {
        let path = format!("/api/config/version?{}&version={version}", key_query(key));
        let found: VersionContents = self.request(|node| node.request_json("GET", &path, ""))?;
        Ok(found.before)
    }

    /// The entries that have a gray version.
    pub(super) fn gray_keys(&self) -> Fallible<BTreeSet<ConfigKey>> {
        self.request(|node| {
            let list: GrayList = node.request_json("GET", "/api/configs/gray", "")?;
            list.configs.iter().map(|it| key_of(node, it)).collect()
        })
    }

    fn add_data_keys(&self, namespace: &str, listing: &mut NamespaceListing) -> Fallible {
        let mut known = locked(&self.encrypted);
        known.retain(|key, _| key.namespace() != namespace || listing.entries.contains_key(key));
        for (key, state) in &mut listing.entries {
            if !may_be_encrypted(key.data_id()) {
                continue;
            }
            if known.get(key).is_none_or(|(listed, _)| *listed != state.version()) {
                let Some(entry) = self.find(key)? else { continue };
                known.insert(key.clone(), (state.version(), EntryState::of(&entry)));
            }
            state.clone_from(&known[key].1);
        }
        Ok(())
    }

    fn request<T>(&self, send: impl Fn(&AdminClient) -> Fallible<T>) -> Fallible<T> {
        self.nodes.request(limits::IMPORT_SHORT_TIMEOUT, |node| match self.side {
            StoreSide::Source => send(node).map_err(|error| of_source(&error)),
            StoreSide::Target => send(node),
        })
    }
}

/// The parameters that name an entry.
pub(super) fn key_query(key: &ConfigKey) -> String {
    query(&[("namespace", key.namespace()), ("group", key.group()), ("dataId", key.data_id())])
}

/// The latest versions. Fails unless a majority has confirmed that the node has them all.
fn current_history(node: &AdminClient, limit: usize) -> Fallible<VersionPage> {
    let path = format!("/api/config/history?limit={limit}");
    let page: VersionPage = node.request_json("GET", &path, "")?;
    if page.stale {
        return Err(StatusError::Unavailable(format!(
            "{} may lack recent changes: a majority of the meta nodes has not confirmed its state",
            node.address
        )));
    }
    Ok(page)
}

fn require_current(node: &AdminClient) -> Fallible<Option<LatestChange>> {
    let page = current_history(node, 1)?;
    let newest = page.versions.first().map(LatestChange::of);
    // A search that has ended early names its position, which moves with every change.
    Ok(newest.or(page.next.map(|version| LatestChange { version, time_ms: 0 })))
}

/// The versions that follow `earlier`, newest first. `None` if one page of the history does not reach back to it.
fn versions_after(node: &AdminClient, earlier: LatestChange) -> Fallible<Option<Vec<VersionRow>>> {
    for limit in [limits::SYNC_RECENT_VERSIONS, limits::CONFIG_VERSIONS_PAGE_MAX] {
        let mut rows = current_history(node, limit)?.versions;
        if let Some(count) = rows.iter().position(|it| LatestChange::of(it) == earlier) {
            rows.truncate(count);
            return Ok(Some(rows));
        }
    }
    Ok(None)
}

/// The latest change, and entries as of that change or later.
type ChangedEntries = (LatestChange, BTreeMap<ConfigKey, Option<EntryDescription>>);

/// Uses one node, because another may lack the changes that this one's history shows.
fn read_changed(
    node: &AdminClient,
    namespace: &str,
    earlier: LatestChange,
    wanted: &BTreeSet<ConfigKey>,
) -> Fallible<Option<ChangedEntries>> {
    let Some(rows) = versions_after(node, earlier)? else { return Ok(None) };
    let mut keys = wanted.clone();
    for name in rows.iter().map(|it| &it.change).filter(|it| it.namespace == namespace) {
        let key = ConfigKey::new(namespace, &name.group, &name.data_id);
        keys.insert(key.map_err(|error| node.unexpected(&error.to_string()))?);
    }
    if keys.len() > limits::SYNC_REREAD_ENTRIES_MAX {
        return Ok(None);
    }
    let mut entries = BTreeMap::new();
    for key in keys {
        // An alias without entries of its own leads to the default namespace.
        let entry = read_entry(node, &key)?.filter(|it| it.namespace == namespace);
        entries.insert(key, entry.map(|it| EntryDescription { content: None, ..it }));
    }
    Ok(Some((rows.first().map_or(earlier, LatestChange::of), entries)))
}

fn read_entry(node: &AdminClient, key: &ConfigKey) -> Fallible<Option<EntryDescription>> {
    let path = format!("/api/config?{}", key_query(key));
    match node.send("GET", &path, "")? {
        response if response.status == 404 => Ok(None),
        response => node.parse(&response.accept(node, &path)?).map(Some),
    }
}

fn list_pages(node: &AdminClient, namespace: &str) -> Fallible<NamespaceListing> {
    let (mut listing, mut after) = (NamespaceListing::default(), String::new());
    for _ in 0..=limits::CONFIG_ENTRIES_MAX / limits::CONFIG_REQUEST_ENTRIES_MAX + 1 {
        let path =
            format!("/api/configs?namespace={}&after={}", escaped(namespace), escaped(&after));
        let page: EntryPage = node.request_json("GET", &path, "")?;
        for row in page.configs.iter().filter(|it| it.namespace == namespace) {
            listing.add(key_of(node, row)?, row);
        }
        match page.next {
            Some(next) => after = next,
            None => return Ok(listing),
        }
    }
    Err(node.unexpected("the list of config entries does not end"))
}

fn key_of(node: &AdminClient, row: &EntryDescription) -> Fallible<ConfigKey> {
    let key = ConfigKey::new(&row.namespace, &row.group, &row.data_id);
    key.map_err(|error| node.unexpected(&error.to_string()))
}

fn of_source(error: &StatusError) -> StatusError {
    let text = format!("source: {error}");
    let text =
        SOURCE_WORDS.iter().fold(text, |text, (target, source)| text.replace(target, source));
    if error.is_transient() { StatusError::Unavailable(text) } else { StatusError::Refused(text) }
}
