//! Finds or builds the server and the examples under test.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use rustix::process::{Resource, getrlimit, setrlimit};

/// The binary under test: `ROLLCALL_BINARY`, or what cargo builds with the profile of this test.
pub fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        raise_open_files_limit();
        let given = std::env::var_os("ROLLCALL_BINARY").map(PathBuf::from);
        given.unwrap_or_else(|| build().join("rollcall"))
    })
}

/// Tests that run at once hold more connections than the usual soft limit of 1,024 allows.
fn raise_open_files_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("a process may raise its soft limit");
}

/// Builds the examples of the Rust client and returns the path of one.
pub fn example(name: &str) -> PathBuf {
    build().join("examples").join(name)
}

/// Builds the server and the examples, and returns the folder of the profile. With `--workspace` and `--examples`, cargo resolves features as
/// `cargo test --workspace` does and reuses that build.
fn build() -> PathBuf {
    let test = std::env::current_exe().expect("this process has a binary");
    let profile =
        test.ancestors().find(|it| it.join(".cargo-lock").exists()).expect("target/<profile>");
    let target = profile.parent().expect("target/<profile>");
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(["build", "--quiet", "--workspace"]);
    command.args(["--bin", "rollcall", "--examples"]);
    command.arg("--target-dir").arg(target);
    if profile.file_name().is_some_and(|name| name != "debug") {
        command.arg("--profile").arg(profile.file_name().expect("it has a name"));
    }
    let status = command.current_dir(env!("CARGO_MANIFEST_DIR")).status().expect("cargo runs");
    assert!(status.success(), "the programs do not build");
    profile.to_owned()
}
