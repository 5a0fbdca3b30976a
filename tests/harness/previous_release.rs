//! Builds the servers of earlier releases from the repository's history, for tests of upgrades and rollbacks.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::drivers::run;

/// The binary of 0.5.0: `ROLLCALL_0_5_BINARY`, or a release build that is kept in `target/releases`.
///
/// The build may download crates, so call this before entering a virtual network.
pub fn binary_0_5() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        find_or_build("ROLLCALL_0_5_BINARY", "6038967edbfc6149d7673762a21d513babccbbf2")
    })
}

/// The same for 0.6.0, with `ROLLCALL_0_6_BINARY`.
pub fn binary_0_6() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        find_or_build("ROLLCALL_0_6_BINARY", "2f23923a322d88e0415b2756b47c74d3d352cb10")
    })
}

/// The same for 0.7.0, with `ROLLCALL_0_7_BINARY`.
pub fn binary_0_7() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        find_or_build("ROLLCALL_0_7_BINARY", "39c620bedf4079f06d3de834953ad9bc8b484b01")
    })
}

fn find_or_build(variable: &str, commit: &str) -> PathBuf {
    if let Some(binary) = std::env::var_os(variable) {
        return binary.into();
    }
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let folder = repository.join("target/releases").join(commit);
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
        .args(["archive", commit, "--output"])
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
