//! Reads, searches and writes of config entries, from any core.
//!
//! The store is private to this module. A handler gets an entry only from a method that checks its caller.
//! Reads use this node's replica, so they need no leader. The control executor carries out writes.

mod ai;
mod archives;
mod by_id;
mod history;
mod listeners;

use std::cell::{Cell, Ref, RefCell};
use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::audit::{AuditLine, Event, Outcome};
use rollcall_base::config_store::feed::ConfigStoreFeed;
use rollcall_base::config_store::transfer::no_memory;
use rollcall_base::messages::ClientConfigWrite;
use rollcall_base::messages::control::{ConfigClient, ListConfigListens, WriteConfig};
use rollcall_core::access::{Caller, ConfigGrant};
use rollcall_core::config_store::{
    self, ChosenVersion, ConfigFilter, ConfigOutcome, ConfigSearch, ListenSelection, ListenStatus,
};
use rollcall_core::fuzzy_watch::FuzzyWatchers;
use rollcall_core::limits;
use rollcall_io::buffer_budget::reserve_transfer;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{
    ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, ConfigStore, GrayClient, KeptAttributes,
};
use rollcall_meta_core::namespaces;
use rollcall_protocol::nacos::config_store::{ConfigName, ConfigPublish};
use rollcall_protocol::nacos::request::ServicePage;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::transfer_memory::{
    TransferKind, TransferMemory, TransferReservation,
};

use crate::control::{ControlClient, RequestQueue};
use crate::gateway::Gateway;
use crate::permissions::SharedGuard;
use crate::transfers::off_core_if_large;

pub(crate) use archives::{ImportFailure, ImportOutcome, ImportUpload};
pub(crate) use by_id::{CloneItem, CloneRequest};
pub(crate) use listeners::{ListenerDriver, PolledEntries};

/// The memory of a key with names of the usual length.
const KEY_BYTES: usize = 2 * size_of::<ConfigKey>();

/// The config entries as one core serves them to its clients.
pub(crate) struct ClientConfigs {
    feed: Arc<ConfigStoreFeed>,
    /// The version that this core has seen last.
    store: RefCell<Arc<ConfigStore>>,
    guard: SharedGuard,
    control: Rc<ControlClient>,
    gateway: Rc<Gateway>,
    listeners: Rc<ListenerDriver>,
    /// The node's memory for large requests and responses.
    pub(crate) transfer_memory: Arc<TransferMemory>,
    /// The content of the writes that wait or run.
    write_bytes: Cell<usize>,
    archives: Rc<RequestQueue>,
}

/// One page of the entries that a search found. Its caller may read them.
pub(crate) struct FoundConfigs {
    /// The number of entries on all pages.
    pub(crate) count: usize,
    entries: Vec<Arc<ConfigEntry>>,
}

impl FoundConfigs {
    pub(crate) fn has_several_namespaces(&self) -> bool {
        let ends = [self.entries.first(), self.entries.last()];
        let [first, last] = ends.map(|it| it.map(|it| it.key().namespace()));
        first != last
    }
}

/// Only the keys of such a page, so that a slow reader keeps no replaced content in memory.
pub(crate) struct FoundKeys {
    configs: Rc<ClientConfigs>,
    /// The number of entries on all pages.
    pub(crate) count: usize,
    keys: Vec<ConfigKey>,
    _memory: TransferReservation,
}

impl FoundKeys {
    /// Each entry as it is when its turn comes, unless it has been removed.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Arc<ConfigEntry>> {
        self.keys.iter().filter_map(|key| self.configs.current().get(key).cloned())
    }
}

/// Counts the content of a write until it is dropped.
struct ReservedBytes<'a> {
    total: &'a Cell<usize>,
    bytes: usize,
}

impl<'a> ReservedBytes<'a> {
    fn new(total: &'a Cell<usize>, bytes: usize) -> Result<Self, Refusal> {
        if total.get() + bytes > limits::CONFIG_WRITE_BYTES_PER_CORE_MAX {
            let message = "too many large configuration writes are waiting; retry";
            return Err(Refusal::new(RefusalKind::Busy, message));
        }
        total.update(|total| total + bytes);
        Ok(Self { total, bytes })
    }
}

