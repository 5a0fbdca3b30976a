//! This node's copy of the history of config entries.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

use futures_channel::oneshot;
use rollcall_base::config::Config;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_meta_core::config_store::{ConfigVersion, HistoryCursor};
use rollcall_meta_core::{MetaState, UnfilteredConfigs};
use rollcall_raft::store::{
    HistoryError, HistoryReader, HistoryRetention, SettingsStore, VersionBytes,
};

const DAY_MS: u64 = 24 * 3_600_000;

/// The versions in the settings file, and those that wait for its next write.
pub(crate) struct ConfigHistory {
    store: Arc<Mutex<SettingsStore>>,
    days: u64,
    bytes_max: u64,
    unsaved: RefCell<VecDeque<ConfigVersion>>,
    unsaved_bytes: Cell<usize>,
    /// How many of the oldest unsaved versions the current write has. They stay queued in case it fails.
    saving: Cell<usize>,
    /// Versions were dropped since the last successful write.
    has_dropped: Cell<bool>,
    /// The number of the history that the unsaved versions belong to.
    unsaved_history: Cell<u64>,
    /// The end of the saved history, while the node applies its Raft log again after a restart.
    replayed_until: Cell<Option<HistoryCursor>>,
    may_have_gaps: Cell<bool>,
    /// Has one more reference for each job that waits or runs.
    jobs: Rc<()>,
    /// Closes when the last job has ended. Jobs take turns, so that a write waits for one at most.
    last_job: RefCell<oneshot::Receiver<()>>,
}

impl ConfigHistory {
    pub(super) fn new(
        store: Arc<Mutex<SettingsStore>>,
        saved: Option<HistoryCursor>,
        config: &Config,
    ) -> Self {
        Self {
            store,
            days: config.nacos.config_history_days,
            bytes_max: config.nacos.config_history_bytes_max,
            unsaved: RefCell::default(),
            unsaved_bytes: Cell::default(),
            saving: Cell::default(),
            has_dropped: Cell::default(),
            unsaved_history: Cell::default(),
            replayed_until: Cell::new(saved),
            may_have_gaps: Cell::default(),
            jobs: Rc::default(),
            last_job: RefCell::new(oneshot::channel().1),
        }
    }

    pub(super) fn retention(&self) -> HistoryRetention {
        HistoryRetention {
            since_ms: Clock::now().wall_ms.saturating_sub(self.days * DAY_MS),
            bytes_max: self.bytes_max,
        }
    }

    /// Queues versions of the cluster's history, which ends at `cursor` with them.
    pub(crate) fn record(&self, cursor: HistoryCursor, versions: Vec<ConfigVersion>) {
        let saved = self.replayed_until.get();
        if saved.is_some_and(|it| it.history == cursor.history && it.last_id >= cursor.last_id) {
            return;
        }
        if self.unsaved_history.replace(cursor.history) != cursor.history {
            self.retain_up_to(0);
        }
        let mut bytes = self.unsaved_bytes.get() + versions.iter().map(size).sum::<usize>();
        let mut unsaved = self.unsaved.borrow_mut();
        // The latest batch always stays, or every node would lack it.
        while bytes > limits::CONFIG_UNSAVED_VERSIONS_BYTES_MAX
            && let Some(oldest) = unsaved.pop_front()
        {
            bytes -= size(&oldest);
            if self.saving.get() > 0 {
                self.saving.update(|count| count - 1);
            } else if !self.has_dropped.replace(true) {
                tracing::warn!(target: "rollcall::control", version = oldest.id, "the disk cannot keep up with the config history; this node drops versions, and fetches them later if another node has them");
            }
            self.suspect_gaps();
        }
        // Bounded by the loop above.
        unsaved.extend(versions);
        self.unsaved_bytes.set(bytes);
    }

    pub(super) fn unsaved_bytes(&self) -> usize {
        self.unsaved_bytes.get()
    }

    pub(super) fn has_unsaved(&self) -> bool {
        !self.unsaved.borrow().is_empty()
    }

    /// The versions for the next write.
    pub(super) fn begin_save(&self) -> Vec<ConfigVersion> {
        let unsaved = self.unsaved.borrow();
        self.saving.set(unsaved.len());
        unsaved.iter().cloned().collect()
    }

    /// That write has succeeded.
    pub(super) fn on_saved(&self) {
        let mut unsaved = self.unsaved.borrow_mut();
        unsaved.drain(..self.saving.take());
        self.unsaved_bytes.set(unsaved.iter().map(size).sum());
        self.has_dropped.set(false);
    }

    fn retain_up_to(&self, id: u64) {
        let mut unsaved = self.unsaved.borrow_mut();
        unsaved.retain(|it| it.id <= id);
        self.saving.update(|count| count.min(unsaved.len()));
        self.unsaved_bytes.set(unsaved.iter().map(size).sum());
    }

    /// The settings were replaced as a whole, which skips commands. A recovery may have undone
    /// versions that are not saved yet.
    pub(super) fn on_replaced(&self, settings: &MetaState) {
        let shared_id = settings.shared_history(self.unsaved_history.get());
        self.retain_up_to(shared_id);
        self.unsaved_history.set(settings.configs().cursor().map_or(0, |it| it.history));
        self.replayed_until.set(None);
        self.suspect_gaps();
    }

    /// Has the node look for missing versions soon.
    pub(crate) fn suspect_gaps(&self) {
        self.may_have_gaps.set(self.bytes_max > 0);
    }

    /// Whether the node should look for missing versions.
    pub(crate) fn take_suspicion(&self) -> bool {
        self.may_have_gaps.take()
    }

    /// Reads the saved versions. Without a history, the result is the default.
    pub(super) async fn read<T: Default + Send + 'static>(
        &self,
        read: impl FnOnce(&HistoryReader) -> Result<T, HistoryError> + Send + 'static,
    ) -> Result<T, String> {
        self.run(|store| store.history()?.map_or_else(|| Ok(T::default()), |it| read(&it))).await
    }

    /// Saves versions that a peer has sent, and deletes the expired ones.
    pub(crate) async fn amend(&self, history: u64, stored: Vec<Vec<u8>>) -> Result<(), String> {
        // One at a time, because a few bytes may decode to megabytes.
        let versions = stored.into_iter().filter_map(|it| VersionBytes::decode(&it));
        let retention = self.retention();
        self.run(move |store| store.amend_history(history, versions, retention)).await
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut SettingsStore) -> Result<T, HistoryError> + Send + 'static,
    ) -> Result<T, String> {
        if Rc::strong_count(&self.jobs) > limits::CONFIG_HISTORY_READS_MAX {
            return Err("too many requests are in progress; retry".to_owned());
        }
        let (_counted, store) = (Rc::clone(&self.jobs), Arc::clone(&self.store));
        let (_done, next) = oneshot::channel::<()>();
        // The channel carries no value; it only closes.
        let _ = self.last_job.replace(next).await;
        let result = rt::spawn_blocking(move || {
            job(&mut store.lock().unwrap_or_else(PoisonError::into_inner))
        });
        let result = result.await.map_err(|_| "the disk thread panicked".to_owned())?;
        result.map_err(|error| error.to_string())
    }
}

/// The memory that only an unsaved version holds.
fn size(version: &ConfigVersion) -> usize {
    size_of::<ConfigVersion>() + version.before.as_ref().map_or(0, |it| it.memory_bytes())
}
