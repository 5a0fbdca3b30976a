//! Gives the program its build time, by which it detects a clock that is behind, and its commit.

use std::env;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

/// Git's own abbreviation depends on the size of the clone, so it is not reproducible.
const COMMIT_DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=SOURCE_DATE_EPOCH");
    println!("cargo::rerun-if-env-changed=ROLLCALL_COMMIT");
    let now = || SystemTime::now().duration_since(UNIX_EPOCH);
    let built_at = env::var("SOURCE_DATE_EPOCH")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or_else(|| now().map_or(0, |since| since.as_secs()));
    println!("cargo::rustc-env=ROLLCALL_BUILT_AT={built_at}");

    let commit = env::var("ROLLCALL_COMMIT").ok();
    let commit = commit.or_else(checked_out_commit).unwrap_or_default();
    if commit.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        println!("cargo::rustc-env=ROLLCALL_BUILT_FROM={commit:.COMMIT_DIGITS$}");
    } else {
        println!("cargo::error=ROLLCALL_COMMIT must be a commit hash or empty, not {commit:?}");
    }
}

/// The commit of the clone, in release builds only: watching it recompiles the crate after every
/// commit.
fn checked_out_commit() -> Option<String> {
    // A source archive may be unpacked inside an unrelated repository.
    if env::var("PROFILE").ok()? != "release" || !Path::new("../../.git").exists() {
        return None;
    }
    let commit = rev_parse(&["HEAD"])?;
    let branch = rev_parse(&["--symbolic-full-name", "HEAD"])?;
    for name in ["HEAD", "logs/HEAD", "reftable", &branch] {
        let path = rev_parse(&["--git-path", name])?;
        // Cargo treats a missing file as changed in every build.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    Some(commit)
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    let output = git.arg("rev-parse").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
