//! The token with which commands on a node's host administer it once access keys exist.
//!
//! Each start writes a random token to the data directory, and the addresses of the admin ports to
//! a second file, which the node keeps locked. A command sends the token only to those addresses,
//! and only while the lock shows that the node has them.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Read};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use rollcall_io::host::random_bytes;
use rustix::fs::{Mode, OFlags};

use crate::config::MaskedString;
use crate::config::redaction::register_secret;

/// The file with the token.
pub const TOKEN_FILE: &str = "local.token";
/// The file with the node's network namespace, and then one line for each admin address.
const PORTS_FILE: &str = "local.ports";
const FILE_MODE: u32 = 0o600;
const FILE_BYTES_MAX: u64 = 4_096;
const TOKEN_BYTES: usize = 32;
/// The data directory of the package and the image.
const INSTALLED_DIRECTORY: &str = "/var/lib/rollcall";
/// How many descriptors of a process are searched. A node opens the file before it accepts clients.
const DESCRIPTORS_MAX: usize = 4_096;

/// The token of this process. Commands stop using it when this is dropped.
#[derive(Debug)]
pub struct LocalToken {
    /// The secret.
    pub token: MaskedString,
    _locked_ports: File,
}

impl LocalToken {
    /// Writes a random token for the admin ports at `addresses`, which must be bound.
    pub fn create(directory: &Path, addresses: &[SocketAddr]) -> io::Result<Self> {
        let token = HEXLOWER.encode(&random_bytes::<TOKEN_BYTES>());
        register_secret(&token);
        overwrite(&directory.join(TOKEN_FILE), &format!("{token}\n"))?;
        let lines = [network_namespace()].into_iter();
        let lines = lines.chain(addresses.iter().map(SocketAddr::to_string));
        let ports =
            overwrite(&directory.join(PORTS_FILE), &String::from_iter(lines.map(|it| it + "\n")))?;
        ports.lock()?;
        Ok(Self { token: MaskedString::new(token), _locked_ports: ports })
    }
}

/// Writes in place, so that a restart needs no free space. Nothing in the file outlives the process.
fn overwrite(path: &Path, text: &str) -> io::Result<File> {
    let file = open(path, OFlags::WRONLY | OFlags::CREATE)?;
    file.set_permissions(Permissions::from_mode(FILE_MODE))?;
    file.write_all_at(text.as_bytes(), 0)?;
    file.set_len(text.len() as u64)?;
    Ok(file)
}

/// Follows no link and waits for no pipe, because a command may look into another user's directory.
fn open(path: &Path, access: OFlags) -> io::Result<File> {
    let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::from_raw_mode(FILE_MODE))?.into())
}

/// The token of the node at the other end of `stream`, if it runs on this host and this user may
/// read its data directory. `directory` is searched first.
pub fn find(directory: &Path, stream: &TcpStream) -> Option<MaskedString> {
    let (own, peer) = (stream.local_addr().ok()?, stream.peer_addr().ok()?);
    if !peer.ip().to_canonical().is_loopback() && peer.ip() != own.ip() {
        return None;
    }
    let mut usual = [directory, Path::new(INSTALLED_DIRECTORY)].into_iter();
    let token = usual.find_map(|it| read_token(it, peer));
    token.or_else(|| running_directories().iter().find_map(|it| read_token(it, peer)))
}

/// The token in `directory`, if its node runs and listens on `peer`, an address of this host.
fn read_token(directory: &Path, peer: SocketAddr) -> Option<MaskedString> {
    let ports = open(&directory.join(PORTS_FILE), OFlags::RDONLY).ok()?;
    if !matches!(ports.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        return None;
    }
    let (listed, owner) = read(ports)?;
    let mut lines = listed.lines();
    let is_listening = lines.next()? == network_namespace()
        && lines.filter_map(|it| it.parse().ok()).any(|listener| accepts(listener, peer));
    if !is_listening {
        return None;
    }
    let (text, token_owner) = read(open(&directory.join(TOKEN_FILE), OFlags::RDONLY).ok()?)?;
    let token = text.trim_end();
    let is_token = token.len() == 2 * TOKEN_BYTES && token.bytes().all(|it| it.is_ascii_hexdigit());
    // One user's list of ports must not direct the token of another.
    (is_token && token_owner == owner).then(|| MaskedString::new(token.to_owned()))
}

