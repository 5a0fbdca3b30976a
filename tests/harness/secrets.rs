//! Encryption keys, and the search for a marked password in files and in the traffic between nodes.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use tempfile::TempDir;

use crate::addresses::own_ip;
use crate::cluster::form;
use crate::{Cli, Cluster, Options, Relay, Rollcall};

/// A password that compression leaves as it is.
pub const MARKER: &str = "q7ZrW9marked4Xk2";

/// A folder of key files.
pub struct KeyFiles(TempDir);

impl Default for KeyFiles {
    fn default() -> Self {
        Self(tempfile::tempdir().expect("a temporary folder"))
    }
}

impl KeyFiles {
    /// The file of the key that repeats this hexadecimal digit.
    pub fn file(&self, digit: usize) -> PathBuf {
        let file = self.0.path().join(format!("{digit}.key"));
        if !file.exists() {
            fs::write(&file, format!("{digit:x}").repeat(64) + "\n").expect("a writable folder");
            fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("our file");
        }
        file
    }

    /// Replaces the keys in `options`.
    pub fn set(&self, options: &mut Options, current: Option<usize>, previous: Option<usize>) {
        options.settings.retain(|(key, _)| !key.starts_with("encryption."));
        let keys = [("encryption.key_file", current), ("encryption.previous_key_file", previous)];
        let given = keys.into_iter().filter_map(|(key, digit)| Some((key, self.file(digit?))));
        options.settings.extend(given.map(|(key, file)| (key, file.display().to_string())));
    }
}

/// Every file below a folder, with its content.
pub fn files_in(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut paths: Vec<_> =
        fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path()).collect();
    paths.sort();
    let contents = paths.into_iter().flat_map(|path| match fs::read(&path) {
        Ok(bytes) => vec![(path, bytes)],
        Err(_) => files_in(&path),
    });
    contents.collect()
}

pub fn contains(bytes: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(text)
}

/// The files of these nodes that have this text, and their log lines that do.
pub fn traces(nodes: &[Rollcall], text: &str) -> Vec<String> {
    let files = nodes.iter().flat_map(|it| files_in(it.data_dir()));
    let files =
        files.filter(|(_, bytes)| contains(bytes, text)).map(|(it, _)| it.display().to_string());
    files.chain(nodes.iter().flat_map(Rollcall::log).filter(|it| it.contains(text))).collect()
}

/// Publishes, edits, drafts and deletes entries with the marker. `kept.yaml` stays.
pub fn use_marker(nodes: &[Rollcall], token: Option<&str>) {
    let changes = [
        format!("set kept.yaml password:{MARKER}1"),
        format!("set kept.yaml password:{MARKER}2"),
        format!("gray start kept.yaml password:{MARKER}3 --tag canary"),
        format!("draft propose kept.yaml password:{MARKER}4"),
        format!("set deleted.yaml password:{MARKER}5"),
        "delete deleted.yaml".to_owned(),
    ];
    for (change, node) in changes.iter().zip(nodes.iter().cycle()) {
        Cli::line(&format!("config {change}")).at(node.addresses.meta).token(token).ok();
    }
}

/// Records what the nodes of a cluster send to each other.
#[derive(Clone, Default)]
pub struct Wiretap(Arc<Mutex<Vec<u8>>>);

impl Wiretap {
    /// Starts the nodes behind relays. A relay closes a connection whose first bytes `blocks` selects.
    pub fn start(
        &self,
        cluster: &mut Cluster,
        blocks: impl Fn(&[u8]) -> bool + Clone + Send + Sync + 'static,
        adjust: impl Fn(usize, Options) -> Options,
    ) -> (Vec<Rollcall>, Vec<Relay>) {
        let listens = cluster.peer_addresses.clone();
        let relay = |listen: &std::net::SocketAddr| {
            let (tap, blocks) = (self.clone(), blocks.clone());
            Relay::with_filter(own_ip(6).into(), *listen, move |connection| {
                let (tap, blocks) = (tap.clone(), blocks.clone());
                Ok(Box::new(move |direction, bytes| {
                    tap.0.lock().expect("no panic").extend_from_slice(bytes);
                    if blocks(bytes) {
                        connection.close();
                    }
                    connection.send(direction, bytes)
                }))
            })
        };
        let relays: Vec<_> = listens.iter().map(relay).collect();
        cluster.peer_addresses = relays.iter().map(|it| it.address).collect();
        let options = listens.iter().enumerate().map(|(index, listen)| {
            let options = cluster.options(index).set("cluster.listen", listen);
            adjust(index, options.set("cluster.advertise", relays[index].address))
        });
        (form(options.collect::<Vec<_>>(), Rollcall::with), relays)
    }

    /// What has passed since the last call.
    pub fn take(&self) -> Vec<u8> {
        std::mem::take(&mut self.0.lock().expect("no panic"))
    }
}
