//! The node's admin settings: switches, blacklist, persistent data, disabled clients and
//! config entries.
//!
//! The data cores share the config entries, and each holds a replica of the rest.
//! Commands reach the cores over ordered channels, so all
//! replicas apply the same commands in the same order. A standalone node validates a command and
//! writes it to disk first. In a cluster Raft orders the commands, and the file is written after.

mod config_store_audit;
mod config_store_history;
mod config_store_writer;
mod save_pacer;

use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_admin::{Pending, ProposalError, ProposalOutcome, QueryError};
use rollcall_base::config::Config;
use rollcall_base::config::redaction::register_public_name;
use rollcall_base::config_store::feed::ConfigStoreFeed;
use rollcall_core::limits;
use rollcall_core::persistent::PersistentEditor;
use rollcall_core::worker::ToCore;
use rollcall_io::executor::rt;
use rollcall_io::host;
use rollcall_meta_core::auth::{AccessKey, is_access_id};
use rollcall_meta_core::cluster::ClusterId;
use rollcall_meta_core::config_store::{ConfigCommand, ConfigKey, ConfigStore, ConfigVersion};
use rollcall_meta_core::memory::ConfigMemory;
use rollcall_meta_core::state::InstanceMemory;
use rollcall_meta_core::{AppliedCommand, MetaCommand, MetaRefusal, MetaState, UnfilteredConfigs};
use rollcall_protocol::message;
use rollcall_protocol::model::names::{CoreId, DataInfoId};
use rollcall_protocol::support::backoff::Backoff;
use rollcall_protocol::support::budget::MemoryBudget;
use rollcall_raft::store::{HistoryError, HistoryReader, SettingsStore};

use crate::core_client::{CoreClient, CoreReplies, total_affected};
use config_store_history::ConfigHistory;
pub(crate) use config_store_writer::Commit;
use config_store_writer::ConfigWriter;
use save_pacer::SavePacer;

/// How long a stopping node waits for its settings to be saved.
pub(crate) const FINAL_SAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often it checks on that.
const FINAL_SAVE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The authoritative admin settings of this node, and their file.
pub(crate) struct AdminSettings {
    cores: Rc<CoreClient>,
    /// The feed of each core.
    config_feeds: Vec<Arc<ConfigStoreFeed>>,
    /// The state that every core has or is about to receive.
    state: RefCell<MetaState>,
    /// The state as of the last write. The writer brings it up to date, because a copy of `state`
    /// for each write would cost more the more is stored. `None` during a write and after a failure.
    written: RefCell<Option<MetaState>>,
    /// Counts the changes of `state` that may have changed an access key.
    keys_version: Cell<u64>,
    /// Locked by the blocking writer task. Writes do not overlap.
    store: Arc<Mutex<SettingsStore>>,
    /// Closes when the last proposed command has been sent to the cores or refused.
    last_command: RefCell<oneshot::Receiver<()>>,
    /// The state changed after the last write began.
    is_dirty: Cell<bool>,
    is_saving: Cell<bool>,
    /// The last background write has failed.
    is_failing: Cell<bool>,
    pacer: SavePacer,
    /// The number of background writes that have succeeded.
    saves: Cell<u64>,
    /// The changes since the last write began, or `None` if the whole state must be written.
    unsaved: RefCell<Option<UnsavedCommands>>,
    config_writer: ConfigWriter,
    pub(crate) config_memory: RefCell<ConfigMemory>,
    pub(crate) history: ConfigHistory,
}

/// Committed commands that are not in the file yet.
#[derive(Default)]
struct UnsavedCommands {
    commands: Vec<MetaCommand>,
    bytes: u64,
}

impl UnsavedCommands {
    /// Appends a command. `None` beyond the limit.
    fn with(mut self, command: &MetaCommand) -> Option<Self> {
        self.bytes += size_of::<MetaCommand>() as u64 + bincode::serialized_size(command).ok()?;
        self.commands.push(command.clone());
        (self.bytes <= limits::UNSAVED_SETTINGS_BYTES_MAX).then_some(self)
    }
}

