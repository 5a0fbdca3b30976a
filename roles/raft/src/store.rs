//! Stores the admin settings on disk. A standalone node acknowledges a change only after it is
//! stored.
//!
//! One file holds a state and a log of the commands after it. When the log outgrows the state, the
//! resulting state replaces both. Config entries are in neither, but in their own table, and so are their earlier versions.

mod config_store;
mod deferred_rows;
mod failure;
mod history;

use std::path::{Path, PathBuf};

use redb::{Database, ReadableDatabase, ReadableTable, WriteTransaction};
use rollcall_io::encryption::{Cipher, Keyring};
use rollcall_meta_core::FileFormat;
use rollcall_meta_core::cluster::ClusterId;
use rollcall_meta_core::cluster_settings::purges::Purges;
use rollcall_meta_core::config_store::{ConfigStore, ConfigVersion, EntryLayout, HistoryCursor};
use rollcall_meta_core::{MetaCommand, MetaState, UnfilteredConfigs, limits};

use crate::database::{
    DatabaseSpec, METADATA, OpenError, OpenedDatabase, SECRET_METADATA, STATE_KEY, SecretTable,
    begin_write, decode, encode, read_header, read_metadata, set_format,
};
use deferred_rows::StoredConfigs;
use failure::WriteFailure;
use history::{HistoryUpdate, LatestVersions};

pub use history::{HistoryReader, HistoryRetention, StoredVersion, VersionBytes};
pub use redb::Error as HistoryError;

/// The name and format of the file.
pub(crate) const SPEC: DatabaseSpec = DatabaseSpec {
    file: "operators.redb",
    // Increase this whenever `MetaCommand` or `MetaState` changes.
    format: 2,
    // The same layout.
    format_with_configs: 3,
    upgraded_format: 4,
    record_format: 5,
    // Rounds do not concern the settings.
    round_format: 5,
    extended_format: 6,
    // Format 1 has a subset of the commands, and its state lacks the last field, the disabled
    // applications.
    oldest_format: FORMAT_1,
    // A commit of more than half the cache writes some pages twice, and one may have `CONFIG_SAVE_BYTES`.
    cache_bytes: 2 * limits::CONFIG_SAVE_BYTES,
    remedy: "the file holds the operator settings (access keys, config entries, persistent data, switches, blacklist, disabled clients); \
             restore it from a backup, or on a node of a cluster move it away; otherwise start with an empty data directory and run `rollcall restore`",
    tables: |walk| {
        walk.secret(&COMMANDS)?;
        walk.secret(&config_store::CONFIGS)?;
        history::visit_tables(walk)
    },
};
const FORMAT_1: u32 = 1;
const COMMANDS: SecretTable<u64> = SecretTable::new("commands");
/// The key of the id of the cluster that the state belongs to. A standalone node has none.
const CLUSTER_KEY: &str = "cluster";
/// The extension of the backup that is made before a cluster's state replaces any other state.
pub(crate) const BACKUP_EXTENSION: &str = "alone.redb";
/// A log below this size is not compacted, however small the state is.
const LOG_BYTES_MIN: usize = 1 << 20;
/// A log with more commands is compacted, so that it replays quickly. A state with more values allows a
/// command for every second one, so that compaction has a constant cost per command.
const LOG_COMMANDS_MAX: u64 = 4_096;

/// The open settings file. Every call blocks.
#[derive(Debug)]
pub struct SettingsStore {
    path: PathBuf,
    /// `None` after a failure, until the next use reopens the file.
    database: Option<Database>,
    cipher: Cipher,
    /// Set from a failed write until the next one succeeds. The failed one may or may not be in the file.
    failure: Option<WriteFailure>,
    next: u64,
    log_bytes: usize,
    state_bytes: usize,
    /// The commands in the log were applied under the limits of upgraded settings.
    is_log_upgraded: bool,
    /// The entries in the file.
    configs: ConfigStore,
    /// What their rows hold, while those are [behind](deferred_rows).
    rows: Option<ConfigStore>,
    /// The node is stopping, so no further rows are deferred.
    is_finished: bool,
    /// The versions that the next write adds to the history.
    staged: Vec<ConfigVersion>,
    latest: LatestVersions,
    /// The purges of the stored state.
    purges: Purges,
    /// The history may have versions that they cover.
    is_purge_due: bool,
    /// `None` until versions are staged.
    retention: Option<HistoryRetention>,
    /// The file was just created.
    is_new: bool,
    /// The cluster that the state belongs to; `None` for a standalone node.
    cluster: Option<ClusterId>,
    /// The file had any settings when it was opened.
    had_settings: bool,
}

