//! Chooses between the data directory of a systemd unit and that of the configuration file.
//!
//! A unit passes its directory as a variable or flag, which every version of the program accepts,
//! and marks it as a default with [`DEFAULT_VARIABLE`]. The file then takes precedence, unless the
//! node would leave its data behind.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::settings::RawSettings;
use rollcall_protocol::message;

/// The variable that replaces the default of `[node] data_dir`.
pub(super) const DEFAULT_VARIABLE: &str = "ROLLCALL_DEFAULT_DATA_DIR";
/// A directory with any of these holds the data of a node.
const DATA_FILES: [&str; 5] = ["journal", "node", "raft.redb", "operators.redb", "access.root"];

/// The directory to use. `given` is the value of the source with the highest precedence.
pub(super) fn choose(settings: &mut RawSettings, given: Option<PathBuf>) -> PathBuf {
    let Some(default) = settings.default_data_dir.take() else {
        return given.unwrap_or_else(|| "rollcall.data".into());
    };
    if let Some(given) = given.filter(|it| *it != default) {
        return given;
    }
    let Some(in_file) = settings.overrides.withdraw("node", "data_dir") else {
        return default;
    };
    let Some(obstacle) = obstacle(Path::new(&in_file), &default) else {
        return in_file.into();
    };
    if !settings.is_for_command && !is_same_directory(Path::new(&in_file), &default) {
        settings.warn(message!(
            "data_dir_ignored",
            "[node] data_dir = {configured} is ignored and {used} is used, because {obstacle}",
            obstacle,
            configured = in_file.to_string(),
            used = default.to_string_lossy()
        ));
    }
    default
}

/// Why the node must stay in `default`. Data in `wanted` changes nothing: it may be an old copy.
fn obstacle(wanted: &Path, default: &Path) -> Option<&'static str> {
    if wanted.is_relative() {
        return Some("the path is relative, and a systemd service needs an absolute one");
    }
    if default.try_exists().is_err() {
        return Some("this user cannot check whether it holds data");
    }
    let mut files = DATA_FILES.iter().map(|name| default.join(name));
    let has_data = files.any(|it| !wanted.starts_with(&it) && it.try_exists().unwrap_or(true));
    has_data.then_some(
        "it holds this node's data: stop the node and move the data (docs/operations/installing.md), or remove the key",
    )
}

fn is_same_directory(one: &Path, other: &Path) -> bool {
    let identity = |path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    identity(one).is_some_and(|it| Some(it) == identity(other))
}