/// Lets the log show the names of keys that have the shape of a secret.
fn register_key_names<'a>(ids: impl IntoIterator<Item = &'a DataInfoId>) {
    let keys = ids.into_iter().filter(|id| AccessKey::is_key_id(id));
    keys.for_each(|id| register_public_name(id.data_id()));
}

impl AdminSettings {
    /// `state` is the content of `store`.
    pub(crate) fn new(
        cores: Rc<CoreClient>,
        config_feeds: Vec<Arc<ConfigStoreFeed>>,
        store: SettingsStore,
        state: MetaState,
        budget: Arc<MemoryBudget>,
        config: &Config,
    ) -> Self {
        register_key_names(state.all_provided().map(|(id, _)| id));
        let store = Arc::new(Mutex::new(store));
        let mut memory = ConfigMemory::new(budget, state.configs().memory_bytes());
        memory.set_values(&state, config_feeds.len());
        Self {
            config_memory: RefCell::new(memory),
            history: ConfigHistory::new(Arc::clone(&store), state.configs().cursor(), config),
            cores,
            config_feeds,
            state: RefCell::new(state),
            written: RefCell::default(),
            keys_version: Cell::default(),
            store,
            last_command: RefCell::new(oneshot::channel().1),
            is_dirty: Cell::default(),
            is_saving: Cell::default(),
            is_failing: Cell::default(),
            pacer: SavePacer::default(),
            saves: Cell::default(),
            unsaved: RefCell::default(),
            config_writer: ConfigWriter::new(config.nacos.config_api),
        }
    }