/// A change that could not be saved. The previous settings stay in effect.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SettingsWriteError(String);

impl SettingsStore {
    /// Opens or creates the file in `directory` and returns its state.
    pub fn open(directory: &Path, keys: &Keyring) -> Result<(Self, MetaState), OpenError> {
        Self::open_checked(directory, keys, None)
    }

    /// Like [`Self::open`], without reading again what a check of the file has found.
    pub fn open_checked(
        directory: &Path,
        keys: &Keyring,
        checked: Option<StoredSettings>,
    ) -> Result<(Self, MetaState), OpenError> {
        let opened = SPEC.open(directory, keys, checked.is_some(), |write| {
            write.open_table(COMMANDS.0)?;
            Ok(())
        })?;
        let OpenedDatabase { path, database, cipher, is_new, format } = opened;
        let mut store = Self {
            path,
            database: None,
            cipher,
            failure: None,
            next: 0,
            log_bytes: 0,
            state_bytes: 0,
            is_log_upgraded: format >= SPEC.upgraded_format,
            configs: ConfigStore::default(),
            rows: None,
            is_finished: false,
            staged: Vec::new(),
            latest: LatestVersions::default(),
            purges: Purges::default(),
            is_purge_due: false,
            retention: None,
            is_new,
            cluster: None,
            had_settings: false,
        };
        let stored = checked.map_or_else(|| read(&database, &store.cipher), Ok);
        let stored = stored.map_err(|error| SPEC.classify_error(&store.path, error))?;
        let state = store.load(stored, format)?;
        store.follow_purges(&state);
        store.had_settings = state != MetaState::default();
        store.database = Some(database);
        if format < SPEC.format {
            // Startup needs no free space: if the upgrade fails, the next command retries it and
            // reports the error.
            let _ = store.write_changes(None, &state);
        }
        Ok((store, state))
    }

    /// Whether `directory` has the file. If that cannot be told, opening it reports why.
    pub fn exists_in(directory: &Path) -> bool {
        directory.join(SPEC.file).try_exists().unwrap_or(true)
    }

    /// Writes the deferred rows. Closes an encrypted file, which spares its next start a repair after the check.
    /// A later write reopens it.
    pub fn finish(&mut self) {
        self.is_finished = true;
        if let Err(error) = self.write_deferred_rows()
            && self.rows.is_some()
        {
            tracing::warn!(target: "rollcall::control", %error, "cannot complete the settings file; no change is lost, but earlier releases cannot open it");
        }
        self.database.take_if(|it| read_header(it).is_ok_and(|header| header.is_some()));
    }

    /// Whether this start created the file.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// The cluster that the state belongs to; `None` for a standalone node.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Makes the next write add these versions to the history, and delete those beyond `retention`.
    pub fn stage(&mut self, versions: Vec<ConfigVersion>, retention: HistoryRetention) {
        (self.staged, self.retention) = (versions, Some(retention));
    }

    /// A view of the history, or `None` before it begins. It must not be held across a write.
    pub fn history(&mut self) -> Result<Option<HistoryReader>, redb::Error> {
        // A reader is slower without the rows, but does not need them. The next write reports a failure.
        if self.rows.is_some() && self.failure.is_none() {
            let _ = self.write_deferred_rows();
        }
        let database = self.take_database()?;
        HistoryReader::open(self.database.insert(database), &self.cipher, self.configs.cursor())
    }

    /// Adds the versions that a peer has sent of this history, and deletes those beyond `retention`.
    pub fn amend_history(
        &mut self,
        history: u64,
        versions: impl IntoIterator<Item = StoredVersion>,
        retention: HistoryRetention,
    ) -> Result<(), redb::Error> {
        let Some(cursor) = self.configs.cursor().filter(|it| it.history == history) else {
            return Ok(());
        };
        self.retention = Some(retention);
        self.write_deferred_rows()?;
        self.attempt(
            |_| 0,
            |store, database| {
                let write = begin_write(database)?;
                let update = store.history_update(Some(cursor), &|_| 0, retention);
                if history::write(&write, update, versions)? {
                    write.commit()?;
                } else {
                    store.latest.clear();
                    write.abort()?;
                }
                store.is_purge_due = false;
                Ok(())
            },
        )
    }

