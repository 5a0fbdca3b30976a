//! Locks the data directory, and opens the settings and journals of the previous run.

use std::path::Path;
use std::sync::Arc;

use rollcall_base::auth::keys;
use rollcall_base::config::{Config, JournalMode};
use rollcall_base::data::recovery::Journals;
use rollcall_cluster::link::Secret;
use rollcall_core::data::journal::Durability;
use rollcall_io::file::DataDirectory;
use rollcall_meta_core::MetaState;
use rollcall_raft::store::SettingsStore;

use crate::error::StartError;
use crate::{clock, login_setup, membership, release_check, time_scale};

/// The state that the node finds in its data directory.
pub(crate) struct PersistedState {
    pub(crate) journals: Journals,
    pub(crate) admin_state: Arc<MetaState>,
    /// The admin settings file is missing from a directory that was used before.
    pub(crate) settings_lost: bool,
    /// The secret from which the secrets of access keys are derived.
    pub(crate) root: Option<Secret>,
}

/// Locks the data directory, and selects the cluster secret with which it was used.
pub(crate) fn lock_directory(config: &mut Config) -> Result<DataDirectory, StartError> {
    let directory = release_check::lock_directory(config).map_err(StartError::unavailable)?;
    let is_member = directory.path().join(membership::node_id::FILE).exists();
    keys::keep_undecoded_secret(config, directory.path(), is_member)
        .map_err(StartError::unavailable)?;
    Ok(directory)
}

/// Opens the admin settings. Outside cluster mode they are marked as standalone.
pub(crate) fn open_settings(
    config: &Config,
    directory: &DataDirectory,
) -> Result<(SettingsStore, Arc<MetaState>), StartError> {
    let opened = SettingsStore::open(directory.path());
    let (mut store, mut admin_state) = opened.map_err(StartError::unavailable)?;
    if !config.cluster.is_enabled() && store.cluster().is_some() {
        let written = store.replace(&admin_state, None);
        written.map_err(StartError::unavailable)?;
    }
    time_scale::initialize(config, directory, &mut store, &mut admin_state);
    if !config.cluster.is_enabled() {
        login_setup::create_standalone(config, &mut store, &mut admin_state).map_err(|why| {
            StartError::Unavailable(format!("cannot create the first user: {why}"))
        })?;
    }
    Ok((store, Arc::new(admin_state)))
}

/// Finds the journals without changing them.
pub(crate) fn inspect_journals(
    config: &Config,
    directory: &Path,
    cores: usize,
) -> Result<Journals, StartError> {
    let durability = match config.data.journal {
        JournalMode::Interval => Durability::Interval(config.data.journal_sync),
        JournalMode::Always => Durability::Always,
        JournalMode::Off => Durability::Off,
    };
    let cores = u16::try_from(cores).expect("the core count fits in u16");
    Journals::find(directory, cores, durability).map_err(StartError::unavailable)
}

pub(crate) fn find_journals(
    config: &Config,
    directory: &DataDirectory,
    cores: usize,
) -> Result<Journals, StartError> {
    let journals = inspect_journals(config, directory.path(), cores)?;
    journals.clear_migration_target().map_err(StartError::unavailable)?;
    if !journals.has_previous_run() {
        clock::warn_if_unreliable();
    }
    Ok(journals)
}

/// Logs the problems of the data directory.
pub(crate) fn log_directory_problems(directory: &DataDirectory, settings_lost: bool) {
    let path = directory.path().display();
    if let Some(mode) = directory.insecure_mode() {
        let mode = format!("{mode:o}");
        tracing::warn!(target: "rollcall::node", directory = %path, mode, "the data directory is readable by other users; run chmod 700 on it");
    }
    if settings_lost {
        tracing::error!(target: "rollcall::node", directory = %path, "operators.redb is missing: operator settings (switches, blacklist, persistent data, disabled clients) are lost; restore a backup with `rollcall restore`");
    }
}