    pub(crate) fn state(&self) -> Ref<'_, MetaState> {
        self.state.borrow()
    }

    /// A number that changes whenever the access keys do.
    pub(crate) fn keys_version(&self) -> u64 {
        self.keys_version.get()
    }

    /// The memory that persistent instances may take.
    pub(crate) fn instance_memory(&self) -> InstanceMemory {
        self.config_memory.borrow().for_instances(&self.state(), self.config_feeds.len())
    }

    /// Checks the limits that are not part of applying a command.
    pub(crate) fn admit(&self, command: &MetaCommand) -> Result<(), ProposalError> {
        self.state().admit(command).map_err(ProposalError::Oversized)?;
        let MetaCommand::Put { data_info_id, value, .. } = command else {
            return Ok(());
        };
        let room = self.state().check_memory(data_info_id, value.len(), self.instance_memory());
        room.map_err(|full| ProposalError::Refused(MetaRefusal::Full(full)))
    }

    fn charge_values(&self, state: &MetaState) {
        self.config_memory.borrow_mut().set_values(state, self.config_feeds.len());
    }

    /// Applies a command that the cluster has committed.
    pub(crate) fn apply_committed(&self, command: MetaCommand) -> CoreReplies {
        self.config_writer.on_committed(&command, self.state().configs());
        // A command that the cluster's state refused is refused here in the same way.
        if self.state.borrow_mut().apply(command.clone()).is_ok() {
            let unsaved = self.unsaved.take().and_then(|it| it.with(&command));
            self.unsaved.replace(unsaved);
        }
        if !command.is_config() {
            self.pacer.hurry();
        }
        self.send_to_cores(&command)
    }

    /// The replies arrive when all cores serve the current config entries.
    pub(crate) fn sync_cores(&self) -> CoreReplies {
        self.send_to_cores(&MetaCommand::Config(ConfigCommand::PutAll {
            entries: Vec::new(),
            overwrite: false,
        }))
    }

    /// The replies arrive when all cores have applied the current stored values.
    pub(crate) fn sync_values(&self) -> CoreReplies {
        self.cores.request_all(|ticket| ToCore::Apply(ticket, PersistentEditor::barrier()))
    }

    /// Replaces the whole state, here and on the cores.
    pub(crate) fn replace(&self, state: MetaState) {
        self.advance_to(state);
        self.history.on_replaced(&self.state());
    }

    /// Like [`Self::replace`], for a state whose versions the history gets from the Raft log.
    pub(crate) fn advance_to(&self, state: MetaState) {
        // This also builds the index of the values, so no core has to.
        self.charge_values(&state);
        register_key_names(state.all_provided().map(|(id, _)| id));
        self.cores.broadcast(|| {
            ToCore::Replace(Box::new(state.clone().with_configs(ConfigStore::default())))
        });
        self.state.replace(state);
        self.send_configs(None, |_, _| false);
        self.unsaved.replace(None);
        self.keys_version.update(|version| version + 1);
    }

    /// Sets the [unconfirmed](ConfigStore::unconfirmed) config entries, here and on the cores.
    pub(crate) fn set_unconfirmed(&self, unconfirmed: ConfigStore) {
        let configs = self.state().configs().clone().with_unconfirmed(unconfirmed);
        if configs.unconfirmed() != self.state().configs().unconfirmed() {
            self.state.replace(self.state.take().with_configs(configs));
            self.send_configs(Some(&Arc::default()), |_, _| false);
        }
    }

    /// Saves the cluster's settings for the next start, in the background. Changes that arrive
    /// before a write starts are merged into it. A failed write is retried until it succeeds.
    pub(crate) fn save(self: &Rc<Self>, cluster: ClusterId) {
        self.is_dirty.set(true);
        if self.is_much_unsaved() {
            self.pacer.hurry();
        }
        if self.is_saving.replace(true) {
            return;
        }
        let settings = Rc::clone(self);
        rt::spawn(async move {
            // `Some` while writes fail.
            let mut retries: Option<Backoff> = None;
            while settings.is_dirty.get() {
                settings.pacer.wait().await;
                settings.is_dirty.set(false);
                let store = Arc::clone(&settings.store);
                let unsaved = settings.unsaved.replace(Some(UnsavedCommands::default()));
                let state = settings.state_after(unsaved.as_ref());
                let (versions, retention) =
                    (settings.history.begin_save(), settings.history.retention());
                let written = rt::spawn_blocking(move || {
                    let mut store = store.lock().unwrap_or_else(PoisonError::into_inner);
                    store.stage(versions, retention);
                    let commands = unsaved.as_ref().map(|it| it.commands.as_slice());
                    store.save(cluster, commands, &state).map(|()| state)
                });
                let written = written.await;
                let written =
                    written.map(|it| it.map(|state| settings.written.replace(Some(state))));
                settings.is_failing.set(!matches!(written, Ok(Ok(_))));
                if let Ok(Err(error)) = written {
                    let backoff = retries.get_or_insert_with(|| {
                        tracing::warn!(target: "rollcall::control", %error, "cannot save the operator settings; a restart without the cluster would use older ones");
                        Backoff::default()
                    });
                    settings.is_dirty.set(true);
                    settings.pacer.hurry();
                    settings.history.suspect_gaps();
                    rt::sleep(backoff.next_delay(host::random())).await;
                    continue;
                }
                settings.history.on_saved();
                settings.saves.update(|saves| saves + 1);
                if retries.take().is_some() {
                    tracing::info!(target: "rollcall::control", "saved the operator settings after an earlier failure");
                }
            }
            settings.is_saving.set(false);
        });
    }

    /// Waits until the versions so far are saved, however slow the disk is. A failed write ends the
    /// wait, and so does `cannot_save`, or the Raft log would grow without a limit.
    pub(crate) async fn wait_for_history(&self, cannot_save: impl Fn() -> bool) {
        // The write in progress may lack the last versions, but the next one has them.
        let needed = self.saves.get() + 2;
        while self.history.has_unsaved()
            && self.saves.get() < needed
            && !self.is_failing.get()
            && !cannot_save()
        {
            rt::sleep(limits::CONFIG_SAVE_POLL_INTERVAL).await;
        }
    }

    /// Whether config writes must wait for the disk, so that no version is dropped. The remaining
    /// room is for the batches that other nodes have in flight.
    fn is_history_behind(&self) -> bool {
        self.history.unsaved_bytes() > limits::CONFIG_UNSAVED_VERSIONS_BYTES_MAX / 2
            && !self.is_failing.get()
    }

    fn is_much_unsaved(&self) -> bool {
        let commands = self.unsaved.borrow().as_ref().map_or(u64::MAX, |it| it.bytes);
        commands.max(self.history.unsaved_bytes() as u64) >= limits::CONFIG_SAVE_BYTES as u64
    }

    /// Waits until the background save has written every change so far, for a limited time and
    /// only until `is_hurried` returns true. Returns whether it has.
    pub(crate) async fn flush(&self, is_hurried: impl Fn() -> bool) -> bool {
        // The write in progress may lack the last changes, but the next one has them. Later
        // changes must not hold up a stop.
        let needed = self.saves.get() + 2;
        let is_saved = || !self.is_saving.get() || self.saves.get() >= needed;
        let wait = async {
            while !is_saved() && !is_hurried() {
                self.pacer.hurry();
                rt::sleep(FINAL_SAVE_POLL_INTERVAL).await;
            }
        };
        rt::timeout(FINAL_SAVE_TIMEOUT, wait).await;
        is_saved()
    }

    /// [`Self::flush`] before the node stops.
    pub(crate) async fn wait_until_saved(&self, is_hurried: impl Fn() -> bool) {
        if !self.flush(&is_hurried).await {
            let reason = if is_hurried() { "second signal" } else { "timeout" };
            tracing::warn!(target: "rollcall::control", reason, "stopping before the operator settings are saved; a restart without the cluster would use older ones");
        } else if !is_hurried() {
            let store = Arc::clone(&self.store);
            let close = move || store.lock().unwrap_or_else(PoisonError::into_inner).finish();
            rt::timeout(FINAL_SAVE_TIMEOUT, rt::spawn_blocking(close)).await;
        }
    }

    /// The current state, for a write of the `unsaved` commands.
    fn state_after(&self, unsaved: Option<&UnsavedCommands>) -> MetaState {
        let caught_up = self.written.take().zip(unsaved);
        let caught_up = caught_up.and_then(|(mut state, unsaved)| {
            // The config entries are cheap to copy.
            let mut commands = unsaved.commands.iter().filter(|it| !it.is_config()).cloned();
            let is_applied = commands.all(|command| state.apply(command).is_ok());
            is_applied.then(|| state.with_configs(self.state().configs().clone()))
        });
        caught_up.unwrap_or_else(|| self.state().clone())
    }

    /// Reads the history, once it has every change so far.
    pub(crate) async fn read_history<T: Default + Send + 'static>(
        self: Rc<Self>,
        read: impl FnOnce(&HistoryReader) -> Result<T, HistoryError> + Send + 'static,
    ) -> Result<T, QueryError> {
        let result = match self.flush(|| false).await {
            true => self.history.read(read).await,
            false => {
                Err("this node has not saved its latest changes; retry, or ask another node"
                    .to_owned())
            }
        };
        result.map_err(|why| QueryError {
            core: None,
            why: message!(
                "history_unreadable",
                "cannot read the config history: {reason}",
                reason = why.to_string()
            ),
        })
    }

    /// Backs up the standalone settings before the cluster's settings replace them.
    pub(crate) fn back_up_standalone(&self) {
        let store = self.store.lock();
        let backup = store.unwrap_or_else(PoisonError::into_inner).back_up();
        match backup {
            Ok(file) => {
                tracing::warn!(target: "rollcall::control", file = %file.display(), "the cluster's operator settings replace this node's standalone settings; a copy of those was saved")
            }
            Err(error) => {
                tracing::error!(target: "rollcall::control", %error, "the cluster's operator settings replace this node's standalone settings; cannot save a copy of those")
            }
        }
    }

    /// Commits a command on a standalone node, after all commands proposed before it.
    pub(crate) fn propose_standalone(
        self: Rc<Self>,
        command: MetaCommand,
    ) -> Pending<Result<ProposalOutcome, ProposalError>> {
        let (done, next) = oneshot::channel::<()>();
        let previous = self.last_command.replace(next);
        let (reply, response) = oneshot::channel();
        // A separate task finishes the command even if the requester is cancelled.
        rt::spawn(async move {
            // The channel carries no value; it only closes.
            let _ = previous.await;
            let committed = self.commit(command).await;
            drop(done);
            let result = match committed {
                Ok((applied, replies)) => total_affected(replies)
                    .await
                    .map(|affected| ProposalOutcome { applied, affected })
                    .map_err(ProposalError::NoResponse),
                Err(error) => Err(error),
            };
            // The requester may have been cancelled.
            let _ = reply.send(result);
        });
        Box::pin(async {
            let stopped = |_| QueryError {
                core: None,
                why: message!("node_stopped", "the node has stopped"),
            };
            response.await.map_err(stopped).map_err(ProposalError::NoResponse)?
        })
    }

    /// Validates a command, writes it to disk, applies it here, and sends it to the cores.
    async fn commit(
        &self,
        command: MetaCommand,
    ) -> Result<(AppliedCommand, CoreReplies), ProposalError> {
        let mut after = self.written.take().unwrap_or_else(|| self.state().clone());
        let mut versions = Vec::new();
        let applied = after.apply_with_history(command.clone(), &mut |it| versions.push(it));
        let has_changed = applied.as_ref().is_ok_and(|applied| match command {
            MetaCommand::Put { .. } | MetaCommand::Remove { .. } => applied.provided.is_some(),
            _ if command.is_config() => applied.changed_configs() > 0,
            MetaCommand::Shutdown { requested } => {
                requested != self.state().is_shutdown_requested()
            }
            MetaCommand::UseExtendedRecords(_) => !self.state().uses_extended_records(),
            // The others raise a version.
            _ => true,
        });
        if has_changed {
            after = self.write(command.clone(), versions, after).await?;
        }
        // A batch is remembered even if it changes no entry.
        if command.is_config() {
            self.config_writer.on_committed(&command, self.state().configs());
            self.state.replace(self.state.take().with_configs(after.configs().clone()));
        } else if has_changed {
            // The result is that on the equal state `after`.
            let _ = self.state.borrow_mut().apply(command.clone());
        }
        self.written.replace(Some(after));
        let applied = applied.map_err(ProposalError::Refused)?;
        Ok((applied, self.send_to_cores(&command)))
    }

    /// Writes a command to disk and hands back `after`, the state that results from it.
    async fn write(
        &self,
        command: MetaCommand,
        versions: Vec<ConfigVersion>,
        after: MetaState,
    ) -> Result<MetaState, ProposalError> {
        let (store, retention) = (Arc::clone(&self.store), self.history.retention());
        let written = rt::spawn_blocking(move || {
            let mut store = store.lock().unwrap_or_else(PoisonError::into_inner);
            store.stage(versions, retention);
            store.record(&command, &after).map(|()| after)
        });
        let why = match written.await {
            Ok(Ok(after)) => return Ok(after),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the writer thread panicked".to_owned(),
        };
        tracing::error!(target: "rollcall::control", why, "admin change rejected: cannot write it to disk");
        Err(ProposalError::NotStored(message!("settings_not_stored", "{why}", why)))
    }

    fn send_to_cores(&self, command: &MetaCommand) -> CoreReplies {
        if command.is_config() {
            let (keys, bytes) = (
                Arc::from(command.config_keys()),
                bincode::serialized_size(command).unwrap_or_default(),
            );
            return self.send_configs(Some(&keys), |feed, store| feed.leave(store, &keys, bytes));
        }
        self.charge_values(&self.state());
        let replies = self.cores.request_all(|ticket| ToCore::Apply(ticket, command.clone()));
        if command.value_id().is_some_and(is_access_id) {
            register_key_names(command.value_id());
            self.keys_version.update(|version| version + 1);
            // No later write may overtake this, or a revoked key could read it.
            self.send_configs(Some(&Arc::default()), |_, _| false);
        }
        replies
    }

    /// Sends the current entries to each core for which they are not left in its feed.
    fn send_configs(
        &self,
        written: Option<&Arc<[ConfigKey]>>,
        leave: impl Fn(&ConfigStoreFeed, &Arc<ConfigStore>) -> bool,
    ) -> CoreReplies {
        let store = Arc::new(self.state().configs().clone());
        self.config_memory.borrow_mut().set_used(store.memory_bytes());
        let feeds = self.config_feeds.iter().zip((0..).map(CoreId));
        let replies = feeds.filter(|(feed, _)| !leave(feed, &store)).map(|(feed, core)| {
            feed.on_sent();
            let message = |ticket| ToCore::Configs(ticket, Arc::clone(&store), written.cloned());
            (core, self.cores.request(core, message))
        });
        replies.collect()
    }
}