    /// Afterwards, the entries do not depend on the history.
    fn write_deferred_rows(&mut self) -> Result<(), redb::Error> {
        if self.rows.is_none() && self.failure.is_none() {
            return Ok(());
        }
        let bytes = |store: &Self| store.unwritten_bytes(&store.configs);
        self.attempt(bytes, |store, database| {
            let write = begin_write(database)?;
            // A failed write may have set the mark, or removed it.
            if deferred_rows::is_marked(&write)? {
                let rows = store.stored_rows(database)?;
                let (cursor, retention) = (store.configs.cursor(), store.retention);
                let retention = retention.unwrap_or(HistoryRetention::ALL);
                history::write(&write, store.history_update(cursor, &|_| 0, retention), [])?;
                config_store::write_cursor(&write, cursor)?;
                config_store::write(&write, &store.cipher, &rows, &store.configs)?;
                set_format(&write, SPEC.extended_format)?;
                write.commit()?;
            }
            store.rows = None;
            Ok(())
        })
    }

    fn unwritten_bytes(&self, after: &ConfigStore) -> usize {
        config_store::changed_bytes(self.rows.as_ref().unwrap_or(&self.configs), after)
    }

    fn stored_rows(&self, database: &Database) -> Result<ConfigStore, redb::Error> {
        match self.failure {
            Some(_) => StoredConfigs::read(database, &self.cipher).map(StoredConfigs::into_rows),
            None => Ok(self.rows.as_ref().unwrap_or(&self.configs).clone()),
        }
    }