/// The text of a regular file, and its owner.
fn read(file: File) -> Option<(String, u32)> {
    let metadata = file.metadata().ok().filter(fs::Metadata::is_file)?;
    let mut text = String::new();
    file.take(FILE_BYTES_MAX).read_to_string(&mut text).ok()?;
    Some((text, metadata.uid()))
}

/// Whether `listener` gets the connections to `peer`. A node's `[::]` also accepts IPv4.
fn accepts(listener: SocketAddr, peer: SocketAddr) -> bool {
    let (bound, ip) = (listener.ip().to_canonical(), peer.ip().to_canonical());
    let is_covered = bound.is_unspecified() && (bound.is_ipv6() || ip.is_ipv4());
    listener.port() == peer.port() && (bound == ip || is_covered)
}

/// A container can share its data directory with the host, but has its own ports.
fn network_namespace() -> String {
    fs::read_link("/proc/thread-self/ns/net").unwrap_or_default().display().to_string()
}

/// The data directories of the running nodes that this user may inspect.
fn running_directories() -> Vec<PathBuf> {
    // A line starts with `1: FLOCK ADVISORY WRITE PID`.
    let locks = fs::read_to_string("/proc/locks").unwrap_or_default();
    let holders = locks.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        words.nth(1).filter(|kind| *kind == "FLOCK").and(words.nth(2))
    });
    let holders = BTreeSet::from_iter(holders);
    holders.into_iter().filter_map(directory_of).collect()
}

fn directory_of(pid: &str) -> Option<PathBuf> {
    let process = Path::new("/proc").join(pid);
    let descriptors = fs::read_dir(process.join("fd")).ok()?.take(DESCRIPTORS_MAX);
    let mut files = descriptors.filter_map(|it| fs::read_link(it.ok()?.path()).ok());
    let ports = files.find(|it| it.ends_with(PORTS_FILE))?;
    // A service may have mounts of its own.
    Some(process.join("root").join(ports.parent()?.strip_prefix("/").ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn a_wildcard_covers_its_port_in_its_families() {
        for (listener, peer, expected) in [
            ("127.0.0.1:1", "127.0.0.1:1", true),
            ("127.0.0.1:1", "[::ffff:127.0.0.1]:1", true),
            ("127.0.0.1:1", "127.0.0.2:1", false),
            ("0.0.0.0:1", "127.0.0.2:1", true),
            ("0.0.0.0:1", "127.0.0.1:2", false),
            ("0.0.0.0:1", "[::1]:1", false),
            ("[::]:1", "127.0.0.1:1", true),
        ] {
            assert_eq!(accepts(at(listener), at(peer)), expected, "{listener} {peer}");
        }
    }

    #[test]
    fn a_token_is_found_only_for_its_port_in_its_network_and_never_through_a_link() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let [own, other] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
        let [own, other] = [&own, &other].map(|it| it.local_addr().expect("an address"));
        let found = |peer| find(Path::new("unknown"), &TcpStream::connect(peer).expect("a port"));
        let created = LocalToken::create(folder.path(), &[own]).expect("a folder of ours");

        assert_eq!((found(own), found(other)), (Some(created.token.clone()), None));

        let [token, moved, ports] =
            [TOKEN_FILE, "moved", PORTS_FILE].map(|it| folder.path().join(it));
        fs::rename(&token, &moved).expect("a folder of ours");
        std::os::unix::fs::symlink(&moved, &token).expect("a folder of ours");
        assert_eq!(found(own), None);
        fs::rename(&moved, &token).expect("a folder of ours");
        fs::write(ports, format!("net:[1]\n{own}\n")).expect("a folder of ours");
        assert_eq!(found(own), None);
    }
}
