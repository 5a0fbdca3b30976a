//! Runs the checks of a start without starting a node, and without changing or disturbing one that runs.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use rollcall_base::auth::keys;
use rollcall_base::config::Config;
use rollcall_base::host;
use rollcall_base::tls::NodeTls;
use rollcall_io::file::{DataDirectory, LockError};
use rollcall_io::listener::{self, ListenError};
use rollcall_raft::raft::RaftFile;
use rollcall_raft::store::SettingsStore;
use rustix::fs::{Access, access};

use super::membership::node_id;
use crate::core_plan::assign_cores;
use crate::data_directory::{check_settings_lost, inspect_journals};
use crate::encryption::CheckedDirectory;
use crate::error::StartError;

/// What the checks found, apart from unusable files.
#[derive(Debug, Default)]
pub struct Findings {
    /// What prevents a start on this host or by this user.
    pub obstacles: Vec<String>,
    /// What a running node would warn about.
    pub warnings: Vec<String>,
}

/// Returns the error of a start if a file is unusable on any host.
pub fn check(config: &Config) -> Result<Findings, StartError> {
    let tls = NodeTls::read(&config.tls).map_err(StartError::unavailable)?;
    let cores = assign_cores(config)?.len();
    let host = host::prepare(&mut config.clone());
    let host = host.and_then(|()| host::select_runtime(&config.node, cores).map(drop));
    let mut obstacles = Vec::from_iter(host.err().map(|error| error.to_string()));

    let directory = &config.node.data_dir;
    let is_running = DataDirectory::is_locked(directory);
    let unusable = |error: &io::Error| LockError::Unusable {
        path: directory.clone(),
        reason: error.to_string(),
    };
    match check_writable(directory) {
        Err(error) if error.kind() == ErrorKind::NotADirectory => {
            return Err(StartError::unavailable(unusable(&error)));
        }
        Err(error) => obstacles.push(unusable(&error).to_string()),
        Ok(()) if is_running || !directory.exists() => {}
        Ok(()) => {
            check_settings_lost(config, DataDirectory::last_locked_at(directory).is_ok())?;
            inspect_journals(config, directory, cores)?;
            match copy_files(directory) {
                Ok(copy) => open_files(config, copy.path()).map_err(|why| {
                    let [from, to] =
                        [copy.path(), directory.as_path()].map(|it| it.display().to_string());
                    StartError::Unavailable(why.replace(&from, &to))
                })?,
                Err(error) => obstacles.push(format!(
                    "the files in {} cannot be checked: {error}",
                    directory.display()
                )),
            }
        }
    }

    let links = config.cluster.is_enabled().then_some(("[cluster] listen", config.cluster.listen));
    for (key, listen) in config.listeners().into_iter().chain(links) {
        match listener::check(listen.first()) {
            // The node that has the data directory has the ports too.
            Err(ListenError::InUse { .. }) if is_running => {}
            Err(error) => obstacles.push(format!("{key}: {error}")),
            Ok(()) => {}
        }
    }
    Ok(Findings { obstacles, warnings: Vec::from_iter(tls.expiry_warning().map(String::from)) })
}

/// Checks that this user can write the directory, or create it.
fn check_writable(directory: &Path) -> io::Result<()> {
    let existing = directory.ancestors().find(|it| it.exists());
    let existing = existing.unwrap_or(Path::new("."));
    if !existing.is_dir() {
        return Err(ErrorKind::NotADirectory.into());
    }
    Ok(access(existing, Access::WRITE_OK | Access::EXEC_OK)?)
}

fn open_files(config: &Config, directory: &Path) -> Result<(), String> {
    let keyring = &config.encryption.keys;
    CheckedDirectory::open(directory, keyring).map_err(|error| error.to_string())?;
    SettingsStore::open(directory, keyring).map_err(|error| error.to_string())?;
    if !config.cluster.is_enabled() {
        let root = keys::root_secret(config, directory);
        return root.map(drop).map_err(|error| error.to_string());
    }
    let has_raft = RaftFile::exists_in(directory);
    let node = node_id::load_or_create(directory, has_raft || config.cluster.own().is_some());
    let node = node.map_err(|error| error.to_string())?;
    if has_raft {
        RaftFile::open(directory, node.0, keyring).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Copies the files of a data directory without the journal, because opening a database may change it.
fn copy_files(directory: &Path) -> io::Result<tempfile::TempDir> {
    let copy = tempfile::tempdir()?;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        let is_state = path.extension().is_none_or(|it| it == "redb" || it == "root");
        if is_state && path.is_file() {
            fs::copy(path, copy.path().join(entry.file_name()))?;
        }
    }
    Ok(copy)
}