    fn history_update<'a>(
        &'a self,
        cursor: Option<HistoryCursor>,
        shared: &'a dyn Fn(u64) -> u64,
        retention: HistoryRetention,
    ) -> HistoryUpdate<'a> {
        let Self { ref cipher, ref purges, is_purge_due, ref latest, .. } = *self;
        HistoryUpdate {
            cipher,
            cursor,
            shared,
            retention,
            purges,
            is_purge_due,
            latest,
            defers_after: None,
        }
    }

    fn follow_purges(&mut self, state: &MetaState) {
        if let Some(purges) = self.purges.if_changed(state) {
            (self.purges, self.is_purge_due) = (purges, true);
        }
    }

    fn take_database(&mut self) -> Result<Database, redb::Error> {
        self.database.take().map_or_else(|| SPEC.reopen(&self.path), Ok)
    }

    /// Runs a write of about this many bytes. A failure closes the file, which redb requires.
    fn attempt(
        &mut self,
        bytes: impl Fn(&Self) -> usize,
        write: impl FnOnce(&mut Self, &Database) -> Result<(), redb::Error>,
    ) -> Result<(), redb::Error> {
        if let Some(failure) = self.failure {
            failure.check_disk(&self.path, bytes(self))?;
        }
        let written = self.take_database().and_then(|it| write(self, &it).map(|()| it));
        if written.is_err() {
            let bytes = bytes(self);
            WriteFailure::record(&mut self.failure, bytes);
            self.latest.clear();
        }
        self.database = Some(written?);
        Ok(())
    }

    /// Replaces the whole state and the cluster that it belongs to.
    pub fn replace(
        &mut self,
        state: &MetaState,
        cluster: Option<ClusterId>,
    ) -> Result<(), SettingsWriteError> {
        if self.had_settings && self.cluster.is_some_and(|former| Some(former) != cluster) {
            self.back_up_former_cluster()?;
        }
        self.cluster = cluster;
        self.write_changes(None, state)
    }

    /// Stores the state of a cluster. If `commands` lead to it from the stored state, only they are
    /// written.
    pub fn save(
        &mut self,
        cluster: ClusterId,
        commands: Option<&[MetaCommand]>,
        after: &MetaState,
    ) -> Result<(), SettingsWriteError> {
        match commands.filter(|_| self.cluster == Some(cluster)) {
            Some(commands) => self.write_changes(Some(commands), after),
            None => self.replace(after, Some(cluster)),
        }
    }

    /// Copies the file before its content is replaced, and returns the path of the copy.
    pub fn back_up(&self) -> std::io::Result<PathBuf> {
        let backup = self.path.with_extension(BACKUP_EXTENSION);
        std::fs::copy(&self.path, &backup)?;
        Ok(backup)
    }

    /// After all meta nodes were wiped, the other nodes hold the last copies of the settings.
    fn back_up_former_cluster(&self) -> Result<(), SettingsWriteError> {
        let backup = self.back_up().map_err(|error| {
            let path = self.path.display();
            SettingsWriteError(format!(
                "cannot copy {path}, which has the settings of another cluster: {error}"
            ))
        })?;
        tracing::warn!(
            target: "rollcall::control",
            file = %backup.display(),
            "this cluster's operator settings replace those of the node's former cluster; a copy of those was saved"
        );
        Ok(())
    }

    fn load(&mut self, stored: StoredSettings, format: u32) -> Result<MetaState, OpenError> {
        let damaged = |what: &str| SPEC.damaged(&self.path, what);
        let mut state = match &stored.state {
            Some(bytes) => decode_state(format, bytes)
                .ok_or_else(|| damaged("the saved state cannot be decoded"))?,
            None => MetaState::default(),
        };
        if self.is_log_upgraded {
            state = state.with_configs(stored.configs.current.clone());
        }
        for (index, bytes) in &stored.commands {
            decode::<MetaCommand>(bytes)
                .and_then(|command| state.apply(command).ok())
                .ok_or_else(|| damaged(&format!("command {index} cannot be decoded")))?;
        }
        let cluster = stored.cluster.and_then(|bytes| bytes.try_into().ok());
        self.cluster = cluster.map(u64::from_le_bytes).map(ClusterId);
        self.next = stored.commands.last().map_or(0, |(index, _)| index + 1);
        self.log_bytes = stored.commands.iter().map(|(_, bytes)| bytes.len()).sum();
        self.state_bytes = stored.state.map_or(0, |bytes| bytes.len());
        let layout = match format {
            _ if format >= SPEC.extended_format => EntryLayout::Extended,
            _ if format >= SPEC.record_format => EntryLayout::Record,
            _ => EntryLayout::Legacy,
        };
        (self.configs, self.rows) =
            (stored.configs.current.with_layout(layout), stored.configs.rows);
        Ok(state.with_configs(self.configs.clone()))
    }

    /// Writes the entries of `state`, the staged versions, and the format version for a file with them.
    /// Returns the `rows` if it has left them as they are.
    fn write_configs(
        &mut self,
        write: &WriteTransaction,
        rows: ConfigStore,
        state: &MetaState,
    ) -> Result<Option<ConfigStore>, redb::Error> {
        let (versions, after) = (std::mem::take(&mut self.staged), state.configs());
        self.follow_purges(state);
        // A cluster node has its Raft log, and its history can have gaps.
        let may_defer = self.cluster.is_none()
            && self.failure.is_none()
            && !self.is_purge_due
            && !self.is_finished
            && self.retention.is_some_and(|it| it.bytes_max > 0)
            && deferred_rows::may_defer(&rows, [&self.configs, after], &versions);
        let was_deferred = deferred_rows::is_marked(write)?;
        let has_moved = was_deferred || rows.cursor() != after.cursor();
        if let Some(retention) = self.retention.or(was_deferred.then_some(HistoryRetention::ALL))
            && (self.is_purge_due || !versions.is_empty() || has_moved)
        {
            let shared = &|it| state.shared_history(it);
            let defers_after = rows.cursor().filter(|_| may_defer).map(|it| it.last_id);
            let update = self.history_update(after.cursor(), shared, retention);
            let versions = versions.into_iter().map(StoredVersion::Whole);
            history::write(write, HistoryUpdate { defers_after, ..update }, versions)?;
        }
        if has_moved {
            config_store::write_cursor(write, after.cursor())?;
        }
        set_format(write, SPEC.format_for(state.file_format()))?;
        if deferred_rows::is_marked(write)? {
            return Ok(Some(rows));
        }
        config_store::write(write, &self.cipher, &rows, after).map(|()| None)
    }

    /// Durably writes a command. `after` is the state that results from it.
    pub fn record(
        &mut self,
        command: &MetaCommand,
        after: &MetaState,
    ) -> Result<(), SettingsWriteError> {
        self.write_changes(Some(std::slice::from_ref(command)), after)
    }

    /// Writes the commands that lead to `after`, or else that whole state.
    fn write_changes(
        &mut self,
        commands: Option<&[MetaCommand]>,
        after: &MetaState,
    ) -> Result<(), SettingsWriteError> {
        let commands = commands.filter(|_| self.failure.is_none());
        let bytes = |store: &Self| store.state_bytes + store.unwritten_bytes(after.configs());
        let written = self.attempt(bytes, |store, database| match commands {
            Some(commands) => store.write(database, commands, after),
            None => store.write_state(database, after),
        });
        self.staged.clear();
        written.map_err(|error| {
            SettingsWriteError(format!(
                "the change was not applied because it cannot be saved: {}: {error}",
                self.path.display()
            ))
        })?;
        self.failure = None;
        self.is_purge_due &= self.retention.is_none();
        Ok(())
    }

    fn write(
        &mut self,
        database: &Database,
        commands: &[MetaCommand],
        after: &MetaState,
    ) -> Result<(), redb::Error> {
        let logged =
            commands.iter().filter(|command| command.file_format() == FileFormat::Settings);
        let encoded: Vec<_> = logged.map(encode).collect();
        let log_bytes = self.log_bytes + encoded.iter().map(Vec::len).sum::<usize>();
        let next = self.next + encoded.len() as u64;
        let commands_max = LOG_COMMANDS_MAX.max(after.record_count() as u64 / 2);
        // The format decides under which limits the whole log is replayed.
        let has_other_limits =
            self.is_log_upgraded != (SPEC.format_for(after.file_format()) >= SPEC.upgraded_format);
        if log_bytes > self.state_bytes.max(LOG_BYTES_MIN)
            || next > commands_max
            || has_other_limits
        {
            return self.write_state(database, after);
        }
        let write = begin_write(database)?;
        let mut log = write.open_table(COMMANDS.0)?;
        for (index, bytes) in (self.next..).zip(encoded) {
            log.insert(index, &*COMMANDS.seal(&self.cipher, &index, bytes))?;
        }
        drop(log);
        let rows = self.write_configs(&write, self.stored_rows(database)?, after)?;
        write.commit()?;
        (self.configs, self.rows) = (after.configs().clone(), rows);
        (self.next, self.log_bytes) = (next, log_bytes);
        Ok(())
    }

    fn write_state(&mut self, database: &Database, state: &MetaState) -> Result<(), redb::Error> {
        let rows = self.stored_rows(database)?;
        let bytes = SECRET_METADATA.seal(&self.cipher, &STATE_KEY, encode(state));
        let write = begin_write(database)?;
        let rows = self.write_configs(&write, rows, state)?;
        let mut metadata = write.open_table(METADATA)?;
        metadata.insert(STATE_KEY, &*bytes)?;
        match self.cluster {
            Some(ClusterId(id)) => metadata.insert(CLUSTER_KEY, &id.to_le_bytes()[..])?,
            None => metadata.remove(CLUSTER_KEY)?,
        };
        drop(metadata);
        write.delete_table(COMMANDS.0)?;
        write.open_table(COMMANDS.0)?;
        write.commit()?;
        (self.configs, self.rows) = (state.configs().clone(), rows);
        (self.next, self.log_bytes, self.state_bytes) = (0, 0, bytes.len());
        self.is_log_upgraded = SPEC.format_for(state.file_format()) >= SPEC.upgraded_format;
        Ok(())
    }
}

