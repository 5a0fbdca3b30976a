//! Packages for Debian: ours, made of what this test has built, and those that are installed on hosts of tests only.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::drivers::{require, run};

const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Builds our package and returns its path.
pub fn debian() -> PathBuf {
    require("the Debian package", &["dpkg"]);
    let made = Path::new(PROJECT).join("target/debian");
    // One of another version would lie beside it.
    let _ = fs::remove_dir_all(&made);
    run(Command::new(Path::new(PROJECT).join("tuning/package/build")).env("PROFILE", "dev"));
    packages(&made).pop().expect("the build made a package")
}

/// One of Debian's and what it needs, as `.ci/run` has fetched them.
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
