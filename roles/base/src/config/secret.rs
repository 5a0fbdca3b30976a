//! Reads the cluster secret and the admin token, from a value or from a file.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rollcall_cluster::link::Secret;
use rollcall_core::limits;
use rollcall_protocol::encoding::saved_text;
use rollcall_protocol::message;
use rustix::fs::{StatVfsMountFlags, statvfs};

use super::error::SettingOrigin;
use super::masked::MaskedString;
use super::redaction::register_secret;
use super::settings::{RawSettings, read_text};

/// The permission bits that a secret file must not have: group write, and any for others.
const TOO_OPEN: u32 = 0o027;
/// The minimum token length: 16 random characters cannot be guessed over a network.
const TOKEN_BYTES_MIN: usize = 16;
const TOKEN: &str = "16 or more visible ASCII characters";

/// Where a secret comes from.
pub(super) enum Source {
    Value(SettingOrigin, String),
    File(SettingOrigin, PathBuf),
}

/// The cluster secret as it is configured.
#[derive(Default)]
pub(super) struct ConfiguredSecret {
    pub(super) value: Option<MaskedString>,
    pub(super) file: Option<PathBuf>,
    pub(super) secret: Option<Secret>,
    /// The bytes of the file as a secret, if the file has a byte order mark.
    pub(super) undecoded: Option<Secret>,
}

