//! The root secret from which the secrets of access keys are derived. Only the nodes of the cluster
//! know it.

use std::io;
use std::path::Path;

use data_encoding::HEXLOWER;
use rollcall_cluster::link::Secret;
use rollcall_io::encryption::{KeyId, KeyUse, Keyring};
use rollcall_io::file::{read_if_exists, replace};
use rollcall_io::host::random_bytes;
use rollcall_protocol::message;

use crate::config::Config;
use crate::encrypted_file::{EncryptedFile, FileSealer};

/// The file in which a standalone node keeps the root secret.
const FILE: &str = "access.root";
/// Marks the data directory of a node that ignores the byte order mark in its secret file.
const DECODED_MARKER: &str = "secret.decoded";

/// Earlier releases took a byte order mark for a part of the cluster secret. A node that joined its
/// cluster that way keeps that secret, or it would lose its peers and its access keys.
pub fn keep_undecoded_secret(config: &mut Config, data: &Path, is_member: bool) -> io::Result<()> {
    let marker = data.join(DECODED_MARKER);
    let undecoded = config.cluster.undecoded_secret.take();
    if undecoded.is_none() || !config.cluster.is_enabled() || marker.exists() {
        return Ok(());
    }
    if !is_member {
        return replace(&marker, b"").map_err(io::Error::other);
    }
    config.cluster.secret = undecoded;
    let warning = message!(
        "secret_has_mark",
        "[cluster] secret_file has a byte order mark, which is part of this node's secret; a node with an empty data directory ignores the mark and cannot join: save the file as UTF-8 without it and restart all nodes together, which changes the secrets of all access keys"
    );
    tracing::warn!(target: "rollcall", "{warning}");
    config.input_warnings.push(warning);
    Ok(())
}

/// Derives the root secret from the cluster's shared secret; `None` if the cluster has none. A
/// standalone node generates its own, and fsyncs it before use.
pub fn root_secret(config: &Config, data: &Path) -> io::Result<Option<Secret>> {
    let (cluster, keys, file) = (&config.cluster, &config.encryption.keys, data.join(FILE));
    if cluster.is_enabled() {
        let secret = cluster.secret.as_ref();
        return Ok(secret.map(|secret| secret.hardened(cluster.name())));
    }
    let text = match load(&file, keys)? {
        Some((text, _)) => text,
        None => {
            let generated = HEXLOWER.encode(&random_bytes::<32>()).into_bytes();
            store(&file, keys, generated.clone()).map(|()| generated)?
        }
    };
    Secret::new(&text).map(Some).map_err(|error| {
        io::Error::other(format!(
            "{} is damaged: {error}; restore the file, or remove it, which changes the secrets of all access keys",
            file.display()
        ))
    })
}

/// Checks that the file of the root secret opens with these keys, if it exists.
pub fn check_root_file(data: &Path, keys: &Keyring) -> io::Result<()> {
    load(&data.join(FILE), keys).map(drop)
}

/// Gives that file the current key, or none.
pub fn convert_root_file(data: &Path, keys: &Keyring) -> io::Result<()> {
    let file = data.join(FILE);
    match load(&file, keys)? {
        Some((text, key)) if key != keys.current_id() => store(&file, keys, text),
        _ => Ok(()),
    }
}

/// The text of the root secret, and the key that it is encrypted with.
fn load(file: &Path, keys: &Keyring) -> io::Result<Option<(Vec<u8>, Option<KeyId>)>> {
    let Some(stored) = read_if_exists(file)? else {
        return Ok(None);
    };
    if !stored.starts_with(b"{") {
        return Ok(Some((stored, None)));
    }
    let open = || {
        let encrypted = EncryptedFile::<()>::parse(&stored).ok_or("is damaged")?;
        let header = encrypted.header()?;
        let key = keys.of_file(&header, KeyUse::DataDirectory).map_err(|wrong| {
            format!(
                "{wrong}; set [encryption] key_file to that key, or previous_key_file to change it"
            )
        })?;
        Ok(Some((encrypted.open(&key)?, Some(header.key))))
    };
    open().map_err(|why: String| io::Error::other(format!("{} {why}", file.display())))
}

fn store(file: &Path, keys: &Keyring, text: Vec<u8>) -> io::Result<()> {
    let stored = match keys.new_file(KeyUse::DataDirectory) {
        Some((header, cipher)) => {
            let (mut sealer, start) = FileSealer::start(header, cipher, ());
            (start + &sealer.chunk(text) + &sealer.finish()).into_bytes()
        }
        None => text,
    };
    replace(file, &stored).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn load_or_create(file: &Path) -> io::Result<Option<Secret>> {
        root_secret(&Config::default(), file.parent().expect("a folder"))
    }

    #[test]
    fn the_secret_appears_whole_or_not_at_all_and_is_private() {
        let directory = tempfile::tempdir().expect("a temporary folder");
        let file = directory.path().join(FILE);
        let temporary = file.with_extension("next");
        fs::create_dir(&temporary).expect("a folder of ours");

        assert!(load_or_create(&file).is_err());
        assert!(!file.exists(), "a failed write leaves no secret");

        fs::remove_dir(&temporary).expect("an empty folder");
        load_or_create(&file).expect("a folder of ours");
        let saved = fs::read(&file).expect("written");
        assert!(saved.len() == 64 && saved.iter().all(u8::is_ascii_hexdigit));
        let mode = fs::metadata(&file).expect("written").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        load_or_create(&file).expect("written");
        assert_eq!(fs::read(&file).expect("written"), saved);
    }

    #[test]
    fn only_a_node_that_joined_with_a_byte_order_mark_in_its_secret_keeps_it() {
        let [upgraded, fresh] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary folder"));
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let (plain, marked) = ("correct-horse-battery", "\u{feff}correct-horse-battery");
        fs::write(&file, marked).expect("a file of ours");
        let starts_with = |data: &Path, is_member, secret: &str| {
            let variables =
                [("META", "127.0.0.1".into()), ("SECRET_FILE", file.path().display().to_string())];
            let variables =
                variables.map(|(key, value)| (format!("ROLLCALL__CLUSTER__{key}"), value));
            let mut config = Config::load(None, variables, []).expect("valid");
            keep_undecoded_secret(&mut config, data, is_member).expect("a folder of ours");
            config.cluster.secret == Secret::new(secret.as_bytes()).ok()
        };

        assert!(starts_with(upgraded.path(), true, marked));
        assert!(starts_with(fresh.path(), false, plain));
        assert!(starts_with(fresh.path(), true, plain));
    }

    #[test]
    fn an_empty_file_is_refused_with_the_remedy() {
        let directory = tempfile::tempdir().expect("a temporary folder");
        let file = directory.path().join(FILE);
        fs::write(&file, "").expect("a folder of ours");

        let refused = load_or_create(&file).map(drop).expect_err("empty");

        assert!(refused.to_string().contains("access.root is damaged"));
    }
}
