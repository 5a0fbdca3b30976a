//! The server that the tests of the load generator start.

use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::OnceLock;

/// A server that is killed on drop.
pub(crate) struct Server(pub(crate) Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns `ROLLCALL_BINARY`, or builds the server once with this test's profile, so that tests do
/// not wait for each other's cargo lock.
pub(crate) fn binary() -> &'static PathBuf {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        if let Some(binary) = std::env::var_os("ROLLCALL_BINARY") {
            return binary.into();
        }
        let bench = PathBuf::from(env!("CARGO_BIN_EXE_rollcall-bench"));
        let profile = bench.parent().expect("a folder of executables");
        let name = match profile.file_name().and_then(|name| name.to_str()) {
            Some("debug") | None => "dev",
            Some(name) => name,
        };
        let built = Command::new(env!("CARGO"))
            .args([
                "build",
                "--quiet",
                "--workspace",
                "--bin",
                "rollcall",
                "--examples",
                "--profile",
                name,
                "--target-dir",
            ])
            .arg(profile.parent().expect("the target folder"))
            .status()
            .expect("cargo runs");
        assert!(built.success(), "the server does not build: {built}");
        profile.join("rollcall")
    })
}
