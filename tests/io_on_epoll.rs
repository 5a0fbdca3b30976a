//! Part of the `epoll` tier: runs the unit tests of `rollcall-io` with io_uring refused.

use std::path::Path;
use std::process::Command;

use rollcall_tests::seccomp;
use serde_json::Value as Json;

#[test]
fn the_unit_tests_of_io_pass_with_io_uring_refused() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../io");
    // `--workspace` reuses the build of the default tier.
    let built = Command::new(env!("CARGO"))
        .args(["test", "--workspace", "--lib", "--no-run"])
        .args(["--message-format", "json"])
        .output()
        .expect("cargo runs");
    let errors = String::from_utf8_lossy(&built.stderr);
    assert!(built.status.success(), "{errors}");
    let messages = String::from_utf8_lossy(&built.stdout);
    let executable = messages
        .lines()
        .filter_map(|line| serde_json::from_str::<Json>(line).ok())
        .filter(|message| message["target"]["name"] == "rollcall_io")
        .find_map(|message| message["executable"].as_str().map(str::to_owned))
        .expect("cargo names the unit tests of rollcall-io");

    seccomp::refuse_io_uring();
    let status = Command::new(executable).current_dir(folder).status();

    assert!(status.expect("the tests run").success());
}
