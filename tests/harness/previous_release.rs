//! Builds the server of the previous release from the repository's history, for tests of upgrades and rollbacks.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::drivers::run;

/// The commit of 0.13.0.
const COMMIT: &str = "f38a97eaa3550ead4d4f113d2354516a82e824ba";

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

/// Restarts a node so that it accepts the plaintext links of that release. Its next start lacks the
/// setting, which that release does not know.
pub fn prepare_rollback(node: &mut crate::Rollcall) {
    assert!(node.stop().success());
    node.options.settings.push(("cluster.allow_plaintext", "true".to_owned()));
    node.restart();
    node.options.settings.pop();
}