impl Drop for ReservedBytes<'_> {
    fn drop(&mut self) {
        self.total.update(|total| total - self.bytes);
    }
}

fn audit_line<'a>(event: Event, caller: &'a Caller, object: &'a dyn Display) -> AuditLine<'a> {
    let (address, protocol) = (Some(caller.peer.ip()), caller.protocol.as_str());
    AuditLine { event, user: caller.user(), address, protocol, object, outcome: Outcome::Allowed }
}

fn audit_read(caller: &Caller, key: &ConfigKey) {
    audit_line(Event::Read, caller, key).log_once(key);
}

impl ClientConfigs {
    pub(crate) fn new(
        feed: Arc<ConfigStoreFeed>,
        transfer_memory: Arc<TransferMemory>,
        control: Rc<ControlClient>,
        listeners: Rc<ListenerDriver>,
    ) -> Self {
        let archives_max = limits::CONFIG_ARCHIVES_PER_CORE_MAX;
        Self {
            feed,
            store: RefCell::default(),
            guard: Rc::clone(&listeners.gateway.auth.guard),
            control,
            gateway: Rc::clone(&listeners.gateway),
            listeners,
            transfer_memory,
            write_bytes: Cell::default(),
            archives: RequestQueue::new("exports and imports", archives_max),
        }
    }

