//! `[encryption]`: the keys for the data directory and for backups.

use std::path::{Path, PathBuf};

use rollcall_io::encryption::{EncryptionKey, Keyring};
use rollcall_protocol::encoding::saved_text;
use serde::Serialize;

use super::error::SettingOrigin;
use super::redaction::register_secret;
use super::secret::read_secret_file;
use super::settings::RawSettings;

/// The variable in which systemd names the directory of a service's credentials.
pub const CREDENTIALS_VARIABLE: &str = "CREDENTIALS_DIRECTORY";
/// Each key of `[encryption]`, and the credential that stands in if it is not set.
pub const KEY_CREDENTIALS: [(&str, &str); 2] =
    [("key_file", "encryption.key"), ("previous_key_file", "previous-encryption.key")];
/// The content that a unit gives a credential whose file does not exist. systemd takes no empty one.
const ABSENT_CREDENTIAL: &[u8] = b"none";

/// The keys of `[encryption]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct EncryptionConfig {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_key_file: Option<PathBuf>,
    #[serde(skip)]
    pub keys: Keyring,
}

impl EncryptionConfig {
    pub(super) fn read(settings: &mut RawSettings, data_dir: &Path) -> Self {
        let [(key_file, current), (previous_key_file, previous)] =
            KEY_CREDENTIALS.map(|names| read_key(settings, names, data_dir));
        Self { key_file, previous_key_file, keys: Keyring { current, previous } }
    }
}

fn read_key(
    settings: &mut RawSettings,
    (key, credential): (&'static str, &str),
    data_dir: &Path,
) -> (Option<PathBuf>, Option<EncryptionKey>) {
    let found = settings.path("encryption", key).or_else(|| {
        let path = settings.credentials.as_ref()?.join(credential);
        let is_absent =
            !path.exists() || std::fs::read(&path).is_ok_and(|it| it == ABSENT_CREDENTIAL);
        (!is_absent).then(|| (SettingOrigin::Environment(CREDENTIALS_VARIABLE.to_owned()), path))
    });
    // A command does not need the key, and its user may not be allowed to read it.
    let Some((origin, path)) = found.filter(|_| !settings.is_for_command) else {
        return (None, None);
    };
    let is_inside = |directory| path.canonicalize().is_ok_and(|it| it.starts_with(directory));
    let read = match data_dir.canonicalize().is_ok_and(is_inside) {
        true => Err("is in the data directory, where it protects nothing".to_owned()),
        false => read_secret_file(&path, &format!("[encryption] {key}"), settings),
    };
    let reject = |why: String| settings.reject_text(origin, path.display().to_string(), &why);
    let parsed = read.and_then(parse_key).map_err(reject).ok();
    (Some(path), parsed)
}

/// Parses the content of a key file. The error is a reason that follows the file's name.
pub fn parse_key(bytes: Vec<u8>) -> Result<EncryptionKey, String> {
    let text = saved_text::decode(bytes).unwrap_or_default();
    let digits = saved_text::unquote(saved_text::trim(&text));
    let key = EncryptionKey::from_hex(digits).inspect(|_| register_secret(digits));
    key.ok_or_else(|| {
        "must contain 64 hexadecimal digits, as from `openssl rand -hex 32`".to_owned()
    })
}
