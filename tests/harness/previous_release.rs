//! Builds the server of the previous release from the repository's history, for tests of upgrades.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::cluster::concurrently;
use crate::drivers::run;
use crate::{Rollcall, WAIT_TIMEOUT, program};

/// The commit of 0.14.0.
const COMMIT: &str = "ced25df4eacd63bd6dbc4396884e9281135e763e";

/// The binary of the previous release: `ROLLCALL_PREVIOUS_BINARY`, or a release build that is kept in `target/releases`.
///
/// The build may download crates, so call this before entering a virtual network.
pub fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY
        .get_or_init(|| std::env::var_os("ROLLCALL_PREVIOUS_BINARY").map_or_else(build, Into::into))
}

fn build() -> PathBuf {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let folder = repository.join("target/releases").join(COMMIT);
    fs::create_dir_all(&folder).expect("a writable folder");
    let lock = File::create(folder.join("lock")).expect("a writable folder");
    lock.lock().expect("a file can be locked");
    let binary = folder.join("rollcall");
    if binary.exists() {
        return binary;
    }
    let source = tempfile::tempdir_in(&folder).expect("a writable folder");
    let archive = source.path().join("source.tar");
    run(Command::new("git")
        .args(["archive", COMMIT, "--output"])
        .arg(&archive)
        .current_dir(repository));
    run(Command::new("tar").arg("-xf").arg(archive).current_dir(&source));
    run(Command::new("cargo")
        .args(["build", "--release", "--locked", "--bin", "rollcall"])
        .args(["--target-dir", "target"])
        .current_dir(&source));
    fs::rename(source.path().join("target/release/rollcall"), &binary).expect("a built server");
    binary
}

/// Stops all nodes together, and starts them again with the server under test.
pub fn upgrade(nodes: &mut [Rollcall]) {
    nodes.iter().for_each(Rollcall::terminate);
    for node in &mut *nodes {
        assert!(node.wait_for_exit(WAIT_TIMEOUT).success());
    }
    concurrently(nodes, |node| node.restart_with_binary(program::binary()));
}
