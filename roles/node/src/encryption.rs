//! Turns the encryption of the data directory on or off, or changes its key, at the start of a node.

use std::path::Path;

use rollcall_base::auth::keys;
use rollcall_io::encryption::Keyring;
use rollcall_io::file::replace;
use rollcall_raft::encryption::CheckedDatabases;
use rollcall_raft::store::StoredSettings;

use crate::error::StartError;

/// Exists while a file of the directory may be encrypted. Other nodes need not read their files twice.
const MARKER: &str = "encrypted";

/// The files of a data directory, after a check that has changed none of them.
pub(crate) struct CheckedDirectory(Option<(CheckedDatabases, Option<StoredSettings>)>);

impl CheckedDirectory {
    /// Fails if a key is missing or wrong, or a record was altered.
    pub(crate) fn open(directory: &Path, keyring: &Keyring) -> Result<Self, StartError> {
        keys::check_root_file(directory, keyring).map_err(StartError::unavailable)?;
        let is_concerned = !keyring.is_empty() || directory.join(MARKER).exists();
        let checked = is_concerned.then(|| CheckedDatabases::open(directory, keyring));
        checked.transpose().map(Self).map_err(StartError::unavailable)
    }

    /// Gives every file the current key, or none. The directory must be locked. Returns the settings, if
    /// the check has read them.
    pub(crate) fn convert(
        self,
        directory: &Path,
        keyring: &Keyring,
    ) -> Result<Option<StoredSettings>, StartError> {
        let Self(Some((databases, settings))) = self else {
            return Ok(None);
        };
        let (marker, key) = (directory.join(MARKER), keyring.current_id());
        if key.is_some() && !marker.exists() {
            replace(&marker, b"").map_err(StartError::unavailable)?;
        }
        let is_converted =
            databases.convert(directory, keyring).map_err(StartError::unavailable)?;
        keys::convert_root_file(directory, keyring).map_err(StartError::unavailable)?;
        match key {
            Some(id) => {
                tracing::info!(target: "rollcall::node", key_id = %id, converted = is_converted, "the data directory is encrypted");
            }
            None => {
                // A marker that stays only costs time.
                let _ = std::fs::remove_file(marker);
                tracing::warn!(target: "rollcall::node", converted = is_converted, "the data directory is not encrypted, because only a previous key is set");
            }
        }
        Ok(settings)
    }
}
