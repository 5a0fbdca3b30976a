//! Debian packages: Rollcall's, built with the binary under test, and those that are installed only
//! on test hosts.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::drivers::{require, run};

const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Builds our package, once, and returns its path. `ROLLCALL_PACKAGE` names one to test instead.
pub fn debian() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    let given = std::env::var_os("ROLLCALL_PACKAGE").map(PathBuf::from);
    given.unwrap_or_else(|| BUILT.get_or_init(build).clone())
}

fn build() -> PathBuf {
    require("the Debian package", &["dpkg"]);
    let made = Path::new(PROJECT).join("target/debian");
    // Remove any stale package of another version.
    let _ = fs::remove_dir_all(&made);
    run(Command::new(Path::new(PROJECT).join("tuning/package/build")).env("PROFILE", "dev"));
    packages(&made).pop().expect("the build made a package")
}

/// The paths of a Debian package and its dependencies, which `.ci/run` has downloaded.
pub fn fetched(name: &str) -> Vec<PathBuf> {
    let packages = packages(&Path::new(PROJECT).join("target/tools").join(name));
    assert!(
        !packages.is_empty(),
        "the Debian package {name} is not in target/tools: `.ci/run system` downloads it"
    );
    packages
}

fn packages(folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    let files = files.map(|file| file.path());
    let is_one = |path: &PathBuf| path.extension().is_some_and(|it| it == "deb");
    files.filter(is_one).collect()
}
