//! Locks the data directory, and opens the settings and journals of the previous run.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use rollcall_base::auth::keys;
use rollcall_base::auth::local_token::{self, LocalToken};
use rollcall_base::config::{Config, JournalMode, MaskedString};
use rollcall_base::data::recovery::Journals;
use rollcall_cluster::link::Secret;
use rollcall_core::data::journal::Durability;
use rollcall_io::file::DataDirectory;
use rollcall_meta_core::MetaState;
use rollcall_raft::raft::RaftFile;
use rollcall_raft::store::{SettingsStore, StoredSettings};

use crate::encryption::CheckedDirectory;
use crate::error::StartError;
use crate::{clock, login_setup, membership, protocol_file, time_scale};

/// What a start writes only after it has created the settings file. The lock comes before, and
/// `access.root` is put into an empty directory for a recovery.
const LATER_FILES: [&str; 6] =
    ["journal.begun", "history", "node", "raft.redb", "standalone", local_token::TOKEN_FILE];

/// The state that the node finds in its data directory.
pub(crate) struct PersistedState {
    pub(crate) journals: Journals,
    pub(crate) admin_state: Arc<MetaState>,
    /// The admin settings file is missing from a directory that was used before.
    pub(crate) settings_lost: bool,
    /// The secret from which the secrets of access keys are derived.
    pub(crate) root: Option<Secret>,
    pub(crate) local_token: Option<MaskedString>,
}

/// Locks the data directory, gives its files the node's key, and selects the cluster secret with which it was used.
pub(crate) fn lock_directory(
    config: &mut Config,
) -> Result<(DataDirectory, Option<StoredSettings>), StartError> {
    let (path, keyring) = (&config.node.data_dir, &config.encryption.keys);
    // Locking writes a file, so the check comes first, unless another process may be writing.
    let check = || CheckedDirectory::open(path, keyring);
    let is_idle = path.is_dir() && !DataDirectory::is_locked(path);
    let checked = is_idle.then(check).transpose()?;
    let directory = DataDirectory::lock(path).map_err(StartError::unavailable)?;
    let checked = checked.map_or_else(check, Ok)?;
    if config.cluster.is_enabled() {
        protocol_file::record(path);
    }
    let settings = checked.convert(path, keyring)?;
    let is_member = directory.path().join(membership::node_id::FILE).exists();
    keys::keep_undecoded_secret(config, directory.path(), is_member)
        .map_err(StartError::unavailable)?;
    Ok((directory, settings))
}

/// Whether the settings file of an earlier run is missing. That is an error unless the node can get
/// the settings from its cluster, because it would serve everybody without its access keys.
pub(crate) fn check_settings_lost(config: &Config, was_used: bool) -> Result<bool, StartError> {
    let directory = &config.node.data_dir;
    let has = |name: &str| directory.join(name).exists();
    // A journal on its own was copied here.
    let has_own_journal = has("journal") && (was_used || has("access.root"));
    let had_settings = has_own_journal || LATER_FILES.into_iter().any(has);
    if SettingsStore::exists_in(directory) || !had_settings {
        return Ok(false);
    }
    let is_member = config.cluster.is_enabled() && has(membership::node_id::FILE);
    if is_member && (RaftFile::exists_in(directory) || config.cluster.others().next().is_some()) {
        return Ok(true);
    }
    Err(StartError::Unavailable(format!(
        "{} is missing, which holds the access keys, config entries and operator settings; put the file back, or start with \
         an empty data directory, with a copy of access.root if this one has it, and run `rollcall restore`",
        directory.join("operators.redb").display()
    )))
}

/// Writes the token for commands on this host. Other credentials work without it, so no failure
/// prevents the start.
pub(crate) fn create_local_token(directory: &Path, admin: &[SocketAddr]) -> Option<LocalToken> {
    let warn = |error: &std::io::Error| {
        let file = directory.join(local_token::TOKEN_FILE);
        tracing::warn!(target: "rollcall::node", file = %file.display(), %error, "cannot write the local token; once access keys exist, commands on this host need ROLLCALL__ADMIN__TOKEN");
    };
    LocalToken::create(directory, admin).inspect_err(warn).ok()
}

/// Opens the admin settings. Outside cluster mode they are marked as standalone.
pub(crate) fn open_settings(
    config: &Config,
    directory: &DataDirectory,
    checked: Option<StoredSettings>,
) -> Result<(SettingsStore, Arc<MetaState>), StartError> {
    let opened = SettingsStore::open_checked(directory.path(), &config.encryption.keys, checked);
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
        tracing::error!(target: "rollcall::node", directory = %path, "operators.redb is missing: this node serves no clients until it has received the settings from its cluster");
    }
}