/// Chooses between a key and the key for its file. The later source wins, as it does for one key.
pub(super) fn source(
    settings: &mut RawSettings,
    section: &'static str,
    [key, file_key]: [&'static str; 2],
) -> Option<Source> {
    match (settings.text(section, key), settings.path(section, file_key)) {
        (Some((by_value, _)), Some((by_file, path))) if by_value.rank() <= by_file.rank() => {
            if by_value.rank() == by_file.rank() {
                settings.conflict(format!(
                    "[{section}] {key} and {file_key} are both set: remove one of the two"
                ));
            }
            settings.overrides.on_effective_value(section, key, &by_file, None);
            Some(Source::File(by_file, path))
        }
        (Some((origin, value)), _) => {
            settings.overrides.on_effective_value(section, file_key, &origin, None);
            Some(Source::Value(origin, value))
        }
        (None, file) => file.map(|(origin, path)| Source::File(origin, path)),
    }
}

/// The admin token, and its file if it has one.
pub(super) fn read_token(settings: &mut RawSettings) -> (Option<MaskedString>, Option<PathBuf>) {
    let takes_key = settings.is_for_command;
    let or_key = if takes_key { ", or NAME:SECRET of an access key" } else { "" };
    let token = |text: &str| {
        let token = saved_text::trim(text);
        let is_valid =
            token.len() >= TOKEN_BYTES_MIN && token.bytes().all(|it| it.is_ascii_graphic());
        (is_valid || takes_key && is_key_credential(token)).then(|| {
            register_secret(saved_text::unquote(token));
            MaskedString::new(token.to_owned())
        })
    };
    match source(settings, "admin", ["token", "token_file"]) {
        None => (None, None),
        Some(Source::Value(origin, text)) => {
            let token = token(&text);
            if token.is_none() {
                settings.reject_secret(origin, &format!("must be {TOKEN}{or_key}"));
            }
            (token, None)
        }
        Some(Source::File(origin, path)) => {
            let text = read_text(&path).map_err(|error| format!("cannot be read: {error}"));
            let text = text.map(|text| without_quotes_of_key(text, &path, settings));
            let invalid = || format!("must contain only the token: {TOKEN}{or_key}");
            let token = text.and_then(|text| token(&text).ok_or_else(invalid));
            let reject =
                |why: String| settings.reject_text(origin, path.display().to_string(), &why);
            (token.map_err(reject).ok(), Some(path))
        }
    }
}

/// Whether a text has the form `NAME:PASSWORD` and fits in a header. Only a node can check the rest.
fn is_key_credential(text: &str) -> bool {
    !text.contains(char::is_control)
        && text.split_once(':').is_some_and(|(name, secret)| !name.is_empty() && !secret.is_empty())
}

/// A node ignores quotes around the admin token, but not around the `NAME:SECRET` of an access key.
fn without_quotes_of_key(text: String, path: &Path, settings: &mut RawSettings) -> String {
    let trimmed = saved_text::trim(&text);
    let unquoted = saved_text::unquote(trimmed);
    if !settings.is_for_command || unquoted == trimmed || !unquoted.contains(':') {
        return text;
    }
    settings.warn(message!(
        "file_quotes_ignored",
        "the quotes around the text in {path} are ignored; remove them",
        path = path.to_string_lossy()
    ));
    unquoted.to_owned()
}

pub(super) fn read_cluster_secret(settings: &mut RawSettings) -> ConfiguredSecret {
    let mut configured = ConfiguredSecret::default();
    match source(settings, "cluster", ["secret", "secret_file"]) {
        // A command does not need the secret, and its user may not be allowed to read it.
        _ if settings.is_for_command => {}
        None => {}
        Some(Source::Value(origin, text)) => {
            let reject = |why: String| settings.reject_secret(origin, &why);
            configured.secret = secret(text.as_bytes()).map_err(reject).ok();
            configured.value = Some(MaskedString::new(text));
        }
        Some(Source::File(origin, path)) => {
            let read =
                read_secret_file(&path, "[cluster] secret_file", settings).and_then(|bytes| {
                    // Random bytes may start like a byte order mark.
                    let text = saved_text::decode(bytes.clone()).ok();
                    let text = text.filter(|text| text.is_ascii() && text.as_bytes() != bytes);
                    configured.undecoded = text.as_ref().and_then(|_| secret(&bytes).ok());
                    let bytes = text.as_ref().map_or(&bytes[..], String::as_bytes);
                    warn_of_quoted_secret(bytes, &path, settings);
                    secret(bytes)
                });
            let reject =
                |why: String| settings.reject_text(origin, path.display().to_string(), &why);
            configured.secret = read.map_err(reject).ok();
            configured.file = Some(path);
        }
    }
    configured
}

/// The quotes cannot be dropped, because the secrets of all access keys are derived from them too.
fn warn_of_quoted_secret(bytes: &[u8], path: &Path, settings: &mut RawSettings) {
    if str::from_utf8(bytes.trim_ascii()).is_ok_and(|it| saved_text::unquote(it) != it) {
        settings.warn(message!("secret_has_quotes", "the quotes in {path} are part of the cluster secret; all nodes must have them, or none", path = path.to_string_lossy()));
    }
}

fn secret(bytes: &[u8]) -> Result<Secret, String> {
    let (low, high) = (limits::LINK_SECRET_BYTES_MIN, limits::LINK_SECRET_BYTES_MAX);
    Secret::new(bytes)
        .inspect(|_| register_secret(&String::from_utf8_lossy(bytes.trim_ascii())))
        .map_err(|unfit| format!("has {} bytes: must have {low} to {high}", unfit.bytes))
}

/// Reads the file that the setting `key` names, unless other users have access to it.
pub(super) fn read_secret_file(
    path: &Path,
    key: &str,
    settings: &mut RawSettings,
) -> Result<Vec<u8>, String> {
    let unreadable = |error: std::io::Error| format!("cannot be read: {error}");
    let metadata = fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() {
        return Err("is not a regular file".to_owned());
    }
    let mode = metadata.mode() & 0o777;
    if mode & TOO_OPEN != 0 {
        let problem = message!(
            "file_mode",
            "is accessible to other users (mode {mode}): run chmod 600 on it",
            mode = format_args!("{mode:o}")
        );
        // Kubernetes and Compose choose the mode of a secret, and mount it read-only into one container.
        let is_read_only =
            statvfs(path).is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::RDONLY));
        if !is_read_only || mode & 0o002 != 0 {
            return Err(problem.into());
        }
        // A sandbox makes the host's own files read-only, but only for this process.
        if fs::metadata("/").is_ok_and(|root| root.dev() == metadata.dev()) {
            settings.warn(message!(
                "about_setting",
                "{key} = {path} {problem}",
                key,
                problem,
                path = path.to_string_lossy()
            ));
        }
    }
    if metadata.len() > 2 * limits::LINK_SECRET_BYTES_MAX as u64 {
        return Err(format!(
            "has {} bytes: the limit is {}",
            metadata.len(),
            limits::LINK_SECRET_BYTES_MAX
        ));
    }
    fs::read(path).map_err(unreadable)
}