/// The content of the file. Only the config entries are decoded.
pub struct StoredSettings {
    state: Option<Vec<u8>>,
    cluster: Option<Vec<u8>>,
    commands: Vec<(u64, Vec<u8>)>,
    configs: StoredConfigs,
}

pub(crate) fn read(database: &Database, cipher: &Cipher) -> Result<StoredSettings, redb::Error> {
    let mut commands = Vec::new();
    for command in database.begin_read()?.open_table(COMMANDS.0)?.iter()? {
        let (index, bytes) = command?;
        let index = index.value();
        commands.push((index, COMMANDS.open(cipher, &index, bytes.value())?.into_owned()));
    }
    let open = |it: Vec<u8>| SECRET_METADATA.open(cipher, &STATE_KEY, &it).map(Vec::from);
    Ok(StoredSettings {
        state: read_metadata(database, STATE_KEY)?.map(open).transpose()?,
        cluster: read_metadata(database, CLUSTER_KEY)?,
        commands,
        configs: StoredConfigs::read(database, cipher)?,
    })
}

fn decode_state(format: u32, bytes: &[u8]) -> Option<MetaState> {
    if format == FORMAT_1 {
        // Append the empty map that format 2 added.
        return decode(&[bytes, &0_u64.to_le_bytes()].concat());
    }
    decode(bytes)
}

#[cfg(test)]
mod tests;
