//! Opens an encrypted backup, with a key file or with the help of a node that has the key.

use std::path::Path;

use rollcall_base::admin_api::backup::{BackupKey, BackupSummary};
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::config::parse_key;
use rollcall_base::encrypted_file::EncryptedFile;
use rollcall_io::encryption::{EncryptionKey, KeyHeader, KeyUse, Keyring};

use super::{BACKUP, read_bytes};
use crate::cli::client::CommandClient;

pub(super) fn open(
    client: &CommandClient,
    backup: EncryptedFile<BackupSummary>,
    key_file: Option<&Path>,
) -> Result<Vec<u8>, StatusError> {
    let header = backup.header().map_err(refused)?;
    let key = match key_file {
        Some(file) => key_from_file(file, &header)?,
        None => {
            let response: BackupKey =
                client.request_json("POST", &format!("{BACKUP}/key?header={header}"), "")?;
            EncryptionKey::from_hex(&response.key).ok_or_else(|| client.unexpected("not a key"))?
        }
    };
    backup.open(&key).map_err(refused)
}

fn key_from_file(file: &Path, header: &KeyHeader) -> Result<EncryptionKey, StatusError> {
    let key = parse_key(read_bytes(file)?);
    let key = key.map_err(|why| StatusError::Refused(format!("{} {why}", file.display())))?;
    Keyring { current: Some(key), previous: None }.of_file(header, KeyUse::Backup).map_err(refused)
}

fn refused(why: impl std::fmt::Display) -> StatusError {
    StatusError::Refused(format!("the backup {why}"))
}