    fn current(&self) -> Ref<'_, Arc<ConfigStore>> {
        if let Some(store) = self.feed.take() {
            self.store.replace(store);
        }
        self.store.borrow()
    }

    /// A stable view of all entries. Check the guard before revealing one.
    fn configs(&self) -> Arc<ConfigStore> {
        Arc::clone(&self.current())
    }

    /// Gives fuzzy watchers the current names. They check the permissions.
    pub(crate) fn show_names(&self, watchers: &mut FuzzyWatchers) {
        watchers.set_configs(&self.configs());
    }

    /// The namespace that a client means by an id, which may be an alias.
    pub(crate) fn resolve_namespace<'a>(&self, given: &'a str) -> &'a str {
        namespaces::resolve(&self.current(), given)
    }

    /// The key that a client means by a name.
    pub(crate) fn resolve_key(&self, name: &ConfigName) -> Result<ConfigKey, Refusal> {
        config_store::key_in(&self.current(), name)
    }

    /// Waits until the node has this much memory for a transfer.
    pub(crate) async fn reserve(
        &self,
        kind: TransferKind,
        bytes: usize,
    ) -> Result<TransferReservation, Refusal> {
        reserve_transfer(&self.transfer_memory, kind, bytes).await.ok_or_else(no_memory)
    }

    /// Serves the entries that the control executor has sent through the channel.
    pub(crate) fn set_configs(&self, store: &Arc<ConfigStore>) {
        self.feed.on_received(self.listeners.is_used());
        self.store.replace(Arc::clone(store));
    }

    /// The grant of a caller. Call it before any wait, while the keys are those that authenticated
    /// the caller.
    pub(crate) fn config_grant(&self, caller: &Caller) -> ConfigGrant {
        self.guard.borrow().config_grant(caller)
    }

    fn client(&self, caller: &Caller) -> ConfigClient {
        ConfigClient::new(&self.guard.borrow(), caller)
    }

    /// Refuses a write before it takes memory and a place in a queue.
    fn authorize_write(
        &self,
        caller: &Caller,
        name: &ConfigName,
        condition: &ConfigCondition,
    ) -> Result<(ConfigClient, ConfigKey), Refusal> {
        let key = self.resolve_key(name)?;
        self.guard.borrow().check_config_write(&self.config_grant(caller), &key, condition)?;
        Ok((self.client(caller), key))
    }

    /// Returns the gray version with this name. An empty name means the ordinary version.
    pub(crate) fn find_config(
        &self,
        caller: &Caller,
        name: &ConfigName,
        gray_name: &str,
    ) -> Result<Option<Arc<ConfigEntry>>, Refusal> {
        let store = self.current();
        let key = self.readable_key(&store, &self.config_grant(caller), name)?;
        let found = store.read(|it| it.find((&key, gray_name)).cloned())?;
        Ok(found.inspect(|_| audit_read(caller, &key)))
    }

    /// Returns a client's version of an entry, for a read with this tag.
    pub(crate) fn read_config(
        &self,
        (caller, grant): (&Caller, &ConfigGrant),
        name: &ConfigName,
        client: &GrayClient,
        tag: &str,
    ) -> Result<Option<ChosenVersion>, Refusal> {
        let store = self.current();
        let key = self.readable_key(&store, grant, name)?;
        let found = store.read(|it| ChosenVersion::of(it, &key, client, tag))?;
        Ok(found.inspect(|_| audit_read(caller, &key)))
    }

    /// Until the first entry is stored, a read needs no permission: Dubbo and Spring ask for entries
    /// even where nobody uses them, and fail if they are denied.
    fn readable_key(
        &self,
        store: &ConfigStore,
        grant: &ConfigGrant,
        name: &ConfigName,
    ) -> Result<ConfigKey, Refusal> {
        let key = config_store::key_in(store, name)?;
        if store.is_used() {
            self.guard.borrow().check_config(grant, Permission::ReadConfig, &key)?;
        }
        Ok(key)
    }

    /// Finds the entries that the caller may read. Other work runs between its slices.
    pub(crate) async fn search_configs(
        &self,
        caller: &Caller,
        search: &ConfigSearch<'_>,
        is_selected: Option<&dyn Fn(&ConfigKey) -> bool>,
        page: ServicePage,
    ) -> Result<FoundConfigs, Refusal> {
        let grant = self.config_grant(caller);
        self.guard.borrow().check_config_listing(&grant)?;
        let _permit = self.control.read_permit(caller.peer.ip()).await?;
        let (guard, store) = (self.guard.borrow().clone(), self.configs());
        let rights = guard.config_rights(&grant);
        let skipped = page.number.saturating_sub(1).saturating_mul(page.size);
        let reads_all = rights.covers_all(Permission::ReadConfig, search.namespace());
        let known_count = search.known_count(&store).filter(|_| reads_all && is_selected.is_none());
        // With a known count, only the entries of the page are examined.
        let (first, most) =
            if known_count.is_some() { (skipped, page.size) } else { (0, usize::MAX) };
        let (mut count, mut entries, mut slice_bytes) = (first, Vec::new(), 0);
        for entry in search.candidates(&store).skip(first).take(most) {
            let key = entry.key();
            // The permission comes first, so that the time of a search reveals nothing about other entries.
            if (reads_all || rights.may_read(key))
                && search.matches(entry)
                && is_selected.is_none_or(|it| it(key))
            {
                count += 1;
                if count > skipped && entries.len() < page.size {
                    entries.push(Arc::clone(entry));
                }
            }
            slice_bytes += search.cost_bytes(entry);
            if slice_bytes >= limits::CONFIG_SEARCH_SLICE_BYTES {
                slice_bytes = 0;
                rt::yield_now().await;
            }
        }
        Ok(FoundConfigs { count: known_count.unwrap_or(count), entries })
    }

    /// Like [`Self::search_configs`], for a page that is sent slowly.
    pub(crate) async fn search_keys(
        self: &Rc<Self>,
        caller: &Caller,
        filter: ConfigFilter<'_>,
        page: ServicePage,
    ) -> Result<FoundKeys, Refusal> {
        let search = ConfigSearch::new(filter)?;
        let found = self.search_configs(caller, &search, None, page).await?;
        let memory = self.reserve(TransferKind::Response, found.entries.len() * KEY_BYTES).await?;
        let mut keys = Vec::with_capacity(found.entries.len());
        for slice in found.entries.chunks(limits::CONFIG_SEARCH_SLICE_BYTES / KEY_BYTES) {
            slice.iter().for_each(|it| audit_read(caller, it.key()));
            keys.extend(slice.iter().map(|it| it.key().clone()));
            rt::yield_now().await;
        }
        Ok(FoundKeys { configs: Rc::clone(self), count: found.count, keys, _memory: memory })
    }

    /// The selected listens of the whole cluster, for the entries that the caller may read.
    pub(crate) async fn config_listens(
        &self,
        caller: &Caller,
        selection: ListenSelection,
    ) -> Result<Vec<ListenStatus>, Refusal> {
        let (grant, read) = (self.config_grant(caller), Permission::ReadConfig);
        match &selection {
            ListenSelection::Entry(key) => self.guard.borrow().check_config(&grant, read, key)?,
            ListenSelection::Address(_) => self.guard.borrow().check_config_listing(&grant)?,
        }
        let request = ListConfigListens(Box::new(selection));
        let mut rows = self.control.read(caller.peer.ip(), request).await??;
        let guard = self.guard.borrow();
        rows.retain(|row| guard.covers_config(&grant, read, &row.key));
        Ok(rows)
    }

    /// Creates or replaces an entry. Returns when that is durable, and visible on this node.
    /// `checks_names` applies only to a new entry, so that every stored one can be changed.
    pub(crate) async fn publish_config(
        &self,
        caller: &Caller,
        publish: ConfigPublish,
        checks_names: bool,
    ) -> Result<ConfigOutcome, Refusal> {
        let condition = ConfigCondition::from_cas_md5(&publish.cas_md5);
        let (client, key) = self.authorize_write(caller, &publish.name, &condition)?;
        if checks_names {
            self.check_new_name(&key)?;
        }
        let (bytes, kept) = (publish.content.len(), config_store::kept_by(&publish));
        let _reserved = ReservedBytes::new(&self.write_bytes, bytes)?;
        let memory = self.reserve(TransferKind::Write, limits::TRANSFER_COPIES * bytes).await?;
        let (now_ms, has_beta_parameter) = (Clock::now().wall_ms, publish.has_beta_parameter);
        let command =
            off_core_if_large(bytes, move || config_store::put_command(key, publish, now_ms))
                .await??;
        if has_beta_parameter {
            self.control.catch_up(caller.peer.ip()).await?;
            config_store::check_beta_parameter(&self.current(), &command)?;
        }
        self.write_config(client, command, kept, memory).await
    }

    /// Applies the narrower rules of Nacos to the name of an entry that does not exist.
    fn check_new_name(&self, key: &ConfigKey) -> Result<(), Refusal> {
        if let Err(error) = key.check_strict()
            && self.current().get(key).is_none()
        {
            let message = format!("{error}, unless [nacos] check_names is false");
            return Err(Refusal::new(RefusalKind::Malformed, message));
        }
        Ok(())
    }

    /// Sets the description and the search labels of an entry; `None` keeps one. Returns `None` if the entry is missing.
    pub(crate) async fn annotate_config(
        &self,
        caller: &Caller,
        name: &ConfigName,
        description: Option<&str>,
        tags: Option<&str>,
    ) -> Result<Option<ConfigOutcome>, Refusal> {
        let (client, key) = self.authorize_write(caller, name, &ConfigCondition::Any)?;
        let Some(stored) = self.configs().read(|it| it.get(&key).cloned())? else {
            return Ok(None);
        };
        let bytes = stored.content().len();
        let _reserved = ReservedBytes::new(&self.write_bytes, bytes)?;
        let memory = self.reserve(TransferKind::Write, limits::TRANSFER_COPIES * bytes).await?;
        let (command, kept) =
            config_store::annotate_command(&stored, description, tags, Clock::now().wall_ms)?;
        self.write_config(client, command, kept, memory).await.map(Some)
    }

    /// Removes an entry, or only the gray version that `gray` names, if it exists.
    pub(crate) async fn remove_config(
        &self,
        caller: &Caller,
        name: &ConfigName,
        gray: &str,
    ) -> Result<ConfigOutcome, Refusal> {
        let (client, key) = self.authorize_write(caller, name, &ConfigCondition::Any)?;
        self.write_config(
            client,
            config_store::remove_command(key, gray)?,
            KeptAttributes::default(),
            TransferReservation::default(),
        )
        .await
    }

    async fn write_config(
        &self,
        client: ConfigClient,
        command: ConfigCommand,
        kept: KeptAttributes,
        memory: TransferReservation,
    ) -> Result<ConfigOutcome, Refusal> {
        let request = WriteConfig(Box::new(ClientConfigWrite { client, command, kept, memory }));
        self.control.write_config(request).await?
    }
}
