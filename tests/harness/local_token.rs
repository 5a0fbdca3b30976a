//! Adds a node's local token to the admin requests of a test, as a command on its host does.
//!
//! A request gets the token only if it has no credentials, and loopback would be trusted on a node
//! without keys. [`crate::http::anonymous`] and [`crate::http::begin`] never add it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// The headers of a request with credentials, through a proxy, or from a browser.
const OTHER_CALLERS: [&str; 9] = [
    "authorization:",
    "cookie:",
    "forwarded:",
    "x-forwarded-for:",
    "x-real-ip:",
    "origin:",
    "referer:",
    "sec-fetch-",
    "user-agent: mozilla",
];

/// The data directory behind each admin address.
static DIRECTORIES: Mutex<BTreeMap<SocketAddr, Option<PathBuf>>> = Mutex::new(BTreeMap::new());

/// Records the data directory of a node, or `None` if requests to it get no token.
pub(crate) fn register(addresses: [SocketAddr; 3], directory: Option<&Path>) {
    let entries = addresses.map(|it| (it, directory.map(Path::to_owned)));
    DIRECTORIES.lock().expect("an unpoisoned lock").extend(entries);
}

/// The `Authorization` header with the token of the node that runs in `directory`, with its line
/// end. `None` for a release that has no such token.
pub fn bearer(directory: &Path) -> Option<String> {
    let is_running = File::open(directory.join("local.ports")).ok()?.try_lock_shared().is_err();
    let token = fs::read_to_string(directory.join("local.token")).ok().filter(|_| is_running)?;
    Some(format!("Authorization: Bearer {}\r\n", token.trim_end()))
}

/// Makes commands run as for a user who cannot read the token, until the node restarts.
pub fn hide(directory: &Path) {
    // Earlier releases have no such file.
    let _ = fs::remove_file(directory.join("local.token"));
}

/// The request with the token of `server`, if it is due.
pub(crate) fn add(server: SocketAddr, request: &str) -> Option<String> {
    let directory = DIRECTORIES.lock().expect("an unpoisoned lock").get(&server)?.clone()?;
    let (first, rest) = request.split_once("\r\n")?;
    let head = format!("\r\n{}\r\n", rest.split_once("\r\n\r\n")?.0.to_lowercase());
    let is_plain = server.ip().is_loopback()
        && !first.contains(" /v1/")
        && head.contains(&format!("\r\nhost: {server}\r\n"))
        && !OTHER_CALLERS.iter().any(|it| head.contains(&format!("\r\n{it}")));
    let bearer = bearer(&directory).filter(|_| is_plain)?;
    Some(format!("{first}\r\n{bearer}{rest}"))
}
